//! Resolvers that the user has defined: runs a command that reads a request from its standard input
//! and prints a response. Both are JSON.

use serde::Deserialize;
use serde_json::json;
use tokio::process::Command;

use super::{MAX_OBJECT_SIZE, sha256, too_large};
use crate::error::{Error, ErrorKind, Result};
use crate::process;
use crate::{RefSource, Reference, ResolvedObject};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CommandResponse {
    #[serde(default)]
    data: String,
    #[serde(default)]
    ref_source: RefSource,
    error: Option<String>,
}

pub(crate) async fn fetch(reference: &Reference, command: &str) -> Result<ResolvedObject> {
    let resolver = &reference.resolver;
    let request = json!({"resolver": resolver, "params": reference.params}).to_string() + "\n";
    let mut shell = Command::new("sh");
    shell.args(["-c", command]);
    let output = process::run(shell, request.as_bytes(), 2 * MAX_OBJECT_SIZE, Default::default())
        .await
        .map_err(|error| Error::new(ErrorKind::Unreachable, format!("cannot run sh: {error}")))?;
    if output.too_much {
        return Err(too_large(&format!("the response of resolver {resolver}")));
    }
    let response = serde_json::from_slice::<CommandResponse>(&output.stdout);
    if let Ok(CommandResponse { error: Some(error), .. }) = &response {
        return Err(Error::new(ErrorKind::Missing, error));
    }
    if !output.status.success() {
        return Err(Error::new(
            ErrorKind::Missing,
            format!("the command of resolver {resolver} failed: {}", output.why()),
        ));
    }
    let unusable = |reason: String| {
        Error::new(ErrorKind::Unusable, format!("the response of resolver {resolver} is invalid: {reason}"))
            .help(r#"the command must print {"data": "YAML", "refSource": {"uri": "…"}} or {"error": "message"}"#)
    };
    let response = response.map_err(|error| unusable(error.to_string()))?;
    if response.data.is_empty() {
        return Err(unusable("the field data is missing".to_owned()));
    }
    if response.data.len() > MAX_OBJECT_SIZE {
        return Err(too_large(&format!("the response of resolver {resolver}")));
    }
    let mut source = response.ref_source;
    source.uri = crate::redact(&source.uri);
    if source.digest.is_empty() {
        source.digest.insert("sha256".to_owned(), sha256(response.data.as_bytes()));
    }
    Ok(ResolvedObject { text: response.data, source, cached: false })
}
