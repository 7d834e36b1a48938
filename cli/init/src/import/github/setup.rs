//! Translates the actions that install a language or a package manager. The language selects the
//! image of the task.

use super::actions::Action;
use super::context::{JobContext, Target, UnknownExpression};
use crate::import::yaml::Node;
use crate::toolchain::{Language, USE_NPM_TOOLS, install_npm_tool, package_manager_package};
use crate::{codes, shell, versions};

/// The actions that install a language, each with the input that selects the version.
const LANGUAGE_ACTIONS: [(&str, Language, &str); 10] = [
    ("actions/setup-python", Language::Python, "python-version"),
    ("astral-sh/setup-uv", Language::Python, "python-version"),
    ("actions/setup-node", Language::Node, "node-version"),
    ("actions/setup-go", Language::Go, "go-version"),
    ("actions/setup-java", Language::Java, "java-version"),
    ("shivammathur/setup-php", Language::Php, "php-version"),
    ("ruby/setup-ruby", Language::Ruby, "ruby-version"),
    ("dtolnay/rust-toolchain", Language::Rust, "toolchain"),
    ("actions-rs/toolchain", Language::Rust, "toolchain"),
    ("actions-rust-lang/setup-rust-toolchain", Language::Rust, "toolchain"),
];

/// Translates an action that installs a tool. Returns `None` for all other actions.
pub fn translate(
    context: &mut JobContext<'_>,
    name: &str,
    reference: &str,
    inputs: &Node,
) -> Result<Option<Action>, UnknownExpression> {
    let Some(&(_, language, key)) = LANGUAGE_ACTIONS.iter().find(|(it, ..)| *it == name) else {
        return Ok(
            package_manager(context, name, inputs).map(|command| Action::Setup(vec![command]))
        );
    };
    let version = context.expand(inputs.text_of(key).unwrap_or_default(), Target::Constant)?;
    // If several versions are listed, the last one becomes the default.
    let mut version = version.trim().lines().last().unwrap_or_default().trim().to_owned();
    // The name of the branch selects the toolchain, unless it is `master`, `v1` or a commit.
    if name == "dtolnay/rust-toolchain"
        && version.is_empty()
        && !["master", "v1"].contains(&reference)
        && reference.len() < 40
    {
        reference.clone_into(&mut version);
    }
    if version.is_empty() || version.starts_with('.') {
        version = version_from_file(context, language, inputs.text_of(&format!("{key}-file")));
    }
    let Some(image) = select_image(language, &version) else {
        return Ok(Some(Action::NoImage(format!(
            "there is no official image for {key} {version}"
        ))));
    };
    let toolchains = &mut context.script.toolchains;
    match toolchains.iter_mut().find(|(other, _)| *other == language) {
        Some(entry) if !version.is_empty() => entry.1 = image,
        Some(_) => {}
        None => toolchains.push((language, image)),
    }
    let is_used = context.script.own_image.is_none() && context.script.toolchains[0].0 == language;
    if let Some(node) = inputs.get(key).filter(|_| !is_used) {
        context.note(
            node,
            codes::INIT_IMAGE,
            format!("`{key}` is ignored, because the task already has another image"),
        );
    }
    let mut commands = Vec::new();
    match language {
        Language::Rust => commands = rustup_commands(context, &version, inputs)?,
        Language::Go => commands.push("export PATH=\"$(go env GOPATH)/bin:$PATH\"".to_owned()),
        Language::Python if name == "astral-sh/setup-uv" => {
            commands.push("pip install --quiet uv".to_owned());
            // Version 5 of the action activates an environment whenever it selects a Python version.
            if inputs.text_of("activate-environment") == Some("true")
                || reference.starts_with("v5") && inputs.has(key)
            {
                commands.push("uv venv --quiet; . .venv/bin/activate".to_owned());
            }
        }
        Language::Ruby
            if context.constant(inputs, "bundler-cache").is_some_and(|it| it == "true") =>
        {
            commands.push("bundle install".to_owned());
        }
        Language::Php => {
            for key in ["extensions", "tools", "ini-values"] {
                let is_needed = |node: &&Node| {
                    node.text().is_some_and(|it| !["composer", "composer:v2", "none"].contains(&it))
                };
                if let Some(node) = inputs.get(key).filter(is_needed) {
                    context.note(
                        node,
                        codes::INIT_FIELD,
                        format!(
                            "`{key}` is ignored; the task uses the official PHP image with Composer"
                        ),
                    );
                }
            }
        }
        _ => {}
    }
    Ok(Some(Action::Setup(commands)))
}

/// Returns the command that replaces an action which installs a package manager or a task runner.
fn package_manager(context: &mut JobContext<'_>, name: &str, inputs: &Node) -> Option<String> {
    let version = context.constant(inputs, "version");
    let package = match name {
        "snok/install-poetry" | "abatilo/actions-poetry" => {
            return Some("pipx install poetry".to_owned());
        }
        "pdm-project/setup-pdm" => return Some("pipx install pdm".to_owned()),

        "pnpm/action-setup" => match version {
            Some(version) => format!("pnpm@{version}"),
            None => package_manager_package(context.workflow.project, "pnpm"),
        },
        "oven-sh/setup-bun" => "bun".to_owned(),
        _ => return None,
    };
    let install = install_npm_tool(&package);
    let installs_packages = inputs.get("run_install").is_some_and(|it| it.text() != Some("false"));
    let then = if installs_packages { "; pnpm install" } else { "" };
    Some(format!("{USE_NPM_TOOLS}; {install}{then}"))
}

/// Returns the version that the project's files select, or an empty string.
fn version_from_file(context: &JobContext<'_>, language: Language, file: Option<&str>) -> String {
    let project = context.workflow.project;
    let text = project.text(file.unwrap_or_default().trim_start_matches("./"));
    let keys = ["go ", "requires-python", "\"node\":"];
    let declared =
        text.lines().find_map(|line| keys.iter().find_map(|it| line.trim().strip_prefix(it)));
    let declared = declared
        .map(|it| it.trim_matches([' ', '"', '\'', ',']).trim_start_matches("= ").replace('"', ""));
    let first_line = text.lines().next().and_then(|line| versions::truncate(line, 3));
    declared.or(first_line).or_else(|| language.pinned_version(project)).unwrap_or_default()
}

/// Returns the official image for the version in a setup action, or `None` if there is none.
fn select_image(language: Language, version: &str) -> Option<String> {
    let is_default = [
        "",
        "*",
        "x",
        "latest",
        "stable",
        "oldstable",
        "current",
        "node",
        "ruby",
        "default",
        "highest",
    ];
    let number = versions::truncate(version, 3);
    let is_release =
        version.trim_start_matches('v').chars().all(|c| c.is_ascii_digit() || ".x*".contains(c));
    let tag = match language {
        _ if is_default.contains(&version) => None,
        Language::Rust => number.filter(|_| is_release),
        Language::Java => Some(number?),
        Language::Node if version.starts_with("lts") => Some("lts".to_owned()),
        Language::Python if version.starts_with("pypy") => {
            let series =
                versions::truncate(version.trim_start_matches("pypy").trim_start_matches('-'), 2);
            return Some(format!("pypy:{}", series.as_deref().unwrap_or("3")));
        }
        Language::Python if version.ends_with("-dev") && !version.ends_with("t-dev") => {
            Some(format!("{}-rc", number?))
        }
        Language::Go if version.starts_with(['^', '>']) => None,
        Language::Go if version.starts_with('~') => versions::truncate(&version[1..], 2),
        _ if is_release => number,
        _ if version.starts_with(['<', '>', '=', '~', '^']) => {
            Some(versions::select(version, language.releases())?.to_owned())
        }
        _ => return None,
    };
    Some(language.image(tag.as_deref()))
}

/// Returns commands that install the Rust toolchain, components and targets missing from the image.
fn rustup_commands(
    context: &mut JobContext<'_>,
    version: &str,
    inputs: &Node,
) -> Result<Vec<String>, UnknownExpression> {
    let mut commands = Vec::new();
    let (channel, implied) = match version {
        "clippy" => ("nightly", "clippy"),
        "miri" => ("nightly", "miri rust-src"),
        _ => (version, ""),
    };
    if channel.starts_with("nightly") || channel.starts_with("beta") {
        let channel = shell::quote(channel);
        commands
            .push(format!("rustup toolchain install {channel} --profile minimal --no-self-update"));
        commands.push(format!("export RUSTUP_TOOLCHAIN={channel}"));
    }
    let mut list = |keys: &[&str]| {
        let text = keys.iter().find_map(|key| inputs.text_of(key)).unwrap_or_default();
        context.expand(text, Target::Constant)
    };
    let (mut components, targets) =
        (list(&["components"])? + " " + implied, list(&["targets", "target"])?);
    // Hosted runners have these components even if the workflow does not request them.
    let steps = context.job.items_of("steps");
    for (command, component) in [("cargo clippy", "clippy"), ("cargo fmt", "rustfmt")] {
        let is_used =
            steps.iter().any(|step| step.text_of("run").is_some_and(|it| it.contains(command)));
        if is_used && !components.contains(component) {
            components.extend([" ", component]);
        }
    }
    for (kind, names) in [("component", components), ("target", targets)] {
        let names: Vec<String> =
            names.split([',', ' ', '\n']).filter(|it| !it.is_empty()).map(shell::quote).collect();
        if !names.is_empty() {
            commands.push(format!("rustup {kind} add {}", names.join(" ")));
        }
    }
    Ok(commands)
}
