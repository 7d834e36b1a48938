//! Tests of the commands and examples in the README and the manual.
//!
//! Every `tenon` command must have valid arguments. Every block of the type `console` is also
//! executed, and must print the lines that it shows. If a block needs something that a test does
//! not have, write `<!-- not tested: REASON -->` above it.

mod event_consumer;
mod guides;
mod pages;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use regex_lite::Regex;
use tenon_tests::{CommandOutput, Tenon, binary, finish};

/// A fenced code block of a Markdown page.
struct Block {
    language: String,
    text: String,
    /// False if the page marks the block with `<!-- not tested: … -->`.
    is_tested: bool,
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the name and the code blocks of each page of the manual.
fn read_pages() -> Vec<(String, Vec<Block>)> {
    let mut names = Vec::new();
    for folder in ["guides", "start", "pipelines", "operate", "reference", "develop"] {
        for entry in fs::read_dir(repository().join("docs").join(folder)).unwrap() {
            names.push(format!("docs/{folder}/{}", entry.unwrap().file_name().display()));
        }
    }
    names.retain(|name| name.ends_with(".md"));
    names.extend(["README.md".to_owned(), "deploy/README.md".to_owned()]);
    names.sort();
    names.into_iter().map(|name| (name.clone(), read_blocks(&name))).collect()
}

/// Returns the code blocks of a page.
fn read_blocks(name: &str) -> Vec<Block> {
    let fence =
        Regex::new(r"(?ms)(<!-- not tested: [^\n]+ -->\s+)?^ *```(\w*)\n(.*?)^ *```").unwrap();
    let page = fs::read_to_string(repository().join(name)).unwrap();
    let blocks = fence.captures_iter(&page).map(|block| Block {
        language: block[2].to_owned(),
        text: block[3].replace("\\\n", " "),
        is_tested: block.get(1).is_none(),
    });
    blocks.collect()
}

/// Returns the arguments of all `tenon` commands in a block, up to the first pipe, redirection or
/// `--`.
fn find_tenon_commands(block: &Block) -> Vec<Vec<String>> {
    let lines = block.text.lines().filter_map(|line| match block.language.as_str() {
        "sh" => Some(line),
        "console" => line.trim_start().strip_prefix("$ "),
        _ => None,
    });
    let command = Regex::new(r"(?:^\s*(?:\w+=\S+\s+)*|[$<]\(|^cargo )tenon (.*)").unwrap();
    let end = Regex::new(r" (?:[|<>]|--|&&) |\)(?:\s|$)|; ").unwrap();
    let substitution = Regex::new(r"\$\([^)]*\)").unwrap();
    let parse = |line: &str| {
        let arguments = command.captures(line)?;
        let arguments = substitution.replace_all(&arguments[1], "value");
        // A separator inside of quotes does not end the command.
        let ends = end.find_iter(&arguments).map(|found| found.start()).chain([arguments.len()]);
        let words = ends.into_iter().find_map(|end| shlex::split(&arguments[..end]));
        Some(words.unwrap().into_iter().filter(|word| word != "…").collect())
    };
    lines.filter_map(parse).collect()
}

#[test]
fn all_commands_in_the_manual_have_valid_arguments() {
    let tenon = Tenon::host();
    // The value of `--feature-flag` must be an existing file.
    tenon.file("flags.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: feature-flags}, data: {enable-api-fields: alpha}}");
    let (mut checked, mut errors) = (0, Vec::new());
    for (page, blocks) in read_pages() {
        for words in blocks.iter().flat_map(find_tenon_commands) {
            // `--help` only takes effect after all earlier arguments were accepted.
            let args: Vec<&str> = words.iter().map(String::as_str).chain(["--help"]).collect();
            let output = tenon.tenon(&args);
            if output.code != 0 {
                errors.push(format!("{page}: tenon {}\n{}", words.join(" "), output.stderr));
            }
            checked += 1;
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(checked > 150, "only {checked} commands were found");
    tenon.tenon(&["run", "--no-such-option", "--help"]).expect(2);
}

/// Runs a shell script in a directory, with the program `tenon` in `PATH`.
fn run_in_shell(tenon: &Tenon, directory: &Path, script: &str) -> CommandOutput {
    let mut shell = Command::new("sh");
    let variables = tenon.command(&[]);
    shell.envs(variables.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let path =
        format!("{}:{}", binary().parent().unwrap().display(), std::env::var("PATH").unwrap());
    shell.env("PATH", path).current_dir(directory);
    shell.args(["-c", &format!("exec 2>&1\n{script}")]);
    finish(shell.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap())
}

/// Removes the parts of a line that differ between runs: durations, IDs and the width of columns.
fn normalize(line: &str) -> String {
    let variable = Regex::new(r"[\d.]+m?s\b|\b[0-9A-Z]{26}\b").unwrap();
    variable.replace_all(line, "*").split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Executes the `console` blocks of a page in order. Returns the number of executed commands.
///
/// If a command names a file with `-f`, the file contains the last complete Tekton document above
/// the command.
fn follow_page(page: &str, blocks: &[Block]) -> usize {
    let tenon = Tenon::docker();
    let project = tenon.dir().join("project");
    fs::create_dir(&project).unwrap();
    symlink(repository().join("examples"), project.join("examples")).unwrap();
    let file_option = Regex::new(r"-f ([\w-]+\.yaml)").unwrap();
    let (mut example, mut exports, mut executed) = ("", String::new(), 0);
    for block in blocks.iter().filter(|block| block.is_tested) {
        if block.language == "yaml" && block.text.starts_with("apiVersion: tekton.dev/") {
            example = &block.text;
        }
        if block.language != "console" {
            continue;
        }
        for transcript in format!("\n{}", block.text).split("\n$ ").skip(1) {
            let (command, expected) = transcript.split_once('\n').unwrap_or((transcript, ""));
            let command = command.trim_start_matches("cargo ");
            if command.starts_with("export ") {
                exports += &format!("{command}\n");
                continue;
            }
            if let Some(file) = file_option.captures(command) {
                tenon.file(&format!("project/{}", &file[1]), example);
            }
            let output = run_in_shell(&tenon, &project, &format!("{exports}{command}"));
            let printed: Vec<String> = output.stdout.lines().map(normalize).collect();
            let context = format!("{page}: `{command}` has printed:\n{}", output.stdout);
            for line in expected.lines().filter(|line| !["", "…"].contains(line)) {
                assert!(printed.contains(&normalize(line)), "{line:?} is missing. {context}");
            }
            // A page can show a failure, but then it must show its output too.
            assert!(output.code == 0 || !expected.trim().is_empty(), "{context}");
            executed += 1;
        }
    }
    executed
}

#[test]
fn the_examples_in_the_manual_print_what_it_shows() {
    let executed: usize = read_pages().iter().map(|(page, blocks)| follow_page(page, blocks)).sum();
    assert!(executed >= 15, "only {executed} commands were executed");
}
