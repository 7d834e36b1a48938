//! Replaces the copies of credentials in a run with their current values: all stored Secrets for a
//! rerun, and the token of the forge for each task. The origin of the run limits both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};
use tenon_engine::{RunId, Submission, VerifiedOrigin, is_default_account};
use tenon_fault::Result;
use tenon_forge::{Repository, remove_credentials, to_web_url};
use tenon_intake::{
    PreparedRun, RunMaterials, SecretAccess, StoredObjects, offer_repository_credentials,
    withholds_token,
};
use tenon_proto::agent::v1::TaskInvocation;
use tenon_service::run_secrets::is_of_repository;
use tenon_service::{ReadState as _, StoredObjectReader, blocking};
use tenon_tekton::external_secret::ExternalSecret;
use tenon_tekton::k8s::Secret;
use tenon_tekton::load::Source;

use super::{
    GIT_SECRET_NAME, GIT_TOKEN_KEY, RunSecrets, has_protected_secret, replace_git_credentials,
};
use crate::GitService;
use crate::repositories::verified_origin::repository_path;

/// The stored objects of a namespace, with only the Secrets that a run may get.
struct AllowedObjects<'a> {
    reader: StoredObjectReader<'a>,
    of_repository: BTreeMap<String, Source>,
    access: SecretAccess,
}

impl StoredObjects for AllowedObjects<'_> {
    fn get(&mut self, namespace: &str, kind: &str, name: &str) -> Option<Source> {
        if kind == "Secret" && (self.of_repository.contains_key(name) || !self.access.allows(name))
        {
            return self.of_repository.get(name).cloned();
        }
        self.reader.get(namespace, kind, name)
    }

    fn names(&mut self, namespace: &str, kind: &str) -> Vec<String> {
        let mut names = self.reader.names(namespace, kind);
        if kind == "Secret" {
            names.extend(self.of_repository.keys().cloned());
        }
        names
    }
}

/// Adds the stored ServiceAccounts that a rerun names, and that the earlier run has lacked.
fn add_created_accounts(submission: &mut Submission, stored: &mut dyn StoredObjects) {
    let mut names = BTreeSet::from([submission.flags.defaults.default_service_account.clone()]);
    collect_account_names(&json!([submission.run, submission.pipelines]), &mut names);
    names.retain(|name| {
        !is_default_account(name) && !submission.service_accounts.contains_key(name)
    });
    for name in names {
        let found = stored.get(&submission.run.metadata().namespace, "ServiceAccount", &name);
        if let Some(account) = found.and_then(|source| serde_json::from_str(&source.text).ok()) {
            submission.service_accounts.insert(name, account);
        }
    }
}

fn collect_account_names(value: &Value, names: &mut BTreeSet<String>) {
    names.extend(value["serviceAccountName"].as_str().map(str::to_owned));
    let entries = value.as_object().into_iter().flat_map(|entries| entries.values());
    for inner in entries.chain(value.as_array().into_iter().flatten()) {
        collect_account_names(inner, names);
    }
}

impl GitService {
    /// Gives a rerun the current stored Secrets, their limits and the current token of the forge.
    /// Secrets from the run's own files stay unchanged.
    pub(crate) async fn renew_credentials(
        &self,
        prepared: &mut PreparedRun,
        origin: &VerifiedOrigin,
    ) -> Result<()> {
        let materials = &mut prepared.materials;
        // A run from before verified origins has no repository from which it could get new copies.
        let is_renewed = |secret: &Secret| {
            is_of_namespace(secret) || (is_of_repository(secret) && origin.has_repository())
        };
        let copies = materials.secrets.iter().filter(|(_, secret)| is_renewed(secret));
        let copies: Vec<String> = copies.map(|(name, _)| name.clone()).collect();
        let RunSecrets { of_repository, limited, of_namespace } =
            self.secrets_for_rerun(materials, origin).await?;
        if origin.from_fork {
            materials.secret_access.clone_from(&of_namespace);
        }
        let access = of_namespace.intersect(materials.secret_access.clone());
        let (handle, mut submission) = (self.clone(), prepared.submission.clone());
        let namespaces = [origin.namespace.clone()].into();
        let read = move || {
            let mut reader = StoredObjectReader::new(&handle, namespaces);
            add_created_accounts(&mut submission, &mut reader);
            let accounts = submission.service_accounts.clone();
            let of_repository = of_repository.into_iter().collect();
            let mut objects = AllowedObjects { reader, of_repository, access };
            let secrets =
                handle.cluster.parsers().read_stored_secrets(submission, copies, &mut objects);
            objects.reader.check()?;
            secrets.map(|secrets| (secrets, accounts))
        };
        let (current, accounts) = blocking(read).await?;
        prepared.submission.service_accounts = accounts;
        materials.secrets.retain(|_, secret| !is_renewed(secret));
        for (name, secret) in current {
            // As in a new run, a Secret with values takes precedence over an ExternalSecret.
            let has_values = !secret.data.is_empty() || !secret.string_data.is_empty();
            let own = materials.secrets.get(&name);
            if own.is_none_or(|own| has_values && ExternalSecret::from_placeholder(own).is_some()) {
                materials.secrets.insert(name, secret);
            }
        }
        materials.limited = limited;
        prepared.connect_service_accounts();
        self.renew_run_token(prepared, origin).await?;
        self.apply_secret_limits(prepared, origin).await
    }

    /// Returns the stored Secrets that a rerun may get. `earlier` belongs to the repeated run.
    async fn secrets_for_rerun(
        &self,
        earlier: &RunMaterials,
        origin: &VerifiedOrigin,
    ) -> Result<RunSecrets> {
        if !origin.has_repository() {
            let of_namespace = self.current_secret_access(origin).await?;
            return Ok(RunSecrets { of_namespace, ..RunSecrets::default() });
        }
        if has_protected_secret(earlier) {
            self.check_repository_of(origin).await?;
        }
        let Some(repository) = self.find_repository_of(origin).await? else {
            // After a move or removal, a run gets no further Secrets, and a fork gets none at all.
            let names = earlier.secrets.keys().filter(|_| !origin.from_fork).cloned();
            let of_namespace = SecretAccess::Only(names.collect());
            return Ok(RunSecrets { of_namespace, ..RunSecrets::default() });
        };
        let mut secrets = self.secrets_for_code(&repository, !origin.from_fork).await?;
        if origin.has_params_of_submitter || origin.is_nested {
            // The params were only accepted for the credentials that the run could reach then. A
            // step can have chosen the Tasks of a nested run.
            let was_given = |name: &String| earlier.secrets.get(name).is_some_and(is_of_repository);
            secrets.of_repository.retain(|(name, _)| was_given(name));
            secrets.limited.retain(|name, _| was_given(name));
        }
        Ok(secrets)
    }

    /// Replaces the token that is stored with a rerun, or adds one that the earlier run lacked.
    async fn renew_run_token(&self, run: &mut PreparedRun, origin: &VerifiedOrigin) -> Result<()> {
        let Some(secret) = run.materials.secrets.get_mut(GIT_SECRET_NAME) else { return Ok(()) };
        if forge_token(secret).is_none_or(|token| {
            token.is_empty() && (origin.has_params_of_submitter || origin.is_nested)
        }) {
            return Ok(());
        }
        let Some(repository) = self.find_token_of(origin).await? else { return Ok(()) };
        replace_git_credentials(secret, &repository)?;
        if !origin.is_nested {
            let is_http = repository.url.starts_with("http");
            let url = if is_http { repository.url.clone() } else { to_web_url(&repository.url) };
            let url = remove_credentials(&url);
            offer_repository_credentials(&url, &run.materials, &mut run.submission);
        }
        Ok(())
    }

    /// Replaces the token of the forge in a task that is about to start. A task without a token gets
    /// none, because access to its run is not restricted accordingly. The exception is the checkout
    /// of a run whose token is withheld.
    pub(crate) async fn renew_task_token(
        &self,
        run: RunId,
        task: &mut TaskInvocation,
    ) -> Result<()> {
        let mut is_withheld = false;
        for text in task.secrets_json.iter_mut().filter(|text| text.contains(GIT_SECRET_NAME)) {
            let Ok(mut secret) = serde_json::from_str::<Secret>(text) else { continue };
            is_withheld |= withholds_token(&secret);
            let Some(stored) = forge_token(&secret).filter(|token| !token.is_empty()) else {
                continue;
            };
            let handle = self.clone();
            let origin = blocking(move || handle.read_origin_for_token(run)).await?;
            let Some(repository) = self.find_token_of(&origin).await? else { continue };
            self.shared.forge_tokens.wait_for_activation(&repository).await;
            is_withheld |= repository.withholds_token();
            if repository.token_for_steps() != Some(stored) {
                replace_git_credentials(&mut secret, &repository)?;
                *text = json!(secret).to_string();
                if let Some(token) = repository.token_for_steps() {
                    self.shared.forge_tokens.record_use(run, token);
                    task.late_secrets.push(token.to_owned());
                }
            }
        }
        if is_withheld {
            self.authorize_checkout(run, task).await?;
        }
        Ok(())
    }

    /// Returns the origin of a run, if possible without reading its submission. Blocks the thread.
    fn read_origin_for_token(&self, run: RunId) -> Result<VerifiedOrigin> {
        let record = self.state()?.index.get(run)?;
        match record.and_then(|record| record.stored_origin) {
            Some(origin) if origin.registered_ms.is_some() => Ok(*origin),
            _ => self.state()?.run_origin(run),
        }
    }

    /// Returns the repository of a run with the token that its origin may get now. Returns `None` if
    /// the repository has left the namespace or its server, or if the forge issues no token.
    pub(super) async fn find_token_of(
        &self,
        origin: &VerifiedOrigin,
    ) -> Result<Option<Arc<Repository>>> {
        if !origin.has_repository() {
            return Ok(None);
        }
        let Some(repository) = self.find_repository_of(origin).await? else { return Ok(None) };
        if repository_path(&repository).split('/').next() != origin.path.split('/').next() {
            return Ok(None);
        }
        if origin.from_fork {
            return Ok(Some(Arc::new(repository.for_fork())));
        }
        Ok(self.with_token_for_run(&repository).await)
    }
}

/// Returns whether a run's Secret is a copy of a namespace's Secret. A Secret in a file can also have
/// a UID if it was exported from Kubernetes, but it then has a version too.
fn is_of_namespace(secret: &Secret) -> bool {
    !secret.metadata.uid.is_empty() && secret.metadata.resource_version.is_empty()
}

/// Returns the token if this is the Secret that Tenon has created for access to the forge.
fn forge_token(secret: &Secret) -> Option<&str> {
    let is_generated = secret.metadata.name == GIT_SECRET_NAME
        && secret.metadata.uid.is_empty()
        && !is_of_repository(secret);
    secret.string_data.get(GIT_TOKEN_KEY).filter(|_| is_generated).map(String::as_str)
}
