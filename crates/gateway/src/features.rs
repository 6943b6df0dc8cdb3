//! Rejects settings that need a Cargo feature which this build does not have.

use crate::auth::oauth::OAuthConfig;
use crate::config::GatewayConfig;
use crate::guard::SettingError;

/// Which of the features that have settings are on.
#[derive(Clone, Copy)]
pub(crate) struct Features {
    envoy: bool,
    oauth: bool,
    proxy: bool,
}

impl Features {
    /// The features of this build.
    pub(crate) const BUILT: Self = Self {
        envoy: cfg!(feature = "envoy"),
        oauth: cfg!(feature = "oauth"),
        proxy: cfg!(feature = "proxy"),
    };

    /// Fails for the first section of `config` whose feature is off.
    pub(crate) fn check(self, config: &GatewayConfig) -> Result<(), SettingError> {
        if config.grpc.is_some() && !self.envoy {
            return Err(missing("grpc", "envoy"));
        }
        if config.proxy.is_some() && !self.proxy {
            return Err(missing("proxy", "proxy"));
        }
        self.check_oauth(&config.oauth)
    }

    /// Fails if `config` sets anything while OAuth is off.
    pub(crate) fn check_oauth(self, config: &OAuthConfig) -> Result<(), SettingError> {
        if *config != OAuthConfig::default() && !self.oauth {
            return Err(missing("oauth", "oauth"));
        }
        Ok(())
    }
}

fn missing(section: &'static str, feature: &str) -> SettingError {
    let problem = format!(
        "is set, but tollgate-gateway was built without its `{feature}` feature; turn the feature \
         on, or remove the section"
    );
    SettingError::new(section, problem)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_section_is_accepted_only_with_its_own_feature() {
        let only = |feature| Features {
            envoy: feature == "envoy",
            oauth: feature == "oauth",
            proxy: feature == "proxy",
        };
        let http = json!({"listen": "127.0.0.1:0"});
        let proxy = json!({"listen": "127.0.0.1:0", "upstream": "127.0.0.1:1"});
        let plain = serde_json::from_value(json!({"http": http})).unwrap();
        only("").check(&plain).unwrap();
        for (section, settings, needed) in [
            ("grpc", http.clone(), "envoy"),
            ("oauth", json!({"clock_leeway": "1s"}), "oauth"),
            ("proxy", proxy, "proxy"),
        ] {
            let config = serde_json::from_value(json!({"http": http, section: settings})).unwrap();
            for feature in ["", "envoy", "oauth", "proxy"] {
                let error = only(feature).check(&config).err();
                let expected = (feature != needed).then(|| missing(section, needed).to_string());
                assert_eq!(error.map(|error| error.to_string()), expected);
            }
        }
    }
}
