//! The command `tenon status`: shows the checks of a pull request, branch or commit, and waits for
//! their result.

mod lookup;
mod text;

use std::time::Duration;

use tenon_client::Client;
use tenon_process::command_text::quote;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{GetRepositoryRequest, ListRepositoriesRequest, Repository};
use tenon_reporter::pretty::escape_controls;
use tokio::time::{Instant, sleep};

use crate::args::{CheckStatusArgs, Output};
use crate::codes;
use crate::current_clone::CurrentClone;
use crate::output::print_output;
use crate::remote::{Remote, needs_cluster, with_cluster, with_patient_cluster};
use lookup::{Lookup, Report};

/// The interval between two requests of `--wait`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long `--wait` expects an event for an unchecked commit, such as that of a new pull request.
const EVENT_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// How long `--wait` expects the cluster to notice a push. Covers a lost webhook with default polling.
const PUSH_TIMEOUT: Duration = Duration::from_secs(600);

/// Executes `tenon status`. `is_server_typed` says that suggested commands need `--server` too.
pub fn status(
    args: &CheckStatusArgs,
    server: Option<&str>,
    is_server_typed: bool,
) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("status"))?;
    let clone = CurrentClone::open()?;
    if clone.is_none() && args.repository.is_none() {
        return Err(Failure::new(Exit::Usage, "the current directory is not in a Git clone")
            .code(codes::CLONE_MISSING)
            .hint("change to a clone, or select a repository with --repository NAME"));
    }
    let execute = async |Remote { client, .. }: Remote| {
        let repository = select_repository(&client, clone.as_ref(), args).await?;
        let lookup = Lookup::new(&client, &repository, clone.as_ref(), args)?;
        let mut report =
            if args.wait { wait(&lookup, args.timeout).await? } else { lookup.read().await? };
        lookup.add_local_state(&mut report);
        let text = match args.output {
            Output::Pretty => {
                text::format_report(&client, &report, is_server_typed.then_some(server)).await
            }
            Output::Json | Output::Yaml => String::new(),
        };
        print_output(args.output, &report, || text)?;
        Ok(report.exit())
    };
    if args.wait {
        with_patient_cluster(server, false, execute)
    } else {
        with_cluster(server, execute)
    }
}

/// Returns the IDs of the runs whose checks have failed for the current branch, or `None` if the working
/// directory is not in the clone of a connected repository.
pub fn find_failed_runs(server: &str) -> Result<Option<Vec<String>>, Failure> {
    let Some(clone) = CurrentClone::open()? else { return Ok(None) };
    with_cluster(server, async |Remote { client, .. }| {
        let all = client.list_repositories(ListRepositoriesRequest::default()).await?.repositories;
        let Some(repository) = clone.find_repository(&all)? else { return Ok(None) };
        let lookup = Lookup::for_head(&client, repository, &clone)?;
        let verdict = lookup.read_latest().await?.unwrap_or_default();
        let failed =
            verdict.checks.iter().filter(|check| check.is_needed && check.state == "failed");
        let runs: Vec<String> = failed.filter_map(|check| check.run.clone()).collect();
        if runs.is_empty() {
            terminal::note("no run of the current branch has failed; see `tenon status`");
        } else if clone.resolve("HEAD").as_ref() != Some(&verdict.commit) {
            terminal::note(&format!("these runs are for commit {:.7}, not HEAD", verdict.commit));
        }
        Ok(Some(runs))
    })
}

async fn select_repository(
    client: &Client,
    clone: Option<&CurrentClone>,
    args: &CheckStatusArgs,
) -> Result<Repository, Failure> {
    let (None, Some(clone)) = (&args.repository, clone) else {
        let name = args.repository.clone().unwrap_or_default();
        return Ok(client.get_repository(GetRepositoryRequest { name }).await?);
    };
    let all = client.list_repositories(ListRepositoriesRequest::default()).await?.repositories;
    clone.find_repository(&all)?.cloned().ok_or_else(|| {
        let remote = clone.main_remote();
        let (message, url) = match remote.as_deref() {
            Some(url) => (format!("{url} is not among the repositories that you can see"), url),
            None => ("this clone has no remote".to_owned(), "URL"),
        };
        let scheme = if url.starts_with('/') { "file://" } else { "" };
        Failure::new(Exit::Usage, message).code(codes::CLONE_NOT_CONNECTED).hint(format!(
            "connect it with `tenon repos add {}`, or select one from `tenon repos list` with \
             --repository NAME; for a fork, add the original with `git remote add upstream URL`",
            quote(&format!("{scheme}{url}"))
        ))
    })
}

/// Repeats a lookup until it has a result, no result is to be expected, or the timeout has expired.
async fn wait(lookup: &Lookup<'_>, timeout: Option<Duration>) -> Result<Report, Failure> {
    let (started, mut progress) = (Instant::now(), Progress::default());
    let (mut last_patience, mut since) = (Duration::ZERO, started);
    loop {
        let report = lookup.read().await?;
        let patience = match report.exit() {
            Exit::StillRunning if report.is_unseen => PUSH_TIMEOUT,
            Exit::StillRunning => Duration::MAX,
            Exit::Unchecked => EVENT_GRACE_PERIOD,
            _ => Duration::ZERO,
        };
        if patience != last_patience {
            (last_patience, since) = (patience, Instant::now());
        }
        let until_timeout = timeout.unwrap_or(Duration::MAX).saturating_sub(started.elapsed());
        let left = patience.saturating_sub(since.elapsed()).min(until_timeout);
        if left.is_zero() {
            return Ok(report);
        }
        progress.show(text::format_progress(&report), started.elapsed());
        sleep(left.min(POLL_INTERVAL)).await;
    }
}

/// Shows on stderr what `--wait` is waiting for. Dropping it erases the line on a terminal.
#[derive(Default)]
struct Progress {
    shown: String,
}

impl Progress {
    fn show(&mut self, text: String, elapsed: Duration) {
        if terminal::stderr_is_live() {
            terminal::show_progress(&format!("{}s  {}", elapsed.as_secs(), escape_controls(&text)));
        } else if text != self.shown {
            terminal::note(&text);
        }
        self.shown = text;
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if terminal::stderr_is_live() && !self.shown.is_empty() {
            terminal::show_progress("");
        }
    }
}
