//! Requests registry credentials from a program such as `docker-credential-ecr-login`.

use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use tokio::io::AsyncWriteExt as _;

use crate::credentials::Credentials;

/// The timeout for a credential helper. Some helpers wait until the user has unlocked a keyring.
const HELPER_TIMEOUT: Duration = Duration::from_secs(120);
/// The message with which a helper says that it has no credentials for a registry.
const NOT_FOUND_MESSAGE: &str = "credentials not found";
/// Maximum number of characters of a helper's message in an error.
const MAX_REASON_CHARS: usize = 200;

/// A credential helper that is missing or has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the credential helper {program} failed: {reason}")]
pub struct HelperError {
    program: String,
    reason: String,
}

/// Asks the program `docker-credential-<helper>` for the credentials of the registry `key`, like
/// the Docker client. Returns `None` if it has none.
pub(crate) async fn ask_helper(
    helper: &str,
    key: &str,
) -> Result<Option<Credentials>, HelperError> {
    let program = format!("docker-credential-{helper}");
    let failed = |reason: &str| {
        let printable = reason.chars().map(|c| if c.is_control() { ' ' } else { c });
        HelperError { program: program.clone(), reason: printable.take(MAX_REASON_CHARS).collect() }
    };
    let output = tokio::time::timeout(HELPER_TIMEOUT, run(&program, key)).await;
    let output = output.map_err(|_| failed("it did not respond in time"))?;
    let output = output.map_err(|error| failed(&error.to_string()))?;
    let response: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    if !output.status.success() {
        // Helpers print errors to stdout. If stdout looks like a JSON response, it is left out of
        // the message, because it may contain a secret.
        let has_response = output.stdout.contains(&b'{');
        let stdout = if has_response { &[] } else { &output.stdout[..] };
        let message = String::from_utf8_lossy(&[stdout, &output.stderr].join(&b' ')).into_owned();
        return match message.trim() {
            message if message.starts_with(NOT_FOUND_MESSAGE) && output.stderr.is_empty() => {
                Ok(None)
            }
            "" => Err(failed(&output.status.to_string())),
            message => Err(failed(message)),
        };
    }
    let (username, secret) = (response["Username"].as_str().zip(response["Secret"].as_str()))
        .ok_or_else(|| failed("its response contains no credentials"))?;
    let mut found = Credentials {
        server_address: Some(key.to_owned()),
        origin: program.clone(),
        ..Credentials::default()
    };
    if username == "<token>" {
        found.identity_token = Some(secret.to_owned());
    } else {
        found.username = Some(username.to_owned());
        found.password = Some(secret.to_owned());
    }
    Ok(Some(found))
}

async fn run(program: &str, key: &str) -> io::Result<Output> {
    let mut child = tokio::process::Command::new(program)
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A helper can fail before it reads its input. Its output then has the reason.
        let _ = stdin.write_all(key.as_bytes()).await;
    }
    child.wait_with_output().await
}
