//! Keeps and reads the messages that a container prints before its entrypoint can record anything.

use std::collections::HashMap;
use std::pin::pin;
use std::time::Duration;

use bollard::Docker;
use bollard::models::HostConfigLogConfig;
use bollard::query_parameters::LogsOptionsBuilder;
use futures_util::StreamExt as _;

use crate::error::error_message;

/// The maximum size of a container's log. The output of commands goes to the record file instead.
const MAX_LOG_SIZE: &str = "64k";
/// The number of bytes after which no more of a log is read.
const MAX_READ_BYTES: usize = 4096;
/// The maximum time for reading a log.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the settings for a small log that stays on the daemon's machine.
pub fn log_config() -> HostConfigLogConfig {
    let config = HashMap::from([("max-size".to_owned(), MAX_LOG_SIZE.to_owned())]);
    HostConfigLogConfig { typ: Some("json-file".to_owned()), config: Some(config) }
}

/// Returns the start of a container's log, or a note that says why it is unavailable.
pub async fn read(docker: &Docker, container: &str) -> String {
    let options = LogsOptionsBuilder::default().stdout(true).stderr(true).build();
    let reading = async {
        let (mut parts, mut text) = (pin!(docker.logs(container, Some(options))), String::new());
        while text.len() < MAX_READ_BYTES
            && let Some(part) = parts.next().await
        {
            text.push_str(&part.map_err(|error| error_message(&error))?.to_string());
        }
        Ok(text)
    };
    let read = tokio::time::timeout(READ_TIMEOUT, reading).await;
    read.unwrap_or_else(|_| Err("Docker does not respond".to_owned()))
        .unwrap_or_else(|why| format!("(its log is unavailable: {why})"))
}
