//! Commands find the files and runs of the current project from any of its subdirectories.

use std::os::unix::fs::PermissionsExt;

use tenon_tests::{CommandOutput, Tenon, finish};

const TASK: &str = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: show}\nspec:\n  workspaces: [{name: source}]\n  \
                    steps: [{name: s, image: busybox, workingDir: $(workspaces.source.path), script: 'cat name; test -e ok'}]\n";
const PIPELINE: &str = "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: ci}\nspec:\n  workspaces: [{name: source}]\n  \
                        tasks: [{name: show, taskRef: {name: show}, workspaces: [{name: source}]}]\n";

/// Creates a project with a subdirectory `src`, whose pipeline prints the file `name`.
fn create_project(tenon: &Tenon, name: &str, pipeline: &str, task: &str) {
    for (file, content) in [
        (pipeline, PIPELINE),
        (task, TASK),
        ("tenon.toml", "[run]\nworkspace = { source = \".\" }\n"),
        ("name", &format!("project {name}\n")),
        ("ok", ""),
        ("src/name", "main.c:7: error: subdirectory\n"),
    ] {
        tenon.file(&format!("{name}/{file}"), content);
    }
}

fn run_in(tenon: &Tenon, directory: &str, args: &[&str]) -> CommandOutput {
    finish(tenon.command(args).current_dir(tenon.dir().join(directory)).spawn().unwrap())
}

#[test]
fn commands_in_a_subdirectory_use_the_files_and_runs_of_the_project() {
    let tenon = Tenon::host();
    let layouts = [
        ("a", ".tekton/ci.yaml", ".tekton/task.yaml"),
        ("b", "tekton/ci.yaml", "tekton/tasks/show.yaml"),
        ("c", "ci/ci.yaml", "ci/task.yaml"),
        ("d", "pipelines/ci.yaml", "tasks/show.yaml"),
    ];
    for (name, pipeline, task) in layouts {
        create_project(&tenon, name, pipeline, task);
        let run = run_in(&tenon, &format!("{name}/src"), &["run", "-o", "json"]).expect(0);
        assert_eq!(run.log(), [format!("project {name}")]);
    }
    let stdout = |args: &[&str]| run_in(&tenon, "b/src", args).expect(0).stdout;
    assert!(stdout(&["logs"]).contains("project b"));
    assert_eq!(stdout(&["shell", "latest", "--", "cat", "name"]), "project b\n");
    assert_eq!(stdout(&["runs", "list"]).lines().count(), 2);
    assert_eq!(stdout(&["runs", "list", "--all"]).lines().count(), 5);
}

#[test]
fn a_failed_run_ends_with_the_cause_and_a_command_that_repeats_it() {
    let tenon = Tenon::host();
    create_project(&tenon, "a", ".tekton/ci.yaml", ".tekton/task.yaml");
    // A path on the command line is relative to the working directory.
    let run = run_in(&tenon, "a/src", &["run", "-w", "source=."]).expect(5);
    let cause = "first error:\n  main.c:7: error: subdirectory\n";
    assert!(run.stdout.ends_with(cause), "{}", run.stdout);
    let mut last_lines = run.stderr.lines().rev();
    let rerun = last_lines.next().unwrap().strip_prefix("run the failed tasks again: tenon ");
    assert!(last_lines.next().unwrap().contains("tenon shell latest show"), "{}", run.stderr);
    tenon.file("a/src/ok", "");
    run_in(&tenon, "a", &rerun.unwrap().split(' ').collect::<Vec<_>>()).expect(0);
}

#[test]
fn files_in_a_parent_that_everyone_can_write_are_not_used() {
    let tenon = Tenon::host();
    create_project(&tenon, "a", ".tekton/ci.yaml", ".tekton/task.yaml");
    std::fs::set_permissions(tenon.dir().join("a"), PermissionsExt::from_mode(0o777)).unwrap();
    let run = run_in(&tenon, "a/src", &["run"]).expect(2);
    assert!(run.stderr.contains("there is a pipeline in a parent directory"), "{}", run.stderr);
}

#[test]
fn the_configuration_of_git_cannot_expose_files_outside_the_project() {
    let tenon = Tenon::host();
    let run = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: p\n  annotations:\n    \
               pipelinesascode.tekton.dev/on-event: '[push]'\n    \
               pipelinesascode.tekton.dev/on-target-branch: '[*]'\n    \
               pipelinesascode.tekton.dev/task: outside/task.yaml\n\
               spec: {pipelineSpec: {tasks: [{name: show, taskRef: {name: show}}]}}\n";
    tenon.file("projects/clone/.tekton/run.yaml", run);
    tenon.file("projects/outside/task.yaml", TASK);
    // A step that has the project as its workspace can make this change.
    for args in [&["init", "--quiet"][..], &["config", "core.worktree", "../.."]] {
        let mut git = std::process::Command::new("git");
        git.current_dir(tenon.dir().join("projects/clone")).args(args);
        assert!(git.status().unwrap().success());
    }
    let refused = run_in(&tenon, "projects/clone", &["run", "--offline"]);
    assert!(refused.stderr.contains("the file does not exist below"), "{refused:?}");
}
