//! The settings of [`HeaderRules`] for signed requests.

use super::{HeaderRules, SettingError};
use crate::auth::signature::UrlOrigin;
use std::time::Duration;

impl HeaderRules {
    /// Sets how long after its `created` time a signature is accepted. The default is 5 minutes.
    ///
    /// # Errors
    /// Returns [`SettingError`] if it is shorter than 5 seconds or longer than an hour.
    pub fn signature_max_age(mut self, max_age: Duration) -> Result<Self, SettingError> {
        if !(Duration::from_secs(5)..=Duration::from_secs(3600)).contains(&max_age) {
            let problem = format!("is {max_age:?}, but must be between 5s and 1h");
            return Err(SettingError::new("http.signature_max_age", problem));
        }
        self.signatures.max_age = max_age;
        Ok(self)
    }

    /// Lists the public origins of the API, such as `https://api.example.com`.
    ///
    /// A signed request for any other host is then refused, and the scheme of a signed URL is taken
    /// from this list. By default the list is empty, and the request's own origin is used.
    ///
    /// # Errors
    /// Returns [`SettingError`] if an entry is more or less than a scheme, a host and a port.
    pub fn signature_origins(mut self, origins: &[impl AsRef<str>]) -> Result<Self, SettingError> {
        let parsed = origins.iter().map(|text| UrlOrigin::parse(text.as_ref()));
        // The error does not quote the entry, which might contain a password.
        self.signatures.origins = parsed.collect::<Option<_>>().ok_or_else(|| {
            let problem =
                "must contain only origins such as https://api.example.com, without a path";
            SettingError::new("http.signature_origins", problem)
        })?;
        Ok(self)
    }
}
