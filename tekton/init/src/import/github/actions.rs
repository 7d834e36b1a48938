//! Translates common actions into shell commands.

use super::context::{JobContext, Target, UnknownExpression};
use super::steps::Omission;
use super::{artifacts, caches, calls, known, setup, transfer};
use crate::import::predefined::COMMIT;
use crate::import::yaml::Node;
use crate::pipeline::SOURCE;
use crate::project::is_inside;
use crate::{codes, shell};

/// The values of the input `ref` that select the commit for which the workflow runs.
const OWN_REFERENCES: [&str; 5] = [
    "github.sha",
    "github.ref",
    "github.head_ref",
    "github.event.pull_request.head.sha",
    "github.event.pull_request.head.ref",
];

/// The result of translating a GitHub Actions `uses` step.
pub enum Action {
    /// Shell commands that set up later steps or store their files. Each is a single command.
    Setup(Vec<String>),
    /// A command that checks or builds the project.
    Run(String),
}

pub fn translate(context: &mut JobContext<'_>, step: &Node) -> Result<Action, Omission> {
    let Some((name, reference)) = known::action_of(step) else {
        return Err(Omission::gap(codes::INIT_ACTION, "it has neither `run` nor `uses`"));
    };
    if name.starts_with("./") {
        let reason = calls::explain_remaining_call(context.workflow.project, context.job, step);
        return Err(Omission::gap(codes::INIT_ACTION, reason));
    }
    let no_inputs = Node::default();
    let inputs = step.get("with").unwrap_or(&no_inputs);
    context.script.task.gaps.extend(known::unknown_inputs(&name, inputs));
    if let Some(node) = step.get("timeout-minutes") {
        context.note(node, codes::INIT_FIELD, "`timeout-minutes` is ignored for an action");
    }
    let mut input =
        |key: &str| context.expand(inputs.text_of(key).unwrap_or_default(), Target::Text);
    Ok(match name.as_str() {
        "actions/checkout" | "taiki-e/checkout-action" => checkout(context, step, inputs)?,
        "actions/cache" | "actions/cache/restore" | "actions/cache/save" => {
            caches::translate(context, step, inputs, &name)
        }
        "actions/upload-artifact" => {
            let action = transfer::upload(context, inputs, reference)?;
            artifacts::declare(context, step, inputs);
            action
        }
        "actions/download-artifact" => transfer::download(context, inputs, reference)?,
        // The task already keeps the directories of Cargo and Gradle.
        "swatinem/rust-cache" | "gradle/actions/setup-gradle" => Action::Setup(Vec::new()),
        // The action fails if earlier steps have changed files.
        "autofix-ci/action" => {
            Action::Run("git add --all\ngit diff --cached --exit-code".to_owned())
        }
        "actions-rs/cargo" => {
            Action::Run(format!("cargo {} {}", input("command")?, input("args")?).trim().to_owned())
        }
        "pre-commit/action" => {
            let arguments = Some(input("extra_args")?).filter(|it| !it.is_empty());
            let arguments = arguments.as_deref().unwrap_or("--all-files");
            Action::Run(format!(
                "pip install --quiet pre-commit\npre-commit run --show-diff-on-failure {arguments}"
            ))
        }
        "ramsey/composer-install" => {
            let options = input("composer-options")?;
            let command = match context.setting(inputs, "dependency-versions").as_deref() {
                Some("lowest") => "update --prefer-lowest --prefer-stable",
                Some("highest") => "update",
                _ => "install",
            };
            context.has_checking_action = true;
            let directory = context.word(inputs.text_of("working-directory").unwrap_or("."))?;
            Action::Setup(vec![
                format!(
                    "composer {command} --no-interaction -d {directory} {}",
                    options.replace('\n', " ")
                )
                .trim()
                .to_owned(),
            ])
        }
        _ => setup::translate(context, &name, reference, inputs)?,
    })
}

fn checkout(context: &mut JobContext<'_>, step: &Node, inputs: &Node) -> Result<Action, Omission> {
    let path = context.expand(inputs.text_of("path").unwrap_or("."), Target::Constant)?;
    let path = transfer::normalize(&path).to_owned();
    if let Some(repository) = inputs.text_of("repository").filter(|name| {
        !name.contains("github.repository }}") && !name.contains(".head.repo.full_name")
    }) {
        for key in ["submodules", "lfs"] {
            if let Some(node) = inputs.get(key).filter(|node| node.text() != Some("false")) {
                let message = format!("`{key}` is ignored for another repository");
                context.gap(node, codes::INIT_FIELD, message);
            }
        }
        let url = context.word(&format!("https://github.com/{repository}"))?;
        let reference = context.word(inputs.text_of("ref").unwrap_or("HEAD"))?;
        let git = format!("git -C {}", shell::quote(&path));
        return Ok(Action::Setup(vec![
            format!("git init --quiet {}", shell::quote(&path)),
            format!("{git} fetch --quiet --depth 1 -- {url} {reference}"),
            format!("{git} checkout --quiet FETCH_HEAD"),
        ]));
    }
    if context.has_checkout || !is_inside(&path) {
        let reason = "a task has only one copy of the project, in its working directory";
        return Err(Omission::gap(codes::INIT_ACTION, reason));
    }
    let is_own = |text: &str| {
        let expression = text.trim_start_matches("${{").trim_end_matches("}}");
        expression.split("||").all(|part| OWN_REFERENCES.contains(&part.trim()))
    };
    if let Some(node) = inputs.get("ref").filter(|node| !node.text().is_some_and(is_own)) {
        let message = "`ref` is ignored; the task uses the files in your directory";
        context.gap(node, codes::INIT_FIELD, message);
    }
    context.has_checkout = true;
    context.script.has_lfs_files = context.constant(inputs, "lfs").as_deref() == Some("true");
    if context.has_used_directory || step.has("if") {
        let directory = shell::quote(&path);
        return Ok(Action::Setup(vec![
            format!("check_out \"{SOURCE}\" {directory}"),
            format!(
                "[ $GITHUB_SHA != unknown ] || GITHUB_SHA=$(cd ./{directory} && echo \"{COMMIT}\")"
            ),
        ]));
    }
    context.script.checkout = Some(path);
    Ok(Action::Setup(Vec::new()))
}

/// Returns the lines of the input `path`, without comments.
pub fn paths(
    context: &mut JobContext<'_>,
    inputs: &Node,
) -> Result<Vec<String>, UnknownExpression> {
    let text = context.expand(inputs.text_of("path").unwrap_or_default(), Target::Text)?;
    let lines =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(lines.map(str::to_owned).collect())
}
