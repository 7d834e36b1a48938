//! Runs clippy and shows its progress, crate by crate.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::IsTerminal as _;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::command::{Result, read_lines};
use crate::features::cargo_for;
use crate::workspace::{Crate, Target};

/// Minimum time between two progress messages while clippy compiles the dependencies.
const DEPENDENCY_INTERVAL: Duration = Duration::from_secs(30);

/// Checks these crates with clippy, including their tests and examples. Returns an error if there
/// are warnings.
pub fn check(crates: &[&Crate]) -> Result {
    let mut progress = Progress::new(crates);
    let start = Instant::now();
    let mut last_output = start;
    let mut compiled_dependencies = 0;
    let mut handle_line = |line: &str| {
        let Some(event) = progress.process_line(line) else { return };
        let seconds = start.elapsed().as_secs_f64();
        match event {
            Event::Message(text) => println!("{}", text.trim_end()),
            Event::CrateChecked(name) => {
                let checked = crates.len() - progress.pending.len();
                println!("    [{checked}/{}] {name} checked after {seconds:.1} s", crates.len());
            }
            Event::DependencyCompiled => {
                compiled_dependencies += 1;
                if last_output.elapsed() < DEPENDENCY_INTERVAL {
                    return;
                }
                println!("    {compiled_dependencies} dependencies compiled after {seconds:.1} s");
            }
        }
        last_output = Instant::now();
    };
    let mut succeeded = true;
    for targets in select_targets(crates) {
        succeeded = succeeded && read_lines(create_command(crates, &targets), &mut handle_line)?;
    }

    if !progress.rejected.is_empty() {
        let names: Vec<&str> = progress.rejected.into_iter().collect();
        return Err(format!("clippy found problems in {}", names.join(", ")));
    }
    if !succeeded {
        return Err("clippy failed; see the messages above".to_owned());
    }
    let mut unchecked = progress.pending.values().flatten();
    match unchecked.next() {
        Some((name, kind, _)) => Err(format!("clippy has not checked the {kind} target {name}")),
        None => Ok(()),
    }
}

/// Returns one list of target options for each run of clippy. System tests need a separate run,
/// because cargo ignores `--test NAME` if `--tests` is also given.
fn select_targets<'a>(crates: &[&'a Crate]) -> Vec<Vec<&'a str>> {
    // `--all-targets` would check a library twice even if it has no tests.
    let mut default_targets = vec!["--bins", "--tests", "--examples"];
    let mut targets = crates.iter().flat_map(|selected| &selected.targets);
    default_targets.extend(targets.any(|target| target.kind == "lib").then_some("--lib"));
    let system_programs = crates.iter().flat_map(|selected| selected.system_programs());
    let system_targets: Vec<&str> = system_programs.flat_map(|name| ["--test", name]).collect();
    [default_targets, system_targets].into_iter().filter(|options| !options.is_empty()).collect()
}

fn create_command(crates: &[&Crate], targets: &[&str]) -> Command {
    let has_colors = std::io::stdout().is_terminal();
    let format = if has_colors { "json-diagnostic-rendered-ansi" } else { "json" };
    let names: Vec<&str> = crates.iter().map(|selected| selected.name.as_str()).collect();
    // CI compiles with clippy-driver. `cargo build` then reports the lints, even for cached crates.
    let is_compiler = std::env::var("RUSTC_WORKSPACE_WRAPPER").as_deref() == Ok("clippy-driver");
    let subcommand = if is_compiler { "build" } else { "clippy" };
    let mut clippy = cargo_for(&[subcommand, "--message-format", format], &names);
    clippy.args(targets);
    if !is_compiler {
        // No program is created, so the build script of tenon-task need not compile the entrypoint.
        clippy.env("TENON_ENTRYPOINT", "/dev/null");
    }
    clippy
}

/// A part of clippy's output that is shown to the user.
#[derive(Debug, PartialEq)]
enum Event<'a> {
    /// An error or warning from the compiler, or a message from cargo.
    Message(String),
    /// Clippy has checked this crate completely.
    CrateChecked(&'a str),
    DependencyCompiled,
}

/// A compilation unit that clippy checks, as (target name, target kind, whether it is built as a
/// test).
type Unit = (String, String, bool);

/// The progress of clippy, which is computed from cargo's JSON messages.
struct Progress<'a> {
    /// The names of the crates to check. The key is cargo's ID of the crate.
    names: BTreeMap<&'a str, &'a str>,
    /// The parts of each crate that clippy has not checked yet. The key is cargo's ID of the crate.
    pending: BTreeMap<&'a str, BTreeSet<Unit>>,
    /// The errors and warnings that were already shown. The compiler repeats them when it compiles
    /// the tests of a library.
    diagnostics: HashSet<String>,
    /// The names of the checked crates that have errors or warnings.
    rejected: BTreeSet<&'a str>,
}

impl<'a> Progress<'a> {
    fn new(crates: &[&'a Crate]) -> Progress<'a> {
        let names = crates.iter().map(|selected| (selected.id.as_str(), selected.name.as_str()));
        let pending = crates.iter().map(|selected| {
            (selected.id.as_str(), selected.targets.iter().flat_map(list_units).collect())
        });
        Progress {
            names: names.collect(),
            pending: pending.collect(),
            diagnostics: HashSet::new(),
            rejected: BTreeSet::new(),
        }
    }

    /// Updates the progress with a line of cargo's output. Returns an event if the user should see
    /// it.
    fn process_line(&mut self, line: &str) -> Option<Event<'a>> {
        let Ok(message) = serde_json::from_str::<Value>(line) else {
            let status = line.split_whitespace().next();
            let is_progress = matches!(status, None | Some("Compiling" | "Checking" | "Finished"));
            return (!is_progress).then(|| Event::Message(line.to_owned()));
        };
        let id = message["package_id"].as_str()?;
        match message["reason"].as_str()? {
            "compiler-message" => self.process_diagnostic(id, &message["message"]),
            "compiler-artifact" => self.process_artifact(id, &message),
            _ => None,
        }
    }

    fn process_diagnostic(&mut self, id: &str, diagnostic: &Value) -> Option<Event<'a>> {
        let name = self.names.get(id);
        // Clippy also checks the workspace crates that a selected crate uses. Their warnings have
        // nothing to do with the selected crates.
        let is_error = diagnostic["level"] == "error";
        if name.is_none() && !is_error {
            return None;
        }
        self.rejected.extend(name);
        let text = diagnostic["rendered"].as_str()?.to_owned();
        self.diagnostics.insert(text.clone()).then_some(Event::Message(text))
    }

    fn process_artifact(&mut self, id: &str, artifact: &Value) -> Option<Event<'a>> {
        let Some((&id, _)) = self.names.get_key_value(id) else {
            let is_new = artifact["fresh"] == false;
            return is_new.then_some(Event::DependencyCompiled);
        };
        let target = &artifact["target"];
        let is_test = artifact["profile"]["test"].as_bool()?;
        let unit = (target["name"].as_str()?.into(), target["kind"][0].as_str()?.into(), is_test);
        let units = self.pending.get_mut(id)?;
        units.remove(&unit);
        if !units.is_empty() {
            return None;
        }
        self.pending.remove(id);
        self.names.get(id).map(|name| Event::CrateChecked(name))
    }
}

/// Returns the parts of a target that clippy checks separately: with and without its unit tests.
fn list_units(target: &Target) -> Vec<Unit> {
    let unit = |is_test| (target.name.clone(), target.kind.clone(), is_test);
    match target.kind.as_str() {
        "custom-build" => Vec::new(),
        "test" | "bench" => vec![unit(true)],
        _ if target.is_tested => vec![unit(false), unit(true)],
        _ => vec![unit(false)],
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Event, Progress};
    use crate::workspace::{Crate, Target};

    fn create_crate(name: &str) -> Crate {
        let target = |name: &str, kind: &str, is_tested| Target {
            name: name.to_owned(),
            kind: kind.to_owned(),
            is_tested,
        };
        Crate {
            name: name.to_owned(),
            id: format!("path+file:///{name}"),
            folder: name.into(),
            dependencies: Vec::new(),
            targets: vec![
                target(name, "lib", true),
                target("whole", "test", true),
                target("build-script-build", "custom-build", false),
            ],
            ..Crate::default()
        }
    }

    fn artifact(package: &str, target: &str, kind: &str, is_test: bool) -> String {
        json!({
            "reason": "compiler-artifact",
            "package_id": format!("path+file:///{package}"),
            "target": {"name": target, "kind": [kind]},
            "profile": {"test": is_test},
            "fresh": false,
        })
        .to_string()
    }

    fn diagnostic(package: &str, level: &str) -> String {
        json!({
            "reason": "compiler-message",
            "package_id": format!("path+file:///{package}"),
            "message": {"level": level, "rendered": format!("{level} in {package}")},
        })
        .to_string()
    }

    #[test]
    fn a_crate_is_checked_when_all_its_targets_are() {
        let engine = create_crate("engine");
        let mut progress = Progress::new(&[&engine]);
        for line in [
            "   Compiling engine v0.1.0".to_owned(),
            artifact("engine", "build-script-build", "custom-build", false),
            artifact("engine", "engine", "lib", false),
            artifact("engine", "whole", "test", true),
        ] {
            assert_eq!(progress.process_line(&line), None, "{line}");
        }
        let dependency = artifact("serde", "serde", "lib", false);
        assert_eq!(progress.process_line(&dependency), Some(Event::DependencyCompiled));
        let last = artifact("engine", "engine", "lib", true);
        assert_eq!(progress.process_line(&last), Some(Event::CrateChecked("engine")));
        assert!(progress.pending.is_empty() && progress.rejected.is_empty());
    }

    #[test]
    fn problems_are_shown_once_and_only_for_selected_crates() {
        let engine = create_crate("engine");
        let mut progress = Progress::new(&[&engine]);
        let warning = diagnostic("engine", "warning");
        let shown = Some(Event::Message("warning in engine".to_owned()));
        assert_eq!(progress.process_line(&warning), shown);
        assert_eq!(progress.process_line(&warning), None);
        assert_eq!(progress.process_line(&diagnostic("other", "warning")), None);
        let error = diagnostic("other", "error");
        let shown = Some(Event::Message("error in other".to_owned()));
        assert_eq!(progress.process_line(&error), shown);
        assert_eq!(progress.rejected.iter().collect::<Vec<_>>(), [&"engine"]);
    }

    #[test]
    fn messages_from_cargo_are_shown_except_for_its_progress() {
        let mut progress = Progress::new(&[]);
        let blocked = "    Blocking waiting for file lock on build directory";
        let shown = Some(Event::Message(blocked.to_owned()));
        assert_eq!(progress.process_line(blocked), shown);
        assert_eq!(progress.process_line("    Checking engine v0.1.0"), None);
    }
}
