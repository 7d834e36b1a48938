//! Measures how much time it takes to save a directory before a run: the duration of `tenon run`
//! with saving, minus the duration with `--protect no`.

use std::fs;
use std::path::Path;

use super::local::{Bench, Result, in_turn, millis};
use super::measure::{Goal, Measure};

const TASK: &str = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\nspec:\n  \
                    workspaces: [{name: source}]\n  steps: [{name: s, image: x, script: 'true'}]\n";

impl Bench {
    /// Benchmarks saving a directory in two cases: 1,000 small unchanged files, and 10,000 larger
    /// files of which 1% have changed.
    pub(super) fn saved_directories(&self) -> Result<Vec<Measure>> {
        let small = self.saved("a checkout of 1,000 files", 1000, 10_000, 0, 100.0)?;
        let large = self.saved("1 GB in 10,000 files, 1 % changed", 10_000, 100_000, 100, 500.0)?;
        Ok(vec![small, large])
    }

    fn saved(
        &self,
        what: &str,
        files: usize,
        size: usize,
        changed: usize,
        most: f64,
    ) -> Result<Measure> {
        let task = self.file("protect.yaml", TASK)?;
        let dir = self.dir.join(format!("checkout-{files}"));
        (0..files).try_for_each(|number| write(&dir, number, size, 0))?;
        let source = format!("source={}", dir.display());
        let run = |how: &str| {
            let mut command = self.run_tenon("host", &task);
            command.args(["--protect", how, "--protect-free", "0", "-w", &source]);
            millis(&mut command)
        };
        let first = run("yes")?;
        let mut round = 0;
        let (with, without) = in_turn(
            || {
                round += 1;
                (0..changed).try_for_each(|number| write(&dir, number, size, round))?;
                run("yes")
            },
            || run("no"),
        )?;
        eprintln!("{what}: {:.0} ms added by the first save", first - without);
        fs::remove_dir_all(&dir).map_err(|error| format!("remove {dir:?}: {error}"))?;
        Ok(Measure {
            name: format!("{what}: added to a run by saving them"),
            value: with - without,
            unit: "ms".into(),
            rival: Some(("--protect no".to_owned(), without)),
            goal: Goal::AtMost(most),
        })
    }
}

/// Writes a file for the measurement. Only half of its bytes are random, so that it can be
/// compressed like real files. The content depends on `round`.
fn write(dir: &Path, number: usize, size: usize, round: u64) -> Result<()> {
    let path = dir.join(format!("d{}/f{number}", number / 50));
    let mut state = (number as u64 + 1) << 32 | round;
    let mut content = vec![b'x'; size];
    for byte in content.iter_mut().step_by(2) {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        *byte = (state >> 56) as u8;
    }
    fs::create_dir_all(path.parent().unwrap_or(dir))
        .and_then(|()| fs::write(&path, content))
        .map_err(|error| format!("write {path:?}: {error}"))
}
