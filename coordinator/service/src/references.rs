//! The rights with which remote references are fetched, and the results.

use std::collections::BTreeMap;
use std::time::Duration;

use tenon_engine::RunId;
use tenon_intake::{FetchedReferencesByKey, SecretAccess};
use tenon_resolve::{Reference, Secrets};
use tenon_webclient::HostPattern;
use tokio::time::Instant;

/// The rights and limits with which references are fetched.
pub struct FetchScope<'a> {
    pub namespace: &'a str,
    /// The stored Secrets of the namespace that the requests may use.
    pub secret_access: &'a SecretAccess,
    /// The run that waits for the references. Without one, no request is retried.
    pub waiting_run: Option<RunId>,
    pub deadline: Instant,
    /// Fetching stops as soon as the answers exceed this total size.
    pub max_bytes: usize,
}

/// The results of fetching a set of references.
#[derive(Default)]
pub struct FetchedReferences {
    /// Incomplete if `bytes` exceeds [`FetchScope::max_bytes`].
    pub answers: FetchedReferencesByKey,
    /// The total size of the fetched files.
    pub bytes: usize,
    /// The reason why a reference could not be fetched because of a temporary problem. `None` if
    /// there was no such problem.
    pub unavailable_reason: Option<String>,
    /// The longest delay for which a server has asked before the next request.
    pub retry_after: Duration,
}

/// The name of the only Secret in [`SharedAccess::secrets`].
const SECRET_NAME: &str = "shared-repositories";

/// The credentials for the shared repositories of one connection.
pub struct SharedAccess {
    /// The URLs of the shared repositories, exactly as the references of the run contain them.
    pub urls: Vec<String>,
    pub token: String,
    /// The Git server, which the operator has chosen. It can have a private address.
    pub host: Option<HostPattern>,
}

impl SharedAccess {
    /// Returns the reference with the token added, or `None` if its repository is not shared.
    pub fn authorize(&self, reference: &Reference) -> Option<Reference> {
        let url = url_without_token(reference)?;
        self.urls.iter().any(|shared| shared == url).then(|| {
            let mut reference = reference.clone();
            reference.params.insert("gitToken".to_owned(), SECRET_NAME.to_owned());
            reference.params.remove("gitTokenKey");
            reference
        })
    }

    /// Returns the Secrets for the references from [`SharedAccess::authorize`]. No other reference
    /// may be fetched with them, because it could name any server.
    pub fn secrets(&self) -> Secrets {
        let values = BTreeMap::from([("token".to_owned(), self.token.clone().into_bytes())]);
        Secrets { values: [(SECRET_NAME.to_owned(), values)].into(), ..Secrets::default() }
    }
}

/// Returns the URL of a reference to a Git repository over HTTP, unless it brings its own token.
pub fn url_without_token(reference: &Reference) -> Option<&str> {
    let lacks_token = reference.resolver == "git" && reference.get("gitToken").is_none();
    let is_http = |url: &str| url.starts_with("https://") || url.starts_with("http://");
    reference.get("url").filter(|url| lacks_token && is_http(url))
}
