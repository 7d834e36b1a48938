//! Submits a run, collects its events, and downloads its artifact.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tenon_client::{Client, Options};
use tenon_proto::control::v1::{ListArtifactsRequest, SubmitRequest, SubscribeRequest};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::pipelines::{ARTIFACT, Pipeline, TEST_STARTED};
use super::run_blocking;
use super::verdict::{Download, FinishedRun};
use crate::Failure;
use crate::network::output;

/// The time within which a run must end, including the faults that it waits for.
const RUN_TIMEOUT: Duration = Duration::from_secs(480);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for downloading an artifact, in seconds.
const DOWNLOAD_TIMEOUT: &str = "30";

/// Uses the cluster as a user does.
#[derive(Clone)]
pub struct User {
    client: Client,
    url: String,
    binary: PathBuf,
    dir: PathBuf,
}

impl User {
    /// Creates a user of the cluster at `url`, who has the program `binary` and the directory `dir`.
    pub fn new(url: &str, binary: PathBuf, dir: PathBuf) -> Result<User, Failure> {
        let options = Options { deadline: REQUEST_TIMEOUT, ..Options::default() };
        let client = Client::new(&[url], options).map_err(|error| error.to_string())?;
        Ok(User { client, url: url.to_owned(), binary, dir })
    }

    /// Runs a pipeline whose first tasks run on these agents. Cancels `test_started` when a broken
    /// test has started.
    pub async fn run(
        &self,
        pipeline: Pipeline,
        name: String,
        agents: &[String],
        test_started: &CancellationToken,
    ) -> Result<FinishedRun, Failure> {
        let request = SubmitRequest {
            manifest: pipeline.manifest(&name, agents),
            idempotency_key: Some(name.clone()),
            ..SubmitRequest::default()
        };
        let response = self.client.submit(request).await;
        let response = response.map_err(|error| format!("cannot submit {name}: {error}"))?;
        let id = response.run.unwrap_or_default().id;
        let mut run = FinishedRun { name, pipeline, events: Vec::new(), download: None };
        // The verdict reports a run whose events have no end.
        if let Ok(Err(error)) = timeout(RUN_TIMEOUT, self.follow(&id, &mut run, test_started)).await
        {
            return Err(format!("cannot follow {}: {error}", run.name));
        }
        if pipeline == Pipeline::Artifact && run.status() == Some("succeeded") {
            run.download = Some(self.check_artifact(id, run.first_result("checksum")).await?);
        }
        Ok(run)
    }

    async fn check_artifact(&self, run: String, checksum: String) -> Result<Download, Failure> {
        let request = ListArtifactsRequest { run: run.clone(), ..ListArtifactsRequest::default() };
        let list = self.client.list_artifacts(request).await;
        let list = list.map_err(|error| format!("cannot list the artifacts of {run}: {error}"))?;
        if list.artifacts.is_empty() {
            return Ok(Download::Missing);
        }
        let user = self.clone();
        run_blocking(move || user.download(&run, &checksum)).await
    }

    async fn follow(
        &self,
        id: &str,
        run: &mut FinishedRun,
        test_started: &CancellationToken,
    ) -> tenon_client::Result<()> {
        let request =
            SubscribeRequest { run: id.to_owned(), follow: true, ..SubscribeRequest::default() };
        let mut events = self.client.events(request);
        while let Some(batch) = events.next().await? {
            for line in &batch.lines {
                let event: Value = serde_json::from_slice(line).unwrap_or_default();
                if event["line"] == TEST_STARTED {
                    test_started.cancel();
                }
                run.events.push(event);
            }
        }
        Ok(())
    }

    /// Downloads the artifact of a run, and compares its file `large` with the checksum.
    fn download(&self, run: &str, checksum: &str) -> Result<Download, Failure> {
        let dir = tempfile::tempdir_in(&self.dir).map_err(|error| error.to_string())?;
        let mut command = Command::new("timeout");
        command.arg(DOWNLOAD_TIMEOUT).arg(&self.binary).args(["artifacts", "download", run]);
        command.args([ARTIFACT, "--server", &self.url]).current_dir(dir.path());
        command.env("TENON_STATE_DIR", dir.path()).env("XDG_CONFIG_HOME", dir.path());
        let download = command.output().map_err(|error| format!("cannot run timeout: {error}"))?;
        if !download.status.success() {
            return Ok(Download::Failed);
        }
        let files = dir.path().join(ARTIFACT);
        let actual = output("sha256sum", &[&files.join("large").display().to_string()]);
        let is_intact = actual
            .is_ok_and(|actual| actual.split(' ').next() == Some(checksum.trim()))
            && files.join("nested/private").is_file();
        Ok(if is_intact { Download::Intact } else { Download::Wrong })
    }
}
