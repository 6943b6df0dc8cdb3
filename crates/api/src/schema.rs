//! The schemas of the enums that the API shares with the core, which has no OpenAPI library.
//!
//! A field of such an enum names its schema with `#[schema(value_type = ...)]`.

use serde::de::{self, DeserializeOwned, value::StrDeserializer};
use std::fmt;
use tollgate_core::model::{account, catalog, routes, terms};
use tollgate_core::protocol::{audit, portal};
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

macro_rules! schemas {
    ($($name:ident of $shared:ty: $description:literal,)*) => {$(
        #[doc = $description]
        pub struct $name;

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                string_enum::<$shared>($description)
            }
        }

        impl ToSchema for $name {}
    )*};
}

schemas! {
    Environment of account::Environment:
        "Whether a key is for production or for tests. Their usage is counted separately.",
    Per of account::Per: "Whom a limit counts for.",
    Overage of catalog::Overage: "What happens when a quota is used up.",
    OnUnavailable of catalog::OnUnavailable: "What edges do while no node answers.",
    AfterCrash of terms::AfterCrash: "What becomes of the units that a crash lost.",
    LicenseStatus of catalog::LicenseStatus: "Whether a license allows use.",
    OnSwitch of catalog::OnSwitch: "What a change of plan does to open windows.",
    ChargeOn of routes::ChargeOn: "Which responses of a route are charged.",
    Ending of terms::Ending: "Why a caller will stop being accepted.",
    PortalArea of portal::PortalArea: "A part of the customer portal.",
    AuditAction of audit::Action: "What a change did to a record.",
}

/// The schema of an enum without fields. serde lists the variants when it is given an unknown one.
fn string_enum<T: DeserializeOwned>(description: &str) -> RefOr<Schema> {
    let variants = T::deserialize(StrDeserializer::<Variants>::new("")).err();
    ObjectBuilder::new()
        .schema_type(Type::String)
        .description(Some(description))
        .enum_values(variants.map(|variants| variants.0.iter().copied()))
        .into()
}

/// An error of serde that keeps only the variants that were expected.
#[derive(Debug)]
struct Variants(&'static [&'static str]);

impl de::Error for Variants {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self(&[])
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self(expected)
    }
}

impl std::error::Error for Variants {}

impl fmt::Display for Variants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expected one of {:?}", self.0)
    }
}
