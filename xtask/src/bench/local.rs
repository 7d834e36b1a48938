//! The suite `local`: measures `tenon run` on this machine, compared with `docker run`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Instant;

use super::measure::{Goal, Measure, median};
pub(super) use crate::command::Result;
use crate::command::{cargo, run as run_command, target_dir};
use crate::release_package::PROFILE;

/// The number of times that each value is measured. The median of these values is reported.
const ROUNDS: usize = 10;
/// The number of lines that a step prints in the output throughput benchmark.
const LINES: usize = 1_000_000;

/// Builds Tenon and runs all measurements on this machine. `catalog` is a directory with Tasks for
/// measuring `tenon validate`.
pub fn run(catalog: Option<&str>) -> Result<Vec<Measure>> {
    let mut build = cargo(&["build", "--profile", PROFILE, "--examples", "--bins"]);
    build.args(["--package", "tenon", "--package", "tenon-engine"]);
    run_command(build)?;
    let bench = Bench::with_program(target_dir().join(PROFILE).join("tenon"))?;
    let mut measures = Vec::new();
    for measure in
        [Bench::one_step_on_docker, Bench::ten_steps_on_docker, Bench::one_step_on_the_host]
    {
        measures.push(measure(&bench)?);
        eprintln!("measured: {}", measures.last().map_or("", |measure| measure.name.as_str()));
    }
    measures.extend(bench.steps_in_containers()?);
    measures.push(bench.save_to_result()?);
    measures.extend(bench.saved_directories()?);
    measures.extend(bench.step_with_much_output()?);
    measures.push(bench.much_output_in_containers()?);
    measures.push(bench.validate(catalog)?);
    measures.push(bench.thousand_tasks()?);
    fs::remove_dir_all(&bench.dir)
        .map_err(|error| format!("cannot remove {:?}: {error}", bench.dir))?;
    Ok(measures)
}

/// The directories that the measurements use.
pub(super) struct Bench {
    /// The build of Tenon that is measured.
    program: PathBuf,
    /// A temporary directory for the files of the measurements.
    pub(super) dir: PathBuf,
}

impl Bench {
    pub(super) fn with_program(program: PathBuf) -> Result<Bench> {
        let dir = std::env::temp_dir().join(format!("tenon-bench-{}", std::process::id()));
        fs::create_dir_all(&dir).map_err(|error| format!("cannot create {dir:?}: {error}"))?;
        Ok(Bench { program, dir })
    }

    /// Writes a file to the temporary directory of the measurements, and returns its path.
    pub(super) fn file(&self, name: &str, content: &str) -> Result<PathBuf> {
        let path = self.dir.join(name);
        fs::write(&path, content).map_err(|error| format!("cannot write {path:?}: {error}"))?;
        Ok(path)
    }

    /// Creates a `tenon` command that stores its state in the temporary directory.
    pub(super) fn tenon(&self, backend: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .env("TENON_STATE_DIR", self.dir.join("state"))
            .env("TENON_BACKEND", backend)
            .stdin(Stdio::null());
        command
    }

    /// Creates a command that runs the objects in a file with Tenon, and prints the events as JSON.
    pub(super) fn run_tenon(&self, backend: &str, file: &Path) -> Command {
        let mut command = self.tenon(backend);
        command.args(["run", "-o", "json", "-f"]).arg(file);
        command
    }

    fn one_step_on_docker(&self) -> Result<Measure> {
        let file = self.file("one.yaml", &task_run(1, "true"))?;
        let (ours, theirs) = in_turn(
            || millis(&mut self.run_tenon("docker", &file)),
            || millis(&mut docker_run(&["true"])),
        )?;
        Ok(Measure {
            name: "one-step TaskRun on Docker, added to `docker run --rm busybox true`".to_owned(),
            value: ours - theirs,
            unit: "ms".into(),
            rival: Some(("docker run".to_owned(), theirs)),
            goal: Goal::AtMost(100.0),
        })
    }

    fn ten_steps_on_docker(&self) -> Result<Measure> {
        let file = self.file("ten.yaml", &task_run(10, "true"))?;
        let (ours, theirs) = in_turn(
            || millis(&mut self.run_tenon("docker", &file)),
            || (0..10).map(|_| millis(&mut docker_run(&["true"]))).sum::<Result<f64>>(),
        )?;
        eprintln!("ten steps: {ours:.0} ms; ten `docker run`: {theirs:.0} ms");
        Ok(Measure {
            name: "ten-step TaskRun on Docker, relative to ten `docker run` in sequence".to_owned(),
            value: ours / theirs,
            unit: "×".into(),
            rival: Some(("ten docker run".to_owned(), 1.0)),
            goal: Goal::AtMost(0.5),
        })
    }

    /// Benchmarks runs of one and ten steps on the `containers` backend, with `docker run` as the
    /// baseline.
    fn steps_in_containers(&self) -> Result<Vec<Measure>> {
        let mut measures = Vec::new();
        for (steps, name, goal) in [(1, "one", 0.15), (10, "ten", 0.05)] {
            let file = self.file("containers.yaml", &task_run(steps, "true"))?;
            // The first run imports the image from Docker, so it is not measured.
            millis(&mut self.run_tenon("containers", &file))?;
            let (ours, theirs) = in_turn(
                || millis(&mut self.run_tenon("containers", &file)),
                || (0..steps).map(|_| millis(&mut docker_run(&["true"]))).sum::<Result<f64>>(),
            )?;
            eprintln!("{name}-step TaskRun: {ours:.0} ms; {name} `docker run`: {theirs:.0} ms");
            measures.push(Measure {
                name: format!(
                    "{name}-step TaskRun on `containers`, relative to {name} `docker run`"
                ),
                value: ours / theirs,
                unit: "×".into(),
                rival: Some((format!("{name} docker run"), 1.0)),
                goal: Goal::AtMost(goal),
            });
        }
        Ok(measures)
    }

    /// Measures a step that prints a million lines on the backend `containers`, relative to the
    /// same step on Docker. Fails if a line is missing.
    fn much_output_in_containers(&self) -> Result<Measure> {
        let file = self.file("talk.yaml", &task_run(1, &output_script()))?;
        let output = self.dir.join("talk.json");
        let measure = |backend: &str| {
            let to = File::create(&output).map_err(|error| error.to_string())?;
            let duration = millis(self.run_tenon(backend, &file).stdout(to))?;
            check_lines(&output).map(|()| duration)
        };
        let (ours, theirs) = in_turn(|| measure("containers"), || measure("docker"))?;
        Ok(Measure {
            name: "1,000,000 lines on `containers`, relative to Tenon on Docker".to_owned(),
            value: ours / theirs,
            unit: "×".into(),
            rival: Some(("Tenon on Docker".to_owned(), 1.0)),
            goal: Goal::AtMost(1.0),
        })
    }

    fn one_step_on_the_host(&self) -> Result<Measure> {
        let file = self.file("host.yaml", &task_run(1, "true"))?;
        let (ours, theirs) = in_turn(
            || millis(&mut self.run_tenon("host", &file)),
            || millis(Command::new("/bin/sh").args(["-c", "true"])),
        )?;
        Ok(Measure {
            name: "one-step TaskRun on the host, whole process".to_owned(),
            value: ours,
            unit: "ms".into(),
            rival: Some(("sh -c true".to_owned(), theirs)),
            goal: Goal::AtMost(30.0),
        })
    }

    /// Measures a step that prints a million lines: the lines per second, and the memory that
    /// `tenon` needs. Fails if a line is missing.
    fn step_with_much_output(&self) -> Result<Vec<Measure>> {
        let script = output_script();
        let file = self.file("talk.yaml", &task_run(1, &script))?;
        let mut rates = Vec::new();
        let mut peaks = Vec::new();
        let mut rivals = Vec::new();
        for _ in 0..ROUNDS {
            let output = self.dir.join("talk.json");
            let start = Instant::now();
            let child = self
                .run_tenon("docker", &file)
                .stdout(File::create(&output).map_err(|error| error.to_string())?)
                .spawn()
                .map_err(|error| format!("cannot run tenon: {error}"))?;
            let (status, peak) = wait_with_peak(&child)?;
            let seconds = start.elapsed().as_secs_f64();
            if !status.success() {
                return Err(format!("the step with much output failed ({status})"));
            }
            check_lines(&output)?;
            rates.push(LINES as f64 / seconds);
            peaks.push(peak);
            let plain =
                File::create(self.dir.join("talk.txt")).map_err(|error| error.to_string())?;
            let start = Instant::now();
            let mut docker_run = docker_run(&["sh", "-c", &script]);
            docker_run.stdout(plain);
            run_command(docker_run)?;
            rivals.push(LINES as f64 / start.elapsed().as_secs_f64());
        }
        Ok(vec![
            Measure {
                name: "1,000,000 lines of 100 bytes to `-o json`, every line there".to_owned(),
                value: median(rates),
                unit: "lines/s".into(),
                rival: Some(("docker run > file".to_owned(), median(rivals))),
                goal: Goal::AtLeast(150_000.0),
            },
            Measure {
                name: "peak memory of `tenon` meanwhile".to_owned(),
                value: median(peaks),
                unit: "MB".into(),
                rival: None,
                goal: Goal::AtMost(150.0),
            },
        ])
    }

    /// Measures how long `tenon validate` needs for a directory with many Tasks.
    fn validate(&self, catalog: Option<&str>) -> Result<Measure> {
        let (dir, what) = match catalog {
            Some(dir) => (PathBuf::from(dir), "the given catalog"),
            None => (self.generate_catalog()?, "80 generated Tasks"),
        };
        let mut times = Vec::new();
        for _ in 0..ROUNDS {
            let start = Instant::now();
            self.tenon("host")
                .args(["validate", "-o", "json", "-f"])
                .arg(&dir)
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status()
                .map_err(|error| format!("cannot run tenon validate: {error}"))?;
            times.push(start.elapsed().as_secs_f64());
        }
        Ok(Measure {
            name: format!("`tenon validate` of {what}"),
            value: median(times),
            unit: "s".into(),
            rival: None,
            goal: Goal::AtMost(0.3),
        })
    }

    /// Creates a directory with 80 Tasks, for measuring `tenon validate`.
    fn generate_catalog(&self) -> Result<PathBuf> {
        let dir = self.dir.join("catalog");
        fs::create_dir_all(&dir).map_err(|error| error.to_string())?;
        for number in 0..80 {
            let mut task = format!(
                "apiVersion: tekton.dev/v1beta1\nkind: Task\nmetadata: {{name: task-{number}}}\nspec:\n  params:\n"
            );
            for param in 0..15 {
                task += &format!("  - {{name: p{param}, type: string, default: \"d{param}\"}}\n");
            }
            task += "  workspaces: [{name: source}]\n  steps:\n";
            for step in 0..4 {
                task += &format!(
                    "  - name: s{step}\n    image: $(params.p0)\n    workingDir: $(workspaces.source.path)\n    script: |\n"
                );
                for param in 0..15 {
                    task +=
                        &format!("      echo \"$(params.p{param}) and ${{HOME}} and $(date)\"\n");
                }
            }
            let path = dir.join(format!("task-{number}.yaml"));
            fs::write(&path, task).map_err(|error| format!("cannot write {path:?}: {error}"))?;
        }
        Ok(dir)
    }

    /// Measures how long the engine needs to plan a Pipeline with a thousand tasks.
    fn thousand_tasks(&self) -> Result<Measure> {
        let output = Command::new(self.program.with_file_name("examples/plan_thousand_tasks"))
            .output()
            .map_err(|error| format!("cannot run the plan example: {error}"))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let value = text.trim().parse().map_err(|_| format!("not a number: {text}"))?;
        Ok(Measure {
            name: "load, validate and plan a 1,000-task Pipeline".to_owned(),
            value,
            unit: "ms".into(),
            rival: None,
            goal: Goal::AtMost(50.0),
        })
    }
}

/// Returns the YAML text of a TaskRun whose steps all run the same script.
fn task_run(steps: usize, script: &str) -> String {
    let mut yaml = String::from(
        "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: bench}\nspec:\n  taskSpec:\n    steps:\n",
    );
    for _ in 0..steps {
        yaml += &format!("    - image: busybox\n      script: |\n        {script}\n");
    }
    yaml
}

/// Returns a script that prints [`LINES`] numbered lines of 100 bytes.
fn output_script() -> String {
    let line = "x".repeat(93);
    format!(
        r#"awk 'BEGIN {{ for (i = 1; i <= {LINES}; i++) printf "%06d {line}\n", i % 1000000 }}'"#
    )
}

pub(super) fn docker_run(argv: &[&str]) -> Command {
    let mut command = Command::new("docker");
    command.args(["run", "--rm", "busybox"]).args(argv);
    command
}

/// Runs two benchmarks alternately, so that background load affects both equally. Returns the
/// median of each.
pub(super) fn in_turn(
    mut ours: impl FnMut() -> Result<f64>,
    mut theirs: impl FnMut() -> Result<f64>,
) -> Result<(f64, f64)> {
    let mut values = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        values.0.push(ours()?);
        values.1.push(theirs()?);
    }
    Ok((median(values.0), median(values.1)))
}

/// Runs a command and returns its duration in milliseconds.
pub(super) fn millis(command: &mut Command) -> Result<f64> {
    let start = Instant::now();
    let output = command.output().map_err(|error| format!("cannot run {command:?}: {error}"))?;
    let elapsed = start.elapsed().as_secs_f64() * 1000.0;
    if output.status.success() {
        return Ok(elapsed);
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(format!("{command:?} failed ({}): {stderr}", output.status))
}

/// Waits for a process to exit. Returns its exit status and its peak memory usage in MB.
#[expect(unsafe_code, reason = "rustix has no `wait4`")]
pub(super) fn wait_with_peak(child: &Child) -> Result<(ExitStatus, f64)> {
    let pid = i32::try_from(child.id()).map_err(|error| error.to_string())?;
    let mut status = 0;
    // SAFETY: rusage only contains integers, for which zero is a valid value. Both pointers are
    // valid during the call.
    let (waited, usage) = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        (libc::wait4(pid, &mut status, 0, &mut usage), usage)
    };
    if waited != pid {
        return Err(format!("cannot wait for process {pid}: {}", std::io::Error::last_os_error()));
    }
    Ok((ExitStatus::from_raw(status), usage.ru_maxrss as f64 / 1024.0))
}

/// Checks that the output of a run contains all lines in the correct order. `output` is a file with
/// the events as JSON.
fn check_lines(output: &Path) -> Result<()> {
    let file = File::open(output).map_err(|error| format!("cannot open {output:?}: {error}"))?;
    let mut expected = 0;
    for line in BufReader::new(file).lines() {
        let line = line.map_err(|error| error.to_string())?;
        let Some((_, text)) = line.split_once(r#""line":""#) else { continue };
        expected += 1;
        if !text.starts_with(&format!("{:06} ", expected % 1_000_000)) {
            return Err(format!("line {expected} is missing; found {line}"));
        }
    }
    if expected == LINES { Ok(()) } else { Err(format!("found {expected} of {LINES} lines")) }
}
