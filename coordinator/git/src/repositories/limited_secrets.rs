//! Stores the limits of a repository's Secrets, and applies them to runs.
//!
//! The stored document of a limited Secret has another kind than `Secret`. A coordinator of an older
//! release can therefore list it and change its keys, but cannot give it to a run.

use serde::Deserialize as _;
use serde_json::{Value as Json, json};
use tenon_engine::VerifiedOrigin;
use tenon_fault::{Fault, Result};
use tenon_intake::{PreparedRun, SecretLimits};
use tenon_service::run_secrets::is_of_repository;
use tenon_service::stored;

use super::keys::{REPOSITORY_SECRET, repository_scope};
use super::secrets::has_protected_secret;
use crate::GitService;

/// The kind in the stored document of a limited Secret.
const LIMITED_KIND: &str = "LimitedSecret";

/// Returns the limits of a stored Secret, or `None` if it has none. Fails if a newer release has
/// stored limits that this release cannot enforce.
pub fn read_limits(stored: &Json) -> Result<Option<SecretLimits>> {
    if stored["kind"] != LIMITED_KIND {
        return Ok(None);
    }
    SecretLimits::deserialize(&stored["limits"]).map(Some).map_err(|_| {
        Fault::internal("a newer release of Tenon has limited a Secret; upgrade this coordinator")
    })
}

/// Replaces the limits of a stored Secret.
pub fn write_limits(stored: &mut Json, limits: &SecretLimits) {
    let Some(fields) = stored.as_object_mut() else { return };
    if *limits == SecretLimits::default() {
        fields.insert("kind".to_owned(), json!("Secret"));
        fields.remove("limits");
    } else {
        fields.insert("kind".to_owned(), json!(LIMITED_KIND));
        fields.insert("limits".to_owned(), json!(limits));
    }
}

impl GitService {
    /// Returns the names and limits of a repository's limited Secrets.
    pub(super) async fn read_secret_limits(
        &self,
        repository: &str,
    ) -> Result<Vec<(String, SecretLimits)>> {
        let scope = Some(repository_scope(repository));
        let mut all = Vec::new();
        for secret in stored::all::<Json>(self.clone(), REPOSITORY_SECRET, scope).await? {
            let name = secret["metadata"]["name"].as_str().unwrap_or_default();
            all.extend(read_limits(&secret)?.map(|limits| (name.to_owned(), limits)));
        }
        Ok(all)
    }

    /// Applies the current limits of a repository's Secrets to a new run. A rerun or a nested run has
    /// the copies of an earlier run, which may have started before the limits were set.
    ///
    /// Fails if the run uses its repository's Secrets or token, and the repository was moved to
    /// another namespace or removed.
    pub(crate) async fn apply_secret_limits(
        &self,
        prepared: &mut PreparedRun,
        origin: &VerifiedOrigin,
    ) -> Result<()> {
        let materials = &mut prepared.materials;
        if origin.has_repository() && has_protected_secret(materials) {
            let all_limits = self.read_secret_limits(&origin.repository).await?;
            self.check_repository_of(origin).await?;
            for (name, limits) in all_limits {
                if materials.secrets.get(&name).is_some_and(is_of_repository) {
                    materials.limit_secret(&name, limits);
                }
            }
        }
        if origin.from_fork {
            self.update_fork_credentials(materials, origin).await?;
        }
        prepared.enforce_secret_limits(origin);
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test controls the input")]
mod tests {
    use tenon_tekton::flags::FeatureFlags;
    use tenon_tekton::load::{Source, load};

    use super::*;

    /// Loads a stored document as older releases do, and returns whether it is a Secret.
    fn loads_as_secret(stored: &Json) -> bool {
        let source = Source { name: "Secret deploy".to_owned(), text: stored.to_string().into() };
        load(&[source], &FeatureFlags::default()).bundle.find("Secret", "deploy").is_some()
    }

    #[test]
    fn a_release_that_does_not_know_a_limit_cannot_use_the_secret() {
        let mut stored = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "deploy"}, "data": {"token": "eA=="}});
        let limits = SecretLimits { tags: vec!["v*".to_owned()], ..SecretLimits::default() };
        write_limits(&mut stored, &limits);
        assert_eq!(read_limits(&stored).unwrap(), Some(limits));
        assert!(!loads_as_secret(&stored));

        stored["limits"]["weekdays"] = json!(["monday"]);
        read_limits(&stored).unwrap_err();

        write_limits(&mut stored, &SecretLimits::default());
        assert!(loads_as_secret(&stored));
    }
}
