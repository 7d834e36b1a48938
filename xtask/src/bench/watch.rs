//! Measures the time from saving a file to the result of `tenon run --watch`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Instant;

use super::local::{Bench, Result};
use super::measure::{Goal, Measure, median};

/// The number of files in the project.
const FILES: usize = 1000;
/// The number of times that a file is saved. The median of the durations is reported.
const SAVES: usize = 10;

const TASK: &str = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: test}\nspec:\n  \
                    workspaces: [{name: source}]\n  \
                    steps: [{name: test, image: busybox, script: 'sleep 1'}]\n";

impl Bench {
    /// Measures the delay from saving a file to seeing the result of a one-second test in Docker.
    pub(super) fn save_to_result(&self) -> Result<Measure> {
        let project = self.dir.join("watched");
        for number in 0..FILES {
            write(&project.join(format!("d{}/f{number}", number / 50)), &number.to_string())?;
        }
        let mut command = self.run_tenon("docker", &self.file("watch.yaml", TASK)?);
        command.args(["--watch", "-w", &format!("source={}", project.display())]);
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|error| format!("cannot run tenon: {error}"))?;
        let durations = measure_saves(&mut child, &project.join("d0/f0"));
        // Tenon is waiting for a change, so no container exists.
        child.kill().and_then(|()| child.wait()).map_err(|error| error.to_string())?;
        Ok(Measure {
            name: "`tenon run --watch` on Docker: from a save to the result of a 1 s test"
                .to_owned(),
            value: median(durations?),
            unit: "ms".into(),
            rival: Some(("the test itself".to_owned(), 1000.0)),
            goal: Goal::AtMost(2000.0),
        })
    }
}

/// Saves a file repeatedly. For each save, returns the milliseconds until Tenon has printed the
/// result and resumed watching.
fn measure_saves(tenon: &mut Child, file: &Path) -> Result<Vec<f64>> {
    let stderr = tenon.stderr.take().ok_or("the stderr of tenon is not a pipe")?;
    let mut notes = BufReader::new(stderr).lines().map_while(std::io::Result::ok);
    let mut wait_for_result = || -> Result {
        for note in notes.by_ref() {
            if note.contains("waiting for changes") {
                return Ok(());
            } else if note.contains("error") {
                return Err(format!("`tenon run --watch` failed: {note}"));
            }
        }
        Err("`tenon run --watch` has exited".to_owned())
    };
    wait_for_result()?;
    let measure_save = |round: usize| {
        let start = Instant::now();
        write(file, &format!("save {round}"))?;
        wait_for_result()?;
        Ok(start.elapsed().as_secs_f64() * 1000.0)
    };
    (0..SAVES).map(measure_save).collect()
}

fn write(path: &Path, content: &str) -> Result {
    let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
    directory
        .and_then(|()| fs::write(path, content))
        .map_err(|error| format!("cannot write {path:?}: {error}"))
}
