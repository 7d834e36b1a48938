//! The executor of the custom task `Wait`.

use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenon_confined::ConfinedDir;
use tenon_engine::Time;
use tenon_executor::{Answer, Ended, Executor, Outcome, Task, Trouble};
use tenon_tekton::pod::DIRECTORY_DRIVER;
use tenon_webclient::{AllowedHosts, Client, Error, Options, Request, server_of};
use tokio::sync::OnceCell;
use url::Url;

use super::{invalid_task, now, still_waiting, time_until};
use crate::fields::TaskFields;
use crate::wait::{ContentCondition, WaitCondition, WaitOptions, is_expected_status};

/// Maximum size of a response or a file, in bytes. The rest of the content is not checked.
const MAX_CONTENT_SIZE: usize = 1 << 20;
/// Timeout of the HTTP request with which a task checks a web server. It is shorter than the 10
/// seconds that the coordinator waits for a response, so that the task can report a timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct WaitExecutor {
    hosts: AllowedHosts,
    is_own_machine: bool,
    client: OnceCell<Client>,
}

/// The result of checking once whether the condition of a `Wait` task is met.
enum CheckResult {
    /// The condition is met. Contains the value of the requested JSON field, if there is one.
    Met(Option<String>),
    /// The condition is not met yet. Contains the reason for users.
    NotMet(String),
    /// The condition can never be met, so the task fails. Contains the reason.
    Impossible { reason: &'static str, message: String },
}

impl WaitExecutor {
    pub(super) fn new(hosts: AllowedHosts, is_own_machine: bool) -> WaitExecutor {
        WaitExecutor { hosts, is_own_machine, client: OnceCell::new() }
    }

    async fn check_response(
        &self,
        url: &Url,
        status: Option<u16>,
        content: &ContentCondition,
    ) -> Result<CheckResult, Trouble> {
        // The message must not contain the rest of the URL, which could be confidential.
        let host = server_of(url);
        if !self.hosts.allow(url) {
            let message = format!(
                "this coordinator must not send requests to {host}; the operator can allow this with `tenon coordinator --allow-wait-host {host}`"
            );
            return Ok(CheckResult::Impossible { reason: "HostNotAllowed", message });
        }
        let new = || async { Client::new(&Options::default()) };
        let client = self.client.get_or_try_init(new).await?;
        // Redirects are not followed, because they could lead to hosts that are not allowed.
        let within = REQUEST_TIMEOUT;
        let request =
            Request { within, largest: MAX_CONTENT_SIZE, cut: true, ..Request::get(url.clone()) };
        let answer = match client.send(request).await {
            Ok(answer) => answer,
            Err(Error::Unreachable { why, .. }) => {
                return Ok(CheckResult::NotMet(format!("{host} does not respond: {why}")));
            }
            Err(error) => return Ok(CheckResult::NotMet(error.to_string())),
        };
        let got = answer.status;
        if !is_expected_status(status, got) {
            return Ok(CheckResult::NotMet(format!("{host} responds with status {got}")));
        }
        Ok(match content.check(&answer.text()) {
            Ok(value) => CheckResult::Met(value),
            Err(why) => CheckResult::NotMet(format!("{host} responds with status {got} {why}")),
        })
    }

    async fn check_workspace_file(
        &self,
        task: &Task,
        path: &Path,
        content: &ContentCondition,
    ) -> Result<CheckResult, Trouble> {
        let bound = &task.object["spec"]["workspaces"][0];
        let directory = bound["csi"]["volumeAttributes"]["path"].as_str();
        let is_directory = bound["csi"]["driver"] == DIRECTORY_DRIVER;
        let Some(directory) = directory.filter(|_| is_directory && self.is_own_machine) else {
            let message = "only `tenon run` on your own machine can wait for files, and only in a workspace with a local \
                           directory: -w NAME=DIR";
            return Ok(CheckResult::Impossible {
                reason: "NoFilesHere",
                message: message.to_owned(),
            });
        };
        let path = Path::new(bound["subPath"].as_str().unwrap_or_default()).join(path);
        let (directory, content) = (PathBuf::from(directory), content.clone());
        Ok(tokio::task::spawn_blocking(move || check_file(&directory, &path, &content)).await?)
    }
}

/// Checks whether a file in the workspace `directory` exists and has the expected content.
///
/// The workspace is opened without following links, because a step could replace it with one.
fn check_file(directory: &Path, path: &Path, content: &ContentCondition) -> CheckResult {
    let shown = path.display();
    let file = match ConfinedDir::open_without_links(directory).and_then(|root| root.find(path)) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::InvalidInput => {
            let message = format!("{shown} is a link to a path outside of the workspace");
            return CheckResult::Impossible { reason: "NoFilesHere", message };
        }
        Err(_) => return CheckResult::NotMet(format!("{shown} does not exist")),
    };
    if content.accepts_all() {
        return CheckResult::Met(None);
    }
    if !file.metadata.is_file() {
        // Reading from a pipe or a device could block forever.
        return CheckResult::Impossible {
            reason: "NoFilesHere",
            message: format!("{shown} is not a regular file"),
        };
    }
    let mut text = Vec::new();
    let read =
        file.open_file().and_then(|file| file.take(MAX_CONTENT_SIZE as u64).read_to_end(&mut text));
    match read {
        Err(error) => CheckResult::NotMet(format!("cannot read {shown}: {error}")),
        Ok(_) => match content.check(&String::from_utf8_lossy(&text)) {
            Ok(value) => CheckResult::Met(value),
            Err(why) => CheckResult::NotMet(format!("{shown} exists {why}")),
        },
    }
}

impl Executor for WaitExecutor {
    async fn start(&self, task: &Task) -> Outcome {
        let wait = match WaitOptions::parse(&TaskFields::from_custom_run(&task.object)) {
            Ok(Some(wait)) => wait,
            Ok(None) => return invalid_task(&[]),
            Err(errors) => return invalid_task(&errors),
        };
        let start = Time(task.started_ms);
        let mut next = Duration::from_millis(u64::try_from(wait.interval).unwrap_or_default());
        let result = match &wait.condition {
            WaitCondition::Time(when) => {
                let time = when.to_time(start);
                next = time_until(time);
                // A time after the deadline never counts, even if both have passed by now.
                let is_in_time = wait.deadline(start).is_none_or(|deadline| time <= deadline);
                match next.is_zero() && is_in_time {
                    true => CheckResult::Met(None),
                    false => CheckResult::NotMet(time.to_seconds_string()),
                }
            }
            WaitCondition::Response { url, status, content } => {
                self.check_response(url, *status, content).await?
            }
            WaitCondition::File { path, content } => {
                self.check_workspace_file(task, path, content).await?
            }
        };
        let why = match result {
            CheckResult::Met(value) => {
                let mut answer = Answer::succeeded().result("at", now().to_seconds_string());
                if let Some(value) = value {
                    answer = answer.result("value", value);
                }
                return Ok(answer);
            }
            CheckResult::Impossible { reason, message } => {
                return Ok(Answer::failed_for_good(message).reason(reason));
            }
            CheckResult::NotMet(why) => why,
        };
        if let Some(deadline) = wait.deadline(start) {
            let left = time_until(deadline);
            if left.is_zero() {
                let message = format!("the deadline has passed: {why}");
                return Ok(Answer::failed(message).reason("NotInTime"));
            }
            next = next.min(left);
        }
        let message = match wait.condition {
            WaitCondition::Time(_) => format!("waits until {why}"),
            _ => format!("waits: {why}"),
        };
        still_waiting(message, next)
    }

    async fn kill(&self, _: &Task, _: &str) -> Result<Ended, Trouble> {
        Ok(Ended::Gone)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_link_in_place_of_the_workspace_does_not_even_reveal_which_files_exist() {
        let base = tempfile::tempdir().unwrap();
        let (outside, workspace) = (base.path().join("outside"), base.path().join("workspace"));
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("private"), "").unwrap();
        std::os::unix::fs::symlink(&outside, &workspace).unwrap();
        for name in ["private", "missing"] {
            let result = check_file(&workspace, Path::new(name), &ContentCondition::default());
            assert!(matches!(result, CheckResult::Impossible { .. }), "{name}");
        }
    }
}
