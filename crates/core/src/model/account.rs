//! Account ids, and the validated names that they are made of.
//!
//! An account has one canonical id, which is used in logs, on the wire, on disk and in JSON:
//! `{environment}/{customer}/{license or -}/{subject}/{limit}/{window}`. For example:
//!
//! ```text
//! live/acme/-/customer/total/open
//! live/acme/-/key=0a1b2c/calls/day-2026-12-16T23:00:00Z
//! live/acme/acme-free/user=anna/calls/open
//! ```
//!
//! The owner of the account is the license if the id names one, and otherwise the customer. Two
//! owners never share a counter. An id is one allocation and cheap to clone, and the ids of one
//! customer sort next to each other. Parsing rejects every id that is not canonical, so malformed
//! input is stopped where it is decoded. [`crate::catalog`] finds the limit of an account.

// The supported API names this type by this path too. This workspace imports it from `window`.
pub use crate::model::window::Window;

use crate::base::ids::Slot;
use crate::base::time::LedgerTime;
use core::net::{IpAddr, Ipv6Addr};
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;
use std::sync::Arc;

/// Longest id of a customer, license, plan, key, limit or meter, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// Longest canonical account name, in bytes: five names and the separators.
pub const ACCOUNT_BYTES_MAX: usize = 4 * NAME_BYTES_MAX + 64;

/// Stands in accounts for all checks that name no user, or no address: together they count as one.
pub const UNNAMED: &str = "-";

/// The bits of an IPv6 address that identify its network. A client usually controls a whole /64.
const NETWORK_BITS: u32 = 64;

/// Why a text is no name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// Nothing stood there.
    #[error("is empty: expected 1 to {NAME_BYTES_MAX} characters of A-Z a-z 0-9 . _ : @ + -")]
    Empty,
    /// More than [`NAME_BYTES_MAX`] bytes.
    #[error("has {found} bytes: expected at most {NAME_BYTES_MAX}")]
    TooLong {
        /// Its length in bytes.
        found: usize,
    },
    /// A character outside the set.
    #[error("`{text}` has the character {found:?}: expected only A-Z a-z 0-9 . _ : @ + -")]
    Character {
        /// The text, as given.
        text: String,
        /// The first character that does not belong.
        found: char,
    },
    /// Only `-`, which stands for "no license" in account names.
    #[error("is `-`, which is reserved and means \"none\": choose another name")]
    Reserved,
}

/// Checks a text against the rules for names.
///
/// # Errors
/// [`NameError`] says what was found and what was expected.
pub fn check_name(text: &str) -> Result<(), NameError> {
    if text.is_empty() {
        return Err(NameError::Empty);
    }
    if text.len() > NAME_BYTES_MAX {
        return Err(NameError::TooLong { found: text.len() });
    }
    if text == "-" {
        return Err(NameError::Reserved);
    }
    let allowed = |byte: u8| {
        byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b':' | b'@' | b'+' | b'-')
    };
    // Asked for every name of every message: by bytes, since only ASCII is allowed.
    if text.bytes().all(allowed) {
        return Ok(());
    }
    let not_allowed = |c: &char| !u8::try_from(*c).is_ok_and(allowed);
    Err(NameError::Character {
        text: text.to_owned(),
        found: text.chars().find(not_allowed).unwrap_or_default(),
    })
}

/// Reads a checked text with one allocation: serde's own way to an `Arc<str>` takes two and a copy.
struct Text<T>(PhantomData<T>);

impl<'de, T: FromStr<Err: fmt::Display>> Visitor<'de> for Text<T> {
    type Value = T;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }
    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<T, E> {
        T::from_str(text).map_err(E::custom)
    }
}

/// A type whose values are texts that a function has checked. One allocation, cheap to clone; read
/// and written everywhere as the text.
macro_rules! checked_text {
    ($(#[$attribute:meta])* $name:ident, $check:ident, $error:ident) => {
        $(#[$attribute])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// The text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = $error;
            fn from_str(text: &str) -> Result<Self, $error> {
                $check(text)?;
                Ok(Self(Arc::from(text)))
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_str(Text(PhantomData))
            }
        }
    };
}

checked_text! {
    /// A checked name: id of a customer, license, plan, key, limit or meter.
    Name, check_name, NameError
}

impl Name {
    /// Takes a text as a name.
    ///
    /// # Errors
    /// [`NameError`] when it breaks the rules of [`check_name`].
    pub fn new(text: &str) -> Result<Self, NameError> {
        text.parse()
    }

    /// A name that no other sorts before: the lower end of ranges.
    pub(crate) fn least() -> Self {
        Self(Arc::from("+"))
    }
}

/// Which world a key belongs to; `test` is never billed and never shares an account with `live`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Environment {
    /// Billed.
    Live,
    /// Never billed.
    Test,
}

impl Environment {
    /// `live` or `test`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Test => "test",
        }
    }
}

impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// For whom a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Per {
    /// One counter for all of a customer's licenses.
    Customer,
    /// One counter per license.
    License,
    /// One counter per key, kept when the key's license changes plans.
    Key,
    /// One counter per user of a license, whichever of its keys is presented; see
    /// [`crate::model::subject`].
    User,
    /// One counter per address that a license is used from; of IPv6 per /64.
    Ip,
    /// One counter per value of an attribute that the application sends with each check. The
    /// limit's [terms](crate::model::terms::LimitTerms::attribute) name the attribute.
    Attribute,
}

/// One window: what the name of an account ends in. `open`, or the kind and its first moment in
/// UTC, as in `day-2026-12-16T23:00:00Z`; `open-2026-12-16T23:00:00Z` is a balance that a switch of
/// plans began anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WindowId {
    window: Window,
    start: LedgerTime,
}

impl WindowId {
    /// The one that has neither beginning nor end.
    pub const OPEN: Self = Self {
        window: Window::Open,
        start: LedgerTime(0),
    };

    /// The window of a kind that begins at a moment; whether one does is
    /// [`crate::model::calendar`]'s to say.
    #[must_use]
    pub fn starting(window: Window, start: LedgerTime) -> Self {
        Self { window, start }
    }

    /// What kind of window it is.
    #[must_use]
    pub fn window(self) -> Window {
        self.window
    }

    /// Its first moment; 0 for [`Self::OPEN`].
    #[must_use]
    pub fn start(self) -> LedgerTime {
        self.start
    }

    fn parse(text: &str) -> Option<Self> {
        if text == Window::Open.as_str() {
            return Some(Self::OPEN);
        }
        let (word, start) = text.split_once('-')?;
        let window = Window::from_name(word)?;
        let start = start.parse::<jiff::Timestamp>().ok()?.as_millisecond();
        let start = LedgerTime(u64::try_from(start).ok()?);
        Some(Self { window, start })
    }
}

impl fmt::Display for WindowId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::OPEN {
            return f.write_str(self.window.as_str());
        }
        write!(f, "{}-{}", self.window, self.start)
    }
}

/// The subject of an account, as its name spells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject<'a> {
    /// The customer as a whole.
    Customer,
    /// The license as a whole.
    License,
    /// One key, by public id.
    Key(&'a str),
    /// One user of the license, as [`crate::model::subject::user`] names it.
    User(&'a str),
    /// One address that the license is used from, as [`crate::model::account::network`] counts it.
    Ip(&'a str),
    /// One value of the attribute that the limit counts by. It is spelled like a user.
    Attribute(&'a str),
}

impl Subject<'_> {
    /// Which limits count for such a subject.
    #[must_use]
    pub fn per(self) -> Per {
        match self {
            Self::Customer => Per::Customer,
            Self::License => Per::License,
            Self::Key(_) => Per::Key,
            Self::User(_) => Per::User,
            Self::Ip(_) => Per::Ip,
            Self::Attribute(_) => Per::Attribute,
        }
    }
}

/// The parts of an account's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountParts<'a> {
    /// Live or test.
    pub environment: Environment,
    /// The customer that pays.
    pub customer: &'a str,
    /// The owning license; `None` where the customer owns the account.
    pub license: Option<&'a str>,
    /// Whose use is counted.
    pub subject: Subject<'a>,
    /// The stable name of the limit.
    pub limit: &'a str,
    /// The window it counts in.
    pub window: WindowId,
}

/// Why a text names no account.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a valid account id ({why}): expected ENVIRONMENT/CUSTOMER/LICENSE or -/SUBJECT/LIMIT/WINDOW, \
     such as live/acme/-/customer/daily/open"
)]
pub struct AccountError {
    text: String,
    why: String,
}

checked_text! {
    /// The canonical id of an account, such as `live/acme/-/customer/total/open`.
    AccountId, check_account, AccountError
}

impl AccountId {
    /// An id that was put together from valid parts, and is not checked again.
    pub(super) fn from_valid(text: &str) -> Self {
        debug_assert_eq!(check_account(text), Ok(()));
        Self(Arc::from(text))
    }

    /// Puts a name together from its parts.
    ///
    /// # Errors
    /// [`AccountError`] when a part is no name.
    pub fn new(parts: &AccountParts<'_>) -> Result<Self, AccountError> {
        let subject = match parts.subject {
            Subject::Customer => "customer".to_owned(),
            Subject::License => "license".to_owned(),
            Subject::Key(key) => format!("key={key}"),
            Subject::User(user) => format!("user={user}"),
            Subject::Ip(address) => format!("ip={address}"),
            Subject::Attribute(value) => format!("attr={value}"),
        };
        let text = format!(
            "{}/{}/{}/{}/{}/{}",
            parts.environment,
            parts.customer,
            parts.license.unwrap_or("-"),
            subject,
            parts.limit,
            parts.window
        );
        Self::parse(&text)
    }

    /// Takes a text as an account's name, if it is canonical.
    ///
    /// # Errors
    /// [`AccountError`] says which part is wrong.
    pub fn parse(text: &str) -> Result<Self, AccountError> {
        text.parse()
    }

    /// The parts of the name.
    ///
    /// # Panics
    /// Never: the text was checked when the name was made.
    #[must_use]
    pub fn parts(&self) -> AccountParts<'_> {
        // Asked for whenever a limit is looked up: the names in it are not checked again.
        match split(&self.0) {
            Ok(parts) => parts,
            Err(why) => unreachable!("an account name is checked when made: {} ({why})", self.0),
        }
    }

    /// True if an edge of protocol 1 cannot decode this id.
    #[must_use]
    pub fn needs_protocol_2(&self) -> bool {
        let parts = self.parts();
        parts.subject.per() == Per::Attribute || parts.window.window().needs_version_2()
    }

    /// Whether it counts in [`WindowId::OPEN`].
    #[must_use]
    pub fn is_endless(&self) -> bool {
        self.0.ends_with("/open")
    }

    /// The account of the same subject and limit in another window.
    #[must_use]
    pub fn in_window(&self, window: WindowId) -> Self {
        let counter = self.0.rsplit_once('/').map_or("", |(counter, _)| counter);
        match Self::parse(&format!("{counter}/{window}")) {
            Ok(account) => account,
            Err(error) => unreachable!("only the window is another one: {error}"),
        }
    }

    /// The slot that owns this account: that of its customer.
    #[must_use]
    pub fn slot(&self) -> Slot {
        // Asked for on every command and message: the second part is found without checking the
        // others again.
        let slashes = self.0.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
        let mut slashes = slashes.map(|(at, _)| at);
        let customer = slashes.next().zip(slashes.next());
        let customer = customer.and_then(|(before, end)| self.0.get(before.saturating_add(1)..end));
        Slot::of(customer.unwrap_or_default())
    }
}

/// The address that an address counts as. An IPv4 address counts as itself, also if it is written as
/// an IPv6 one or translated by NAT64. Any other IPv6 address counts as the first of its /64.
#[must_use]
pub fn network(address: IpAddr) -> IpAddr {
    stored_network(before_nat64(address))
}

/// The IPv4 address inside an address of the NAT64 prefix `64:ff9b::/96`, or else the same address.
pub(crate) fn before_nat64(address: IpAddr) -> IpAddr {
    let IpAddr::V6(translated) = address else {
        return address;
    };
    match (translated.segments(), translated.octets()) {
        ([0x64, 0xff9b, 0, 0, 0, 0, ..], [.., a, b, c, d]) => IpAddr::from([a, b, c, d]),
        _ => address,
    }
}

/// The form of an address in an account id. It ignores NAT64, because stored ids can name the
/// network `64:ff9b::`.
fn stored_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => {
            let mask = u128::MAX << NETWORK_BITS;
            Ipv6Addr::from_bits(address.to_bits() & mask).into()
        }
    }
}

/// Whether an account may name a user so.
fn is_user(text: &str) -> bool {
    text == UNNAMED || check_name(text).is_ok()
}

/// Whether an account may name an address so.
fn is_network(text: &str) -> bool {
    let canonical = |address: IpAddr| stored_network(address).to_string() == text;
    text == UNNAMED || text.parse().is_ok_and(canonical)
}

/// The first bytes of a text, for messages about hostile input.
fn cut(text: &str) -> String {
    text.chars().take(80).collect()
}

/// Whether a text is an account's name.
fn check_account(text: &str) -> Result<(), AccountError> {
    let checked = || {
        if text.len() > ACCOUNT_BYTES_MAX {
            return Err(format!(
                "it has {} bytes, the maximum is {ACCOUNT_BYTES_MAX}",
                text.len()
            ));
        }
        let parts = split(text)?;
        check_name(parts.customer).map_err(|e| format!("customer {e}"))?;
        check_name(parts.limit).map_err(|e| format!("limit {e}"))?;
        if let Some(license) = parts.license {
            check_name(license).map_err(|e| format!("license {e}"))?;
        }
        match parts.subject {
            Subject::Key(key) => check_name(key).map_err(|e| format!("key {e}"))?,
            Subject::User(user) if !is_user(user) => {
                return Err(format!("user `{}` must be a valid name or -", cut(user)));
            }
            Subject::Attribute(value) if !is_user(value) => {
                return Err(format!("value `{}` must be a valid name or -", cut(value)));
            }
            Subject::Ip(address) if !is_network(address) => {
                let found = cut(address);
                return Err(format!(
                    "`{found}` must be an IPv4 address or an IPv6 /64 network, such as 203.0.113.9 or 2001:db8::"
                ));
            }
            _ => {}
        }
        // One window has one name, though a moment can be written in several ways.
        let is_written = |window: &str| text.rsplit('/').next() == Some(window);
        if !is_written(Window::Open.as_str()) && !is_written(&parts.window.to_string()) {
            return Err(format!("its window must be written as {}", parts.window));
        }
        Ok(())
    };
    checked().map_err(|why| AccountError {
        text: cut(text),
        why,
    })
}

/// The parts of a text of an account name's shape; the names in it are as they come.
fn split(text: &str) -> Result<AccountParts<'_>, String> {
    // For parts this short, an array of characters is found faster than a single one.
    let mut fields = text.split(['/']);
    let mut next = |name: &str| fields.next().ok_or_else(|| format!("{name} is missing"));
    let environment = match next("the environment")? {
        "live" => Environment::Live,
        "test" => Environment::Test,
        other => {
            return Err(format!("environment `{}` must be live or test", cut(other)));
        }
    };
    let customer = next("the customer")?;
    let license = next("the license")?;
    let subject = next("the subject")?;
    let limit = next("the limit")?;
    let window = next("the window")?;
    let window = WindowId::parse(window).ok_or_else(|| {
        format!(
            "window `{}` must be open, or a kind and a start time such as day-2026-12-16T23:00:00Z",
            cut(window)
        )
    })?;
    if fields.next().is_some() {
        return Err("it has more than six parts".to_owned());
    }
    let license = if license == "-" { None } else { Some(license) };
    let subject = match (subject, license) {
        ("customer", None) => Subject::Customer,
        ("license", Some(_)) => Subject::License,
        (other, None) => {
            let key = other
                .strip_prefix("key=")
                .ok_or("without a license, the subject must be customer or key=ID")?;
            Subject::Key(key)
        }
        (other, Some(_)) => match other.split_once('=') {
            Some(("user", user)) => Subject::User(user),
            Some(("ip", address)) => Subject::Ip(address),
            Some(("attr", value)) => Subject::Attribute(value),
            _ => {
                return Err(
                    "with a license, the subject must be license, user=NAME, ip=ADDRESS or attr=VALUE"
                        .to_owned(),
                );
            }
        },
    };
    Ok(AccountParts {
        environment,
        customer,
        license,
        subject,
        limit,
        window,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slot_of_an_account_is_that_of_its_customer() {
        for name in [
            "live/acme/-/customer/total/open",
            "test/c1/c1-l/license/calls/day-2026-12-16T23:00:00Z",
            "live/acme/-/key=0a1b2c/calls/open",
            "live/acme/acme-free/user=anna/calls/open",
        ] {
            let account = AccountId::parse(name).unwrap();
            assert_eq!(account.slot(), Slot::of(account.parts().customer), "{name}");
        }
    }

    #[test]
    fn no_name_sorts_before_the_least() {
        let least = Name::least();
        assert_eq!(check_name(least.as_str()), Ok(()));
        for first in (0..128_u8).map(char::from) {
            if let Ok(name) = Name::new(&first.to_string()) {
                assert!(least <= name, "{name}");
            }
        }
    }
}
