//! Runs the command that fetches a value from an external secret store, and caches its responses in
//! memory.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;
use tenon_resolve::{ProgramOutput, run_program};
use tokio::process::Command;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use crate::mask::Masker;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const MAX_ERROR_CHARACTERS: usize = 500;
const DEFAULT_CACHE_SECONDS: u64 = 60;
const MAX_CACHE_SECONDS: u64 = 300;
/// How long an error is cached, so that many failing tasks do not overload the store.
const ERROR_CACHE_TIME: Duration = Duration::from_secs(5);
/// The claims that differ between the runs of a task. They are not part of the cache key.
const PER_RUN_CLAIMS: [&str; 3] = ["run_id", "task_run", "attempt"];

/// The JSON object that the command prints.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    value: Option<String>,
    value_base64: Option<String>,
    ttl_seconds: Option<u64>,
    error: Option<String>,
}

struct CacheEntry {
    /// The secret value, or the error message for the user.
    result: Result<Vec<u8>, String>,
    expires: Instant,
}

/// The result of reading one value from an external store.
pub struct Fetched {
    /// The secret value, or the error message for the user.
    pub result: Result<Vec<u8>, String>,
    /// Whether the result came from the cache, so that the command did not run.
    pub is_cached: bool,
}

/// The program that fetches external secrets, with the cache of its responses.
pub struct SecretsCommand {
    program: PathBuf,
    /// The responses by cache key. A cell is empty while the command is running.
    cache: Mutex<HashMap<String, Arc<OnceCell<CacheEntry>>>>,
}

impl SecretsCommand {
    pub fn new(program: PathBuf) -> SecretsCommand {
        SecretsCommand { program, cache: Mutex::default() }
    }

    /// Returns the value for a request. Equal requests that arrive at the same time share one
    /// execution of the command.
    pub async fn fetch(&self, request: &Value) -> Fetched {
        let cell = self.cache_cell(cache_key(request));
        let mut is_cached = true;
        let run = async || {
            is_cached = false;
            let (result, lifetime) = match self.run(request).await {
                Ok((value, lifetime)) => (Ok(value), lifetime),
                Err(message) => (Err(message), ERROR_CACHE_TIME),
            };
            CacheEntry { result, expires: Instant::now() + lifetime }
        };
        let result = cell.get_or_init(run).await.result.clone();
        Fetched { result, is_cached }
    }

    /// Removes all expired cache entries, and returns the cell for a cache key.
    fn cache_cell(&self, key: String) -> Arc<OnceCell<CacheEntry>> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        cache.retain(|_, cell| match cell.get() {
            Some(entry) => entry.expires > now,
            None => Arc::strong_count(cell) > 1,
        });
        cache.entry(key).or_default().clone()
    }

    /// Runs the command. Returns the value, and the time for which it can be cached.
    async fn run(&self, request: &Value) -> Result<(Vec<u8>, Duration), String> {
        let (input, command) = (format!("{request}\n"), Command::new(&self.program));
        let running =
            run_program(command, input.as_bytes(), MAX_RESPONSE_BYTES, Default::default());
        let result = match timeout(COMMAND_TIMEOUT, running).await {
            Err(_) => Err(format!("did not finish within {} seconds", COMMAND_TIMEOUT.as_secs())),
            Ok(Err(error)) => Err(format!("cannot be started: {error}")),
            Ok(Ok(output)) => parse_output(&output),
        };
        result.map_err(|problem| {
            let token = request["idToken"].as_str().unwrap_or_default();
            let problem =
                Masker::new([token.as_bytes()]).mask(&problem).replace(char::is_control, " ");
            let problem: String = problem.chars().take(MAX_ERROR_CHARACTERS).collect();
            format!("the agent's command {} {problem}", self.program.display())
        })
    }
}

/// Returns the cache key of a request. It includes the claims, so that a task never gets a value
/// that the store has released to another identity.
fn cache_key(request: &Value) -> String {
    let mut key = request.clone();
    key["idToken"].take();
    if let Some(claims) = key["claims"].as_object_mut() {
        claims.retain(|name, _| !PER_RUN_CLAIMS.contains(&name.as_str()));
    }
    key.to_string()
}

/// Extracts the value and its cache time from the output of the command. The error never quotes the
/// raw output, because that can contain secrets.
fn parse_output(output: &ProgramOutput) -> Result<(Vec<u8>, Duration), String> {
    if output.too_much {
        return Err(format!("printed more than {} MiB", MAX_RESPONSE_BYTES >> 20));
    }
    let response = serde_json::from_slice::<Response>(&output.stdout).ok();
    if let Some(Response { error: Some(error), .. }) = &response {
        return Err(format!("reported an error: {error}"));
    }
    if !output.status.success() {
        return Err(format!("failed ({}) without printing {{\"error\": \"…\"}}", output.status));
    }
    let invalid = || "did not print a JSON object with `value` or `valueBase64`".to_owned();
    let response = response.ok_or_else(invalid)?;
    let value = match (response.value, response.value_base64) {
        (Some(text), None) => text.into_bytes(),
        (None, Some(encoded)) => {
            STANDARD.decode(encoded).map_err(|_| "printed invalid base64 in `valueBase64`")?
        }
        _ => return Err(invalid()),
    };
    let seconds = response.ttl_seconds.unwrap_or(DEFAULT_CACHE_SECONDS).min(MAX_CACHE_SECONDS);
    Ok((value, Duration::from_secs(seconds)))
}
