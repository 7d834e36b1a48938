//! Detects files of other CI systems and tools, so that the error can name them. YAML files are
//! detected by their typical keys, and other files by their first line.

use super::decode::Finding;
use super::likely_cause::{LikelyCause, offset, place};
use super::node::{Node, Value};
use crate::codes;

/// Returns an error if a YAML document was written for another CI system or tool, and not for
/// Tekton.
pub fn check(root: &Node) -> Option<Finding> {
    // Drone pipelines have a `kind`, but no `apiVersion`.
    let is_own = root.entry("kind").is_some() && !is_drone_pipeline(root);
    if root.entry("apiVersion").is_some() || is_own {
        return None;
    }
    let system = detect_system(root)?;
    let (message, help) = match system {
        "404" => (
            "the file contains a server's \"not found\" response".to_owned(),
            "check the URL of the download; `curl -f` fails if the file does not exist",
        ),
        _ => (wrong_system_message(system), USE_INIT_HELP),
    };
    Some(Finding {
        code: codes::DECODE_OTHER_SYSTEM,
        message,
        path: String::new(),
        span: root.as_map()?.first()?.key_span,
        help: Some(help.to_owned()),
        aborts: true,
        warning: false,
    })
}

const USE_INIT_HELP: &str = "`tenon init` creates a Tekton pipeline for your project";

fn wrong_system_message(system: &str) -> String {
    format!("this is {system}, but Tenon runs Tekton pipelines")
}

fn is_drone_pipeline(root: &Node) -> bool {
    let is_kind = root.get("kind").and_then(Node::as_str) == Some("pipeline");
    is_kind && ["type", "platform", "steps"].iter().any(|key| root.get(key).is_some())
}

fn detect_system(root: &Node) -> Option<&'static str> {
    let value = |key: &str| root.entry(key).map(|entry| &entry.value);
    let has = |keys: &[&str]| keys.iter().any(|key| root.entry(key).is_some());
    let is_any = |key: &str, keys: &[&str]| value(key).is_some_and(|it| any(it, keys));
    if is_drone_pipeline(root) {
        return Some("a Drone pipeline");
    }
    if has(&["404"]) {
        return Some("404");
    }
    // YAML 1.1 reads the key `on` as the boolean `true`.
    if has(&["jobs"]) && has(&["on", "true"]) || is_any("jobs", &["runs-on"]) {
        return Some("a GitHub Actions workflow");
    }
    if has(&["jobs"]) && has(&["workflows", "orbs"])
        || is_any("jobs", &["docker", "machine", "executor"])
    {
        return Some("a CircleCI pipeline");
    }
    let is_azures = has(&["pool", "trigger"]) && has(&["steps", "jobs", "stages"]);
    if is_azures || is_any("stages", &["jobs"]) || is_any("jobs", &["job", "deployment"]) {
        return Some("an Azure DevOps pipeline");
    }
    if is_any("jobs", &["plan"]) {
        return Some("a Concourse pipeline");
    }
    if let Some(steps) = value("steps") {
        if any(steps, &["commands"]) && any(steps, &["image"]) {
            return Some("a Woodpecker workflow");
        }
        const OWN: &[&str] = &["label", "plugins", "wait", "block", "commands"];
        let is_plain = any(steps, &["command"]) && !any(steps, &["image"]);
        return (is_plain || any(steps, OWN)).then_some("a Buildkite pipeline");
    }
    if value("pipelines").is_some_and(|it| {
        ["default", "branches", "pull-requests", "tags", "custom"]
            .iter()
            .any(|key| it.entry(key).is_some())
    }) {
        return Some("a Bitbucket pipeline");
    }
    if has(&["language"]) && has(&["script", "install", "jobs"]) {
        return Some("a Travis CI build");
    }
    if is_any("services", &["image", "build"]) && !any(root, &["script"]) {
        return Some("a Docker Compose file");
    }
    if is_any("tasks", &["cmds", "cmd"]) {
        return Some("a Taskfile");
    }
    let is_gitlabs =
        any(root, &["script"]) || value("stages").is_some_and(|it| it.as_seq().is_some());
    is_gitlabs.then_some("a GitLab CI pipeline")
}

/// Returns true if a list item or mapping entry in `node` contains one of these keys.
fn any(node: &Node, keys: &[&str]) -> bool {
    let has = |item: &Node| keys.iter().any(|key| item.entry(key).is_some());
    match &node.value {
        Value::Seq(items) => items.iter().any(has),
        Value::Map(entries) => entries.iter().any(|entry| has(&entry.value)),
        _ => false,
    }
}

/// Recognises files that are not YAML, such as a Dockerfile, by their first line. Returns `None`
/// for other files.
pub fn describe_text(text: &str) -> Option<LikelyCause> {
    /// Maximum number of leading lines to examine, because this is repeated for each error.
    const MAX_LINES: usize = 500;
    const COMMENTS: [&str; 3] = ["//", "/*", "*"];
    let is_comment = |line: &str| {
        COMMENTS.iter().any(|mark| line.starts_with(mark))
            || line.starts_with('#') && !line.starts_with("#!")
    };
    let mut lines = text.trim_start_matches('\u{feff}').lines().take(MAX_LINES).map(str::trim);
    let line = lines.find(|line| !line.is_empty() && !is_comment(line))?;
    let begins = |beginnings: &[&str]| beginnings.iter().any(|it| line.starts_with(it));
    let (message, help) = if begins(&["pipeline {", "node {", "node(", "@Library", "#!groovy"]) {
        (wrong_system_message("a Jenkinsfile"), USE_INIT_HELP)
    } else if begins(&["job \""]) {
        (wrong_system_message("a Nomad job"), USE_INIT_HELP)
    } else if begins(&["FROM ", "ARG "]) {
        (
            wrong_system_message("a Dockerfile"),
            "build the image first, and then use it in a step with `image: NAME`",
        )
    } else if begins(&["#!"]) && !text.contains("apiVersion") {
        (
            "this is a script, not a pipeline".to_owned(),
            "to run it, put its lines below `script: |` in a step of a Task",
        )
    } else if begins(&["<!", "<html", "<?xml", "<HTML"]) {
        (
            "this is a web page, not YAML".to_owned(),
            "download the file itself; on most Git servers, the link \"Raw\" leads to it",
        )
    } else {
        return None;
    };
    let span = place(text, offset(text, line), line.len());
    Some(LikelyCause { message, span, help: help.to_owned() })
}

#[cfg(test)]
mod tests {
    use crate::flags::FeatureFlags;
    use crate::load::{Source, load};

    fn first_fault(text: &str) -> String {
        let source = Source { name: "ci.yml".to_owned(), text: text.into() };
        let found = load(&[source], &FeatureFlags::default()).diagnostics;
        found.first().map(|found| found.render(false)).unwrap_or_default()
    }

    #[test]
    fn files_of_other_systems_are_detected() {
        for (text, name) in [
            (
                "name: CI\non: [push]\njobs:\n  test:\n    runs-on: ubuntu-latest\n    steps:\n    - uses: \
                 actions/checkout@v4\n    - run: echo ${{ github.sha }}\n",
                "GitHub Actions",
            ),
            ("stages: [test]\ntest:\n  stage: test\n  script:\n  - cargo test\n", "GitLab CI"),
            ("test:\n  script: !reference [.setup, script]\n", "GitLab CI"),
            (
                "when:\n- event: push\nsteps:\n- name: test\n  image: rust\n  commands:\n  - cargo test\n",
                "Woodpecker",
            ),
            ("steps:\n  test:\n    image: rust\n    commands: [cargo test]\n", "Woodpecker"),
            ("steps:\n- label: test\n  command: cargo test\n- wait\n", "Buildkite"),
            ("steps:\n- command: make\n", "Buildkite"),
            (
                "kind: pipeline\ntype: docker\nsteps:\n- {name: a, image: go, commands: [make]}\n",
                "Drone",
            ),
            (
                "version: 2.1\njobs:\n  build: {docker: [{image: go}], steps: [checkout]}\n",
                "CircleCI",
            ),
            ("trigger: [main]\npool: {vmImage: x}\nsteps:\n- script: make\n", "Azure DevOps"),
            ("pipelines:\n  default:\n  - step: {script: [make]}\n", "Bitbucket"),
            ("jobs:\n- {name: a, plan: [{get: b}]}\n", "Concourse"),
            ("language: go\nscript: make\n", "Travis"),
            ("services:\n  web: {image: nginx}\n", "Docker Compose"),
            ("version: '3'\ntasks: {build: {cmds: [make]}}\n", "Taskfile"),
            (
                "// CI\npipeline {\n  agent any\n  stages { stage('a: b') { steps { sh 'make' } } }\n}\n",
                "Jenkinsfile",
            ),
            ("job \"a\" {\n  group \"g\" { count = 1 }\n}\n", "Nomad"),
        ] {
            let told = first_fault(text);
            assert!(told.contains(name) && told.contains("tenon init"), "{name}: {told}");
        }
    }

    #[test]
    fn files_that_are_not_pipelines_are_detected() {
        for (text, name) in [
            ("#!/bin/sh\nset -e\nmake\n", "a script"),
            ("FROM alpine\nRUN apk add make\n", "a Dockerfile"),
            ("<!DOCTYPE html>\n<html><body>a: b</body></html>\n", "a web page"),
            ("404: Not Finding", "a server"),
        ] {
            assert!(first_fault(text).contains(name), "{name}: {}", first_fault(text));
        }
        let task =
            "#!/usr/bin/env tenon\napiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\n";
        assert_eq!(first_fault(task), "");
    }

    #[test]
    fn parts_of_a_task_are_not_mistaken_for_other_systems() {
        for text in [
            "steps: [{name: s, image: busybox, command: [ls]}]\n",
            "steps: [{name: s, image: busybox, script: ls}]\n",
            "kind: Task\nspec: {steps: []}\n",
            "params: [{name: a}]\n",
        ] {
            assert!(!first_fault(text).contains("tenon init"), "{text}");
        }
    }
}
