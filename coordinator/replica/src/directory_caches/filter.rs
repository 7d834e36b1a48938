//! The selection of cached directories, for listing and clearing them.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;
use tenon_proto::control::v1::ListCachedDirectoriesRequest;

use super::{CacheIdentity, CacheRecord};

/// Selects cached directories. An empty field selects all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CacheFilter {
    pub namespaces: Vec<String>,
    pub repository: String,
    /// The directory of the project, for local runs.
    pub project: String,
    pub branch: String,
    pub pipeline: String,
    pub path: String,
    pub key: String,
    /// Selects only caches that were not used since this time.
    pub unused_since: Option<Time>,
}

impl From<ListCachedDirectoriesRequest> for CacheFilter {
    fn from(request: ListCachedDirectoriesRequest) -> CacheFilter {
        let ListCachedDirectoriesRequest { namespace, repository, branch, pipeline, path } =
            request;
        let namespaces = if namespace.is_empty() { Vec::new() } else { vec![namespace] };
        CacheFilter { namespaces, repository, branch, pipeline, path, ..CacheFilter::default() }
    }
}

impl CacheFilter {
    /// Returns whether the filter selects a saved directory.
    pub fn matches(&self, record: &CacheRecord) -> bool {
        self.matches_identity(&record.identity)
            && self.unused_since.is_none_or(|since| record.used < since)
    }

    /// Returns whether the filter selects a directory that an attempt is using now.
    pub fn matches_active(&self, identity: &CacheIdentity) -> bool {
        self.unused_since.is_none() && self.matches_identity(identity)
    }

    fn matches_identity(&self, identity: &CacheIdentity) -> bool {
        let fields = [
            (&self.repository, &identity.repository),
            (&self.project, &identity.project),
            (&self.branch, &identity.branch),
            (&self.pipeline, &identity.pipeline),
            (&self.path, &identity.path),
            (&self.key, &identity.key),
        ];
        (self.namespaces.is_empty() || self.namespaces.contains(&identity.namespace))
            && fields.iter().all(|(wanted, actual)| wanted.is_empty() || wanted == actual)
    }
}
