//! Breakpoints of a TaskRun: Tekton's debug commands, and the step that is currently held by a
//! breakpoint.
//!
//! The process that opens a shell for a held step can be another one than the process that runs the
//! step. Therefore all required data is stored in the directories of the attempt.

use std::io;
use std::path::{Path, PathBuf};

use prost::Message as _;
use tenon_confined::ConfinedDir;
use tenon_entrypoint::breakpoint::{BreakpointKind, RELEASES, Release};
use tenon_proto::agent::v1::{AttemptId, TaskInvocation};
use tenon_tekton::pod::Pod;

use super::{PodDir, attempt_key};
use crate::directories::make_dir;

/// The name of the private file that stores the task attempt's specification. It is needed to open
/// a shell while a step is paused at a breakpoint.
const INVOCATION_FILE: &str = "asked";

/// Creates the files for Tekton's debug commands, which a step finds in `/tekton/debug`. Returns
/// the mounts: the path in the container, the path on this machine, and whether the mount is
/// read-only.
pub fn make(dir: &PodDir, step: usize) -> io::Result<[(String, PathBuf, bool); 2]> {
    let (scripts, info) = (dir.debug().join(step.to_string()), dir.debug().join("info"));
    make_dir(&scripts, 0o755)?;
    make_dir(&info, 0o777)?;
    for release in RELEASES {
        let (file, content) = release.file(&format!("/tekton/run/{step}/out"));
        let text =
            format!("#!/bin/sh\necho {content} > {file} && echo \"{}\"\n", release_message(step));
        ConfinedDir::open(&scripts)?.write(release.command, text.as_bytes(), 0o755)?;
    }
    Ok([
        ("/tekton/debug/scripts".to_owned(), scripts, true),
        (format!("/tekton/debug/info/{step}"), info, false),
    ])
}

/// Returns the message that Tekton's debug commands print when they resume a paused step.
fn release_message(step: usize) -> String {
    format!("Executing step {step}...")
}

/// Saves the specification of a task attempt, so that a shell can be opened while a step is paused
/// at a breakpoint.
///
/// The specification contains Secrets, so it is only stored on an in-memory file system. Without
/// one, such shells are unavailable.
pub fn save(dir: &PodDir, task: &TaskInvocation) -> io::Result<()> {
    if !dir.private_in_memory() {
        return Ok(());
    }
    ConfinedDir::open(dir.private())?.write(INVOCATION_FILE, &task.encode_to_vec(), 0o600)
}

/// A step that waits at a breakpoint until the user lets it continue.
#[derive(Clone, Debug)]
pub struct HeldStep {
    /// The specification of the attempt that the step belongs to.
    pub task: TaskInvocation,
    /// The name of the step that waits.
    pub step: String,
    held: BreakpointKind,
    index: usize,
    /// The directory on this machine that is mounted at `/tekton/run/<index>` in the step's
    /// container.
    run: PathBuf,
}

impl HeldStep {
    /// Returns the step of an attempt that waits at a breakpoint, or `None` if there is none.
    pub fn find(data_dir: &Path, attempt: &AttemptId) -> io::Result<Option<HeldStep>> {
        let dir = PodDir::of(data_dir, &attempt_key(attempt))?;
        let read = |private: ConfinedDir| private.read(INVOCATION_FILE, u64::MAX);
        let Ok(asked) = ConfinedDir::open(dir.private()).and_then(read) else { return Ok(None) };
        let task = TaskInvocation::decode(&asked[..]).map_err(io::Error::other)?;
        let pod = Pod::from_json(&task.pod_json).map_err(io::Error::other)?;
        let held = pod.steps.into_iter().enumerate().find_map(|(index, step)| {
            let run = dir.run(index);
            Some((BreakpointKind::read(&run)?, index, step.name, run))
        });
        Ok(held.map(|(held, index, step, run)| HeldStep { task, step, held, index, run }))
    }

    /// Parses a Tekton debug command, such as `debug-continue`, into the action that resumes a
    /// paused step. Returns `None` for any other command.
    pub fn release(command: &[String]) -> Option<Release> {
        let [word] = command else { return None };
        RELEASES.into_iter().find(|release| release.command == word)
    }

    /// Resumes the paused step and returns the output of the Tekton debug command. The inner result
    /// is an error message if the command is not valid in the step's current state.
    pub fn release_with(&self, release: Release) -> io::Result<Result<String, String>> {
        if !self.held.releases().contains(&release) {
            return Ok(Err(format!("{} does not apply to this step: {self}", release.command)));
        }
        let (file, content) = release.file("out");
        ConfinedDir::open(&self.run)?.write(file, format!("{content}\n").as_bytes(), 0o644)?;
        Ok(Ok(release_message(self.index)))
    }
}

impl std::fmt::Display for HeldStep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let step = &self.step;
        match self.held {
            BreakpointKind::Before => {
                write!(f, "step {step} is paused at a breakpoint before its command")
            }
            BreakpointKind::Failed(code) => {
                write!(
                    f,
                    "step {step} has ended with exit code {code} and is paused at a breakpoint"
                )
            }
        }?;
        let [go_on, fail] = self.held.releases().map(|release| release.command);
        let scripts = "/tekton/debug/scripts";
        write!(f, "; run {scripts}/{go_on} to continue, or {scripts}/{fail} to let the step fail")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::owner::Owner;
    use tenon_entrypoint::breakpoint::HELD;

    #[test]
    fn held_step_is_found_and_released() {
        let data = tempfile::tempdir().unwrap();
        let task_run = format!("breakpoints-{}", std::process::id());
        let attempt = AttemptId { run_id: "R".into(), task_run, attempt: 1, placement: 1 };
        let dir = PodDir::create(data.path(), &attempt_key(&attempt), &Owner::Process).unwrap();
        dir.make_tekton(&["a", "b"]).unwrap();
        make(&dir, 1).unwrap();
        let pod_json = r#"{"steps": [{"name": "a"}, {"name": "b"}]}"#.to_owned();
        let task = TaskInvocation { pod_json, ..TaskInvocation::default() };
        save(&dir, &task).unwrap();
        let find = || HeldStep::find(data.path(), &attempt).unwrap();
        assert!(find().is_none(), "its steps are at work");
        fs::write(dir.run(1).join(HELD), "3").unwrap();
        if dir.private_in_memory() {
            let held = find().expect("it is held");
            assert_eq!((held.step.as_str(), &held.task), ("b", &task));
            let [go_on, _, before, _] = RELEASES;
            let why = held.release_with(before).unwrap().unwrap_err();
            assert!(why.contains("exit code 3") && why.contains("debug-fail-continue"), "{why}");
            assert_eq!(held.release_with(go_on).unwrap().unwrap(), "Executing step 1...");
            let said = fs::read_to_string(dir.run(1).join("out.breakpointexit")).unwrap();
            assert_eq!(said, "0\n");
        }
        dir.remove().unwrap();
    }
}
