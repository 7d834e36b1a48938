//! The supported types of Git servers.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A type of Git server, such as GitHub or GitLab.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Forge {
    /// github.com and GitHub Enterprise Server.
    #[serde(rename = "github")]
    GitHub,
    /// gitlab.com and self-managed GitLab servers.
    #[serde(rename = "gitlab")]
    GitLab,
    /// Gitea and Forgejo servers, such as codeberg.org.
    Gitea,
    /// bitbucket.org.
    Bitbucket,
    /// Bitbucket Data Center.
    BitbucketServer,
    /// A Git server without webhooks and without an API.
    Git,
}

impl Forge {
    /// All supported types of Git servers.
    pub const ALL: [Forge; 6] = [
        Forge::GitHub,
        Forge::GitLab,
        Forge::Gitea,
        Forge::Bitbucket,
        Forge::BitbucketServer,
        Forge::Git,
    ];

    /// Returns the name that is used in options and in the API, such as `github`.
    pub fn as_str(self) -> &'static str {
        match self {
            Forge::GitHub => "github",
            Forge::GitLab => "gitlab",
            Forge::Gitea => "gitea",
            Forge::Bitbucket => "bitbucket",
            Forge::BitbucketServer => "bitbucket-server",
            Forge::Git => "git",
        }
    }

    /// Infers the type of Git server from a host name such as `github.com` or `gitlab.example.com`,
    /// if possible.
    pub fn of_host(host: &str) -> Option<Forge> {
        let host = host.to_ascii_lowercase();
        let first = host.split('.').next().unwrap_or_default();
        match (&*host, first) {
            _ if host.ends_with(crate::api::GITHUB_TENANT_SUFFIX) => Some(Forge::GitHub),
            ("github.com", _) | (_, "github") => Some(Forge::GitHub),
            ("gitlab.com", _) | (_, "gitlab") => Some(Forge::GitLab),
            ("bitbucket.org", _) => Some(Forge::Bitbucket),
            ("codeberg.org", _) | (_, "gitea" | "forgejo") => Some(Forge::Gitea),
            _ => None,
        }
    }
}

impl fmt::Display for Forge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error for an unknown name of a forge. Contains the name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownForge(String);

impl fmt::Display for UnknownForge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = Forge::ALL.map(Forge::as_str).join(", ");
        write!(f, "unknown forge {:?}; use one of {all}", self.0)
    }
}

impl std::error::Error for UnknownForge {}

impl FromStr for Forge {
    type Err = UnknownForge;

    fn from_str(text: &str) -> Result<Forge, UnknownForge> {
        let found = Forge::ALL.into_iter().find(|forge| forge.as_str() == text);
        found.ok_or_else(|| UnknownForge(text.to_owned()))
    }
}
