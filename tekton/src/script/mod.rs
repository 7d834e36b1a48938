//! Warns about scripts that use Bash syntax but are executed by `sh`.
//!
//! A script without a `#!` line is executed by `/bin/sh` of its image. If this shell is not Bash, a
//! condition such as `if [[ … ]]` prints an error and counts as false, but the step still succeeds.

mod bash;
pub(crate) mod position;

use bash::Bashism;

use crate::codes;
use crate::load::{Diagnostic, Document, Node, Severity, Value};

/// Maximum number of additional Bash features listed in a warning, after the first one.
const MAX_OTHER_KINDS: usize = 3;

/// Keywords that identify container images in which `/bin/sh` is Bash. Scripts in these images can
/// use Bash syntax.
const IMAGES_WITH_BASH_AS_SH: [&str; 15] = [
    "almalinux",
    "amazonlinux",
    "archlinux",
    "buildah",
    "centos",
    "fedora",
    "openshift",
    "opensuse",
    "oraclelinux",
    "podman",
    "redhat",
    "rockylinux",
    "skopeo",
    "suse",
    "ubi",
];

/// Keywords that identify container images in which `/bin/sh` is Alpine's shell, which supports
/// some Bash syntax. This includes the official `bash` image.
const IMAGES_WITH_ALPINE_SH: [&str; 2] = ["alpine", "bash"];
const ALPINE_SH_SYNTAX: [&str; 11] = [
    "`[[ … ]]`",
    "`==` in `[ … ]`",
    "`$'…'`",
    "`${x/a/b}`",
    "`${x:1:2}`",
    "`&>`",
    "`<(…)`",
    "`>(…)`",
    "`function`",
    "`let`",
    "`source`",
];

/// Returns a warning for each script in a document that contains Bash syntax, but is executed by
/// `sh`.
pub fn check(document: &Document) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    check_node(document, "", &document.root, &mut found);
    found
}

fn check_node(document: &Document, key: &str, node: &Node, found: &mut Vec<Diagnostic>) {
    match &node.value {
        Value::Seq(items) => items.iter().for_each(|item| check_node(document, key, item, found)),
        Value::Map(entries) if !is_job(node) => {
            if let Some(script) = node.get("script")
                && ["steps", "sidecars", "spec"].contains(&key)
                && let Value::String(text) = &script.value
            {
                let image = node.get("image").and_then(Node::as_str).unwrap_or_default();
                found.extend(check_script(document, script, text, image));
            }
            entries.iter().for_each(|entry| check_node(document, &entry.key, &entry.value, found));
        }
        _ => {}
    }
}

/// Returns whether an object has the annotation with which its scripts run in Bash if possible.
fn is_job(node: &Node) -> bool {
    let annotations = node.get("metadata").and_then(|metadata| metadata.get("annotations"));
    annotations.and_then(|all| all.get("tenon.dev/job")?.as_str()) == Some("true")
}

fn check_script(document: &Document, node: &Node, script: &str, image: &str) -> Option<Diagnostic> {
    if !is_for_sh(script) || name_contains(image, &IMAGES_WITH_BASH_AS_SH) {
        return None;
    }
    let mut bashisms = bash::find(script);
    if name_contains(image, &IMAGES_WITH_ALPINE_SH) {
        bashisms.retain(|it| !ALPINE_SH_SYNTAX.contains(&it.syntax));
    }
    let first = bashisms.first()?;
    let source = &document.source.text;
    let locate = |it: &Bashism| {
        let rest = script[it.at..].split(char::is_whitespace).next().unwrap_or_default();
        position::locate(source, node, script, it.at, rest.len())
    };
    let mut others: Vec<(&str, u32)> = Vec::new();
    for other in &bashisms {
        if other.syntax != first.syntax && !others.iter().any(|(syntax, _)| *syntax == other.syntax)
        {
            others.push((other.syntax, locate(other).line));
        }
    }
    let mut message = format!(
        "{} is Bash syntax, but `sh` runs this script, and the `sh` of many images does not support it",
        first.syntax
    );
    let listed: Vec<String> = others
        .iter()
        .take(MAX_OTHER_KINDS)
        .map(|(syntax, line)| format!("{syntax} in line {line}"))
        .collect();
    if !listed.is_empty() {
        message.push_str(&format!("; see also {}", listed.join(", ")));
    }
    Some(Diagnostic {
        severity: Severity::Warning,
        span: locate(first),
        help: Some(
            "start the script with `#!/usr/bin/env bash`, and use an image that contains Bash"
                .to_owned(),
        ),
        ..document.diagnostic(codes::SCRIPT_BASH, message, "")
    })
}

/// Returns true if `sh` executes a script: it has no `#!` line, or one with `sh`.
fn is_for_sh(script: &str) -> bool {
    let Some(line) = script.trim_start().strip_prefix("#!") else { return true };
    let line = line.lines().next().unwrap_or_default();
    let mut words = line.split_whitespace().map(|word| word.rsplit('/').next().unwrap_or(word));
    let is_wrapper = |word: &&str| ["env", "busybox"].contains(word) || word.starts_with('-');
    words.find(|word| !is_wrapper(word)).is_some_and(|name| ["sh", "ash", "dash"].contains(&name))
}

fn name_contains(image: &str, parts: &[&str]) -> bool {
    let mut words = image.split(['/', ':', '-', '.']);
    words.any(|word| parts.iter().any(|part| word.starts_with(part)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::FeatureFlags;
    use crate::load::{Source, load};

    fn warnings(step: &str) -> Vec<String> {
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec:\n  params: [{{name: a, default: b}}]\n  steps:\n  - name: s\n{step}"
        );
        let source = Source { name: "a.yaml".to_owned(), text: text.into() };
        let loaded = load(&[source], &FeatureFlags::default());
        assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
        let found = check(&loaded.bundle.documents[0]);
        found
            .iter()
            .map(|it| format!("{}:{} {}", it.span.line, it.span.column, it.message))
            .collect()
    }

    #[test]
    fn bash_syntax_in_scripts_for_sh_is_reported_with_its_position() {
        let found = warnings(
            "    image: debian\n    script: |\n      echo $(params.a)\n      if [[ a ]]; then\n        echo ${a,,}\n      fi\n",
        );
        let [found] = &found[..] else { panic!("{found:?}") };
        assert!(found.starts_with("11:10 `[[ … ]]` is Bash syntax"), "{found}");
        assert!(found.ends_with("see also `${x,,}` in line 12"), "{found}");
    }

    #[test]
    fn only_scripts_for_a_shell_other_than_bash_are_checked() {
        for (first, image, is_told) in [
            ("echo", "debian", true),
            ("#!/bin/sh", "debian", true),
            ("#!/usr/bin/env -S sh -e", "$(params.a)", true),
            ("#!/bin/busybox sh", "busybox", true),
            ("#!/bin/bash", "debian", false),
            ("#!/usr/bin/env bash", "debian", false),
            ("#!/usr/bin/env python3", "python", false),
            ("echo", "registry.access.redhat.com/ubi9/ubi-minimal:9.4", false),
            ("echo", "docker.io/library/fedora:41", false),
            ("echo", "alpine:3.22", false),
            ("echo", "node:22-alpine", false),
            ("a=(1 2)", "alpine:3.22", true),
        ] {
            let step = format!("    image: {image}\n    script: |\n      {first}\n      [[ a ]]\n");
            assert_eq!(!warnings(&step).is_empty(), is_told, "{first} in {image}");
        }
    }
}
