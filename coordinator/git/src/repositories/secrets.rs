//! Decides which Secrets the runs of a repository get.

mod checkout_token;
mod rebinding;
mod renewal;

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use tenon_engine::{RunId, VerifiedOrigin};
use tenon_fault::{Fault, Result};
use tenon_forge::{Event, Repository, to_web_url};
pub use tenon_intake::GIT_SECRET_NAME;
use tenon_intake::as_code::access_to_git;
use tenon_intake::{
    CHECKOUT_ANNOTATION, LimitedSecret, RunMaterials, SecretAccess, WITHHELD_TOKEN_ANNOTATION,
    withholds_token,
};
use tenon_service::parser::NoQuestion;
use tenon_service::run_secrets::{REPOSITORY_ANNOTATION, is_of_repository};
use tenon_service::{ReadState as _, stored};
use tenon_tekton::k8s::Secret;
use tenon_tekton::load::Source;
use tokio::task::block_in_place;

pub(super) use self::checkout_token::check_needs_no_token;
use super::keys::{REPOSITORY_SECRET, repository_scope};
use super::limited_secrets::read_limits;
use super::registration::repository_has_left;
use super::secret_references::{FindMissingSecrets, SecretReference};
use super::selection::SelectedRun;
use crate::GitService;

/// The key of the forge's token in the Secret with Git credentials.
const GIT_TOKEN_KEY: &str = "git-provider-token";

/// The stored Secrets that a new run can get. By default, these are all Secrets of its namespace.
#[derive(Default)]
pub struct RunSecrets {
    /// The names and documents of the repository's Secrets. They replace Secrets of the namespace.
    pub of_repository: Vec<(String, Source)>,
    /// The repository's limited Secrets. `of_repository` contains their stand-ins.
    pub limited: BTreeMap<String, LimitedSecret>,
    pub of_namespace: SecretAccess,
}

impl GitService {
    /// Returns the Secrets for the runs of an event. The runs of forks never get those of the
    /// repository, even after an approval.
    pub(super) async fn secrets_for_event(
        &self,
        repository: &Repository,
        event: &Event,
    ) -> Result<RunSecrets> {
        self.secrets_for_code(repository, event.is_own_code()).await
    }

    async fn secrets_for_code(&self, repository: &Repository, is_own: bool) -> Result<RunSecrets> {
        let mut secrets = RunSecrets::default();
        if !is_own {
            return Ok(RunSecrets { of_namespace: access_of_forks(repository), ..secrets });
        }
        let scope = Some(repository_scope(&repository.name));
        for mut document in stored::all::<Json>(self.clone(), REPOSITORY_SECRET, scope).await? {
            let name = document["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            let annotations = json!({REPOSITORY_ANNOTATION: repository.name});
            document["metadata"] = json!({"name": name, "annotations": annotations});
            if let Some(limits) = read_limits(&document)? {
                document["kind"] = json!("Secret");
                let secret: Secret = serde_json::from_value(document)
                    .map_err(|_| Fault::internal(format!("the stored Secret {name} is damaged")))?;
                document = json!(LimitedSecret::stand_in(&secret));
                secrets
                    .limited
                    .insert(name.clone(), LimitedSecret { limits, secret: Some(secret) });
            }
            let source =
                Source { name: format!("Secret {name}"), text: document.to_string().into() };
            secrets.of_repository.push((name, source));
        }
        if !secrets.of_repository.is_empty() && !self.is_still_registered(repository).await? {
            return Err(repository_has_left(&repository.name, &repository.namespace));
        }
        Ok(secrets)
    }

    /// Returns the Secrets of the namespace that an accepted run may still read for its remote Tasks.
    /// A fork's permission can have been withdrawn since. For other runs of a repository, a Secret of
    /// the namespace must not take the place of the repository's.
    pub(crate) async fn current_secret_access(
        &self,
        origin: &VerifiedOrigin,
    ) -> Result<SecretAccess> {
        let repository = match origin.has_repository() {
            true => self.find_repository_of(origin).await?,
            false => None,
        };
        Ok(match (repository, origin.from_fork) {
            (Some(repository), true) => access_of_forks(&repository),
            (None, true) => self.current_access_of_forks(origin).await?,
            (Some(repository), false) => {
                let scope = Some(repository_scope(&repository.name));
                let secrets = stored::all::<Json>(self.clone(), REPOSITORY_SECRET, scope).await?;
                let names = secrets.iter().filter_map(|secret| secret["metadata"]["name"].as_str());
                SecretAccess::Except(names.map(str::to_owned).collect())
            }
            // After a repository's removal, the names of its Secrets are unknown.
            (None, false) if origin.has_repository() => SecretAccess::Only([].into()),
            (None, false) => SecretAccess::All,
        })
    }

    /// Gives a fork's new run the current token for forks, and removes the stored Secrets that forks
    /// may no longer get. A rerun or nested run would otherwise keep the copies of an earlier run.
    pub(super) async fn update_fork_credentials(
        &self,
        materials: &mut RunMaterials,
        origin: &VerifiedOrigin,
    ) -> Result<()> {
        let access = self.current_secret_access(origin).await?;
        let earlier = materials.secret_access.clone();
        materials.secrets.retain(|name, secret| {
            // Every stored Secret has a UID. The other Secrets come from the fork's own files.
            let may_be_stored = earlier.allows(name) && !secret.metadata.uid.is_empty();
            !may_be_stored || access.allows(name)
        });
        materials.secret_access = access.intersect(earlier);
        if origin.has_repository()
            && let Some(secret) = materials.secrets.get_mut(GIT_SECRET_NAME)
            && let Some(repository) = self.find_repository_of(origin).await?
        {
            replace_git_credentials(secret, &repository.for_fork())?;
        }
        Ok(())
    }

    /// Returns whether a run has a copy of a repository's Secret or token. Blocks the thread.
    pub fn has_repository_secrets(&self, run: RunId) -> Result<bool> {
        Ok(has_protected_secret(&self.state()?.submission(run)?.1))
    }

    /// Returns whether the steps of a run can access credentials of a repository. This is the case
    /// if the run has a copy of the repository's Secret or token. It is also the case for every
    /// active run of a repository, because its steps can request ID tokens. Blocks the thread.
    pub fn has_repository_credentials(&self, run: RunId) -> Result<bool> {
        let is_active = self.state()?.get_run(run)?.is_some_and(|run| run.ended_at.is_none());
        Ok(self.has_repository_secrets(run)?
            || is_active && self.state()?.run_origin(run)?.has_repository())
    }

    /// Returns the references in a repository's files to Secrets or keys that do not exist in the
    /// files, in the repository's Secrets or in the namespace.
    pub(super) async fn find_missing_secrets(
        &self,
        repository: &Repository,
        files: &[Source],
    ) -> Result<Vec<SecretReference>> {
        let scopes = [
            ("Secret", repository.namespace.clone()),
            (REPOSITORY_SECRET, repository_scope(&repository.name)),
        ];
        let mut secrets = Vec::new();
        for (kind, scope) in scopes {
            secrets.extend(stored::all::<Secret>(self.clone(), kind, Some(scope)).await?);
        }
        let job = FindMissingSecrets::new(files, &secrets);
        block_in_place(|| self.cluster.parsers().run(&job, &mut NoQuestion::answer))
    }
}

/// Returns the document of the Secret with the Git credentials that steps may read.
pub(super) fn create_git_secret(repository: &Repository) -> Result<Source> {
    let source = git_secret_with(repository, repository.token_for_steps());
    if !repository.withholds_token() {
        return Ok(source);
    }
    let mut secret = parse_git_secret(&source)?;
    secret.metadata.annotations.insert(WITHHELD_TOKEN_ANNOTATION.to_owned(), "true".to_owned());
    Ok(Source { text: json!(secret).to_string().into(), ..source })
}

fn git_secret_with(repository: &Repository, token: Option<&str>) -> Source {
    let user = repository.git_credentials().map(|(user, _)| user);
    access_to_git(GIT_SECRET_NAME, &to_web_url(&repository.url), user.as_deref().zip(token))
}

fn parse_git_secret(source: &Source) -> Result<Secret> {
    serde_json::from_str(&source.text)
        .map_err(|_| Fault::internal("cannot create the Git credentials of a run"))
}

/// Replaces the values of a run's Secret with the Git credentials that steps may read.
fn replace_git_credentials(secret: &mut Secret, repository: &Repository) -> Result<()> {
    let mut current = parse_git_secret(&create_git_secret(repository)?)?;
    let mut metadata = secret.metadata.clone();
    metadata.annotations.remove(WITHHELD_TOKEN_ANNOTATION);
    metadata.annotations.append(&mut current.metadata.annotations);
    *secret = Secret { metadata, ..current };
    Ok(())
}

/// Returns the Secrets of the namespace that the runs of an event can get.
pub fn find_secret_access(repository: &Repository, event: &Event) -> SecretAccess {
    if event.is_own_code() { SecretAccess::All } else { access_of_forks(repository) }
}

fn access_of_forks(repository: &Repository) -> SecretAccess {
    if repository.fork_secrets.contains("*") {
        return SecretAccess::All;
    }
    SecretAccess::Only(repository.fork_secrets.clone())
}

/// Returns the help for a run that lacks a Secret, or `None` if no Secrets are withheld from it.
pub fn describe_withheld_secrets(repository: &Repository, event: &Event) -> Option<String> {
    (!find_secret_access(repository, event).is_all()).then(|| {
        "Forks get no Secrets of the namespace, except those allowed with tenon repos add URL \
         --allow-fork-secret NAME"
            .to_owned()
    })
}

/// Returns remarks about the credentials that the `runs` of a fork refer to, but do not get.
pub fn find_withheld_credentials(
    handle: &GitService,
    repository: &Repository,
    event: &Event,
    files: &[Source],
    runs: &[SelectedRun],
) -> Vec<String> {
    let mut remarks = Vec::new();
    if event.is_own_code() {
        return remarks;
    }
    let command = format!("tenon repos add {} --name {}", repository.url, repository.name);
    let access = find_secret_access(repository, event);
    let positions = runs.iter().map(|run| run.position).collect();
    let job = FindMissingSecrets::new(files, &[]).only_for(positions);
    let references = block_in_place(|| handle.cluster.parsers().run(&job, &mut NoQuestion::answer));
    // The runs can start without the remark.
    let references = references.unwrap_or_default();
    if let Some(withheld) = references.iter().find(|reference| !access.allows(&reference.name)) {
        remarks.push(format!(
            "{} needs the Secret {}. Forks never get the Secrets of a repository. An operator can \
             let all forks read one of the namespace with {command} --allow-fork-secret NAME",
            withheld.location, withheld.name
        ));
    }
    let needs_token = ["git_auth_secret", "git-clone", CHECKOUT_ANNOTATION]
        .iter()
        .any(|word| files.iter().any(|file| file.text.contains(word)));
    let lacks_token = repository.token.is_some() && repository.fork_token.is_none();
    if needs_token && lacks_token && !repository.is_public {
        remarks.push(format!(
            "git_auth_secret is empty for forks; if the repository is private, an operator must \
             add a read-only token with {command} --fork-token-file FILE"
        ));
    }
    remarks
}

/// Returns whether a run has a Secret of its repository, or a token for the repository's forge.
pub(super) fn has_protected_secret(materials: &RunMaterials) -> bool {
    let has_token = |secret: &Secret| {
        let values = tenon_tekton::secrets::values(secret).unwrap_or_default();
        values.get(GIT_TOKEN_KEY).is_some_and(|token| !token.is_empty()) || withholds_token(secret)
    };
    materials.secrets.values().any(is_of_repository)
        || materials.secrets.get(GIT_SECRET_NAME).is_some_and(has_token)
}
