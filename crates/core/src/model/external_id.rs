//! Turns the ids that identity providers make, such as `auth0|123`, into [`Name`]s.
//!
//! Names appear in account ids, HTTP headers and messages that older nodes and edges must decode,
//! so their alphabet cannot grow. Other characters are therefore escaped where an id comes in.

use crate::model::account::{Name, NameError, check_name};

impl Name {
    /// The name of a customer or license with this id.
    ///
    /// A valid name stands for itself. In any other id, each byte that a name cannot contain, and
    /// each colon, is written as a colon and two hexadecimal digits: `auth0|123` becomes
    /// `auth0:7C123`. A colon is used because, unlike a plus sign, it is in no email address.
    ///
    /// # Errors
    /// Returns [`NameError`] if the id is empty, contains whitespace or a control character, or is
    /// too long once it is escaped.
    pub fn of_external_id(id: &str) -> Result<Self, NameError> {
        let is_invisible = |c: &char| c.is_whitespace() || c.is_control();
        if let Some(found) = id.chars().find(is_invisible) {
            // Longer ids are reported by their length, and not repeated.
            return Self::new(id).map_err(|error| match error {
                NameError::Character { text, .. } => NameError::Character { text, found },
                other => other,
            });
        }
        if !matches!(check_name(id), Err(NameError::Character { .. })) {
            return Self::new(id);
        }
        let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"._@+-".contains(&byte) {
            true => char::from(byte).to_string(),
            false => format!(":{byte:02X}"),
        };
        Self::new(&id.bytes().map(escape).collect::<String>())
    }

    /// The id that [`Self::of_external_id`] escapes to this name, or the name itself if there is none.
    ///
    /// A name does not record how it was written. `team:23` therefore gives `team#`, which names the
    /// same record.
    #[must_use]
    pub fn external_id(&self) -> String {
        let id = unescape(self.as_str());
        id.filter(|id| Self::of_external_id(id).as_ref() == Ok(self))
            .unwrap_or_else(|| self.to_string())
    }
}

/// Replaces each colon and the two hexadecimal digits after it by their byte.
fn unescape(name: &str) -> Option<String> {
    let mut pieces = name.split(':');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_of_identity_providers_become_distinct_names_that_stand_for_themselves() {
        for (id, name) in [
            ("urn:acme:1", "urn:acme:1"),
            ("org:42", "org:42"),
            ("org:7c", "org:7c"),
            ("org:20", "org:20"),
            ("org:FF", "org:FF"),
            ("auth0|123", "auth0:7C123"),
            ("o'brien@example.com", "o:27brien@example.com"),
            ("müller", "m:C3:BCller"),
            ("a/b", "a:2Fb"),
            ("a|b|", "a:7Cb:7C"),
            ("a:7Cb|", "a:3A7Cb:7C"),
        ] {
            assert_eq!(Name::of_external_id(id).unwrap().as_str(), name);
            assert_eq!(Name::of_external_id(name).unwrap().as_str(), name);
            assert_eq!(Name::new(name).unwrap().external_id(), id);
        }
        for wrong in ["", "-", "acme inc", "a|\n", &"|".repeat(22)] {
            assert!(Name::of_external_id(wrong).is_err(), "{wrong}");
        }
    }
}
