//! The suite `backup`: compares the first backup of a cluster's files with a later one.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use super::local::{Bench, Result, millis};
use super::measure::{Goal, Measure};
use crate::command::{cargo, run as run_command, target_dir};
use crate::release_package::PROFILE;

/// The number of files in the claim, with 10 MB each, and the number of them that change.
const FILES: usize = 200;
const CHANGED_FILES: usize = 10;

/// Writes the first `count` files of a claim.
const TASK: &str = "
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: write}
spec:
  params: [{name: count}]
  workspaces: [{name: files}]
  steps:
  - name: write
    image: busybox
    workingDir: $(workspaces.files.path)
    script: for name in `seq $(params.count)`; do head -c 10000000 /dev/urandom > $name; done
";

/// A process that is killed when the value is dropped.
struct Service(Child);

impl Service {
    fn start(command: &mut Command) -> Result<Service> {
        let child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        child.map(Service).map_err(|error| format!("cannot run {command:?}: {error}"))
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Builds Tenon, and measures two backups to a directory.
pub fn run() -> Result<Vec<Measure>> {
    run_command(cargo(&["build", "--profile", PROFILE, "--package", "tenon"]))?;
    let bench = Bench::with_program(target_dir().join(PROFILE).join("tenon"))?;
    let measured = measure(&bench);
    fs::remove_dir_all(&bench.dir)
        .map_err(|error| format!("cannot remove {:?}: {error}", bench.dir))?;
    let (first, second) = measured?;
    Ok(vec![Measure {
        name: "backup of 2 GB of files with 5 % changed".to_owned(),
        value: second,
        unit: "ms".into(),
        rival: Some(("first backup".to_owned(), first)),
        goal: Goal::AtMost((first / 5.0).round()),
    }])
}

/// Returns the durations of both backups in milliseconds.
fn measure(bench: &Bench) -> Result<(f64, f64)> {
    let tenon = |args: &[&str]| {
        let mut command = bench.tenon("host");
        command.current_dir(&bench.dir).args(args);
        command
    };
    let start = ["coordinator", "--bootstrap", "--listen", "127.0.0.1:0", "--data-dir", "c1"];
    let mut coordinator = Service::start(&mut tenon(&start))?;
    let line = coordinator.0.stdout.as_mut().and_then(|out| BufReader::new(out).lines().next());
    let line = line.and_then(std::io::Result::ok).ok_or("the coordinator has not started")?;
    let server = line.trim_start_matches("listening on ");
    let _agent =
        Service::start(tenon(&["agent", "--backend", "host"]).env("TENON_SERVER", server))?;
    bench.file("write.yaml", TASK)?;
    let write_and_back_up = |count: usize| -> Result<f64> {
        let count = format!("count={count}");
        let write = ["run", "-f", "write.yaml", "-w", "files=claim:files", "-p", &count];
        millis(tenon(&write).env("TENON_SERVER", server))?;
        millis(tenon(&["cluster", "backup", "--to", "backups"]).env("TENON_SERVER", server))
    };
    Ok((write_and_back_up(FILES)?, write_and_back_up(CHANGED_FILES)?))
}
