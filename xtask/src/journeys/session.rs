//! Runs example projects in one setup, and judges their results.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::cases::{Backend, Case, Expectation, Setup};
use super::process::{Process, Progress};
use super::testbed::{Testbed, address_in_steps, port};
use crate::command::Result;
use crate::files::{read_file, write_file};

const CLUSTER_START_TIMEOUT: Duration = Duration::from_secs(180);
pub const RUN_TIMEOUT: Duration = Duration::from_secs(900);
/// The exit code of `tenon run` if a task has failed.
pub const TASK_FAILED: i32 = 5;
/// The suffix that is added to a test's expected value to break the test. Test runners print the
/// suffix when they report the difference.
const BROKEN_MARK: &str = "-broken-on-purpose";
/// The options that a refusal of a privileged task must name.
const ALTERNATIVES: [&str; 2] = ["--allow-privileged", "--allow-user-namespaces"];
/// The number of lines that are shown from the output of a failed journey.
const SHOWN_LINES: usize = 30;

/// A user who works with Tenon in one setup. A cluster stops when this value is dropped.
pub struct Session<'a> {
    testbed: &'a Testbed,
    setup: Setup,
    /// The process of `tenon dev up`, and the URL of its cluster.
    cluster: Option<(Process, String)>,
}

impl<'a> Session<'a> {
    /// Starts the cluster, if the setup has one.
    pub fn start(testbed: &'a Testbed, setup: Setup) -> Result<Session<'a>> {
        let mut session = Session { testbed, setup, cluster: None };
        if setup.uses_cluster {
            let mut up = testbed.tenon(setup.account, setup.backend);
            up.args(["dev", "up", "--coordinators", "1", "--agents", "2", "--output", "json"]);
            session.add_machine_options(&mut up);
            let mut process = Process::start(up, &testbed.log_file(&setup.name()))?;
            let Progress { output, .. } =
                process.wait(CLUSTER_START_TIMEOUT, |output| find_server(output).is_some())?;
            let server = find_server(&output)
                .ok_or_else(|| format!("the cluster did not start:\n{}", last_lines(&output)))?;
            session.cluster = Some((process, server));
        }
        Ok(session)
    }

    /// Adds the options that the owner of the machine sets.
    fn add_machine_options(&self, command: &mut Command) {
        command.args(["--backend", self.setup.backend.name()]);
        if self.setup.backend == Backend::Containers {
            let port = port(self.testbed.registry());
            command.args(["--allow-user-namespaces", "--allow-host-port", port]);
        }
    }

    /// Runs a copy of an example. Returns an error if the result differs from the expected one.
    pub fn run(&self, case: &Case) -> Result {
        let Setup { account, backend, uses_cluster } = self.setup;
        let project = self.testbed.copy_example(case.example.name, account, &case.name())?;
        if case.expectation == Expectation::BrokenTest {
            break_test(case, &project)?;
        }
        let mut run = self.testbed.tenon(account, backend);
        run.current_dir(project).arg("run");
        if let Some((_, server)) = &self.cluster {
            run.args(["--server", server]);
        } else {
            self.add_machine_options(&mut run);
        }
        if case.example.builds_image {
            let registry = address_in_steps(self.testbed.registry());
            run.args(["--param", &format!("image={registry}/{}", case.name())]);
            run.args(["--param", &format!("mirror={registry}")]);
            let login = self.testbed.login_file();
            run.args(["--secret", &format!("registry:config.json=@{}", login.display())]);
        }
        // On a cluster, a refused task waits for an agent that allows it, so the run does not end.
        let may_wait = uses_cluster && case.expectation == Expectation::Refusal;
        let log = self.testbed.log_file(&case.name());
        let progress = Process::start(run, &log)?
            .wait(RUN_TIMEOUT, |output| may_wait && output.contains(ALTERNATIVES[0]))?;
        judge(case, &progress).map_err(|problem| {
            format!("{problem}; the end of {}:\n{}", log.display(), last_lines(&progress.output))
        })
    }
}

fn break_test(case: &Case, project: &Path) -> Result {
    let (file, value) = case.example.test;
    let test = read_file(&project.join(file))?;
    write_file(&project.join(file), &test.replace(value, &format!("{value}{BROKEN_MARK}")))
}

/// Returns an error if the exit code or the output of `tenon run` is wrong for a case.
fn judge(case: &Case, Progress { output, status }: &Progress) -> Result {
    let code = status.and_then(|status| status.code());
    let (is_code_correct, required): (bool, &[&str]) = match case.expectation {
        Expectation::Success => (code == Some(0), case.example.evidence),
        Expectation::BrokenTest => (code == Some(TASK_FAILED), &[BROKEN_MARK]),
        Expectation::Refusal => (code != Some(0), &ALTERNATIVES),
    };
    if let Some(status) = status.filter(|_| !is_code_correct) {
        return Err(format!("`tenon run` ended unexpectedly ({status})"));
    }
    match required.iter().find(|text| !output.contains(**text)) {
        Some(missing) => Err(format!("the output lacks \"{missing}\"")),
        None => Ok(()),
    }
}

/// Finds the cluster's URL in the output of `tenon dev up`. Returns `None` while the cluster is
/// still starting.
pub fn find_server(output: &str) -> Option<String> {
    let mut objects = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    objects.find_map(|object| object["server"].as_str().map(str::to_owned))
}

pub fn last_lines(output: &str) -> String {
    let lines: Vec<&str> = output.lines().collect();
    lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::ExitStatus;

    use super::{Progress, judge};
    use crate::journeys::cases::list_cases;

    fn passes(name: &str, code: i32, output: &str) -> bool {
        let case = list_cases().into_iter().find(|case| case.name() == name).unwrap();
        let status = Some(ExitStatus::from_raw(code << 8));
        judge(&case, &Progress { output: output.to_owned(), status }).is_ok()
    }

    #[test]
    fn a_run_must_have_the_right_result_for_the_right_reason() {
        assert!(passes("rust/docker/root/local/intact", 0, "ok. 2 passed"));
        assert!(!passes("rust/docker/root/local/intact", 0, "ok. 0 passed"));
        assert!(!passes("rust/docker/root/local/intact", 5, "ok. 2 passed"));
        assert!(passes("rust/docker/root/local/broken", 5, "right: v1.10.0-broken-on-purpose"));
        assert!(!passes("rust/docker/root/local/broken", 0, "right: v1.10.0-broken-on-purpose"));
        assert!(!passes("rust/docker/root/local/broken", 5, "failed to download semver"));
        assert!(!passes("image/docker/root/local/refused", 3, "use --allow-privileged"));
    }
}
