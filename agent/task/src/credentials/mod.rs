//! Credentials that the agent obtains when an attempt starts: ID tokens from the cluster, and the
//! values of external secrets from a command. The coordinators never store these values.

mod command;
pub(crate) mod external_secrets;
pub(crate) mod id_tokens;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use command::SecretsCommand;
use tenon_client::Client;

use crate::cancel::Cancel;
use crate::codes;
use crate::failure::Failure;

/// A function that creates a client for the current coordinators of a cluster.
type CreateClient = dyn Fn() -> tenon_client::Result<Client> + Send + Sync;

/// The sources from which an agent obtains ID tokens and external secrets. The default value has no
/// sources, as in a local run.
#[derive(Clone, Default)]
pub struct CredentialSources {
    cluster: Option<Arc<CreateClient>>,
    command: Option<Arc<SecretsCommand>>,
}

impl CredentialSources {
    /// Creates the sources of an agent. `program` is the command that fetches external secrets, if
    /// the agent has one.
    pub fn new(program: Option<PathBuf>) -> CredentialSources {
        let command = program.map(|program| Arc::new(SecretsCommand::new(program)));
        CredentialSources { cluster: None, command }
    }

    /// Selects the cluster that issues ID tokens.
    pub fn set_cluster(&mut self, create_client: Arc<CreateClient>) {
        self.cluster = Some(create_client);
    }

    /// Returns a client for the current coordinators, or `None` in a local run. Its first request
    /// opens the connection.
    fn create_client(&self) -> Option<Client> {
        self.cluster.as_ref()?().ok()
    }
}

impl fmt::Debug for CredentialSources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialSources").finish_non_exhaustive()
    }
}

/// Waits for a request, unless the attempt is stopped first.
async fn unless_stopped<T>(
    cancel: &Cancel,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    cancel.stop.run_until_cancelled(request).await.unwrap_or(Err(Failure::Stopped))
}

/// Returns the message for the user if the cluster deliberately gives an attempt no credentials.
/// Any other error is returned as the failure of the attempt.
fn explain_refusal(error: &tenon_client::Error) -> Result<String, Failure> {
    match error.code() {
        codes::CONFLICT_NO_ISSUER | codes::DENIED_FORK => Ok(error.to_string()),
        _ => Err(request_failure(error)),
    }
}

fn request_failure(error: &tenon_client::Error) -> Failure {
    let message = format!("cannot get the credentials of the task from the cluster: {error}");
    match error.code().starts_with("invalid/") {
        true => config_error(message),
        false => Failure::Infra { reason: codes::INFRA_CREDENTIALS, message },
    }
}

fn config_error(message: String) -> Failure {
    Failure::Refused { reason: "CreateContainerConfigError".to_owned(), message }
}
