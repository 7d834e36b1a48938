//! Text from files and steps cannot control the user's terminal, and programs get it unchanged.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tenon_tests::Tenon;
use tenon_tests::terminal::Terminal;

/// Sets the title, clears the screen with a C1 control, hides text, and reverses its direction.
const HOSTILE: &str = "x\x1b]0;title\x07\u{9b}2J\x1b[8m\u{202e}y";

#[track_caller]
fn assert_harmless(command: &[&str], output: &str) {
    for sequence in ["\x1b]", "\x07", "\u{9b}", "\x1b[8m", "\u{202e}"] {
        assert!(!output.contains(sequence), "{sequence:?} in tenon {command:?}: {output:?}");
    }
}

#[test]
fn commands_escape_text_from_files_and_steps() {
    let tenon = Tenon::host().with_env("NO_COLOR", "").with_env("FORCE_COLOR", "1");
    let params = json!([{"name": "p", "default": format!("{HOSTILE}\nforged row")}]);
    let step = json!({
        "image": "busybox",
        "env": [{"name": "TEXT", "value": HOSTILE}],
        "script": "printf %s \"$TEXT\" > $(results.r.path)",
    });
    let task = json!({"results": [{"name": "r"}], "steps": [step]});
    let pipeline = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "Pipeline",
        "metadata": {"name": "p"},
        "spec": {
            "params": params,
            "tasks": [{"name": "t", "displayName": HOSTILE, "taskSpec": task}],
            "results": [{"name": "r", "value": "$(tasks.t.results.r)"}],
        },
    });
    // YAML does not allow C1 controls without an escape sequence.
    tenon.file(".tekton/p.yaml", &pipeline.to_string().replace('\u{9b}', "\\u009b"));
    tenon.file(&format!(".tekton/{HOSTILE}.yaml"), "no: objects\n");
    let unknown_option = format!("--{HOSTILE}");
    for (command, code) in [
        (&["run"][..], 0),
        (&["runs", "show", "latest"], 0),
        (&["list"], 0),
        (&["validate", "-f", HOSTILE], 2),
        (&["validate", &unknown_option], 2),
    ] {
        let output = tenon.tenon(command).expect(code);
        let output = output.stdout + &output.stderr;
        assert_harmless(command, &output);
        assert!(output.contains(r"\u{202e}y"), "tenon {command:?}: {output}");
    }
    assert_eq!(tenon.tenon(&["list"]).stdout.lines().count(), 2);

    let exact = tenon.tenon(&["events", "latest", "--kind", "run-end"]).expect(0);
    assert!(exact.stdout.contains('\u{9b}'));
    assert_eq!(exact.events()[0]["results"]["r"], HOSTILE);
    for command in [&["events", "latest", "--kind", "run-end"][..], &["list", "-o", "json"]] {
        let shown = tenon.on_a_terminal(command);
        assert_harmless(command, &shown);
        let piped: Value = serde_json::from_str(&tenon.tenon(command).stdout).unwrap();
        assert_eq!(serde_json::from_str::<Value>(&shown).unwrap(), piped);
    }
}

#[test]
fn the_help_escapes_defaults_from_a_config_file() {
    let tenon = Tenon::host().with_env("NO_COLOR", "").with_env("CLICOLOR_FORCE", "1");
    tenon.file("tenon.toml", r#"run.task = "\u001b]0;marker\u0007""#);
    tenon.tenon(&["trust"]).expect(0);
    let command = ["run", "--help"];
    let help = tenon.on_a_terminal(&command);
    assert_harmless(&command, &help);
    assert!(help.contains("]0;marker"), "{help}");
}

#[test]
fn the_terminal_of_the_tests_returns_more_output_than_its_buffer_holds() {
    let mut seq = Tenon::host();
    seq.use_binary("seq".into());
    let args = ["-f", "✓ %g", "100000"];
    let expected = seq.tenon(&args).expect(0).stdout;
    assert!(seq.on_a_terminal(&args) == expected);
    let interactive = Terminal::start(seq.command(&args)).finish().expect(0);
    assert!(interactive.stdout.replace("\r\n", "\n") == expected);
}

/// Returns the source files below a directory that access stdout or stderr themselves.
fn find_direct_output(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(find_direct_output(&path));
            continue;
        }
        let code = fs::read_to_string(&path).unwrap();
        let code = code.split("#[cfg(test)]").next().unwrap();
        let calls = ["io::stdout", "io::stderr", " stdout()", " stderr()", "print!", "println!"];
        if calls.iter().any(|call| code.contains(call)) {
            found.push(path.to_str().unwrap().rsplit("/src/").next().unwrap().to_owned());
        }
    }
    found
}

#[test]
fn all_commands_print_through_the_module_that_escapes_text() {
    let cli = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cli");
    let mut found = [".", "commands", "input", "installation", "process", "protect"]
        .map(|folder| find_direct_output(&cli.join(folder).join("src")))
        .concat();
    found.sort();
    // A shell needs the user's terminal without a filter.
    assert_eq!(found, ["step_shell/terminal.rs", "terminal.rs"]);
}
