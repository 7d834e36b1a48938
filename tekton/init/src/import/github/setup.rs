//! Translates the actions that install a language or a package manager. The language selects the
//! image of the task.

use super::actions::Action;
use super::context::{JobContext, Target, UnknownExpression};
use super::installers;
use super::steps::Omission;
use crate::import::yaml::Node;
use crate::toolchain::{
    Language, USE_NPM_TOOLS, install_npm_tool, package_manager_package, read_package,
};
use crate::{codes, shell, versions};

/// The action that installs pnpm, Node.js and the project's packages.
const PNPM_SETUP: &str = "pnpm/setup";
/// The actions that install a language, each with the input that selects the version.
const LANGUAGE_ACTIONS: [(&str, Language, &str); 11] = [
    ("actions/setup-python", Language::Python, "python-version"),
    ("astral-sh/setup-uv", Language::Python, "python-version"),
    ("actions/setup-node", Language::Node, "node-version"),
    (PNPM_SETUP, Language::Node, "runtime"),
    ("actions/setup-go", Language::Go, "go-version"),
    ("actions/setup-java", Language::Java, "java-version"),
    ("shivammathur/setup-php", Language::Php, "php-version"),
    ("ruby/setup-ruby", Language::Ruby, "ruby-version"),
    ("dtolnay/rust-toolchain", Language::Rust, "toolchain"),
    ("actions-rs/toolchain", Language::Rust, "toolchain"),
    ("actions-rust-lang/setup-rust-toolchain", Language::Rust, "toolchain"),
];

/// Translates an action that installs a tool. All other actions are omitted.
pub fn translate(
    context: &mut JobContext<'_>,
    name: &str,
    reference: &str,
    inputs: &Node,
) -> Result<Action, Omission> {
    let Some(&(_, language, key)) = LANGUAGE_ACTIONS.iter().find(|(it, ..)| *it == name) else {
        return match package_manager(context, name, inputs) {
            Some(commands) => Ok(Action::Setup(commands)),
            None => installers::translate(context, name, reference, inputs),
        };
    };
    let version = context.expand(inputs.text_of(key).unwrap_or_default(), Target::Constant)?;
    // If several versions are listed, the last one becomes the default.
    if let Some(node) = inputs.get(key).filter(|_| version.trim().contains('\n')) {
        context.gap(node, codes::INIT_IMAGE, "only the last of these versions is installed");
    }
    let mut version = version.trim().lines().last().unwrap_or_default().trim().to_owned();
    // The name of the branch selects the toolchain, unless it is `master`, `v1` or a commit.
    if name == "dtolnay/rust-toolchain"
        && version.is_empty()
        && !["master", "v1"].contains(&reference)
        && reference.len() < 40
    {
        reference.clone_into(&mut version);
    }
    if name == PNPM_SETUP {
        version = pnpm_runtime(context, &version)?;
    } else if version.is_empty() || version.starts_with('.') {
        version = version_from_file(context, language, inputs.text_of(&format!("{key}-file")));
    }
    // No official image contains a free-threaded Python, so uv downloads it.
    let free_threaded = version.trim_end_matches("-dev").strip_suffix('t').filter(|series| {
        language == Language::Python && versions::truncate(series, 3).as_deref() == Some(series)
    });
    let Some(image) = select_image(language, free_threaded.map_or(&version, |_| "")) else {
        return Err(Omission::Job(format!("there is no official image for {key} {version}")));
    };
    let major = versions::numbers(&version).into_iter().find(|number| *number > 1);
    if let (Language::Java, Some(major), Some(node)) = (language, major, inputs.get(key))
        && !image.ends_with(&format!("-{major}"))
    {
        context.gap(node, codes::INIT_VERSION, format!("the task uses {image} instead"));
    }
    let default_image = language.image(None);
    let toolchains = &mut context.script.toolchains;
    let mut is_replaced = false;
    match toolchains.iter_mut().find(|(other, _)| *other == language) {
        Some(entry) if !version.is_empty() => {
            is_replaced = entry.1 != image && (context.has_run_script || entry.1 != default_image);
            entry.1 = image;
        }
        Some(_) => {}
        None => toolchains.push((language, image)),
    }
    let is_used = context.script.own_image.is_none() && context.script.toolchains[0].0 == language;
    let node = inputs.get(key).or(inputs.get(&format!("{key}-file")));
    if let Some(node) = node.filter(|_| !is_used || is_replaced) {
        let message = format!("`{key}` is not applied exactly, because a task has only one image");
        context.gap(node, codes::INIT_IMAGE, message);
    }
    let mut commands = Vec::new();
    match language {
        Language::Rust => {
            commands = rustup_commands(context, &version, inputs)?;
            // This action turns warnings into errors by default.
            if name == "actions-rust-lang/setup-rust-toolchain" {
                let flags = context.word(inputs.text_of("rustflags").unwrap_or("-D warnings"))?;
                commands.push(format!("[ -n \"${{RUSTFLAGS+set}}\" ] || export RUSTFLAGS={flags}"));
            }
        }
        Language::Go => commands.push("export PATH=\"$(go env GOPATH)/bin:$PATH\"".to_owned()),
        Language::Python if name == "astral-sh/setup-uv" => {
            let package = pinned(context, "uv==", inputs, "version");
            commands.push(format!("pip install --quiet {package}"));
            // Otherwise, uv would prefer the version in `.python-version`.
            if let Some(text) = inputs.text_of(key) {
                commands.push(format!("export UV_PYTHON={}", context.word(text)?));
            }
            // Version 5 of the action activates an environment whenever it selects a Python version.
            if inputs.text_of("activate-environment") == Some("true")
                || reference.starts_with("v5") && inputs.has(key)
            {
                commands.extend(["uv venv --quiet", ". .venv/bin/activate"].map(str::to_owned));
            }
        }
        Language::Python => {
            if let Some(series) = free_threaded {
                commands.extend([
                    "pip install --quiet uv".to_owned(),
                    format!(
                        "uv venv --quiet --no-project --seed --python {series}t /workspace/python"
                    ),
                    "export PATH=\"/workspace/python/bin:$PATH\"".to_owned(),
                ]);
            }
        }
        Language::Node if name == PNPM_SETUP => {
            commands.extend(
                package_manager(context, "pnpm/action-setup", inputs).into_iter().flatten(),
            );
            if context.setting(inputs, "install").as_deref() != Some("false") {
                context.has_checking_action = true;
                // The project's own runtime must not replace the selected one.
                let option = if version.is_empty() { "" } else { " --no-runtime" };
                commands.push(format!("[ ! -e package.json ] || pnpm install{option}"));
            }
        }
        Language::Ruby if context.is_enabled(inputs, "bundler-cache") => {
            context.has_checking_action = true;
            commands.push(
                "[ ! -e \"${BUNDLE_GEMFILE:-Gemfile}.lock\" ] || export BUNDLE_FROZEN=true"
                    .to_owned(),
            );
            commands.push("bundle install".to_owned());
        }
        Language::Php => {
            for key in ["extensions", "tools", "ini-values"] {
                let is_needed = |node: &&Node| {
                    node.text().is_some_and(|it| !["composer", "composer:v2", "none"].contains(&it))
                };
                if let Some(node) = inputs.get(key).filter(is_needed) {
                    context.gap(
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
    Ok(Action::Setup(commands))
}

/// Returns the version of Node.js in a runtime such as `node@22`, or else that of `package.json`.
fn pnpm_runtime(context: &JobContext<'_>, runtime: &str) -> Result<String, Omission> {
    let (name, version) = runtime.split_once('@').unwrap_or((runtime, ""));
    if !["", "node"].contains(&name) {
        let reason = format!("Tenon has no image for the runtime {name}");
        return Err(Omission::gap(codes::INIT_ACTION, reason));
    }
    if !version.is_empty() {
        return Ok(version.to_owned());
    }
    let package = read_package(context.workflow.project);
    let declared = &package["devEngines"]["runtime"];
    let version = declared["version"].as_str().filter(|_| declared["name"] == "node");
    Ok(version.unwrap_or_default().to_owned())
}

/// Returns the commands that replace an action which installs a package manager.
fn package_manager(context: &mut JobContext<'_>, name: &str, inputs: &Node) -> Option<Vec<String>> {
    let mut pipx = |prefix: &str, key: &str| {
        Some(vec![format!("pipx install {}", pinned(context, prefix, inputs, key))])
    };
    let package = match name {
        "snok/install-poetry" => return pipx("poetry==", "version"),
        "abatilo/actions-poetry" => return pipx("poetry==", "poetry-version"),
        "pdm-project/setup-pdm" => return pipx("pdm==", "version"),
        "pnpm/action-setup" => match context.setting(inputs, "version") {
            Some(version) => format!("pnpm@{version}"),
            None => package_manager_package(context.workflow.project, "pnpm"),
        },
        "oven-sh/setup-bun" => pinned(context, "bun@", inputs, "bun-version"),
        _ => return None,
    };
    let mut commands = vec![USE_NPM_TOOLS.to_owned(), install_npm_tool(&package)];
    if inputs.get("run_install").is_some_and(|node| node.text() != Some("false")) {
        context.has_checking_action = true;
        commands.push("pnpm install".to_owned());
    }
    Some(commands)
}

/// Appends the version in the input `key` to a prefix such as `uv==`. Without a version, returns
/// only the name of the package. A range of versions is a gap.
fn pinned(context: &mut JobContext<'_>, prefix: &str, inputs: &Node, key: &str) -> String {
    let version =
        context.setting(inputs, key).filter(|version| !["", "latest"].contains(&version.as_str()));
    match (version, inputs.get(key)) {
        (Some(version), _) if version.chars().all(|c| c.is_ascii_digit() || c == '.') => {
            return format!("{prefix}{version}");
        }
        (Some(_), Some(node)) => {
            context.gap(node, codes::INIT_VERSION, "the newest version is installed instead");
        }
        _ => {}
    }
    prefix.trim_end_matches(['=', '@']).to_owned()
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
