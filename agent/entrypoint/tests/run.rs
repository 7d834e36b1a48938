//! Tests that run the program like in a container, with a temporary directory instead of `/tekton`.
//! They can run as any user. They wait for events with a timeout, and not for fixed times.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tenon_entrypoint::breakpoint::{BreakpointKind, RELEASES};
use tenon_entrypoint::frame::{Ended, Ending, Frame, Reader, Stream};
use tenon_entrypoint::{CredentialFile, Mode, OnError, Spec, WaitFile, When, WhenOperator};

const TIMEOUT: Duration = Duration::from_secs(20);

struct Container {
    directory: tempfile::TempDir,
}

#[derive(Debug)]
struct Outcome {
    code: i32,
    stdout: String,
    stderr: String,
    started: bool,
    ended: Ended,
}

impl Container {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        for name in ["run/0", "run/1", "results", "steps", "home"] {
            fs::create_dir_all(directory.path().join(name)).unwrap();
        }
        Self { directory }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        self.path(name).to_str().unwrap().to_owned()
    }

    /// The spec of the first step, which runs a shell script.
    fn step(&self, script: &str) -> Spec {
        Spec {
            argv: vec!["sh".into(), "-c".into(), script.into()],
            record: self.text("record"),
            post_file: Some(self.text("run/0/out")),
            metadata_dir: Some(self.text("run/0/status")),
            results_dir: self.text("results"),
            steps_dir: self.text("steps"),
            credentials_dir: self.text("creds"),
            max_message_size: 4096,
            ..Spec::default()
        }
    }

    fn start(&self, spec: &Spec) -> Child {
        let file = self.path("spec");
        fs::write(&file, spec.encode()).unwrap();
        Command::new(env!("CARGO_BIN_EXE_tenon-entrypoint"))
            .arg("run")
            .arg(&file)
            .env("HOME", self.path("home"))
            .stdin(Stdio::null())
            .spawn()
            .unwrap()
    }

    fn run(&self, spec: &Spec) -> Outcome {
        let child = self.start(spec);
        self.finish(child)
    }

    fn finish(&self, mut child: Child) -> Outcome {
        let mut code = None;
        wait_until("the entrypoint ends", || {
            code = child.try_wait().unwrap();
            code.is_some()
        });
        let code = code.unwrap().code().expect("the entrypoint is not killed");
        assert!(!self.path("spec").exists(), "the spec file is unlinked");
        let bytes = fs::read(self.path("record")).unwrap();
        let mut outcome = Outcome {
            code,
            stdout: String::new(),
            stderr: String::new(),
            started: false,
            ended: Ended::default(),
        };
        let mut reader = Reader::new(&bytes);
        let mut last = false;
        while let Some(frame) = reader.next().unwrap() {
            assert!(!last, "nothing follows the end");
            match frame {
                Frame::Started { .. } => outcome.started = true,
                Frame::Output { stream, bytes, .. } => {
                    let text = String::from_utf8_lossy(bytes);
                    match stream {
                        Stream::Stdout => outcome.stdout += &text,
                        Stream::Stderr => outcome.stderr += &text,
                    }
                }
                Frame::Ended { ended, .. } => {
                    outcome.ended = ended;
                    last = true;
                }
            }
        }
        assert!(last, "there is an end");
        assert_eq!(reader.used(), bytes.len());
        outcome
    }

    fn exit_code_file(&self) -> Option<String> {
        fs::read_to_string(self.path("run/0/status/exitCode")).ok()
    }

    /// Whether the files `out` and `out.err` exist.
    fn post_files(&self) -> (bool, bool) {
        (self.path("run/0/out").exists(), self.path("run/0/out.err").exists())
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the only way to wait for another process without an event"
)]
fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn signal(child: &Child, signal: &str) {
    let status = Command::new("sh")
        .args(["-c", &format!("kill -{signal} {}", child.id())])
        .status()
        .unwrap();
    assert!(status.success());
}

const NEXT_STEPS_RUN: (bool, bool) = (true, false);
const NEXT_STEPS_SKIPPED: (bool, bool) = (false, true);

/// The input is a script, `onError` and a timeout in milliseconds. The expected values are the exit
/// code of the container, the ending, the shown exit code, the post files and the file `exitCode`.
type OutcomeCase =
    (&'static str, OnError, i64, i32, Ending, i32, (bool, bool), Option<&'static str>);

#[test]
fn outcomes_are_the_same_as_in_tekton() {
    let table: &[OutcomeCase] = &[
        ("exit 0", OnError::StopAndFail, 0, 0, Ending::Completed, 0, NEXT_STEPS_RUN, Some("0")),
        ("exit 3", OnError::StopAndFail, 0, 3, Ending::Error, 3, NEXT_STEPS_SKIPPED, None),
        ("exit 3", OnError::Continue, 0, 0, Ending::Continued, 3, NEXT_STEPS_RUN, Some("3")),
        (
            "kill -KILL $$",
            OnError::StopAndFail,
            0,
            255,
            Ending::Error,
            255,
            NEXT_STEPS_SKIPPED,
            None,
        ),
        (
            "kill -TERM $$",
            OnError::Continue,
            0,
            0,
            Ending::Continued,
            -1,
            NEXT_STEPS_RUN,
            Some("-1"),
        ),
        (
            "sleep 60",
            OnError::StopAndFail,
            100,
            1,
            Ending::TimeoutExceeded,
            1,
            NEXT_STEPS_SKIPPED,
            None,
        ),
        (
            "sleep 60 & wait",
            OnError::Continue,
            100,
            1,
            Ending::TimeoutExceeded,
            1,
            NEXT_STEPS_SKIPPED,
            None,
        ),
        (
            "exit 0",
            OnError::StopAndFail,
            60_000,
            0,
            Ending::Completed,
            0,
            NEXT_STEPS_RUN,
            Some("0"),
        ),
        ("exit 0", OnError::Continue, -1, 1, Ending::Error, 1, NEXT_STEPS_SKIPPED, None),
    ];
    for &(script, on_error, timeout_ms, code, ending, shown, post, exit_code_file) in table {
        let container = Container::new();
        let mut spec = container.step(script);
        spec.on_error = on_error;
        spec.timeout_nanos = timeout_ms * 1_000_000;
        let outcome = container.run(&spec);
        assert_eq!(outcome.code, code, "{script}: {outcome:?}");
        assert_eq!((outcome.ended.ending, outcome.ended.exit_code), (ending, shown), "{script}");
        assert_eq!(container.post_files(), post, "{script}");
        assert_eq!(container.exit_code_file().as_deref(), exit_code_file, "{script}");
        assert!(outcome.started && outcome.ended.started_ms > 1_600_000_000_000, "{script}");
    }
}

#[test]
fn windows_line_endings_of_a_called_script_are_explained() {
    let container = Container::new();
    let script = container.path("build.sh");
    fs::write(&script, "#!/usr/bin/env sh\r\necho\r\n").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let path = script.to_str().unwrap().to_owned();
    for argv in [vec![path.clone()], vec!["sh".into(), "-c".into(), format!("\"{path}\" --fast")]] {
        let container = Container::new();
        let outcome = container.run(&Spec { argv: argv.clone(), ..container.step("") });
        assert_eq!(outcome.code, 127, "{argv:?}");
        let expected = format!("{path} has Windows line endings");
        assert!(outcome.ended.message.starts_with(&expected), "{argv:?}: {:?}", outcome.ended);
    }
    let other = container.run(&container.step("no-such-program"));
    assert_eq!((other.code, other.ended.message.as_str()), (127, ""));
}

#[test]
fn a_signal_that_kills_the_command_is_named() {
    let container = Container::new();
    let outcome = container.run(&container.step("kill -SEGV $$"));
    assert_eq!(
        (outcome.code, outcome.ended.message.as_str()),
        (255, "killed by signal 11 (SIGSEGV)")
    );
    assert_eq!(outcome.stderr, "", "the output only contains what the command prints");
}

#[test]
fn the_command_receives_the_stop_signal_of_its_image() {
    let container = Container::new();
    let script = "trap 'echo quit; exit 3' QUIT; trap 'echo term; exit 4' TERM; \
                  echo ready; while true; do sleep 0.1; done";
    let child = container.start(&Spec { stop_signal: 3, ..container.step(script) });
    wait_until("the command is ready", || {
        fs::read(container.path("record"))
            .is_ok_and(|record| String::from_utf8_lossy(&record).contains("ready"))
    });
    signal(&child, "TERM");
    let outcome = container.finish(child);
    assert_eq!((outcome.code, outcome.stdout.as_str()), (3, "ready\nquit\n"));
}

#[test]
fn on_error_does_not_apply_if_the_command_cannot_be_started() {
    let container = Container::new();
    let file = |name: &str, contents: &str, mode: u32| {
        fs::write(container.path(name), contents).unwrap();
        fs::set_permissions(container.path(name), fs::Permissions::from_mode(mode)).unwrap();
        container.text(name)
    };
    let cases = [
        (
            "no-such-command".to_owned(),
            "exec: \"no-such-command\": executable file not found in $PATH",
        ),
        ("/no/such/file".to_owned(), "fork/exec /no/such/file: no such file or directory"),
        (file("plain", "echo", 0o644), "permission denied"),
        (file("text", "echo no shebang\n", 0o755), "exec format error"),
        (
            file("script", "#!/no/such/shell\n", 0o755),
            "its interpreter /no/such/shell is not in the image",
        ),
        (file("windows", "#!/bin/sh\r\necho\r\n", 0o755), "windows has Windows line endings"),
        (container.text("results"), "it is a directory"),
    ];
    for (command, message) in cases {
        let container = Container::new();
        let spec = Spec { argv: vec![command], on_error: OnError::Continue, ..container.step("") };
        let outcome = container.run(&spec);
        assert_eq!((outcome.code, outcome.ended.ending), (1, Ending::Error), "{message}");
        assert!(outcome.stderr.contains(message), "{message}: {}", outcome.stderr);
        assert!(outcome.stderr.starts_with("Error executing command: "), "{}", outcome.stderr);
        assert_eq!(outcome.ended.message, outcome.stderr.trim_end());
        assert_eq!(container.post_files(), NEXT_STEPS_SKIPPED);
    }
}

#[test]
fn a_step_waits_for_the_previous_step() {
    for (suffix, content, ending, ran) in [
        ("", "", Ending::Completed, true),
        ("", "go", Ending::Completed, true),
        (".err", "", Ending::Skipped, false),
    ] {
        let container = Container::new();
        let mut spec = container.step("echo ran");
        spec.wait_files =
            vec![WaitFile { path: container.text("run/1/out"), with_content: !content.is_empty() }];
        let mut child = container.start(&spec);
        wait_until("the spec is read", || !container.path("spec").exists());
        if !content.is_empty() {
            fs::write(container.path("run/1/out"), "").unwrap();
        }
        assert!(child.try_wait().unwrap().is_none(), "it waits");
        fs::write(container.path("run/1/unrelated"), "").unwrap();
        fs::write(container.path(&format!("run/1/out{suffix}")), content).unwrap();
        let outcome = container.finish(child);
        assert_eq!(outcome.ended.ending, ending);
        assert_eq!(outcome.started, ran);
        assert_eq!(outcome.stdout, if ran { "ran\n" } else { "" });
        assert_eq!(outcome.code, i32::from(!ran));
        assert_eq!(container.post_files(), if ran { NEXT_STEPS_RUN } else { NEXT_STEPS_SKIPPED });
    }
}

#[test]
fn a_step_notices_existing_files_and_new_directories() {
    let container = Container::new();
    let mut spec = container.step("true");
    spec.wait_files = vec![
        WaitFile { path: container.text("run/1/out"), with_content: false },
        WaitFile { path: container.text("later/ready"), with_content: true },
    ];
    fs::write(container.path("run/1/out"), "").unwrap();
    let child = container.start(&spec);
    wait_until("the spec is read", || !container.path("spec").exists());
    fs::create_dir(container.path("later")).unwrap();
    fs::write(container.path("later/ready"), "READY").unwrap();
    assert_eq!(container.finish(child).ended.ending, Ending::Completed);
}

#[test]
fn a_waiting_step_can_be_stopped() {
    let container = Container::new();
    let mut spec = container.step("true");
    spec.wait_files = vec![WaitFile { path: container.text("run/1/out"), with_content: false }];
    let child = container.start(&spec);
    let open = || {
        let files = fs::read_dir(format!("/proc/{}/fd", child.id())).unwrap().flatten();
        files.filter_map(|file| fs::read_link(file.path()).ok()).collect::<Vec<_>>()
    };
    wait_until("the directory is watched", || open().contains(&container.path("run/1")));
    // The number of inotify instances is limited for each user, so waiting steps must not use one.
    assert!(!open().contains(&PathBuf::from("anon_inode:inotify")), "{:?}", open());
    signal(&child, "TERM");
    let outcome = container.finish(child);
    assert_eq!((outcome.code, outcome.ended.ending), (143, Ending::Cancelled));
    assert!(!outcome.started);
    assert_eq!(container.post_files(), NEXT_STEPS_SKIPPED);
}

#[test]
fn step_results_are_replaced_before_when_is_evaluated() {
    for (value, ran) in [("yes", true), ("no", false)] {
        let container = Container::new();
        fs::create_dir_all(container.path("steps/step-a/results")).unwrap();
        fs::write(container.path("steps/step-a/results/go"), value).unwrap();
        let mut spec = container.step("echo $0 $ENV");
        spec.argv.push("$(steps.a.results.go)".into());
        spec.env = vec![("ENV".into(), "<$(steps.a.results.go)>".into())];
        spec.when = vec![When {
            input: "$(steps.a.results.go)".into(),
            operator: WhenOperator::In,
            values: vec!["yes".into()],
            cel: String::new(),
        }];
        let outcome = container.run(&spec);
        assert_eq!(outcome.code, 0);
        assert_eq!(outcome.started, ran);
        assert_eq!(outcome.stdout, if ran { "yes <yes>\n" } else { "" });
        assert_eq!(outcome.ended.ending, if ran { Ending::Completed } else { Ending::Skipped });
        assert_eq!(container.post_files(), NEXT_STEPS_RUN);
        assert_eq!(container.exit_code_file().as_deref(), Some("0"));
    }
}

#[test]
fn references_to_missing_results_are_logged_and_kept() {
    let container = Container::new();
    let mut spec = container.step("echo \"$0\"");
    spec.argv.push("$(steps.a.results.none)".into());
    let outcome = container.run(&spec);
    assert_eq!(outcome.stdout, "$(steps.a.results.none)\n");
    assert!(
        outcome.stderr.starts_with("Error while substituting step results: "),
        "{}",
        outcome.stderr
    );
    assert_eq!(outcome.code, 0);
}

#[test]
fn results_of_a_failed_step_are_recorded() {
    let container = Container::new();
    let mut spec = container.step(&format!(
        "echo hi > {r}/a; printf 5 > {m}/results/s; exit 2",
        r = container.text("results"),
        m = container.text("run/0/status")
    ));
    spec.results = vec!["a".into(), "never".into()];
    spec.step_results = vec!["s".into()];
    let outcome = container.run(&spec);
    assert_eq!(outcome.code, 2);
    assert_eq!(outcome.ended.task_results, [("a".to_owned(), "hi\n".to_owned())]);
    assert_eq!(outcome.ended.step_results, [("s".to_owned(), "5".to_owned())]);
}

#[test]
fn results_over_the_limit_fail_the_step() {
    let container = Container::new();
    let mut spec = container
        .step(&format!("head -c 4097 /dev/zero | tr '\\0' x > {}", container.text("results/a")));
    spec.results = vec!["a".into()];
    let outcome = container.run(&spec);
    assert_eq!((outcome.code, outcome.ended.ending), (1, Ending::Error));
    let message =
        "Termination message is above max allowed size 4096, caused by large task result.";
    assert_eq!(outcome.ended.message, message);
    assert_eq!(outcome.stderr, format!("{message}\n"));
    assert!(outcome.ended.task_results.is_empty());
}

#[test]
fn signals_reach_the_whole_process_group() {
    let container = Container::new();
    let ready = container.text("ready");
    let script = format!(
        "trap 'told=1' TERM; \
         sh -c 'trap \"echo child; exit 0\" TERM; touch {ready}; while :; do sleep 0.01; done' & \
         wait $!; wait $!; echo parent $told; exit 4"
    );
    let child = container.start(&container.step(&script));
    wait_until("the command runs", || container.path("ready").exists());
    signal(&child, "TERM");
    let outcome = container.finish(child);
    assert_eq!(outcome.code, 4);
    assert_eq!(outcome.stdout, "child\nparent 1\n");
}

#[test]
fn a_cancel_file_kills_the_step() {
    let container = Container::new();
    let mut spec = container.step(&format!("touch {}; sleep 60", container.text("ready")));
    spec.cancel_file = Some(container.text("steps/cancel"));
    let child = container.start(&spec);
    wait_until("the command runs", || container.path("ready").exists());
    fs::write(container.path("steps/cancel"), "CANCEL").unwrap();
    let outcome = container.finish(child);
    assert_eq!((outcome.code, outcome.ended.ending), (9, Ending::Cancelled));
    assert_eq!(container.exit_code_file().as_deref(), Some("killed"));
    assert_eq!(container.post_files(), NEXT_STEPS_SKIPPED);
}

#[test]
fn a_stop_signal_counts_even_if_it_has_reached_the_command_first() {
    let is_stop_recorded = || {
        let container = Container::new();
        let pid = container.text("pid");
        let child = container.start(&container.step(&format!("echo $$ > {pid}; kill $$")));
        wait_until("the command has ended", || {
            let pid = fs::read_to_string(&pid).unwrap_or_default();
            pid.ends_with('\n') && !Path::new("/proc").join(pid.trim()).exists()
        });
        // SAFETY: kill does not access memory.
        unsafe { libc::kill(child.id().cast_signed(), libc::SIGTERM) };
        container.finish(child).ended.external_stop_ms.is_some()
    };
    // On a busy machine, the signal can arrive after the entrypoint has stopped waiting for it.
    assert!((0..5).any(|_| is_stop_recorded()));
}

#[test]
fn a_step_does_not_wait_for_daemons() {
    let container = Container::new();
    let pid = container.text("pid");
    let outcome = container.run(&container.step(&format!("sleep 60 & echo $! > {pid}; echo done")));
    assert_eq!(outcome.stdout, "done\n");
    let pid = fs::read_to_string(container.path("pid")).unwrap();
    let _ = Command::new("sh").args(["-c", &format!("kill {pid}")]).status();
}

#[test]
fn all_output_is_recorded_byte_for_byte() {
    let container = Container::new();
    // The output exceeds the size of pipes and reads, uses both streams at the same time, and is
    // not valid text.
    let script = "head -c 3000000 /dev/zero | tr '\\0' '\\377' & head -c 2000000 /dev/zero >&2; wait; printf end";
    let spec = container.step(script);
    let outcome = container.finish(container.start(&spec));
    assert_eq!(outcome.code, 0);
    let bytes = fs::read(container.path("record")).unwrap();
    let (mut out, mut err) = (0, 0);
    let mut reader = Reader::new(&bytes);
    while let Some(frame) = reader.next().unwrap() {
        if let Frame::Output { stream, bytes, .. } = frame {
            *(if stream == Stream::Stdout { &mut out } else { &mut err }) += bytes.len();
        }
    }
    assert_eq!((out, err), (3_000_003, 2_000_000));
}

#[test]
fn large_output_is_complete_and_the_pipe_gets_small_again() {
    let container = Container::new();
    let (pid, go) = (container.text("pid"), container.text("go"));
    let spec = container.step(&format!(
        "i=0; while [ $i -lt 20000 ]; do i=$((i+1)); echo $i; done; echo $$ > {pid}.new; mv {pid}.new {pid}; \
         while ! [ -e {go} ]; do sleep 0.01; done; \
         echo over"
    ));
    let child = container.start(&spec);
    wait_until("all of it is printed", || container.path("pid").exists());
    let process = fs::read_to_string(&pid).unwrap();
    let pipe =
        fs::OpenOptions::new().write(true).open(format!("/proc/{}/fd/1", process.trim())).unwrap();
    // SAFETY: fcntl does not access memory here.
    let size = || unsafe { libc::fcntl(pipe.as_raw_fd(), libc::F_GETPIPE_SZ) };
    wait_until("the pipe is as it was", || size() < 1 << 20);
    fs::write(&go, "").unwrap();
    let lines: String = (1..=20_000).map(|number| format!("{number}\n")).collect();
    assert!(container.finish(child).stdout == lines + "over\n");
}

#[test]
fn output_is_copied_to_files() {
    let container = Container::new();
    let mut spec = container.step("echo out; echo err >&2");
    spec.stdout_path = Some(container.text("logs/deep/out"));
    spec.stderr_path = Some(container.text("logs/deep/out"));
    let outcome = container.run(&spec);
    assert_eq!((outcome.stdout.as_str(), outcome.stderr.as_str()), ("out\n", "err\n"));
    let both = fs::read_to_string(container.path("logs/deep/out")).unwrap();
    assert!(both == "out\nerr\n" || both == "err\nout\n", "{both}");
}

#[test]
fn a_copy_that_cannot_be_opened_fails_the_step() {
    let container = Container::new();
    let mut spec = container.step("echo out");
    spec.stdout_path = Some(container.text("results"));
    let outcome = container.run(&spec);
    assert_eq!(outcome.code, 1);
    assert!(outcome.stderr.contains("error opening"), "{}", outcome.stderr);
}

#[test]
fn the_command_gets_its_credentials_environment_and_directory() {
    let container = Container::new();
    let mut spec = container.step("pwd; cat ~/.gitconfig; echo $A-$B; [ -t 0 ] || wc -c");
    spec.credentials =
        vec![CredentialFile { path: ".gitconfig".into(), contents: b"git\n".to_vec() }];
    spec.env = vec![("A".into(), "1".into()), ("B".into(), "x y".into()), ("A".into(), "2".into())];
    spec.cwd = Some(container.text("a/path/too/far"));
    let outcome = container.run(&spec);
    assert_eq!(outcome.stdout, format!("{}\ngit\n2-x y\n0\n", container.text("a/path/too/far")));
    assert!(container.path("creds/.gitconfig").exists());
}

#[test]
fn commands_are_searched_in_the_path_of_the_spec() {
    let container = Container::new();
    fs::create_dir(container.path("bin")).unwrap();
    fs::write(container.path("bin/tool"), "#!/bin/sh\necho mine $0\n").unwrap();
    fs::set_permissions(container.path("bin/tool"), fs::Permissions::from_mode(0o755)).unwrap();
    let mut spec = container.step("");
    spec.argv = vec!["tool".into()];
    spec.env = vec![("PATH".into(), format!("/nowhere:{}", container.text("bin")))];
    assert_eq!(container.run(&spec).stdout, format!("mine {}\n", container.text("bin/tool")));
}

#[test]
fn a_sidecar_is_only_recorded() {
    for (script, code, ending) in [
        ("echo up; exit 0", 0, Ending::Completed),
        ("echo up; exit 7", 7, Ending::Error),
        ("echo up; kill -TERM $$", 143, Ending::Error),
    ] {
        let container = Container::new();
        let spec = Spec {
            mode: Mode::Sidecar,
            wait_files: vec![WaitFile { path: container.text("never"), with_content: false }],
            ..container.step(script)
        };
        let outcome = container.run(&spec);
        assert_eq!(
            (outcome.code, outcome.ended.exit_code, outcome.ended.ending),
            (code, code, ending)
        );
        assert_eq!(outcome.stdout, "up\n");
        assert_eq!(container.post_files(), (false, false));
    }
}

#[test]
fn invalid_spec_files_cause_an_error_message() {
    let container = Container::new();
    let run = |spec: &Path| {
        Command::new(env!("CARGO_BIN_EXE_tenon-entrypoint")).arg("run").arg(spec).output().unwrap()
    };
    let output = run(&container.path("spec"));
    assert_eq!(output.status.code(), Some(125));
    assert!(String::from_utf8_lossy(&output.stderr).contains("cannot read"));
    fs::write(container.path("spec"), "nonsense").unwrap();
    let output = run(&container.path("spec"));
    assert_eq!(output.status.code(), Some(125));
    assert!(String::from_utf8_lossy(&output.stderr).contains("malformed"));
}

#[test]
fn pause_ends_after_a_signal() {
    let mut child =
        Command::new(env!("CARGO_BIN_EXE_tenon-entrypoint")).arg("pause").spawn().unwrap();
    assert!(child.try_wait().unwrap().is_none());
    wait_until("pause ends", || {
        signal(&child, "TERM");
        child.try_wait().unwrap().is_some()
    });
}

#[test]
fn pause_ends_if_it_is_not_used() {
    let pause = |seconds: &str| {
        let mut pause = Command::new(env!("CARGO_BIN_EXE_tenon-entrypoint"));
        pause.args(["pause", seconds]).spawn().unwrap()
    };
    assert!(pause("1").wait().unwrap().success());
    assert_eq!(pause("soon").wait().unwrap().code(), Some(2));
}

#[test]
fn connect_forwards_data_immediately() {
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = server.local_addr().unwrap().port().to_string();
    let mut client = Command::new(env!("CARGO_BIN_EXE_tenon-entrypoint"))
        .args(["connect", "127.0.0.1", &port])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut to, mut from) = (client.stdin.take().unwrap(), client.stdout.take().unwrap());
    let (mut stream, _) = server.accept().unwrap();
    let mut bytes = [0; 3];
    // The text has no newline, and the connection remains open until both sides have answered.
    to.write_all(b"a\0b").unwrap();
    stream.read_exact(&mut bytes).unwrap();
    stream.write_all(&bytes).unwrap();
    from.read_exact(&mut bytes).unwrap();
    assert_eq!(&bytes, b"a\0b");
    drop(to);
    assert!(client.wait().unwrap().success());
}

#[test]
fn a_step_waits_at_a_breakpoint_for_a_decision() {
    for release in RELEASES {
        let container = Container::new();
        let script = if release.before { "echo ran" } else { "echo ran; exit 3" };
        let spec = Spec {
            breaks_before: release.before,
            breaks_on_failure: true,
            // The command runs even though an earlier step has failed.
            wait_files: vec![WaitFile { path: container.text("run/1/out"), with_content: false }],
            on_error: OnError::Continue,
            ..container.step(script)
        };
        fs::write(container.path("run/1/out.err"), "").unwrap();
        let child = container.start(&spec);
        let held = if release.before { BreakpointKind::Before } else { BreakpointKind::Failed(3) };
        wait_until("it is held", || BreakpointKind::read(&container.path("run/0")) == Some(held));
        assert_eq!(container.post_files(), (false, false));
        let (file, content) = release.file(spec.post_file.as_deref().unwrap());
        fs::write(file, content).unwrap();
        let outcome = container.finish(child);
        let (code, files) =
            if release.fails { (1, NEXT_STEPS_SKIPPED) } else { (0, NEXT_STEPS_RUN) };
        assert_eq!((outcome.code, outcome.ended.exit_code), (code, code), "{release:?}");
        assert_eq!(container.post_files(), files, "{release:?}");
        let runs = !(release.before && release.fails);
        assert_eq!(outcome.stdout, if runs { "ran\n" } else { "" }, "{release:?}");
        assert!(outcome.started && outcome.stderr.contains(release.command), "{outcome:?}");
        assert_eq!(BreakpointKind::read(&container.path("run/0")), None);
    }
}

#[test]
fn a_step_at_a_breakpoint_can_be_stopped() {
    let container = Container::new();
    let spec = Spec { breaks_on_failure: true, ..container.step("exit 3") };
    let child = container.start(&spec);
    wait_until("it is held", || BreakpointKind::read(&container.path("run/0")).is_some());
    signal(&child, "TERM");
    assert_eq!(container.finish(child).ended.ending, Ending::Cancelled);

    // If the command is stopped while it runs, there is no breakpoint.
    let container = Container::new();
    let spec = Spec { breaks_on_failure: true, ..container.step("echo up > up; sleep 60") };
    let spec = Spec { cwd: Some(container.text("home")), ..spec };
    let child = container.start(&spec);
    wait_until("it runs", || container.path("home/up").exists());
    signal(&child, "TERM");
    assert_eq!(container.finish(child).ended.ending, Ending::Error);
}

#[test]
fn a_low_soft_limit_of_open_files_is_raised() {
    let container = Container::new();
    let spec = container.path("spec");
    fs::write(&spec, container.step("ulimit -Sn").encode()).unwrap();
    let mut command = Command::new("prlimit");
    command.args(["--nofile=256:1000", env!("CARGO_BIN_EXE_tenon-entrypoint"), "run"]).arg(spec);
    let child = command.env("HOME", container.path("home")).stdin(Stdio::null()).spawn().unwrap();
    assert_eq!(container.finish(child).stdout, "1000\n");
}
