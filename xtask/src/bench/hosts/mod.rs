//! The suite `hosts`: measures tasks with a list of hosts, compared with the same tasks without one.
//!
//! It runs in the sandbox of the system tests, so that no packet leaves the machine.

mod server;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use super::local::{Bench, docker_run, in_turn, millis, wait_with_peak};
use super::measure::{Goal, Measure};
use crate::command::{Result, read_output};
use crate::journeys::testbed::find_or_build_tenon;
use crate::release_package::PROFILE;
use crate::{debian_packages, docker_daemon, images, test_sandbox};
use server::{ADDRESS, DOWNLOAD_BYTES, Server};

const IMAGES: [&str; 2] = ["busybox", "python"];
/// The number of connections for which the memory is measured.
const CONNECTIONS: usize = 200;

/// Downloads the URL in its first argument, which must have the size in the second one. Prints the
/// duration in seconds.
const DOWNLOAD: &str = "\
import ssl, sys, time, urllib.request
context, buffer, size = ssl._create_unverified_context(), bytearray(1 << 20), 0
start = time.monotonic()
with urllib.request.urlopen(sys.argv[1], context=context) as response:
    while length := response.readinto(buffer):
        size += length
assert size == int(sys.argv[2]), size
print(time.monotonic() - start)";

/// Starts as many downloads as its second argument says, and stops reading so that all buffers fill.
const STALL: &str = "\
import sys, time, urllib.request
responses = [urllib.request.urlopen(sys.argv[1]) for _ in range(int(sys.argv[2]))]
assert all(response.read(1 << 20) for response in responses)
time.sleep(1)";

/// Runs all measurements with the program in `TENON`, or with a new build.
pub fn run(ask: bool) -> Result<Vec<Measure>> {
    test_sandbox::require_root("it creates network namespaces")?;
    let bench = Bench::with_program(find_or_build_tenon(PROFILE)?)?;
    let programs = [("dockerd", "docker.io"), ("openssl", "openssl"), ("pasta", "passt")];
    debian_packages::install_missing(ask, &programs)?;
    images::download_packages_only(&IMAGES)?;
    test_sandbox::enter()?;
    let _daemon = docker_daemon::start_in_sandbox()?;
    images::build_only(&IMAGES)?;
    let _server = Server::start(&bench.dir)?;

    let mut measures = vec![measure_isolated_step(&bench)?];
    for backend in ["docker", "containers"] {
        let tasks = |step: &Value| TaskPair::write(&bench, backend, step);
        measures.push(tasks(&empty_step())?.measure_start()?);
        for scheme in ["https", "http"] {
            let step = python_step(DOWNLOAD, scheme, DOWNLOAD_BYTES);
            measures.push(tasks(&step)?.measure_download(scheme)?);
        }
        measures.push(tasks(&python_step(STALL, "http", CONNECTIONS))?.measure_memory()?);
    }
    fs::remove_dir_all(&bench.dir)
        .map_err(|error| format!("cannot remove {}: {error}", bench.dir.display()))?;
    Ok(measures)
}

fn empty_step() -> Value {
    json!({"image": "busybox", "script": "true"})
}

fn python_step(program: &str, scheme: &str, number: usize) -> Value {
    let url = format!("{scheme}://{ADDRESS}/{}", server::FILE);
    json!({"image": "python", "command": ["python3", "-c", program, url, number.to_string()]})
}

fn measure_isolated_step(bench: &Bench) -> Result<Measure> {
    let tasks = TaskPair::write(bench, "docker", &empty_step())?;
    let (isolated, baseline) =
        in_turn(|| millis(&mut tasks.unlimited()), || millis(&mut docker_run(&["true"])))?;
    eprintln!("one step without a list: {isolated:.0} ms; `docker run`: {baseline:.0} ms");
    Ok(Measure {
        name: "one step without a list on `docker`, relative to `docker run`".to_owned(),
        value: isolated / baseline,
        unit: "×".into(),
        rival: Some(("docker run".to_owned(), 1.0)),
        goal: Goal::AtMost(1.25),
    })
}

/// The files of two TaskRuns that differ only in their list of hosts.
struct TaskPair<'a> {
    bench: &'a Bench,
    backend: &'a str,
    with_list: PathBuf,
    without_list: PathBuf,
}

impl<'a> TaskPair<'a> {
    fn write(bench: &'a Bench, backend: &'a str, step: &Value) -> Result<TaskPair<'a>> {
        let write = |name: &str, annotations: Value| {
            let run = json!({
                "apiVersion": "tekton.dev/v1",
                "kind": "TaskRun",
                "metadata": {"name": "bench", "annotations": annotations},
                "spec": {"taskSpec": {"steps": [step]}},
            });
            bench.file(name, &run.to_string())
        };
        let with_list = write("with-list.yaml", json!({"tenon.dev/allowed-hosts": ADDRESS}))?;
        let tasks =
            TaskPair { bench, backend, with_list, without_list: write("plain.yaml", json!({}))? };
        // The first run can import the image, so it is not measured.
        millis(&mut tasks.limited())?;
        Ok(tasks)
    }

    fn limited(&self) -> Command {
        self.bench.run_tenon(self.backend, &self.with_list)
    }

    fn unlimited(&self) -> Command {
        self.bench.run_tenon(self.backend, &self.without_list)
    }

    /// Returns the medians of a value with and without the list.
    fn compare(&self, name: &str, measure: impl Fn(Command) -> Result<f64>) -> Result<(f64, f64)> {
        let (limited, unlimited) =
            in_turn(|| measure(self.limited()), || measure(self.unlimited()))?;
        eprintln!("{name} on {}: {limited:.2} with a list, {unlimited:.2} without", self.backend);
        Ok((limited, unlimited))
    }

    fn measure_start(&self) -> Result<Measure> {
        let (limited, unlimited) = self.compare("milliseconds", |mut run| millis(&mut run))?;
        Ok(Measure {
            name: format!("time that a list adds to one step on `{}`", self.backend),
            value: limited - unlimited,
            unit: "ms".into(),
            rival: Some(("no list".to_owned(), unlimited)),
            goal: Goal::AtMost(20.0),
        })
    }

    fn measure_download(&self, scheme: &str) -> Result<Measure> {
        let (limited, unlimited) = self.compare("seconds", read_printed_number)?;
        Ok(Measure {
            name: format!("1 GB over {scheme} on `{}`, relative to no list", self.backend),
            value: limited / unlimited,
            unit: "×".into(),
            rival: Some(("no list".to_owned(), 1.0)),
            goal: Goal::AtMost(1.25),
        })
    }

    fn measure_memory(&self) -> Result<Measure> {
        let (limited, unlimited) = self.compare("megabytes", |mut run| {
            let output = File::create(self.bench.dir.join("output"));
            let child = output.and_then(|output| run.stdout(output).spawn());
            match wait_with_peak(&child.map_err(|error| format!("cannot run tenon: {error}"))?)? {
                (status, peak) if status.success() => Ok(peak),
                (status, _) => Err(format!("the step with many connections failed ({status})")),
            }
        })?;
        Ok(Measure {
            name: format!("memory that {CONNECTIONS} connections add on `{}`", self.backend),
            value: limited - unlimited,
            unit: "MB".into(),
            rival: Some(("no list".to_owned(), unlimited)),
            goal: Goal::AtMost(50.0),
        })
    }
}

/// Runs a task, and returns the number that its step prints.
fn read_printed_number(run: Command) -> Result<f64> {
    let output = read_output(run)?;
    let mut events = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let number = events.find_map(|event| event.get("line")?.as_str()?.parse().ok());
    number.ok_or_else(|| format!("the step has printed no number: {output}"))
}
