//! Determines which attempts share a cached directory.
//!
//! A *family* contains all caches of one repository in one namespace. For runs without a
//! repository, it contains those of one pipeline of one project. Content never leaves its family.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use tenon_engine::declared_paths::BuildCaches;
use tenon_engine::{PipelineKey, VerifiedOrigin};

use super::SecretUse;

/// The maximum length in bytes of the names that a record keeps for display.
const MAX_NAME_BYTES: usize = 256;

/// Protects a cache from eviction: a save only evicts caches of the same or a lower rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rank {
    /// A run whose author may have no right to push: that of a fork, or one with params from a
    /// submitter.
    Fork,
    /// Other branches, tags, pull requests within the repository, and manual runs.
    Ordinary,
    MainBranch,
}

/// Identifies and describes the cache of one directory of one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CacheIdentity {
    /// The hash of the family, the scope, the pipeline, the task, its working directories and the
    /// path. For a build cache, it also covers the automatic key.
    pub key: String,
    /// For a build cache, the same hash without the automatic key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant_of: Option<String>,
    pub family: String,
    /// The hash of the cache scope of the origin.
    pub scope: String,
    /// Identifies the attempts that may reuse each other's directories on an agent.
    pub pool: String,
    /// The hash of the task's images, working directories and matrix combination. Other tasks can
    /// only start from this cache if these are equal.
    pub images: String,
    pub rank: Rank,
    /// The Secrets of the attempt, and of the attempts whose files it has started with.
    #[serde(default, skip_serializing_if = "SecretUse::is_none")]
    pub secrets: SecretUse,
    pub namespace: String,
    pub repository: String,
    /// The branch, tag or pull request, for display.
    pub branch: String,
    /// The directory of the project, for local runs.
    pub project: String,
    pub pipeline: String,
    pub task: String,
    pub path: String,
}

impl CacheIdentity {
    /// Returns a hash that is equal for all caches in a scope that different tasks can share,
    /// because they have the same path and images.
    pub(super) fn similarity(&self, scope: &str) -> String {
        hash(&[&self.family, scope, &self.images, &self.path])
    }

    /// Returns why Secrets prevent this directory from starting with the files of `source`.
    pub(super) fn find_obstacle(&self, source: &CacheIdentity) -> Option<&'static str> {
        match source.secrets {
            SecretUse::Limited if source.key != self.key || self.secrets != SecretUse::Limited => {
                Some("the existing cache comes from a task with a limited Secret")
            }
            SecretUse::Ordinary if self.rank == Rank::Fork && source.scope != self.scope => Some(
                "forks and runs with a submitter's params cannot use a cache that comes from a \
                 task with Secrets",
            ),
            _ => None,
        }
    }
}

/// A task that lists cached directories.
#[derive(Clone, Debug)]
pub(crate) struct CachingTask {
    pub origin: VerifiedOrigin,
    pub scope: Option<String>,
    /// The scope of the main branch, or `None` if the run has no repository.
    pub main_scope: Option<String>,
    pub project: String,
    pub pipeline: String,
    /// The name of the task with its matrix combination, as returned by [`abridge`].
    pub task: String,
    pub has_matrix: bool,
    /// The hash of the names of the images.
    pub images: String,
    /// The hash of the working directories of the steps.
    pub working_directories: String,
    pub paths: Vec<String>,
    pub build: Option<BuildCaches>,
    pub secrets: SecretUse,
    pub may_restore: bool,
    pub may_save: bool,
}

impl CachingTask {
    pub(super) fn family(&self) -> String {
        family_of(&self.origin, &self.project, &self.pipeline)
    }

    /// Returns the cache that the task updates for one of its paths.
    pub(super) fn identity(&self, path: &str) -> CacheIdentity {
        let (family, scope) = (self.family(), hash_scope(self.scope.as_deref()));
        let rank = if self.origin.from_fork || self.origin.has_params_of_submitter {
            Rank::Fork
        } else if self.main_scope.is_some() && self.scope == self.main_scope {
            Rank::MainBranch
        } else {
            Rank::Ordinary
        };
        let key = self.key(&scope, path);
        let pool_owner = match (self.secrets, rank) {
            (SecretUse::Limited, _) => key.as_str(),
            (_, Rank::Fork) => scope.as_str(),
            _ => "",
        };
        let combination = if self.has_matrix { self.task.as_str() } else { "" };
        let images = hash(&[&self.images, &self.working_directories, combination]);
        CacheIdentity {
            pool: hash(&[&family, pool_owner, path]),
            images: self.add_build_key(images, path),
            variant_of: self.build_key(path).map(|_| self.base_key(&scope, path)),
            key,
            family,
            scope,
            rank,
            secrets: self.secrets,
            namespace: self.origin.namespace.clone(),
            repository: self.origin.repository.clone(),
            branch: shorten(&self.describe_branch()),
            project: self.project.clone(),
            pipeline: shorten(&self.pipeline),
            task: shorten(&self.task),
            path: path.to_owned(),
        }
    }

    /// Returns the hashes of the scopes from which the task may start, in order of preference.
    pub(super) fn readable_scopes(&self) -> Vec<String> {
        let main = self.main_scope.as_deref().map(|scope| hash_scope(Some(scope)));
        [hash_scope(self.scope.as_deref())].into_iter().chain(main).collect()
    }

    /// Returns the key that this task has for a path in the scope with this hash.
    pub(super) fn key(&self, scope: &str, path: &str) -> String {
        self.add_build_key(self.base_key(scope, path), path)
    }

    /// Like [`CachingTask::key`], but without the automatic key of a build cache.
    pub(super) fn base_key(&self, scope: &str, path: &str) -> String {
        hash(&[&self.family(), scope, &self.pipeline, &self.task, &self.working_directories, path])
    }

    fn build_key(&self, path: &str) -> Option<&str> {
        let build = self.build.as_ref()?;
        build.paths.iter().any(|listed| listed == path).then_some(build.key.as_str())
    }

    fn add_build_key(&self, base: String, path: &str) -> String {
        self.build_key(path).map(|key| hash(&[&base, key])).unwrap_or(base)
    }

    fn describe_branch(&self) -> String {
        let branch = PipelineKey::new(&self.origin, "").describe_branch();
        match self.origin.pull_request {
            None if self.origin.from_fork => "fork".to_owned(),
            None if self.origin.has_params_of_submitter => format!("{branch} with params"),
            _ => branch,
        }
    }
}

/// Returns the family of the caches that a run of this pipeline uses.
pub(crate) fn family_of(origin: &VerifiedOrigin, project: &str, pipeline: &str) -> String {
    // The address is included because another repository can reuse the name of a removed one.
    if origin.has_repository() {
        hash(&["repository", &origin.namespace, &origin.repository, &origin.path])
    } else {
        hash(&["pipeline", &origin.namespace, project, pipeline])
    }
}

/// Replaces the placeholders for secret values with `***`.
pub(super) fn mask(text: String) -> String {
    let mut value = Value::String(text);
    crate::masking::mask_json(&mut value);
    value.as_str().unwrap_or_default().to_owned()
}

fn shorten(name: &str) -> String {
    let name = mask(name.to_owned());
    name[..name.floor_char_boundary(MAX_NAME_BYTES)].to_owned()
}

/// Replaces the end of a long name with a hash. Params can make a name as large as a run, and it is
/// hashed several times for each path.
pub(crate) fn abridge(name: String) -> String {
    if name.len() <= 4 * MAX_NAME_BYTES {
        return name;
    }
    format!("{} {}", shorten(&name), hash(&[&name]))
}

pub(crate) fn hash_list<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    hash(&texts.into_iter().collect::<Vec<_>>())
}

fn hash_scope(scope: Option<&str>) -> String {
    hash(scope.as_slice())
}

/// Returns 32 hexadecimal digits that identify a list of texts.
fn hash(parts: &[&str]) -> String {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    let digest = hasher.finalize();
    let number = digest.iter().take(16).fold(0_u128, |sum, byte| (sum << 8) | u128::from(*byte));
    format!("{number:032x}")
}
