//! `tenon run --watch`: which changes start a run, and how the command ends.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::terminal::Terminal;
use tenon_tests::{Tenon, finish, signal, wait_until};

const IDLE: &str = "waiting for changes";
const CTRL_C: &str = "\x03";

/// Prints the file `input`, and then waits forever if it contains `slow`.
const PRINT_INPUT: &str = "echo \"saw $(cat input)\"; if grep -q slow input; then sleep 600; fi";

fn pipeline(script: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: ci}}\nspec:\n  workspaces: [{{name: source}}]\n  \
         tasks:\n  - name: test\n    workspaces: [{{name: source}}]\n    taskSpec:\n      workspaces: [{{name: source}}]\n      \
         steps: [{{name: s, image: busybox, workingDir: $(workspaces.source.path), script: '{script}'}}]\n"
    )
}

/// Creates a project in the directory `app`, which is not a Git repository.
fn create_project(tenon: &Tenon, script: &str) {
    tenon.file("app/.tekton/ci.yaml", &pipeline(script));
    tenon.file("app/tenon.toml", "[run]\nworkspace = { source = \".\" }\n");
    tenon.file("app/input", "first");
    let trust = tenon.command(&["trust"]).current_dir(tenon.dir().join("app")).spawn();
    finish(trust.unwrap()).expect(0);
}

fn watch_command(tenon: &Tenon, args: &[&str]) -> Command {
    let mut command = tenon.command(&[&["run", "--watch"], args].concat());
    command.current_dir(tenon.dir().join("app"));
    command
}

fn statuses(tenon: &Tenon) -> Vec<String> {
    let runs = tenon.tenon(&["runs", "list", "--all", "-o", "json"]).expect(0).stdout;
    let runs: Vec<Value> = serde_json::from_str(&runs).unwrap();
    runs.iter().rev().map(|run| run["status"].as_str().unwrap().to_owned()).collect()
}

fn exit(mut terminal: Terminal) {
    terminal.type_in(CTRL_C);
    terminal.finish().expect(130);
}

#[test]
fn saves_start_runs_and_ignored_files_do_not() {
    let tenon = Tenon::host();
    create_project(&tenon, PRINT_INPUT);
    let app = tenon.dir().join("app");
    tenon.file("app/.gitignore", "*.log\nbuild/\n");
    let mut terminal = Terminal::start(watch_command(&tenon, &["--task", "test"]));
    terminal.until(IDLE);
    let mut expect_run = |files: &str| {
        terminal.until("changed: ");
        assert_eq!(terminal.until("; running again"), format!("{files}; running again"));
        terminal.until(IDLE)
    };

    for ignored in ["debug.log", "build/out", ".git/HEAD", ".input.swp", "node_modules/a/b"] {
        tenon.file(&format!("app/{ignored}"), "ignored");
    }
    fs::rename(tenon.file("new-input", "second"), app.join("input")).unwrap();
    assert!(expect_run("input").contains("saw second"));

    tenon.file("app/new/deep/a", "new");
    expect_run("new/deep/a");
    fs::rename(app.join("new"), app.join("moved")).unwrap();
    expect_run("moved/deep/a, new/deep/a");
    tenon.file("app/moved/deep/a", "changed");
    expect_run("moved/deep/a");

    fs::rename(tenon.file("new-rules", "*.log\nmoved/\n"), app.join(".gitignore")).unwrap();
    expect_run(".gitignore, build/out");
    tenon.file("app/moved/deep/a", "ignored");
    tenon.file("app/build/out", "watched");
    expect_run("build/out");

    terminal.type_in("\n");
    terminal.until("tenon: running again");
    exit(terminal);
}

#[test]
fn a_step_cannot_choose_the_configuration_of_the_next_run() {
    for (script, args, note) in [
        (
            "echo parallel = 1 >>tenon.toml",
            &["--config", "tenon.toml"][..],
            "tenon.toml has changed",
        ),
        ("echo >tenon.toml", &[], "tenon.toml no longer sets workspace"),
        ("rm -r .tekton tenon.toml", &[], "belongs to an enclosing project"),
    ] {
        let tenon = Tenon::host();
        tenon.file("tenon.toml", "");
        create_project(&tenon, script);
        let mut terminal = Terminal::start(watch_command(&tenon, args));
        terminal.until(note);
        exit(terminal);
    }
}

#[test]
fn an_option_that_was_added_after_the_start_cannot_be_removed_either() {
    let tenon = Tenon::host();
    create_project(&tenon, PRINT_INPUT);
    let config = fs::read_to_string(tenon.dir().join("app/tenon.toml")).unwrap();
    let mut terminal = Terminal::start(watch_command(&tenon, &[]));
    terminal.until(IDLE);

    tenon.file("app/tenon.toml", &format!("{config}parallel = 1\n"));
    terminal.until("running again");
    terminal.until(IDLE);
    tenon.file("app/tenon.toml", &config);
    terminal.until("tenon.toml no longer sets parallel");
    exit(terminal);
}

#[test]
fn a_file_that_has_replaced_the_program_is_not_started_for_the_next_run() {
    let mut tenon = Tenon::host();
    create_project(&tenon, PRINT_INPUT);
    let program = tenon.dir().join("tenon");
    fs::copy(tenon_tests::binary(), &program).unwrap();
    tenon.use_binary(program.clone());
    let mut terminal = Terminal::start(watch_command(&tenon, &[]));
    terminal.until(IDLE);

    fs::rename(tenon.file("other", "not a program"), program).unwrap();
    tenon.file("app/input", "second");
    terminal.until("saw second");
    terminal.until(IDLE);
    exit(terminal);
}

#[test]
fn a_selected_file_that_becomes_a_link_out_of_the_project_starts_no_run() {
    let tenon = Tenon::host();
    create_project(&tenon, PRINT_INPUT);
    let outside = tenon.file("outside.yaml", &pipeline("echo private"));
    let mut terminal = Terminal::start(watch_command(&tenon, &["-f", ".tekton/ci.yaml"]));
    terminal.until(IDLE);

    let link = tenon.dir().join("link");
    std::os::unix::fs::symlink(outside, &link).unwrap();
    fs::rename(link, tenon.dir().join("app/.tekton/ci.yaml")).unwrap();
    terminal.until("[project/outside]");
    assert_eq!(statuses(&tenon), ["succeeded"]);
}

#[test]
fn a_resolver_that_steps_can_change_is_refused() {
    let tenon = Tenon::host();
    create_project(&tenon, PRINT_INPUT);
    let resolver = ["--resolver", "company=/usr/bin/true"];
    let with_copy = [&resolver[..], &["-w", "source=.:copy"]].concat();
    let host_path = ["--allow-host-path", tenon.dir().to_str().unwrap()];
    for options in [&resolver[..], &[&with_copy[..], &host_path].concat()] {
        let mut terminal = Terminal::start(watch_command(&tenon, options));
        terminal.until("[watch/resolver]");
        terminal.finish().expect(2);
    }
    let mut terminal = Terminal::start(watch_command(&tenon, &with_copy));
    terminal.until("saw first");
    terminal.until(IDLE);
    exit(terminal);
}

#[test]
fn a_replaced_project_directory_is_used_for_the_next_run() {
    let tenon = Tenon::host();
    let path = |name: &str| tenon.dir().join(name);
    let create_clone = |input: &str| {
        create_project(&tenon, PRINT_INPUT);
        tenon.file("app/input", input);
        fs::create_dir(path("new")).unwrap();
        fs::rename(path("app"), path("new/app")).unwrap();
    };
    create_clone("first");
    fs::create_dir(path("home")).unwrap();
    fs::rename(path("new"), path("home/work")).unwrap();
    let mut command = tenon.command(&["run", "--watch"]);
    command.current_dir(path("home/work/app"));
    let mut terminal = Terminal::start(command);
    terminal.until(IDLE);

    fs::rename(path("home/work/app"), path("old-project")).unwrap();
    terminal.until("no run starts");
    create_clone("second");
    fs::rename(path("new/app"), path("home/work/app")).unwrap();
    terminal.until("saw second");
    terminal.until(IDLE);

    fs::remove_dir(path("new")).unwrap();
    create_clone("third");
    fs::rename(path("home/work"), path("old-parent")).unwrap();
    fs::rename(path("new"), path("home/work")).unwrap();
    terminal.until("saw third");
    terminal.until(IDLE);
    tenon.file("home/work/app/input", "fourth");
    terminal.until("saw fourth");
    assert_eq!(terminal.seen().matches("saw first").count(), 1);
    exit(terminal);
}

#[test]
fn a_save_cancels_the_run_and_ctrl_c_leaves_no_containers() {
    let tenon = Tenon::docker();
    create_project(&tenon, PRINT_INPUT);
    let mut terminal = Terminal::start(watch_command(&tenon, &[]));
    terminal.until(IDLE);
    for content in ["slow 1", "slow 2", "slow 3"] {
        tenon.file("app/input", content);
        terminal.until(&format!("saw {content}"));
    }
    exit(terminal);
    assert_eq!(statuses(&tenon), ["succeeded", "cancelled", "cancelled", "cancelled"]);
    let mount = format!("volume={}", tenon.dir().join("app").display());
    let containers = Command::new("docker").args(["ps", "-aq", "--filter", &mount]).output();
    assert_eq!(String::from_utf8(containers.unwrap().stdout).unwrap(), "");
}

#[test]
fn files_that_steps_write_cause_no_endless_loop() {
    let tenon = Tenon::host();
    let random = "cat /proc/sys/kernel/random/uuid";
    create_project(
        &tenon,
        &format!("{random} > report; touch log-1$({random} | tr -d -); {PRINT_INPUT}"),
    );
    let mut terminal = Terminal::start(watch_command(&tenon, &[]));
    assert!(terminal.until(IDLE).contains("the steps seem to write"));

    tenon.file("app/input", "slow");
    terminal.until("saw slow");
    tenon.file("app/input", "saved during the run");
    terminal.until("saw saved during the run");
    assert!(!terminal.until(IDLE).contains("running again"));
    exit(terminal);
}

#[test]
fn invalid_files_are_reported_and_the_command_continues() {
    let tenon = Tenon::host();
    create_project(&tenon, PRINT_INPUT);
    tenon.file("app/.tekton/ci.yaml", &pipeline("true").replace("steps", "stesp"));
    let mut terminal = Terminal::start(watch_command(&tenon, &[]));
    assert!(terminal.until(IDLE).contains(".tekton/ci.yaml:11:"));
    tenon.file("app/.tekton/ci.yaml", &pipeline(PRINT_INPUT));
    assert!(terminal.until(IDLE).contains("saw first"));

    tenon.file("app/tenon.toml", "[run\n");
    assert!(terminal.until(IDLE).contains("tenon.toml:1:"));
    tenon.file("other/input", "elsewhere");
    tenon.file("app/tenon.toml", "[run]\nworkspace = { source = \"../other\" }\n");
    assert!(terminal.until(IDLE).contains("`tenon trust`"));
    let trust = tenon.command(&["trust"]).current_dir(tenon.dir().join("app")).output();
    assert!(trust.unwrap().status.success());
    terminal.type_in("\n");
    assert!(terminal.until(IDLE).contains("saw elsewhere"));
    tenon.file("other/input", "watched too");
    terminal.until("saw watched too");
    exit(terminal);
}

#[test]
fn cached_tasks_do_not_run_again_and_stdout_only_contains_events() {
    let tenon = Tenon::docker();
    create_project(&tenon, PRINT_INPUT);
    let cached = "  - name: tools\n    taskSpec:\n      metadata: {annotations: {tenon.dev/cache: \"true\"}}\n      \
                  steps: [{name: s, image: busybox, script: echo installing}]\n";
    tenon.file("app/.tekton/ci.yaml", &(pipeline(PRINT_INPUT) + cached));
    let child = watch_command(&tenon, &["-o", "json"]).spawn().unwrap();
    let _guard = tenon_tests::KillOnPanic(child.id());
    wait_until("the first run", || statuses(&tenon) == ["succeeded"]);
    tenon.file("app/input", "second");
    wait_until("the second run", || statuses(&tenon) == ["succeeded", "succeeded"]);
    signal(child.id(), Signal::INT);
    let mut log = finish(child).expect(130).log();
    log.sort();
    assert_eq!(log, ["installing", "saw first", "saw second"]);
}

#[test]
fn old_runs_are_removed_unless_they_have_deleted_files() {
    let tenon = Tenon::host();
    create_project(&tenon, "rm -f notes");
    let notes = tenon.file("app/notes", "precious");
    let mut terminal = Terminal::start(watch_command(&tenon, &["-q"]));
    terminal.until(IDLE);
    for round in 0..20 {
        tenon.file("app/input", &round.to_string());
        terminal.until(IDLE);
    }
    exit(terminal);
    assert!(statuses(&tenon).len() <= 15, "{:?}", statuses(&tenon));
    assert!(fs::read_dir(tenon.state_dir().join("kept/runs")).unwrap().count() <= 15);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(fs::read_to_string(notes).unwrap(), "precious");
}

#[test]
fn a_save_cancels_a_run_on_a_cluster() {
    let fleet = Fleet::start_on(Tenon::host(), 1, &[]);
    create_project(&fleet.tenon, PRINT_INPUT);
    fleet.tenon.file("app/input", "slow");
    let mut terminal =
        Terminal::start(watch_command(&fleet.tenon, &["--server", &fleet.servers()]));
    terminal.until("saw slow");
    fleet.tenon.file("app/input", "second");
    terminal.until("cancelled");
    assert!(terminal.until(IDLE).contains("saw second"));
    exit(terminal);
}

#[test]
fn the_inotify_limit_is_explained() {
    let tenon = Tenon::host();
    create_project(&tenon, "true");
    // The limit only applies to the new user namespace.
    let script = "echo 2 > /proc/sys/user/max_inotify_watches && exec \"$0\" run --watch";
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "sh", "-c", script]).arg(tenon_tests::binary());
    command.current_dir(tenon.dir().join("app")).env("TENON_STATE_DIR", tenon.state_dir());
    let output = finish(command.stderr(std::process::Stdio::piped()).spawn().unwrap()).expect(3);
    assert!(output.stderr.contains("sysctl fs.inotify.max_user_watches"), "{}", output.stderr);
}

#[test]
fn options_that_cannot_be_repeated_are_refused() {
    let tenon = Tenon::host();
    for options in [&["-f", "-"][..], &["--detach"], &["--idempotency-key", "k"]] {
        let output = tenon.tenon(&[&["run", "--watch"], options].concat()).expect(2);
        assert!(output.stderr.contains("--watch cannot be combined"), "{}", output.stderr);
    }
}
