//! Translates common actions into shell commands.

use super::context::{JobContext, Target, UnknownExpression};
use super::expression::split_template;
use super::{artifacts, setup};
use crate::import::script::{checksum_suffix, path_pattern};
use crate::import::yaml::Node;
use crate::project::is_inside;
use crate::{codes, shell};

/// Package manager cache directories that the `cache` workspace already covers.
const CACHED_DIRECTORIES: [&str; 7] =
    ["~/.npm", "~/.cache", "~/.cargo", "~/.m2", "~/.gradle", "~/go/pkg", "~/.composer"];

/// The result of translating a GitHub Actions `uses` step.
pub enum Action {
    /// Single-line shell commands that set up later steps or store their files.
    Setup(Vec<String>),
    /// A command that checks or builds the project.
    Run(String),
    /// The step is omitted for this reason.
    Unsupported(String),
    /// The whole job is omitted for this reason.
    NoImage(String),
}

type Translation = Result<Action, UnknownExpression>;

pub fn translate(context: &mut JobContext<'_>, step: &Node) -> Translation {
    let Some(uses) = step.text_of("uses") else {
        return Ok(Action::Unsupported("it has neither `run` nor `uses`".to_owned()));
    };
    let (name, reference) = uses.split_once('@').unwrap_or((uses, ""));
    let name = name.to_ascii_lowercase();
    let no_inputs = Node::default();
    let inputs = step.get("with").unwrap_or(&no_inputs);
    let mut input =
        |key: &str| context.expand(inputs.text_of(key).unwrap_or_default(), Target::Text);
    Ok(match name.as_str() {
        "actions/checkout" => checkout(context, inputs)?,
        "actions/cache" | "actions/cache/restore" | "actions/cache/save" => {
            cache(context, step, inputs, &name)?
        }
        "actions/upload-artifact" => {
            let action = upload_artifact(context, inputs)?;
            artifacts::declare(context, step, inputs);
            action
        }
        "actions/download-artifact" => download_artifact(context, inputs)?,
        "swatinem/rust-cache" => cache_cargo_target(context),
        // The task already has a cache for Gradle.
        "gradle/actions/setup-gradle" => Action::Setup(Vec::new()),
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
            let command = match context.constant(inputs, "dependency-versions").as_deref() {
                Some("lowest") => "update --prefer-lowest --prefer-stable",
                Some("highest") => "update",
                _ => "install",
            };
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
        _ => match setup::translate(context, &name, reference, inputs)? {
            Some(action) => action,
            None => Action::Unsupported(format!("Tenon has no equivalent of the action {name}")),
        },
    })
}

fn checkout(context: &mut JobContext<'_>, inputs: &Node) -> Translation {
    let path = context.expand(inputs.text_of("path").unwrap_or("."), Target::Constant)?;
    if let Some(repository) = inputs.text_of("repository").filter(|it| !it.contains("github.")) {
        let url = context.word(&format!("https://github.com/{repository}"))?;
        let reference = context.word(inputs.text_of("ref").unwrap_or("HEAD"))?;
        let git = format!("git -C {}", shell::quote(&path));
        return Ok(Action::Setup(vec![
            format!("git init --quiet {}", shell::quote(&path)),
            format!("{git} fetch --quiet --depth 1 {url} {reference}"),
            format!("{git} checkout --quiet FETCH_HEAD"),
        ]));
    }
    if context.script.checkout.is_some() || !is_inside(&path) {
        return Ok(Action::Unsupported(
            "a task has only one copy of the project, in its working directory".to_owned(),
        ));
    }
    if let Some(node) = inputs.get("ref") {
        context.note(
            node,
            codes::INIT_FIELD,
            "`ref` is ignored; the task uses the files in your directory",
        );
    }
    context.script.checkout = Some(path);
    Ok(Action::Setup(Vec::new()))
}

/// Returns the paths in the input `path`, without comments and exclusions.
fn paths(context: &mut JobContext<'_>, inputs: &Node) -> Result<Vec<String>, UnknownExpression> {
    let Some(node) = inputs.get("path") else { return Ok(Vec::new()) };
    let text = context.expand(node.text().unwrap_or_default(), Target::Text)?;
    let paths =
        text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with(['#', '!']));
    Ok(paths.map(str::to_owned).collect())
}

/// Keeps Cargo's build output for the next run of the job. The task already caches the downloads.
fn cache_cargo_target(context: &mut JobContext<'_>) -> Action {
    let key = format!("\"cargo {} $(rustc --version)\"", shell::escape(context.id));
    let key = key.replace('\n', " ");
    context.final_commands.push(format!("save_cache {key} target"));
    Action::Setup(vec![format!("restore_cache {key}")])
}

fn cache(context: &mut JobContext<'_>, step: &Node, inputs: &Node, action: &str) -> Translation {
    // The output `cache-hit` stays empty, so steps that update the files always run.
    context.steps.extend(step.text_of("id").map(str::to_owned));
    let mut paths = paths(context, inputs)?;
    if let Some(node) = inputs.get("path")
        && node.text().unwrap_or_default().lines().any(|line| line.trim().starts_with('!'))
    {
        let message = "paths that start with `!` are ignored, so no files are excluded";
        context.note(node, codes::INIT_FIELD, message);
    }
    paths.retain(|path| !CACHED_DIRECTORIES.iter().any(|it| path.starts_with(it)));
    if paths.is_empty() {
        return Ok(Action::Setup(Vec::new()));
    }
    let (mut key, mut rest) = (String::new(), inputs.text_of("key").unwrap_or_default().trim());
    let mut hashed = Vec::new();
    while let Some((before, expression, after)) = split_template(rest) {
        key.push_str(&shell::escape(before));
        if expression.to_ascii_lowercase().contains("hashfiles") {
            hashed.extend(hashed_patterns(expression));
        } else if !expression.contains("github.") {
            key.push_str(
                &context
                    .expand(&format!("${{{{{expression}}}}}"), Target::Quoted)
                    .unwrap_or_default(),
            );
        }
        rest = after;
    }
    let mut key = format!("\"{key}{}\"", shell::escape(rest)).replace('\n', " ");
    // With `restore-keys`, the workflow accepts files that were saved for another checksum.
    if !hashed.is_empty() && !inputs.has("restore-keys") {
        key.push_str(&checksum_suffix(&hashed));
    }
    let patterns: Vec<String> = paths.iter().map(|path| path_pattern(path)).collect();
    let save = format!("save_cache {key} {}", patterns.join(" "));
    Ok(Action::Setup(vec![match action {
        "actions/cache/save" => save,
        _ => {
            context.final_commands.extend((action == "actions/cache").then_some(save));
            format!("restore_cache {key}")
        }
    }]))
}

/// Returns the file patterns in a call of `hashFiles`. If the patterns are computed, returns a
/// pattern that matches all files.
fn hashed_patterns(expression: &str) -> Vec<&str> {
    let call = expression.trim().strip_prefix("hashFiles(").and_then(|call| call.strip_suffix(')'));
    let literals = call.and_then(|arguments| {
        let unquoted = arguments.split(',').map(|argument| {
            let text = argument.trim().strip_prefix('\'')?.strip_suffix('\'')?;
            (!text.contains(['\'', '\n'])).then_some(text)
        });
        unquoted.collect()
    });
    literals.unwrap_or_else(|| vec!["*"])
}

/// Returns the command that copies the files of an artifact to the directory from which later tasks
/// read them.
fn upload_artifact(context: &mut JobContext<'_>, inputs: &Node) -> Translation {
    let name = context.word(inputs.text_of("name").unwrap_or("artifact"))?;
    let paths = paths(context, inputs)?;
    let paths: Vec<&str> =
        paths.iter().map(|it| it.trim_start_matches("./").trim_end_matches('/')).collect();
    let paths: Vec<&str> =
        paths.into_iter().map(|it| if it.is_empty() { "." } else { it }).collect();
    // As on GitHub, the artifact starts at the deepest directory that contains all paths.
    let mut base =
        paths.first().map_or("", |path| path.split(['*', '?', '[']).next().unwrap_or_default());
    base = &base[..base.rfind('/').map_or(0, |at| at + 1)];
    while !paths.iter().all(|path| path.starts_with(base)) {
        base = &base[..base[..base.len() - 1].rfind('/').map_or(0, |at| at + 1)];
    }
    let patterns: Vec<&str> = paths.iter().map(|path| &path[base.len()..]).collect();
    if patterns.is_empty() || !patterns.iter().all(|it| is_inside(&context.script.resolve(it))) {
        return Ok(Action::Unsupported("its paths have no common directory".to_owned()));
    }
    let directory = if base.is_empty() { ".".to_owned() } else { path_pattern(base) };
    let patterns: Vec<String> = patterns.into_iter().map(shell::quote).collect();
    let command = format!("upload_artifact {name} {directory} {}", patterns.join(" "));
    Ok(Action::Setup(vec![match paths[..] {
        [path] if !path.contains(['*', '?', '[']) => {
            let path = path_pattern(path);
            format!("if [ -d {path} ]; then upload_artifact {name} {path} .; else {command}; fi")
        }
        _ => command,
    }]))
}

fn download_artifact(context: &mut JobContext<'_>, inputs: &Node) -> Translation {
    if inputs.has("run-id") || inputs.has("artifact-ids") {
        return Ok(Action::Unsupported("it selects artifacts by an ID from GitHub".to_owned()));
    }
    let pattern =
        context.word(inputs.text_of("name").or(inputs.text_of("pattern")).unwrap_or("*"))?;
    let directory = path_pattern(paths(context, inputs)?.first().map_or(".", String::as_str));
    let is_merged = inputs.has("name") || inputs.text_of("merge-multiple") == Some("true");
    let mode = if is_merged { "" } else { " separate" };
    Ok(Action::Setup(vec![format!("download_artifact {pattern} {directory}{mode}")]))
}
