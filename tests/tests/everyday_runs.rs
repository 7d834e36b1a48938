//! Checks how `tenon run` reacts to closed terminals, and how it shows failures, long output and
//! earlier runs.

use std::fs;
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenon_tests::mount::Tmpfs;
use tenon_tests::{KillOnPanic, Tenon, finish, signal, wait_until};

/// Returns a task of a Pipeline whose only step runs a script.
fn task(name: &str, script: &str) -> Value {
    json!({"name": name, "taskSpec": {"steps": [{"name": "s", "image": "x", "script": script}]}})
}

fn pipeline_run(name: &str, pipeline: &Value) -> String {
    let (metadata, spec) = (json!({"name": name}), json!({"pipelineSpec": pipeline}));
    json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": metadata, "spec": spec})
        .to_string()
}

/// Returns a PipelineRun whose only task runs a script.
fn script_run(name: &str, script: &str) -> String {
    pipeline_run(name, &json!({"tasks": [task("main", script)]}))
}

fn read_output(tenon: &Tenon) -> String {
    fs::read_to_string(tenon.dir().join("output")).unwrap()
}

/// Starts a command that writes to the file `output`, and waits until a step prints `ready`.
fn start_until_ready(tenon: &Tenon, command: &mut Command) -> Child {
    let output = fs::File::create(tenon.dir().join("output")).unwrap();
    let child = command.stdout(output).spawn().unwrap();
    wait_until("the step", || read_output(tenon).contains("] ready"));
    child
}

#[test]
#[expect(unsafe_code, reason = "`pre_exec` has no safe equivalent")]
fn a_run_that_was_started_with_nohup_ignores_sighup() {
    let tenon = Tenon::host();
    tenon.file("run.yaml", &script_run("slow", "echo ready; sleep 600"));
    let mut command = tenon.command(&["run", "-f", "run.yaml"]);
    // SAFETY: `signal` is safe to call between `fork` and `exec`. `nohup` makes the same call.
    unsafe {
        command.pre_exec(|| {
            libc::signal(libc::SIGHUP, libc::SIG_IGN);
            Ok(())
        });
    }
    let child = start_until_ready(&tenon, &mut command);
    let _guard = KillOnPanic(child.id());
    let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    let ignored = u64::from_str_radix(ignored.trim(), 16).unwrap();
    assert_ne!(ignored & (1 << (Signal::HUP.as_raw() - 1)), 0, "SIGHUP is no longer ignored");
    signal(child.id(), Signal::INT);
    finish(child).expect(130);
}

#[test]
fn finally_tasks_run_after_several_sighups() {
    let tenon = Tenon::host();
    let pipeline = json!({
        "tasks": [task("slow", "echo ready; sleep 600")],
        "finally": [task("clean", "echo cleaning; sleep 1; echo cleaned")],
    });
    tenon.file("run.yaml", &pipeline_run("slow", &pipeline));
    let child = start_until_ready(&tenon, &mut tenon.command(&["run", "-f", "run.yaml"]));
    let _guard = KillOnPanic(child.id());
    signal(child.id(), Signal::HUP);
    wait_until("the finally task", || read_output(&tenon).contains("] cleaning"));
    signal(child.id(), Signal::HUP);
    finish(child);
    assert!(read_output(&tenon).contains("] cleaned"), "{}", read_output(&tenon));
}

#[test]
fn the_summary_and_runs_explain_show_the_first_error() {
    let tenon = Tenon::host();
    let error = "main.c:3:1: error: unknown type";
    let run = script_run("build", &format!("seq 50; echo '{error}'; seq 100; exit 2"));
    let output = tenon.run(&run, &[]).expect(5).stdout;
    let (_, summary) = output.split_once("first error:").unwrap();
    assert!(summary.contains(error), "{summary}");
    let explanation = tenon.tenon(&["runs", "explain", "latest"]).expect(0).stdout;
    assert!(explanation.contains(error), "{explanation}");
}

#[test]
fn the_summary_and_runs_explain_name_the_signal_that_killed_a_step() {
    let tenon = Tenon::host();
    let output = tenon.run(&script_run("crash", "kill -SEGV $$"), &[]).expect(5).stdout;
    assert!(output.contains("SIGSEGV"), "{output}");
    let explanation = tenon.tenon(&["runs", "explain", "latest"]).expect(0).stdout;
    assert!(explanation.contains("SIGSEGV"), "{explanation}");
}

#[test]
fn a_timeout_during_an_image_pull_names_the_image() {
    // This registry accepts connections, but never responds.
    let registry = TcpListener::bind("127.0.0.1:0").unwrap();
    let image = format!("{}/team/app:1", registry.local_addr().unwrap());
    let run = script_run("slow", "true").replace("\"x\"", &format!("\"{image}\""));
    let tenon = Tenon::docker();
    let output = tenon.run(&run, &["--timeout", "10s"]).expect(6);
    let explanation = tenon.tenon(&["runs", "explain", "latest"]).expect(0).stdout;
    for text in [output.stdout + &output.stderr, explanation] {
        assert!(text.contains(&image), "{text}");
    }
}

#[test]
fn latest_and_runs_list_refer_to_the_current_project() {
    let tenon = Tenon::host();
    let in_project = |project: &str, args: &[&str]| {
        let mut command = tenon.command(args);
        finish(command.current_dir(tenon.dir().join(project)).spawn().unwrap()).expect(0).stdout
    };
    for (project, runs) in [("shop", 21), ("blog", 1)] {
        let run = |number| script_run(&format!("{project}-{number}"), &format!("echo {project}"));
        let runs: Vec<String> = (0..runs).map(run).collect();
        tenon.file(&format!("{project}/pipeline.yaml"), &runs.join("\n---\n"));
        in_project(project, &["run"]);
    }
    assert!(in_project("shop", &["logs", "latest"]).contains("shop"));
    let list = in_project("shop", &["runs", "list"]);
    assert_eq!((list.matches("shop-").count(), list.contains("blog")), (20, false), "{list}");
    let all = in_project("shop", &["runs", "list", "--all"]);
    assert!(all.contains("blog-0") && all.contains("PROJECT"), "{all}");
}

#[test]
fn a_very_long_line_is_printed_as_one_line() {
    let tenon = Tenon::host();
    let run = script_run("long", "head -c 200000 /dev/zero | tr '\\0' x; echo");
    let line = format!("[main : s] {}", "x".repeat(200_000));
    for output in [tenon.run(&run, &[]), tenon.tenon(&["logs", "latest"])] {
        assert!(output.expect(0).stdout.lines().any(|printed| printed == line));
    }
}

#[test]
fn names_of_tasks_are_complete_and_on_one_line_in_a_pipe() {
    let name = "build-and-push-the-container-image-of-the-payment-service-arm64";
    let mut rows = task("rows", "true");
    rows["matrix"] = json!({"params": [{"name": "text", "value": ["one\ntwo", "three"]}]});
    rows["taskSpec"]["params"] = json!([{"name": "text"}]);
    let run = pipeline_run("names", &json!({"tasks": [task(name, "echo built"), rows]}));
    let output = Tenon::host().run(&run, &[]).expect(0).stdout;
    assert!(output.contains(&format!("[{name} : s] built")), "{output}");
    assert!(output.contains("one↵two") && !output.contains("one\ntwo"), "{output}");
}

#[test]
fn a_full_state_disk_leads_to_the_advice_to_prune_runs() {
    let tenon = Tenon::host();
    fs::create_dir(tenon.state_dir()).unwrap();
    let _mount = Tmpfs::on(&tenon.state_dir(), "4m");
    let run = script_run("noisy", "head -c 20000000 /dev/urandom | base64");
    let errors = tenon.run(&run, &[]).expect(3).stderr;
    assert!(errors.contains("runs prune") && !errors.contains("nobody reads"), "{errors}");
}

#[test]
fn the_help_of_run_lists_each_option_below_a_matching_heading() {
    let help = Tenon::host().tenon(&["run", "--help"]).expect(0).stdout;
    let heading_of = |option: &str| {
        let is_option = |line: &&str| line.split_whitespace().take(2).any(|word| word == option);
        let above = help.lines().take_while(|line| !is_option(line));
        above.filter(|line| line.ends_with(':') && !line.starts_with(' ')).last().unwrap()
    };
    for option in ["--param", "--workspace", "--task", "--secret"] {
        assert_eq!(heading_of(option), heading_of("--file"), "{option}");
    }
    assert_eq!(heading_of("--output"), heading_of("--quiet"));
    for option in ["--output", "--timeout", "--backend"] {
        assert_ne!(heading_of(option), heading_of("--event"), "{option}");
    }
}
