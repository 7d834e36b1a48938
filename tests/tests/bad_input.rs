//! Tests with invalid input and a broken environment. Each case must result in one clear message
//! with a position and in the right exit code, must need limited time and memory, and must not lose
//! reported events.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, processes_with, signal, wait_until};

use crate::resolvers::git::run as git;

fn task_run(steps: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{name: bad}}\nspec:\n  taskSpec:\n    steps:\n{steps}"
    )
}

fn step(script: &str) -> String {
    task_run(&format!("    - name: s\n      image: busybox\n      script: |\n        {script}\n"))
}

/// Asserts that the input was rejected with exactly one message, and that nothing was printed to
/// stdout or stored.
#[track_caller]
fn refused(tenon: &Tenon, said: CommandOutput, code: i32, message: &str) {
    let said = said.expect(code);
    assert_eq!(said.stdout, "");
    assert_eq!(said.stderr.matches(message).count(), 1, "{message:?} in {}", said.stderr);
    let runs = tenon.state_dir().join("runs");
    assert!(!runs.exists() || fs::read_dir(runs).unwrap().next().is_none());
}

#[test]
fn a_file_that_cannot_be_read() {
    let tenon = Tenon::host();
    let said = tenon.tenon(&["run", "-f", "missing.yaml"]);
    refused(&tenon, said, 2, "missing.yaml");
    fs::write(tenon.dir().join("latin1.yaml"), b"kind: T\xe4sk\n").unwrap();
    let said = tenon.tenon(&["run", "-f", "latin1.yaml"]);
    refused(&tenon, said, 4, "latin1.yaml:1:");
}

#[test]
fn text_that_is_not_yaml() {
    let tenon = Tenon::host();
    tenon.file("bad.yaml", "apiVersion: tekton.dev/v1\nkind: [TaskRun\nmetadata: }\n");
    let said = tenon.tenon(&["run", "-f", "bad.yaml"]);
    refused(&tenon, said, 4, "bad.yaml:");
}

#[test]
fn a_kind_that_tekton_does_not_know() {
    let tenon = Tenon::host();
    let said = tenon.run("apiVersion: tekton.dev/v1\nkind: TaskRum\nmetadata: {name: d}\n", &[]);
    refused(&tenon, said, 4, "<stdin>:2:7");
}

#[test]
fn objects_of_others_hinder_nobody() {
    let tenon = Tenon::host();
    let other = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d}\n---\n";
    let said = tenon.run(&format!("{other}{other}{}", step("echo ok")), &[]).expect(0);
    assert_eq!(
        said.stderr.matches("they do not belong to Tekton Pipelines").count(),
        1,
        "{}",
        said.stderr
    );
    let said = tenon.run(other, &[]);
    assert!(said.stderr.contains("they do not belong to Tekton Pipelines"), "{}", said.stderr);
    let tenon = Tenon::host();
    refused(&tenon, tenon.run(other, &[]), 4, "nothing to run");
}

#[test]
fn a_directory_with_files_of_other_tools() {
    let tenon = Tenon::host();
    fs::create_dir(tenon.dir().join(".tekton")).unwrap();
    tenon.file(".tekton/values.yaml", "image: {{ .Values.image }}\n");
    tenon.file(".tekton/OWNERS.yaml", "owners: [somebody]\n");
    let wide: Vec<u8> = step("echo ok").encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(tenon.dir().join(".tekton/run.yaml"), [b"\xff\xfe", &wide[..]].concat()).unwrap();
    let said = tenon.tenon(&["run"]).expect(0);
    assert_eq!(said.stderr.matches("skipped some files").count(), 1, "{}", said.stderr);
    let said = tenon.tenon(&["validate", "-f", ".tekton/OWNERS.yaml"]).expect(4);
    assert!(said.stderr.contains("OWNERS.yaml:1:1"), "{}", said.stderr);
}

#[test]
fn a_placeholder_without_a_value_stops_the_run_before_it_begins() {
    let yaml = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r}\nspec:\n  params: [{name: rev, value: {{ revision }}}]\n  taskSpec: {params: [{name: rev}], steps: [{name: s, image: busybox, script: 'echo at $(params.rev)'}]}\n";
    let tenon = Tenon::host();
    refused(&tenon, tenon.run(yaml, &[]), 4, "placeholder {{ revision }} has no value");
    let said = tenon.run(yaml, &["-p", "rev=main", "-o", "json"]).expect(0);
    assert_eq!(said.log(), ["at main"]);
    assert!(!said.stderr.contains("placeholder"), "{}", said.stderr);
}

#[test]
fn two_versions_of_a_task_are_an_error_for_the_run_that_takes_it() {
    let task = |name: &str, text: &str| {
        format!(
            "---\napiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: {name}}}\nspec: {{steps: [{{name: s, image: busybox, script: echo {text}}}]}}\n"
        )
    };
    let yaml = [task("lint", "1"), task("lint", "2"), task("greet", "hello")].concat();
    let tenon = Tenon::host();
    refused(&tenon, tenon.run(&yaml, &["--task", "lint"]), 4, "Task \"lint\" is defined twice");
    let said = tenon.run(&yaml, &["--task", "greet"]).expect(0);
    assert!(!said.stderr.contains("lint"), "{}", said.stderr);
}

#[test]
fn all_missing_tasks_are_named_at_once() {
    let tenon = Tenon::host();
    let yaml = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: p}\nspec:\n  pipelineSpec:\n    tasks:\n    - {name: a, taskRef: {name: git-clone}}\n    - {name: b, taskRef: {name: npm}}\n";
    tenon.file("p.yaml", yaml);
    let said = tenon.tenon(&["validate", "-f", "p.yaml"]).expect(0);
    for place in ["p.yaml:7:33", "p.yaml:8:33"] {
        assert!(said.stderr.contains(place), "{}", said.stderr);
    }
    let said = tenon.run(yaml, &[]).expect(4);
    assert!(said.stderr.contains("Task \"npm\" is not in the files"), "{}", said.stderr);
}

#[test]
fn an_unknown_field_is_located_and_a_near_one_proposed() {
    let tenon = Tenon::host();
    let yaml = task_run("    - name: s\n      image: busybox\n      skript: echo\n");
    let said = tenon.run(&yaml, &[]);
    assert!(said.stderr.contains("<stdin>:9:7"), "{}", said.stderr);
    assert!(said.stderr.contains("script"), "{}", said.stderr);
    refused(&tenon, said, 4, "unknown field \"skript\"");
}

#[test]
fn a_cycle() {
    let tenon = Tenon::host();
    let task = |name: &str, after: &str| {
        format!(
            "    - {{name: {name}, runAfter: [{after}], taskSpec: {{steps: [{{image: busybox, script: echo}}]}}}}\n"
        )
    };
    let yaml = format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: c}}\nspec:\n  pipelineSpec:\n    tasks:\n{}{}",
        task("a", "b"),
        task("b", "a")
    );
    let said = tenon.run(&yaml, &[]);
    refused(&tenon, said, 4, "cycle detected");
}

#[test]
fn a_missing_param_is_told_in_tektons_words_and_the_run_says_why() {
    let tenon = Tenon::host();
    let yaml = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: p}\nspec:\n  pipelineSpec:\n    params: [{name: need}]\n    tasks: [{name: t, params: [{name: x, value: $(params.need)}], taskSpec: {params: [{name: x}], steps: [{image: busybox, script: echo}]}}]\n";
    let said = tenon.run(yaml, &["-o", "yaml"]).expect(4);
    assert!(said.stderr.contains("[need]"), "{}", said.stderr);
    assert!(said.stdout.contains("reason: ParameterMissing"), "{}", said.stdout);
    let said = tenon.run(yaml, &[]).expect(4);
    let told = said.stdout + &said.stderr;
    assert_eq!(told.matches("ParameterMissing").count(), 1, "{told}");
}

#[test]
fn what_the_summary_says_of_a_run_is_not_said_again() {
    let tenon = Tenon::host();
    let yaml = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: p}\nspec:\n  pipelineSpec:\n    tasks: [{name: t, taskSpec: {params: [{name: l, type: array, default: [x]}], steps: [{image: busybox, args: [\"$(params.l[4])\"], script: echo}]}}]\n";
    let said = tenon.run(yaml, &[]).expect(4);
    let told = said.stdout + &said.stderr;
    assert_eq!(told.matches("1 task failed").count(), 1, "{told}");
}

#[test]
fn an_unreachable_registry_is_no_failure_of_the_task() {
    let tenon = Tenon::docker();
    let yaml = step("echo").replace("busybox", "127.0.0.1:9/no/such:image");
    let said = tenon.run(&yaml, &["-o", "json"]).expect(3);
    assert!(said.events().iter().all(|event| event["kind"] != "task-lost"), "{said:?}");
    let end = said.events().pop().unwrap();
    assert_eq!(end["kind"], "run-end");
    assert_eq!(end["reason"], "infra/image-pull");
    assert!(end["message"].as_str().unwrap().contains("no/such:image"), "{end}");
}

#[test]
fn no_docker_where_docker_is_asked_for() {
    let tenon = Tenon::docker();
    tenon.file("t.yaml", &step("echo"));
    let socket = format!("unix://{}/none.sock", tenon.dir().display());
    let mut command = tenon.command(&["run", "-f", "t.yaml"]);
    let said = tenon_tests::finish(command.env("DOCKER_HOST", socket).spawn().unwrap());
    assert!(said.stderr.contains("none.sock"), "{}", said.stderr);
    refused(&tenon, said, 3, "cannot connect to the Docker daemon");
}

#[test]
fn what_is_meant_for_a_daemon_that_is_away_does_not_run_here() {
    let tenon = Tenon::host();
    let trace = tenon.dir().join("trace");
    tenon.file("t.yaml", &step(&format!("touch {}", trace.display())));
    let away = |args: &[&str]| {
        let mut command = tenon.command(args);
        command.env("DOCKER_HOST", "tcp://127.0.0.1:1");
        tenon_tests::finish(command.spawn().unwrap())
    };
    let said = away(&["run", "-f", "t.yaml", "--backend", "auto"]);
    assert!(said.stderr.contains("DOCKER_HOST selects this daemon"), "{}", said.stderr);
    refused(&tenon, said, 3, "--backend containers");
    assert!(!trace.exists());
    assert!(away(&["doctor"]).stdout.contains("This machine cannot run pipelines yet."));
}

#[test]
fn docker_goes_away_while_a_step_runs() {
    let daemon = tenon_tests::docker::Daemon::start();
    daemon.copy_image("busybox");
    let tenon = Tenon::docker();
    tenon.file("t.yaml", &step("echo before; sleep 600"));
    let mut command = tenon.command(&["run", "-o", "json", "-f", "t.yaml"]);
    command.env("DOCKER_HOST", daemon.host());
    let out = tenon.dir().join("out");
    let child = command.stdout(fs::File::create(&out).unwrap()).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the step's line", || fs::read_to_string(&out).unwrap().contains("before"));
    daemon.kill();
    let said = tenon_tests::finish(child).expect(3);
    assert!(said.stderr.contains("Docker"), "{}", said.stderr);
    let events = fs::read_to_string(&out).unwrap();
    assert!(events.contains(r#""line":"before""#));
    let end: serde_json::Value = serde_json::from_str(events.lines().last().unwrap()).unwrap();
    assert_eq!((&end["kind"], &end["status"]), (&"run-end".into(), &"infrafailed".into()));
}

#[test]
fn the_disk_is_full() {
    for (tenon, number) in [(Tenon::host(), "86398.25"), (Tenon::docker(), "86398.5")] {
        let state = tenon.state_dir();
        fs::create_dir_all(&state).unwrap();
        let mount = tenon_tests::mount::Tmpfs::on(&state, "4m");
        let script = format!("sleep {number} & head -c 50000000 /dev/urandom | od -x; wait");
        let said = tenon.run(&step(&script), &["-o", "json"]).expect(3);
        // Either the journal of the run or the Raft log fails first.
        assert!(said.stderr.contains("No space left on device"), "{}", said.stderr);
        assert!(said.stderr.contains(&state.display().to_string()), "{}", said.stderr);
        let events = said.events();
        assert_eq!(events[0]["kind"], "run-start");
        let run = events[0]["runId"].as_str().unwrap().to_owned();
        assert_eq!(processes_with(number), [0u32; 0], "processes are left behind");
        if tenon.is_docker() {
            let filter = format!("label=tenon.run={run}");
            let left = Command::new("docker").args(["ps", "-aq", "--filter", &filter]).output();
            assert_eq!(String::from_utf8_lossy(&left.unwrap().stdout), "");
        }
        // When the disk has space again, the stored log contains everything that was printed.
        fs::create_dir_all(tenon.dir().join("copy")).unwrap();
        let roomy = tenon.dir().join("copy");
        let copied = Command::new("cp").arg("-a").arg(state.join(".")).arg(&roomy).status();
        assert!(copied.unwrap().success());
        let mut again = tenon.command(&["run", "-f", "t.yaml"]);
        tenon.file("t.yaml", &step("echo next"));
        tenon_tests::finish(again.env("TENON_STATE_DIR", &roomy).spawn().unwrap()).expect(0);
        let mut replay = tenon.command(&["logs", &run, "-o", "json"]);
        let replay = tenon_tests::finish(replay.env("TENON_STATE_DIR", &roomy).spawn().unwrap());
        assert!(replay.stdout.starts_with(&said.stdout), "what was printed is not what is stored");
        assert!(replay.stdout.trim_end().ends_with('}') && replay.stdout.contains("run-end"));
        drop(mount);
    }
}

/// Mounts a small file system on the directory in which the agent buffers the output of steps.
fn with_little_room(tenon: &Tenon, size: &str) -> tenon_tests::mount::Tmpfs {
    let agent = tenon.state_dir().join("agent");
    fs::create_dir_all(&agent).unwrap();
    tenon_tests::mount::Tmpfs::on(&agent, size)
}

#[test]
fn a_step_that_finds_no_room_for_its_output_is_given_up() {
    for tenon in [Tenon::host(), Tenon::docker()] {
        let mount = with_little_room(&tenon, "16m");
        tenon.file("t.yaml", &step("echo before; while :; do seq 1000; done"));
        let out = tenon.dir().join("out");
        let mut command = tenon.command(&["run", "-o", "json", "-f", "t.yaml"]);
        let child = command.stdout(fs::File::create(&out).unwrap()).spawn().unwrap();
        let _guard = KillOnPanic(child.id());
        wait_until("the step's line", || fs::read_to_string(&out).unwrap().contains("before"));
        // Another writer takes all free space.
        let ballast = fs::File::create(tenon.state_dir().join("agent/ballast")).unwrap();
        let over = AtomicBool::new(false);
        let said = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    if (&ballast).write(&[1; 4096]).is_err() {
                        // The disk is full, as intended. The step checks for free space much less
                        // often than this loop.
                        std::thread::park_timeout(Duration::from_micros(100));
                    }
                }
            });
            let said = tenon_tests::finish(child);
            over.store(true, Ordering::Relaxed);
            said
        });
        let said = said.expect(3);
        let directory = tenon.state_dir().join("agent").display().to_string();
        assert!(said.stderr.contains(&directory), "{}", said.stderr);
        let events = fs::read_to_string(&out).unwrap();
        let end: serde_json::Value = serde_json::from_str(events.lines().last().unwrap()).unwrap();
        assert_eq!((&end["kind"], &end["status"]), (&"run-end".into(), &"infrafailed".into()));
        let run = end["runId"].as_str().unwrap();
        assert_eq!(tenon.directories_of(run), Vec::<PathBuf>::new());
        drop(ballast);
        drop(mount);
    }
}

#[test]
fn a_step_may_print_more_than_the_disk_holds() {
    for tenon in [Tenon::host(), Tenon::docker()] {
        let mount = with_little_room(&tenon, "12m");
        let script = format!("yes {} | head -n 20000", "0123456789".repeat(96));
        let said = tenon.run(&step(&script), &["-o", "json"]).expect(0);
        // The lines are not parsed as JSON, because that would take most of the test's time.
        let lines = said.stdout.lines().filter(|line| line.contains(r#""kind":"step-log""#));
        assert_eq!(lines.count(), 20_000);
        drop(mount);
    }
}

#[test]
fn a_state_directory_that_cannot_be_written() {
    let tenon = Tenon::host();
    tenon.file("state", "a file stands where the directory should be");
    let said = tenon.run(&step("echo"), &[]).expect(3);
    assert!(said.stderr.contains("state"), "{}", said.stderr);
    assert_eq!(said.stdout, "");
}

#[test]
fn a_result_over_the_limit() {
    let tenon = Tenon::host();
    let yaml = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: big}\nspec:\n  taskSpec:\n    results: [{name: r}]\n    steps: [{name: s, image: busybox, script: 'head -c 5000 /dev/zero | tr \"\\0\" x > $(results.r.path)'}]\n";
    let said = tenon.run(yaml, &["-o", "json"]).expect(5);
    assert!(said.log().iter().any(|line| line.contains("above max allowed size 4096")));
}

#[test]
fn a_step_that_prints_binary() {
    let tenon = Tenon::host();
    let said = tenon.run(&step(r"printf 'a\377\000b\n'"), &["-o", "json"]).expect(0);
    assert_eq!(said.log(), ["a\u{fffd}\0b"]);
}

#[test]
fn a_line_of_ten_megabytes() {
    let tenon = Tenon::host();
    let script = "head -c 10000000 /dev/zero | tr '\\0' x; echo; echo short";
    let said = tenon.run(&step(script), &["-o", "json"]).expect(0);
    let lines: Vec<_> =
        said.events().into_iter().filter(|event| event["kind"] == "step-log").collect();
    let (last, long) = lines.split_last().unwrap();
    assert_eq!(last["line"], "short");
    let length: usize = long.iter().map(|event| event["line"].as_str().unwrap().len()).sum();
    assert_eq!(length, 10_000_000);
    let (end, parts) = long.split_last().unwrap();
    assert!(parts.iter().all(|event| event["partial"] == true));
    assert!(end.get("partial").is_none());
}

#[test]
fn a_billion_laughs() {
    let tenon = Tenon::host();
    let mut yaml = String::from("a0: &a0 [lol, lol, lol, lol, lol, lol, lol, lol, lol, lol]\n");
    for level in 1..10 {
        let references = vec![format!("*a{}", level - 1); 10].join(", ");
        yaml += &format!("a{level}: &a{level} [{references}]\n");
    }
    let said = tenon.run(&yaml, &[]);
    refused(&tenon, said, 4, "<stdin>:");
}

#[test]
fn ten_thousand_levels() {
    let tenon = Tenon::host();
    for (open, close) in [("[", "]"), ("{a: ", "}")] {
        let yaml = format!("{}x{}\n", open.repeat(10_000), close.repeat(10_000));
        let said = tenon.run(&yaml, &[]);
        refused(&tenon, said, 4, "<stdin>:");
    }
    let block: String = (0..10_000).map(|level| format!("{}a:\n", " ".repeat(level))).collect();
    let said = tenon.run(&block, &[]);
    refused(&tenon, said, 4, "<stdin>:");
}

#[test]
fn a_killed_run_leaves_a_history_that_says_so() {
    for tenon in [Tenon::host(), Tenon::docker()] {
        // The unusual duration identifies the process of this test.
        let script = "echo started; sleep 86399.25";
        tenon.file("t.yaml", &step(script));
        let out = tenon.dir().join("out");
        let mut command = tenon.command(&["run", "-o", "json", "-f", "t.yaml"]);
        let child = command.stdout(fs::File::create(&out).unwrap()).spawn().unwrap();
        let _guard = KillOnPanic(child.id());
        wait_until("the step's line", || fs::read_to_string(&out).unwrap().contains("started\""));
        signal(child.id(), Signal::KILL);
        tenon_tests::finish(child);

        let said = tenon.tenon(&["runs", "list", "-o", "json"]).expect(0);
        assert!(said.stdout.contains("interrupted"), "{}", said.stdout);

        tenon.run(&step("echo next"), &[]).expect(0);
        let said = tenon.tenon(&["logs", "bad", "-o", "json"]);
        assert!(said.stdout.contains("next"), "{}", said.stdout);
        let said = tenon.tenon(&["runs", "list", "-o", "json"]).expect(0);
        assert!(said.stdout.contains("infrafailed"), "{}", said.stdout);
        let left = Command::new("docker")
            .args(["ps", "-aq", "--filter", "label=tenon.taskrun=bad"])
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&left.stdout), "", "containers are left behind");
        assert_eq!(processes_with("86399.25"), [0u32; 0], "processes are left behind");
    }
}

/// CI systems check out a commit without a branch. The run in this test is for pushes to main.
#[test]
fn an_event_without_a_branch_runs_or_says_what_is_missing() {
    const RUN: &str = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  generateName: tests-\n  annotations:\n    pipelinesascode.tekton.dev/on-event: '[push, pull_request]'\n    pipelinesascode.tekton.dev/on-target-branch: '[main]'\nspec:\n  pipelineSpec:\n    tasks:\n    - name: t\n      taskSpec: {steps: [{name: s, image: x, script: 'echo tested'}]}\n";
    // The machine that runs these tests may be a CI system itself.
    let names = ["GITHUB_REF_NAME", "GITHUB_REF", "CI_COMMIT_BRANCH", "BRANCH_NAME"];
    let tenon = names.iter().fold(Tenon::host(), |tenon, name| tenon.with_env(name, ""));
    tenon.file("up/.tekton/push.yaml", RUN);
    let (up, ci) = (tenon.dir().join("up"), tenon.dir().join("ci"));
    git(&up, &["init", "--quiet", "-b", "main", "."]);
    git(&up, &["add", "."]);
    git(&up, &["commit", "--quiet", "-m", "one"]);
    git(tenon.dir(), &["clone", "--quiet", "up", "ci"]);
    git(&ci, &["checkout", "--quiet", "--detach"]);
    let run = |tenon: &Tenon, args: &[&str]| {
        let args = [&["run", "-o", "json", "--event"], args].concat();
        finish(tenon.command(&args).current_dir(&ci).spawn().unwrap())
    };
    // Only the branch main contains the commit.
    assert_eq!(run(&tenon, &["push"]).expect(0).log(), ["tested"]);

    // If the repository is refused, the error gives that reason.
    tenon.file("ci/.git/objects/info/alternates", "../../../up/.git/objects\n");
    let error = run(&tenon, &["push"]).expect(2).stderr;
    assert!(error.contains("GIT_ALTERNATE_OBJECT_DIRECTORIES"), "{error}");
    std::fs::remove_file(ci.join(".git/objects/info/alternates")).unwrap();

    // A second branch contains the commit too.
    git(&ci, &["branch", "other"]);
    let said = run(&tenon, &["push"]).expect(2);
    for word in ["no branch is checked out", "tests", "--branch"] {
        assert!(said.stderr.contains(word), "{word}: {}", said.stderr);
    }
    assert_eq!(run(&tenon, &["push", "--branch", "main"]).expect(0).log(), ["tested"]);
    let said = run(&tenon, &["push", "--branch", "other"]).expect(0);
    assert!(said.stderr.contains("it only runs for the branch main"), "{}", said.stderr);

    // The environment of a CI system names the branch.
    let in_ci = tenon.with_env("CI_COMMIT_BRANCH", "main");
    assert_eq!(run(&in_ci, &["push"]).expect(0).log(), ["tested"]);
}

#[test]
fn a_script_for_bash_that_sh_runs_is_told_with_its_line() {
    let yaml = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r}\nspec:\n  params: [{name: a, value: b}]\n  taskSpec:\n    params: [{name: a}]\n    steps:\n    - name: s\n      image: debian\n      script: >\n        echo $(params.a);\n\n        if [[ a == b ]]; then echo c; fi\n";
    let tenon = Tenon::host();
    let file = tenon.file("r.yaml", yaml);
    let file = file.to_str().unwrap();
    let said = tenon.tenon(&["validate", "-f", file, "-o", "json"]).expect(0);
    let answer: serde_json::Value = serde_json::from_str(&said.stdout).unwrap();
    let warning = &answer["warnings"][0];
    assert_eq!(
        (&warning["code"], &warning["line"]),
        (&"script/bash".into(), &14.into()),
        "{answer:#}"
    );
    let said = tenon.tenon(&["run", "-f", file]).expect(0);
    assert!(
        said.stderr.contains("r.yaml:14:12: warning: `[[ … ]]` is Bash syntax"),
        "{}",
        said.stderr
    );
    assert!(said.stderr.contains("#!/usr/bin/env bash"), "{}", said.stderr);
    let file = tenon.file("r.yaml", &yaml.replace(">\n", "|\n        #!/usr/bin/env bash\n"));
    let said = tenon.tenon(&["validate", "-f", file.to_str().unwrap()]).expect(0);
    assert!(!said.stderr.contains("warning"), "{}", said.stderr);
}
