//! Tests of the command line that run no pipeline: exit codes, positions of errors, layers of
//! configuration, and output formats.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

struct CommandOutput {
    code: i32,
    stdout: String,
    stderr: String,
}

/// Runs `tenon` in `dir` with a clean environment.
fn tenon(dir: &Path, args: &[&str], vars: &[(&str, &str)]) -> CommandOutput {
    let output = Command::new(env!("CARGO_BIN_EXE_tenon"))
        .args(args)
        .current_dir(dir)
        .env_clear()
        .env("HOME", dir)
        .envs(vars.iter().copied())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    CommandOutput {
        code: output.status.code().unwrap(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

fn dir_with(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    dir
}

const TASK: &str = "\
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: hello}
spec:
  params: [{name: who, default: world}]
  steps: [{name: say, image: busybox, script: echo hi}]
";

const PIPELINE: &str = "\
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: release}
spec:
  tasks:
    - {name: fetch, taskRef: {name: hello}}
    - {name: build, taskRef: {name: hello}, runAfter: [fetch]}
";

const RUN: &str = "\
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: hello}
spec:
  taskSpec:
    params: [{name: who, default: world}]
    steps: [{name: say, image: busybox, script: echo hi}]
";

#[test]
fn valid_and_invalid_files() {
    let dir = dir_with(&[
        ("good.yaml", TASK),
        ("typo.yaml", &TASK.replace("steps:", "stepz:")),
        ("text.yaml", "a: [1"),
        (".tekton/pipeline.yaml", PIPELINE),
        ("empty.yaml", "---\n# nothing\n"),
        ("run.yaml", RUN),
    ]);
    let cases = [
        (&["validate", "-f", "good.yaml"][..], 0, ""),
        (&["validate"], 0, ""),
        (&["validate", "-f", "typo.yaml"], 4, "typo.yaml:6"),
        (&["validate", "-f", "text.yaml"], 4, "text.yaml:1"),
        (&["validate", "-f", "missing.yaml"], 2, "missing.yaml"),
        (&["validate", "--fil", "good.yaml"], 2, "--file"),
        (&["run", "-f", "typo.yaml"], 4, "typo.yaml:6"),
        (&["run", "-f", "good.yaml", "--task", "helo"], 2, "did you mean \"hello\"?"),
        (&["run", "-f", "good.yaml", "--pipeline", "x"], 2, "no Pipeline \"x\""),
        (&["run", "-f", "good.yaml", "--timeout", "soon"], 2, "--timeout soon"),
        (&["run", "-f", "good.yaml", "-p", "novalue"], 2, "KEY=VALUE"),
        (&["run", "-f", "good.yaml", "-w", "src=/no/such"], 2, "/no/such"),
        (&["run", "-f", "https://x.org/p.yaml"], 2, "URLs are not supported"),
        (&["coordinator", "--listen", "foo"], 2, "HOST:PORT"),
        (&["coordinator", "--listen", "0.0.0.0:99999"], 2, "65535"),
        (&["runs", "list", "--limit", "0"], 2, "at least 1"),
        (&["validate", "-f", "empty.yaml"], 2, "nothing to validate"),
        (&["run", "-f", "run.yaml", "-p", "whoo=x", "--server", "x"], 2, "did you mean \"who\"?"),
        (&["run", "-f", "run.yaml", "-w", "x=emptyDir", "--server", "x"], 2, "no such workspace"),
    ];
    for (args, code, says) in cases {
        let answer = tenon(dir.path(), args, &[]);
        assert_eq!(answer.code, code, "{args:?}: {}", answer.stderr);
        assert!(answer.stderr.contains(says), "{args:?}: {}", answer.stderr);
    }
}

#[test]
fn a_wrong_value_of_a_variable_names_the_variable() {
    let dir = dir_with(&[]);
    let many = [("TENON_PARALLEL", "x")];
    let answer = tenon(dir.path(), &["run"], &many);
    assert_eq!(answer.code, 2, "{}", answer.stderr);
    assert!(answer.stderr.contains("TENON_PARALLEL"), "{}", answer.stderr);
    let answer = tenon(dir.path(), &["run", "--parallel", "x"], &many);
    assert!(!answer.stderr.contains("TENON_PARALLEL"), "{}", answer.stderr);
}

#[test]
fn a_flag_that_a_variable_switches_off_excludes_no_other() {
    let dir = dir_with(&[]);
    let ask = ["coordinator", "--listen", "127.0.0.1:0", "--election-ms", "100", "--insecure"];
    for (tls, says) in [("false", "--election-ms 100 is less"), ("true", "cannot be used with")] {
        let answer = tenon(dir.path(), &ask, &[("TENON_COORDINATOR_TLS", tls)]);
        assert_eq!(answer.code, 2, "{}", answer.stderr);
        assert!(answer.stderr.contains(says), "{}", answer.stderr);
    }
}

#[test]
fn faults_as_json() {
    let dir = dir_with(&[("typo.yaml", &TASK.replace("steps:", "stepz:"))]);
    let answer = tenon(dir.path(), &["validate", "-f", "typo.yaml", "-o", "json"], &[]);
    let value: serde_json::Value = serde_json::from_str(&answer.stdout).unwrap();
    assert_eq!((answer.code, &value["valid"]), (4, &serde_json::json!(false)));
    assert_eq!(value["errors"][0]["file"], "typo.yaml");
    assert_eq!(value["errors"][0]["line"], 6);
    assert!(value["errors"][0]["message"].as_str().unwrap().contains("stepz"));
}

#[test]
fn flag_over_variable_over_file() {
    let config = "[list]\noutput = \"json\"\n";
    let dir = dir_with(&[("a.yaml", TASK), ("tenon.toml", config)]);
    let list = ["list", "-f", "a.yaml"];
    let is = |answer: &CommandOutput, begins: &str| {
        assert_eq!(answer.code, 0, "{}", answer.stderr);
        assert!(answer.stdout.starts_with(begins), "{}", answer.stdout);
    };
    is(&tenon(dir.path(), &list, &[]), "[");
    let yaml = [("TENON_LIST_OUTPUT", "yaml")];
    is(&tenon(dir.path(), &list, &yaml), "- ");
    is(&tenon(dir.path(), &["list", "-f", "a.yaml", "-o", "pretty"], &yaml), "KIND");
}

#[test]
fn tables_are_whole_where_there_is_no_terminal() {
    let (name, value) = ("n".repeat(60), "v".repeat(200));
    let task = format!(
        "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: {name}}}\nspec:\n  params:\n    \
         - {{name: p, default: {value}}}\n  steps: [{{name: s, image: busybox, script: 'true'}}]\n"
    );
    let dir = dir_with(&[("a.yaml", &task)]);
    let list = ["list", "-f", "a.yaml"];
    // Some shells export the width of their terminal to all programs.
    let whole = tenon(dir.path(), &list, &[("COLUMNS", "80")]);
    assert!(whole.stdout.contains(&format!("{name}  -p p={value}\n")), "{}", whole.stdout);
}

#[test]
fn files_can_be_named_by_variable_and_by_config() {
    let dir = dir_with(&[
        ("a.yaml", TASK),
        ("b.yaml", PIPELINE),
        ("tenon.toml", "[list]\nfile = [\"b.yaml\"]\n"),
    ]);
    let by_file = tenon(dir.path(), &["list"], &[]);
    assert!(
        by_file.stdout.contains("release") && !by_file.stdout.contains("hello"),
        "{}",
        by_file.stdout
    );
    let both = tenon(dir.path(), &["list"], &[("TENON_LIST_FILE", "a.yaml\nb.yaml")]);
    assert!(both.stdout.contains("release") && both.stdout.contains("hello"), "{}", both.stdout);
}

#[test]
fn an_agent_says_what_holds_and_from_where() {
    let config =
        "server = \"http://c1:7070\"\n[agent]\nslots = 3\nlabel = { zone = \"b\" }\nname = \"a\"\n";
    let dir = dir_with(&[("a.toml", config), ("tenon.toml", "[agent]\nslots = 9\nkeep = true\n")]);
    let ask = ["agent", "--config", "a.toml", "--print-config", "--spool-mib", "7"];
    let variables = [("TENON_AGENT_NAME", "b"), ("TENON_AGENT_SLOT", "4")];
    let answer = tenon(dir.path(), &ask, &variables);
    assert_eq!(answer.code, 0, "{}", answer.stderr);
    let warning = "did you mean TENON_AGENT_SLOTS?";
    assert_eq!(answer.stderr.matches(warning).count(), 1, "{}", answer.stderr);
    for line in [
        "server = \"http://c1:7070\"  # a.toml:1",
        "slots = 3  # a.toml:3",
        "label = [\"zone=b\"]  # a.toml:4",
        "name = \"b\"  # TENON_AGENT_NAME",
        "spool-mib = 7  # --spool-mib",
        "keep = false  # default",
        "on-lease-expiry = \"freeze\"  # default",
        "# data-dir  # default",
    ] {
        assert!(answer.stdout.lines().any(|said| said == line), "{line} not in {}", answer.stdout);
    }
    let answer = tenon(dir.path(), &["version", "--config", "none.toml"], &[]);
    assert_eq!(answer.code, 2);
    assert!(answer.stderr.contains("none.toml"), "{}", answer.stderr);
}

#[test]
fn faults_of_the_config_file_have_a_place() {
    for (config, says) in [
        (
            "[run]\nparalel = 4\n",
            &["tenon.toml:2:1", "unknown key", "did you mean \"parallel\"?"][..],
        ),
        ("[rum]\n", &["tenon.toml:1:2", "did you mean \"run\"?"]),
        ("[agnet]\nslots = 2\n", &["tenon.toml:1:2", "did you mean \"agent\"?"]),
        (
            "[run]\nbackend = \"podman\"\n",
            &["tenon.toml:2:11", "podman", "auto, docker, containers, host"],
        ),
        ("[run]\nkeep = \"yes\"\n", &["tenon.toml:2:8", "true or false"]),
        ("[run]\nparallel = 0\n", &["tenon.toml:2:12", "parallel"]),
        ("run = [\n", &["tenon.toml:"]),
    ] {
        let dir = dir_with(&[("tenon.toml", config)]);
        let answer = tenon(dir.path(), &["version"], &[]);
        assert_eq!(answer.code, 2, "{config}: {}", answer.stderr);
        for says in says {
            assert!(answer.stderr.contains(says), "{config}: {says} not in {}", answer.stderr);
        }
    }
}

#[test]
fn graphs_of_every_kind() {
    let dir = dir_with(&[("p.yaml", PIPELINE)]);
    for (format, says) in [
        ("ascii", "build  ← fetch"),
        ("dot", "\"fetch\" -> \"build\""),
        ("mermaid", "t0 --> t1"),
        ("json", "\"after\""),
    ] {
        let answer = tenon(dir.path(), &["graph", "-f", "p.yaml", "-o", format], &[]);
        assert!(answer.stdout.contains(says), "{format}: {}{}", answer.stdout, answer.stderr);
    }
}

#[test]
fn who_types_something_else_is_told_what_there_is() {
    let dir = dir_with(&[("a.yaml", TASK)]);
    for (args, says) in [
        (&[][..], "Run pipelines and tasks on this machine or on a Tenon cluster"),
        (&["runs"], "Wait until runs have ended"),
        (&["run", "list"], "`tenon runs list`"),
        (&["run", "hello"], "`tenon run --task hello`"),
        (&["run", "--showlog"], "omit it"),
        (&["run", "-w", "name=src,emptyDir="], "-w src=emptyDir"),
        (&["run", "-f", "*.yml"], "outside quotes"),
        (&["pipeline", "start", "build"], "`tenon run --pipeline build`"),
        (&["cancel", "latest"], "`tenon runs cancel`"),
        (&["runs", "shwo"], "'show'"),
    ] {
        // An environment variable does not count as an option on the command line.
        let answer = tenon(dir.path(), args, &[("TENON_STATE_DIR", "state")]);
        assert_eq!(answer.code, 2, "{args:?}: {}", answer.stderr);
        assert!(answer.stderr.contains(says), "{args:?}: {}", answer.stderr);
    }
}

#[test]
fn files_are_named_with_and_without_a_flag() {
    let dir = dir_with(&[
        ("ci/a.yaml", TASK),
        ("b.yaml", PIPELINE),
        ("tenon.toml", "list.file = \"b.yaml\"\n"),
    ]);
    for (args, says) in [
        (&["list", "ci"][..], &["hello"][..]),
        (&["list", "ci", "b.yaml"], &["hello", "release"]),
        (&["list", "-f", "ci/a.yaml", "b.yaml"], &["hello", "release"]),
        (&["list", "--file=~/ci"], &["hello"]),
        (&["list"], &["release"]),
    ] {
        let answer = tenon(dir.path(), args, &[]);
        let named = ["hello", "release"]
            .into_iter()
            .filter(|name| answer.stdout.lines().any(|line| line.contains(&format!("  {name}"))));
        assert_eq!(named.collect::<Vec<_>>(), says, "{args:?}: {}{}", answer.stdout, answer.stderr);
    }
}

#[test]
fn settings_are_read_however_they_were_saved() {
    let wide = |text: &str| -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let dir = dir_with(&[("a.yaml", TASK)]);
    fs::write(dir.path().join("tenon.toml"), wide("[list]\r\noutput = \"json\"\r\n")).unwrap();
    let answer = tenon(dir.path(), &["list", "-f", "a.yaml"], &[]);
    assert!(answer.stdout.starts_with('['), "{}{}", answer.stdout, answer.stderr);
    let flags = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: feature-flags}\ndata: {enable-api-fields: alpha}\n";
    fs::write(dir.path().join("flags.yaml"), wide(flags)).unwrap();
    let answer =
        tenon(dir.path(), &["validate", "-f", "a.yaml", "--feature-flag", "flags.yaml"], &[]);
    assert_eq!(answer.code, 0, "{}", answer.stderr);
}

#[test]
fn runs_that_are_not_there() {
    let dir = dir_with(&[]);
    for (args, code) in [
        (&["runs", "list"][..], 0),
        (&["runs", "show"], 2),
        (&["logs", "nothing"], 2),
        (&["runs", "prune"], 2),
        (&["runs", "prune", "-o", "json"], 2),
        (&["runs", "prune", "--keep", "1"], 0),
        (&["runs", "prune", "--older-than", "old"], 2),
        (&["runs", "cancel", "x"], 2),
        (&["runs", "rerun", "x"], 2),
        (&["runs", "explain"], 2),
        (&["runs", "wait"], 2),
        (&["runs", "prune", "--older-than=-5h"], 2),
        (&["runs", "remove"], 2),
        (&["runs", "remove", "nothing"], 2),
    ] {
        let answer = tenon(dir.path(), args, &[]);
        assert_eq!(answer.code, code, "{args:?}: {}{}", answer.stdout, answer.stderr);
    }
}

#[test]
fn what_needs_a_cluster_says_so_and_bad_addresses_are_refused() {
    let dir = dir_with(&[("a.yaml", TASK)]);
    for (args, code, says) in [
        (&["runs", "release", "x"][..], 2, "--server"),
        (&["cluster", "status"], 2, "--server"),
        (&["agent"], 2, "--server"),
        (&["agent", "--server", "a:1", "--label", "x"], 2, "--label x"),
        (&["agent", "--server", "https://a:1"], 2, "--join TOKEN"),
        (&["run", "-f", "a.yaml", "--detach"], 2, "--server"),
        (&["runs", "list", "--server", "https://127.0.0.1:1"], 2, "TENON_TOKEN"),
        (&["runs", "list", "--server", "host"], 2, "no port"),
        (&["runs", "prune", "--server", "a:1"], 2, "--keep N"),
        (&["coordinator", "--keep-runs", "-1"], 2, "-1"),
        (&["coordinator", "--keep-runs", "many"], 2, "--keep-runs"),
        (&["coordinator", "--keep-runs-for=-5h"], 2, "negative"),
        (&["coordinator", "--keep-runs-for", "long"], 2, "30d"),
        (&["events", "--kind", "run-strt", "--server", "a:1"], 2, "did you mean \"run-start\"?"),
        (&["runs", "list", "--server", ""], 0, ""),
    ] {
        let answer = tenon(dir.path(), args, &[]);
        assert_eq!(answer.code, code, "{args:?}: {}", answer.stderr);
        assert!(answer.stderr.contains(says), "{args:?}: {}", answer.stderr);
    }
    let by_variable =
        tenon(dir.path(), &["runs", "list"], &[("TENON_SERVER", "https://127.0.0.1:1")]);
    assert!(by_variable.stderr.contains("TENON_TOKEN"), "{}", by_variable.stderr);
    assert!(!by_variable.stderr.contains("retrying"), "{}", by_variable.stderr);
}

#[test]
fn an_unwritable_state_directory_is_an_environment_fault() {
    let dir = dir_with(&[("file", "")]);
    let answer = tenon(dir.path(), &["doctor", "--state-dir", "file/below"], &[]);
    assert_eq!(answer.code, 3, "{}", answer.stdout);
    assert!(answer.stdout.contains("file/below"), "{}", answer.stdout);
}

#[test]
fn pages_and_scripts() {
    let dir = dir_with(&[]);
    for shell in ["bash", "zsh", "fish"] {
        let answer = tenon(dir.path(), &["completions", shell], &[]);
        assert!(answer.code == 0 && answer.stdout.contains("tenon"), "{shell}");
        assert!(!answer.stdout.contains("guard"), "{shell}");
    }
    let page = tenon(dir.path(), &["man"], &[]);
    assert!(page.stdout.contains(".TH"), "{}", page.stdout);
    assert_eq!(tenon(dir.path(), &["man", "--dir", "pages"], &[]).code, 0);
    let run = fs::read_to_string(dir.path().join("pages/tenon-run.1")).unwrap();
    assert!(run.contains("TENON_BACKEND") && run.contains("Examples"), "{run}");
    assert!(dir.path().join("pages/tenon-runs-prune.1").exists());
    for missing in ["pages/tenon-guard.1", "pages/tenon-help.1"] {
        assert!(!dir.path().join(missing).exists(), "{missing}");
    }
    let help = tenon(dir.path(), &["help", "run"], &[]);
    assert!(help.code == 0 && help.stdout.contains("--pipeline"), "{}", help.stderr);
}

#[test]
fn the_help_lists_every_command_in_exactly_one_group() {
    let dir = dir_with(&[]);
    // The manual page has clap's own list of the visible commands, without `help`.
    let page = tenon(dir.path(), &["man"], &[]).stdout.replace("\\-", "-");
    let names = page.lines().filter_map(|line| line.strip_prefix("tenon-")?.strip_suffix("(1)"));
    let mut commands: Vec<&str> = names.chain(["help"]).collect();
    commands.sort_unstable();

    for request in ["--help", "-h", "help"] {
        let help = tenon(dir.path(), &[request], &[("COLUMNS", "80")]).stdout;
        assert!(help.contains("<COMMAND>\n\nRun pipelines:\n  run  "), "{help}");
        assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
        let (groups, options) = help.split_once("\nOptions:\n").unwrap();
        assert!(options.contains("--server") && options.contains("First steps:"), "{help}");
        let names = groups.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let mut listed: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
        listed.sort_unstable();
        assert_eq!(listed, commands, "update cli/commands/src/args/groups.rs");
    }
}

#[test]
fn the_summary_of_run_fits_on_a_screen_and_the_full_help_has_all_its_options() {
    let dir = dir_with(&[]);
    let summary = tenon(dir.path(), &["run", "-h"], &[]).stdout;
    assert!(summary.lines().count() <= 40, "{summary}");
    assert!(summary.lines().all(|line| line.chars().count() <= 80), "{summary}");
    let full = tenon(dir.path(), &["run", "--help"], &[]).stdout;
    assert!(full.contains("--allow-privileged"), "{full}");
    for option in summary.split_whitespace().filter(|word| word.starts_with("--")) {
        assert!(full.contains(option.trim_end_matches('`')), "{option}");
    }
}

#[test]
fn the_flag_pr_of_other_tools_gets_a_hint() {
    let dir = dir_with(&[]);
    let refused = tenon(dir.path(), &["run", "--pr", "7"], &[]).stderr;
    assert!(refused.contains("--event pull_request") && !refused.contains("--proxy"), "{refused}");
}

#[test]
fn every_command_has_help_with_an_example() {
    let dir = dir_with(&[]);
    for command in [
        "run",
        "init",
        "trust",
        "schema",
        "validate",
        "list",
        "graph",
        "runs list",
        "runs show",
        "runs prune",
        "runs remove",
        "runs cancel",
        "runs rerun",
        "runs release",
        "tokens list",
        "tokens revoke",
        "certificates list",
        "certificates revoke",
        "help-config",
        "runs explain",
        "runs wait",
        "logs",
        "events",
        "coordinator",
        "agent",
        "cluster init",
        "cluster status",
        "cluster add",
        "cluster remove",
        "cluster transfer",
        "cluster backup",
        "cluster restore",
        "cluster recover",
        "doctor",
        "version",
        "completions",
        "man",
    ] {
        let mut args: Vec<&str> = command.split(' ').collect();
        args.push("--help");
        let answer = tenon(dir.path(), &args, &[]);
        assert!(answer.stdout.contains("Example"), "{command}: {}", answer.stdout);
    }
}

#[test]
fn a_cluster_that_is_not_there_is_given_up() {
    let dir = dir_with(&[]);
    let servers = "http://127.0.0.1:1,http://127.0.0.1:2";
    let answer = tenon(dir.path(), &["runs", "list", "--server", servers], &[]);
    assert_eq!(answer.code, 3, "{}", answer.stderr);
    for node in ["http://127.0.0.1:1: ", "http://127.0.0.1:2: "] {
        assert_eq!(answer.stderr.matches(node).count(), 1, "{}", answer.stderr);
    }
}

#[test]
fn what_a_run_would_miss_is_said_before_it_begins() {
    let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: deploy}\nstringData: {token: fill-me-in}\n---\n";
    let task = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t}\nspec:\n  taskSpec:\n    steps: [{name: s, image: x, script: ls, env: [{name: T, valueFrom: {secretKeyRef: {name: deploy, key: token}}}]}]\n";
    let list = TASK.replace("{name: who, default: world}", "{name: list, type: array}");
    let both = format!("{secret}{task}");
    let dir = dir_with(&[("task.yaml", task), ("both.yaml", &both), ("list.yaml", &list)]);
    let nowhere = [("DOCKER_HOST", "unix:///nowhere.sock"), ("TOKEN", "abc-def-ghi")];
    for (args, code, says) in [
        (&["task.yaml"][..], 3, "Secret \"deploy\" is not in the files"),
        (&["both.yaml", "--secret", "dploy:token=TOKEN"], 2, "did you mean \"deploy\"?"),
        (&["both.yaml", "--secret", "deploy:tokn=TOKEN"], 3, "has no key \"token\""),
        (&["list.yaml", "-p", "list=a,b"], 3, "-p list sets a single item"),
    ] {
        let answer = tenon(dir.path(), &[&["run"], args].concat(), &nowhere);
        assert_eq!(answer.code, code, "{args:?}: {}", answer.stderr);
        assert!(answer.stderr.contains(says), "{args:?}: {}", answer.stderr);
    }
}

#[test]
fn validate_ends_with_a_report_only_for_an_installation() {
    let job = "{apiVersion: batch/v1, kind: CronJob, metadata: {name: nightly}, spec: {schedule: '@daily'}}";
    let repository = "{apiVersion: pipelinesascode.tekton.dev/v1alpha1, kind: Repository, \
                      metadata: {name: app}, spec: {url: 'https://git.example.com/app'}}";
    let invalid = TASK.replace("steps", "stepz");
    let dir = dir_with(&[
        ("task.yaml", TASK),
        ("invalid.yaml", &invalid),
        ("ci/job.yaml", job),
        ("ci/repository.yaml", repository),
    ]);
    let validate = |args: &[&str]| tenon(dir.path(), &[&["validate"], args].concat(), &[]);
    assert_eq!(validate(&["task.yaml"]).stdout, "✓ valid: 1 document\n");
    assert!(!validate(&["task.yaml", "-o", "json"]).stdout.contains("installation"));

    // The report does not change the exit code.
    for (paths, code) in [(&["ci", "task.yaml"][..], 0), (&["ci", "invalid.yaml"], 4), (&["ci"], 2)]
    {
        let output = validate(paths);
        assert_eq!(output.code, code, "{}", output.stderr);
        assert_eq!(output.stderr.contains("error"), code != 0, "{}", output.stderr);
        assert!(output.stdout.contains("tenon schedules add '0 0 * * *' --name nightly"));
        assert!(output.stdout.contains("tenon repos add https://git.example.com/app"));

        let output = validate(&[paths, &["-o", "json"]].concat());
        let json: serde_json::Value = serde_json::from_str(&output.stdout).unwrap();
        assert_eq!(output.code, code);
        assert!(json["documents"].is_array() && json["installation"]["steps"].is_array());
    }
}

#[test]
fn validate_names_the_claim_and_the_account_that_a_run_needs() {
    let run = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {name: backup}, spec: {
        serviceAccountName: publisher,
        workspaces: [{name: w, persistentVolumeClaim: {claimName: dumps}}],
        taskSpec: {workspaces: [{name: w}], steps: [{image: busybox, script: ls}]}}}";
    let dir = dir_with(&[("run.yaml", run)]);
    let run_tenon = |args: &[&str]| {
        let output = tenon(dir.path(), &[args, &["--state-dir", "state"]].concat(), &[]);
        assert_eq!(output.code, 0, "{}", output.stderr);
        output.stderr
    };
    let warnings = run_tenon(&["validate", "run.yaml"]);
    assert!(warnings.contains("tenon claims create dumps"), "{warnings}");
    assert!(warnings.contains("ServiceAccount \"publisher\" is not in the files"), "{warnings}");

    run_tenon(&["claims", "create", "dumps"]);
    assert!(!run_tenon(&["validate", "run.yaml"]).contains("claim/missing"));
}

/// Returns a PipelineRun for pull requests that change these paths.
fn filtered_run(name: &str, paths: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: {name}
  annotations:
    pipelinesascode.tekton.dev/on-event: pull_request
    pipelinesascode.tekton.dev/on-target-branch: main
    pipelinesascode.tekton.dev/on-path-change: \"{paths}\"
spec: {{pipelineSpec: {{tasks: [{{name: t, taskSpec: {{steps: [{{image: busybox, script: ls}}]}}}}]}}}}
"
    )
}

#[test]
fn validate_warns_about_path_filters_that_match_no_file_of_the_clone() {
    let run = filtered_run("api", "[api/, new, apy/**, target/**]");
    let files =
        [(".tekton/api.yaml", &*run), (".gitignore", "target"), ("api/a", ""), ("target/a", "")];
    let dir = dir_with(&files);
    let path = std::env::var("PATH").unwrap();
    let validate = || tenon(dir.path(), &["validate"], &[("PATH", &path)]);
    let outside_of_git = validate();
    assert_eq!((outside_of_git.code, &*outside_of_git.stderr), (0, ""));

    let script = "git init -q; git add .; git -c user.name=a -c user.email=a@test commit -qm a
        rm -r api; mkdir new; touch new/a";
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(dir.path()).env("GIT_CONFIG_GLOBAL", "/dev/null");
    assert!(shell.status().unwrap().success());
    let CommandOutput { code, stderr, .. } = validate();
    assert_eq!((code, stderr.matches("matches no file").count()), (0, 2), "{stderr}");
    for text in ["pattern \"apy/**\"", "pattern \"target/**\"", ".tekton/api.yaml:8:"] {
        assert!(stderr.contains(text), "{stderr}");
    }
}

#[test]
fn validate_fails_for_files_that_would_fail_their_commit() {
    let (api, other) = (filtered_run("api", "api"), filtered_run("api", "web"));
    let broken = filtered_run("web", "[{web]");
    for (second, code, expected) in [
        ((".tekton/b.yaml", &*other), 4, "a cluster starts neither"),
        ((".tekton/b.yaml", &*broken), 4, "is not closed"),
        // A cluster accepts an identical copy, and never reads other directories.
        ((".tekton/b.yaml", &*api), 0, "with the same content"),
        (("examples/b.yaml", &*other), 0, "is defined twice"),
    ] {
        let dir = dir_with(&[(".tekton/a.yaml", &api), second]);
        let output = tenon(dir.path(), &["validate", "-f", ".tekton/a.yaml", "-f", second.0], &[]);
        let found = (output.code, output.stderr.matches(expected).count());
        assert_eq!(found, (code, 1), "{}", output.stderr);
    }
}
