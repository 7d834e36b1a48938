//! `cargo xtask test`: builds and runs the selected tests.
//!
//! The default tests are those of a plain `cargo test`. They need only Git and the standard tools
//! of Linux. `system_tests.rs` runs the tests that need root, Docker or other programs.

use std::path::PathBuf;

use crate::changes::Changes;
use crate::command::{Result, list_files, repository};
use crate::features::cargo_for;
use crate::heartbeat::Heartbeat;
use crate::test_results::TestResults;
use crate::test_selection::{TestArguments, TestSelection};
use crate::timings::{self, Step};
use crate::workspace::Workspace;
use crate::{system_tests, test_programs};

/// Runs the tests that the arguments select.
pub fn test(args: &[String], ask: bool) -> Result {
    let arguments = TestArguments::parse(args)?;
    if arguments.kinds.has_system_tests() {
        system_tests::check_machine()?;
    }
    let workspace = Workspace::load()?;
    let changes =
        arguments.only_changed.then(|| Changes::find(repository(), arguments.base.as_deref()));
    let changes = changes.transpose()?;
    let changed_files = changes.as_ref().map_or(&[][..], |changes| &changes.files);
    let selection = TestSelection::new(&workspace, &arguments, changed_files)?;
    if let Some(changes) = &changes {
        print_selection(&selection, &changes.base);
    }
    if selection.crates.is_empty() {
        return Ok(());
    }

    let heartbeat = Heartbeat::start();
    let mut results = TestResults::default();
    if arguments.kinds.has_default_tests() {
        run_default_tests(&workspace, &selection, &arguments.words, &mut results)?;
    }
    if arguments.kinds.has_system_tests() {
        system_tests::run_all(&selection, &arguments, ask, &mut results)?;
    }
    drop(heartbeat);

    if arguments.selects_everything() {
        timings::print_summary(arguments.kinds.has_system_tests());
    }
    results.print();
    if !arguments.kinds.has_system_tests() {
        print!("{}", describe_omitted_tests(&selection, args));
    }
    match (results.passed, results.failed) {
        (0, 0) => Err("no test matches the selection".to_owned()),
        (_, 0) => Ok(()),
        _ => Err("some tests failed".to_owned()),
    }
}

fn print_selection(selection: &TestSelection<'_>, base: &str) {
    if selection.crates.is_empty() {
        println!(
            "no crate differs from {base}, so no tests run; `--changed BASE` compares with another commit"
        );
    } else {
        let names = selection.names().join(", ");
        println!("crates to test for the changes since {base}: {names}");
    }
    for file in &selection.ignored_files {
        println!("NOT TESTED: {}, because it belongs to no crate", file.display());
    }
}

/// Runs the tests of each program in one process, even if nextest is installed. Otherwise, nobody
/// would notice a test that only passes in a process of its own.
fn run_default_tests(
    workspace: &Workspace,
    selection: &TestSelection<'_>,
    words: &[String],
    results: &mut TestResults,
) -> Result {
    let step = Step::start("build");
    let programs = test_programs::build(cargo_for(&["test"], &selection.names()))?;
    step.finish();
    let step = Step::start("tests");
    let mut commands: Vec<_> =
        programs.iter().map(|program| (program.name(), program.command())).collect();
    let documented = find_crates_with_examples(workspace, selection)?;
    if !documented.is_empty() {
        let mut examples = cargo_for(&["test", "--doc", "--no-fail-fast"], &documented);
        examples.arg("--");
        commands.push(("examples in comments".to_owned(), examples));
    }
    commands.iter_mut().for_each(|(_, command)| _ = command.args(words));
    test_programs::run_all(commands, results)?;
    step.finish();
    Ok(())
}

/// Returns the selected libraries whose comments have blocks of code. For the others, rustdoc would
/// only need time to find nothing.
fn find_crates_with_examples<'a>(
    workspace: &Workspace,
    selection: &TestSelection<'a>,
) -> Result<Vec<&'a str>> {
    let is_fence = |line: &str| {
        ["/// ```", "//! ```"].iter().any(|fence| line.trim_start().starts_with(fence))
    };
    let has_example = |file: &&PathBuf| {
        file.extension().is_some_and(|extension| extension == "rs")
            && std::fs::read_to_string(repository().join(file))
                .is_ok_and(|text| text.lines().any(is_fence))
    };
    let files = list_files()?;
    let owners: Vec<_> =
        files.iter().filter(has_example).filter_map(|file| workspace.find_owner(file)).collect();
    let libraries =
        owners.iter().filter(|owner| owner.targets.iter().any(|target| target.kind == "lib"));
    let mut names = selection.names();
    names.retain(|name| libraries.clone().any(|library| library.name == *name));
    Ok(names)
}

/// Returns the text that names the system tests of the selected crates, and the command that runs
/// them. It is empty if there are none.
fn describe_omitted_tests(selection: &TestSelection<'_>, args: &[String]) -> String {
    let groups = selection.crates.iter().filter_map(|selected| {
        Some(format!("  {:<26}{}\n", selected.name, selected.system_tests.as_ref()?))
    });
    let groups: String = groups.collect();
    if groups.is_empty() {
        return groups;
    }
    let options: String = args.iter().map(|arg| format!(" {arg}")).collect();
    format!(
        "\nThese system tests were left out:\n{groups}\
         Run them as root with: cargo xtask test --system{options}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(args: &[&str]) -> String {
        let args: Vec<String> = args.iter().map(ToString::to_string).collect();
        let workspace = Workspace::load().unwrap();
        let arguments = TestArguments::parse(&args).unwrap();
        describe_omitted_tests(&TestSelection::new(&workspace, &arguments, &[]).unwrap(), &args)
    }

    #[test]
    fn the_omitted_tests_are_named_with_the_command_that_runs_them() {
        let text = describe(&[]);
        assert!(text.contains("tenon-chaos") && text.contains("Chromium"), "{text}");
        assert!(text.ends_with(": cargo xtask test --system\n"), "{text}");
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
        let text = describe(&["-p", "tenon-agent", "sidecar"]);
        assert!(text.ends_with(": cargo xtask test --system -p tenon-agent sidecar\n"), "{text}");
        assert_eq!(describe(&["-p", "tenon-engine"]), "");
    }

    #[test]
    fn each_crate_with_system_tests_describes_them() {
        for listed in Workspace::load().unwrap().crates {
            let has_tests =
                listed.system_programs().next().is_some() || !listed.test_needs.is_empty();
            assert_eq!(has_tests, listed.system_tests.is_some(), "{}", listed.name);
        }
    }
}
