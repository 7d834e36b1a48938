//! Replaces the placeholders of external secrets in an attempt with their current values.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tenon_client::Client;
use tenon_proto::agent::v1::{AttemptId, SecretAuthorization, SecretRead, TaskInvocation};
use tenon_tekton::external_secret::{ExternalSecret, RemoteRef};
use tenon_tekton::k8s::Secret;

use super::command::SecretsCommand;
use super::{CredentialSources, config_error, explain_refusal, request_failure, unless_stopped};
use crate::cancel::Cancel;
use crate::failure::Failure;
use crate::pod::BuildError;

/// An attempt whose external secrets have been fetched or removed.
pub struct ResolvedTask<'a> {
    /// The attempt, without any placeholders.
    pub task: Cow<'a, TaskInvocation>,
    /// The fetched secret values.
    pub values: Vec<Vec<u8>>,
    /// The name of each Secret that was removed because it is not available, with the reason.
    unavailable: BTreeMap<String, String>,
}

impl ResolvedTask<'_> {
    /// Adds the cause to a failure that is about an unavailable external secret.
    pub fn explain(&self, mut error: BuildError) -> Failure {
        if let BuildError::MissingSecret(name, refusal) = &mut error
            && let Some(reason) = self.unavailable.get(name)
        {
            refusal.message =
                format!("the ExternalSecret for Secret {name:?} is unavailable: {reason}");
        }
        error.into()
    }
}

/// Fetches the values of all external secrets that an attempt uses.
///
/// If the attempt has no access to external secrets at all, they are treated like missing Secrets.
/// The attempt can then still run if all its references to them are optional.
pub async fn resolve<'a>(
    sources: &CredentialSources,
    task: &'a TaskInvocation,
    cancel: &Cancel,
) -> Result<ResolvedTask<'a>, Failure> {
    let mut resolved = ResolvedTask {
        task: Cow::Borrowed(task),
        values: Vec::new(),
        unavailable: BTreeMap::new(),
    };
    if !task.secrets_json.iter().any(|json| parse_placeholder(json).is_some()) {
        return Ok(resolved);
    }
    let attempt = task.attempt.clone().unwrap_or_default();
    let reader = unless_stopped(cancel, SecretReader::authorize(sources, attempt)).await?;
    let mut secrets_json = Vec::new();
    for json in &task.secrets_json {
        match (parse_placeholder(json), &reader) {
            (None, _) => secrets_json.push(json.clone()),
            (Some((secret, _)), Err(reason)) => {
                resolved.unavailable.insert(secret.metadata.name, reason.clone());
            }
            (Some((mut secret, external)), Ok(reader)) => {
                let values = reader.read_all(&secret.metadata.name, &external);
                let values = unless_stopped(cancel, values).await?;
                let data = values.iter().map(|(key, value)| (key.clone(), STANDARD.encode(value)));
                ExternalSecret::fill_placeholder(&mut secret, data.collect());
                secrets_json.push(serde_json::to_string(&secret).map_err(std::io::Error::from)?);
                resolved.values.extend(values.into_values());
            }
        }
    }
    resolved.task.to_mut().secrets_json = secrets_json;
    Ok(resolved)
}

fn parse_placeholder(json: &str) -> Option<(Secret, ExternalSecret)> {
    let secret: Secret = serde_json::from_str(json).ok()?;
    let external = ExternalSecret::from_placeholder(&secret)?;
    Some((secret, external))
}

/// Reads external secrets with the identity of one attempt.
struct SecretReader<'a> {
    cluster: Client,
    command: &'a SecretsCommand,
    attempt: AttemptId,
    authorization: SecretAuthorization,
}

impl<'a> SecretReader<'a> {
    /// Asks the cluster for the identity of an attempt. The inner error says why the attempt has no
    /// access to external secrets.
    async fn authorize(
        sources: &'a CredentialSources,
        attempt: AttemptId,
    ) -> Result<Result<SecretReader<'a>, String>, Failure> {
        let Some(cluster) = sources.create_client() else {
            let reason = "only the agents of a cluster fetch external secrets; in a local run, \
                          pass the values with --secret";
            return Ok(Err(reason.to_owned()));
        };
        let Some(command) = sources.command.as_deref() else {
            return Ok(Err("the agent was started without --external-secrets-command".to_owned()));
        };
        match cluster.authorize_secrets(attempt.clone()).await {
            Ok(authorization) => Ok(Ok(SecretReader { cluster, command, attempt, authorization })),
            Err(error) => explain_refusal(&error).map(Err),
        }
    }

    /// Returns the values of the Secret `name`, by their keys in the Secret.
    async fn read_all(
        &self,
        name: &str,
        external: &ExternalSecret,
    ) -> Result<BTreeMap<String, Vec<u8>>, Failure> {
        let mut values = BTreeMap::new();
        for (secret_key, remote) in &external.data {
            let value = self.read(external, remote).await?.map_err(|problem| {
                config_error(format!(
                    "cannot read {:?} from the store {:?} for Secret {name:?}: {problem}",
                    remote.key, external.store
                ))
            })?;
            values.insert(secret_key.clone(), value);
        }
        Ok(values)
    }

    /// Reads one value, and records the read in the audit log before the value can be used. The
    /// inner error is the problem that the command had.
    async fn read(
        &self,
        external: &ExternalSecret,
        remote: &RemoteRef,
    ) -> Result<Result<Vec<u8>, String>, Failure> {
        let RemoteRef { key, property, version } = remote.clone();
        let claims: Value =
            serde_json::from_str(&self.authorization.claims_json).unwrap_or_default();
        let request = json!({
            "store": external.store, "storeKind": external.store_kind,
            "key": key, "property": property, "version": version,
            "claims": claims, "idToken": self.authorization.token,
        });
        let fetched = self.command.fetch(&request).await;
        let outcome = match (&fetched.result, fetched.is_cached) {
            (Err(_), _) => "failed",
            (Ok(_), true) => "cached",
            (Ok(_), false) => "fetched",
        };
        let (attempt, store) = (Some(self.attempt.clone()), external.store.clone());
        let read = SecretRead { attempt, store, key, property, version, outcome: outcome.into() };
        self.cluster.record_secret_read(read).await.map_err(|error| request_failure(&error))?;
        Ok(fetched.result)
    }
}
