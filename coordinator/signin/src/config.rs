//! Parses and validates the configuration file of single sign-on.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::RwLock;

use serde::Deserialize;
use tenon_trust::Millis;
use url::{Host, Url};

use crate::error::{Error, Result};
use crate::rules::Rule;

/// The range of lifetimes and intervals: from one second to 65,535 days.
const DURATION_RANGE: RangeInclusive<Millis> = 1000..=65_535 * 86_400_000;

/// The query parameters of an authorization request that a configuration cannot replace.
const RESERVED_PARAMETERS: [&str; 9] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "redirect_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

/// The validated content of a configuration file.
#[derive(Debug)]
pub struct Config {
    pub providers: Vec<ProviderConfig>,
    pub lifetimes: Lifetimes,
}

/// The lifetimes of tokens and of information about groups, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Lifetimes {
    /// The lifetime of a session in a browser or on the command line.
    pub session: Millis,
    /// The interval at which the leader asks the provider for each person's groups.
    pub refresh_interval: Millis,
    /// The default lifetime of a personal token.
    pub personal_token: Millis,
    /// The maximum lifetime of a personal token.
    pub max_personal_token: Millis,
}

impl Lifetimes {
    /// Returns how long a person's tokens work after the last successful refresh. The time always
    /// covers several refreshes.
    pub fn without_refresh(&self) -> Millis {
        self.session.max(3 * self.refresh_interval)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ConfigFile {
    providers: Vec<ProviderConfig>,
    session_lifetime: Option<String>,
    refresh_interval: Option<String>,
    personal_token_lifetime: Option<String>,
    max_personal_token_lifetime: Option<String>,
}

/// The settings of one identity provider.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ProviderConfig {
    /// The name on the provider's button on the sign-in page.
    pub name: String,
    /// The issuer URL, which must equal the `iss` claim byte for byte.
    pub issuer: String,
    pub(crate) client_id: String,
    pub(crate) client_secret_file: Option<PathBuf>,
    /// The environment variable with the client secret, as an alternative to a file.
    pub(crate) client_secret_variable: Option<String>,
    /// A PEM file with additional CA certificates for connections to the provider.
    pub(crate) ca_file: Option<PathBuf>,
    /// The requested scopes, or `None` for the default scopes.
    scopes: Option<Vec<String>>,
    /// Additional query parameters of the authorization request, such as `prompt`.
    #[serde(default)]
    pub(crate) parameters: BTreeMap<String, String>,
    #[serde(default = "default_groups_claim")]
    pub(crate) groups_claim: String,
    #[serde(default = "default_name_claim")]
    pub(crate) name_claim: String,
    /// Whether `email` is used as the name if the provider does not send `email_verified`.
    #[serde(default)]
    pub(crate) assume_email_verified: bool,
    /// Whether signing out of the web page also opens the provider's sign-out page.
    #[serde(default)]
    pub(crate) sign_out_at_provider: bool,
    /// The rules, which are replaced when the configuration file changes.
    pub(crate) rules: RwLock<Vec<Rule>>,
}

fn default_groups_claim() -> String {
    "groups".to_owned()
}

fn default_name_claim() -> String {
    "email".to_owned()
}

impl Config {
    /// Reads and validates a configuration file in YAML format.
    pub fn read(path: &Path) -> Result<Config> {
        Config::parse_file(path, &read_file(path)?)
    }

    /// Validates the content of a configuration file. `path` is only used in errors.
    pub(crate) fn parse_file(path: &Path, text: &str) -> Result<Config> {
        Config::parse(text).map_err(|why| Error::Config(format!("{}: {why}", path.display())))
    }

    pub(crate) fn parse(text: &str) -> Result<Config, String> {
        let tree = tenon_tekton::load::parse_tree(text)?;
        let file: ConfigFile = serde_json::from_value(tree).map_err(|error| error.to_string())?;
        let lifetimes = file.lifetimes()?;
        if file.providers.is_empty() {
            return Err("providers must list at least one identity provider".to_owned());
        }
        for (index, provider) in file.providers.iter().enumerate() {
            provider
                .validate(&file.providers[..index])
                .map_err(|why| format!("provider {:?}: {why}", provider.name))?;
        }
        Ok(Config { providers: file.providers, lifetimes })
    }
}

impl ConfigFile {
    fn lifetimes(&self) -> Result<Lifetimes, String> {
        let duration = |key: &str, value: &Option<String>, default: &str| {
            let text = value.as_deref().unwrap_or(default);
            parse_duration(text).ok_or_else(|| {
                format!("{key}: {text:?} is not a duration such as 30s, 15m, 12h or 90d")
            })
        };
        let max_personal_token =
            duration("maxPersonalTokenLifetime", &self.max_personal_token_lifetime, "365d")?;
        let personal_token =
            duration("personalTokenLifetime", &self.personal_token_lifetime, "90d")?;
        Ok(Lifetimes {
            session: duration("sessionLifetime", &self.session_lifetime, "12h")?,
            refresh_interval: duration("refreshInterval", &self.refresh_interval, "30m")?,
            personal_token: personal_token.min(max_personal_token),
            max_personal_token,
        })
    }
}

impl ProviderConfig {
    /// Returns the scopes to request, separated by spaces. `supported` is the list in the provider's
    /// discovery document. Some providers reject `offline_access` if they do not list it.
    pub(crate) fn scope(&self, supported: Option<&[String]>) -> String {
        let has_offline_access =
            supported.is_none_or(|all| all.iter().any(|scope| scope == "offline_access"));
        match &self.scopes {
            Some(scopes) => scopes.join(" "),
            None if has_offline_access => "openid email profile offline_access".to_owned(),
            None => "openid email profile".to_owned(),
        }
    }

    fn validate(&self, earlier: &[ProviderConfig]) -> Result<(), String> {
        if self.name.trim().is_empty() || self.client_id.is_empty() {
            return Err("name and clientId must not be empty".to_owned());
        }
        if earlier.iter().any(|other| other.name == self.name || other.issuer == self.issuer) {
            return Err("another provider has the same name or the same issuer".to_owned());
        }
        parse_secure_url(&self.issuer).map_err(|why| format!("issuer: {why}"))?;
        if self.client_secret_file.is_some() && self.client_secret_variable.is_some() {
            return Err("use either clientSecretFile or clientSecretVariable".to_owned());
        }
        if self.scopes.as_ref().is_some_and(|all| !all.iter().any(|scope| scope == "openid")) {
            return Err("scopes must contain openid".to_owned());
        }
        if let Some(name) = RESERVED_PARAMETERS.iter().find(|it| self.parameters.contains_key(**it))
        {
            return Err(format!("parameters cannot contain {name}, because Tenon sets it"));
        }
        if self.rules().is_empty() {
            return Err("rules must contain at least one rule, or nobody can sign in".to_owned());
        }
        Ok(())
    }
}

/// Parses a URL of a provider. Plain HTTP is only accepted for the local machine.
pub(crate) fn parse_secure_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|error| format!("{text:?} is not a URL: {error}"))?;
    let is_local = match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    };
    match url.scheme() == "https" || url.scheme() == "http" && is_local {
        true => Ok(url),
        false => Err(format!("{text:?} must begin with https://")),
    }
}

pub(crate) fn read_file(path: &Path) -> Result<String> {
    std::fs::read_to_string(path)
        .map_err(|error| Error::Config(format!("cannot read {}: {error}", path.display())))
}

/// Parses a lifetime or an interval, and returns milliseconds.
fn parse_duration(text: &str) -> Option<Millis> {
    tenon_duration::parse_millis(text).ok().filter(|millis| DURATION_RANGE.contains(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "providers:
- name: okta
  issuer: https://acme.example
  clientId: tenon
  rules:
  - {group: ci-admins, role: admin}
";

    #[test]
    fn omitted_lifetimes_have_defaults() {
        let lifetimes =
            Config::parse(&format!("{VALID}maxPersonalTokenLifetime: 30d")).unwrap().lifetimes;
        assert_eq!((lifetimes.session, lifetimes.refresh_interval), (43_200_000, 1_800_000));
        assert_eq!(lifetimes.personal_token, 30 * 86_400_000);
    }

    #[test]
    fn lifetimes_can_combine_units() {
        let config = Config::parse(&format!("{VALID}sessionLifetime: 1h30m")).unwrap();
        assert_eq!(config.lifetimes.session, 5_400_000);
    }

    #[test]
    fn offline_access_is_only_a_default_if_the_provider_supports_it() {
        let scope = |text: &str, supported: Option<&[String]>| {
            Config::parse(text).unwrap().providers[0].scope(supported)
        };
        let supported = ["offline_access", "openid", "email", "profile"].map(str::to_owned);
        assert_eq!(scope(VALID, None), "openid email profile offline_access");
        assert_eq!(scope(VALID, Some(&supported)), "openid email profile offline_access");
        assert_eq!(scope(VALID, Some(&supported[1..])), "openid email profile");
        let explicit = format!("{VALID}  scopes: [openid, offline_access]");
        assert_eq!(scope(&explicit, Some(&supported[1..])), "openid offline_access");
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        for (old, new, expected) in [
            ("https:", "http:", "must begin with https://"),
            ("clientId", "clientID", "unknown field `clientID`"),
            ("providers:", "sessionLifetime: 0h\nproviders:", "sessionLifetime"),
            ("  rules:", "  scopes: [email]\n  rules:", "must contain openid"),
            ("  rules:", "  clientSecretFile: a\n  clientSecretVariable: A\n  rules:", "either"),
            ("  rules:", "  parameters: {state: x}\n  rules:", "cannot contain state"),
            ("role: admin", "role: backup", "use viewer, submitter, operator or admin"),
            ("role: admin", "role: admin, namespace: web", "unknown field `namespace`"),
            ("role: admin", "role: admin, namespaces: []", "at least one namespace"),
            ("role: admin", "role: admin, namespaces: null", "expected a sequence"),
            ("role: admin", "role: admin, namespaces: [Web]", "not a valid namespace"),
            ("group: ci-admins", "groupPattern: 'a)|(b'", "not a valid regular expression"),
            ("group: ci-admins, ", "", "either group or groupPattern"),
        ] {
            let error = Config::parse(&VALID.replace(old, new)).unwrap_err();
            assert!(error.contains(expected), "{new}: {error}");
        }
    }
}
