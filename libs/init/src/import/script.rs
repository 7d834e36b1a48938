//! Completes the task of a translated job: selects its image, and adds the variables, functions and
//! programs that the job expects from its CI system.

use std::collections::BTreeSet;

use super::jobs::to_param;
use super::limits::charge_script;
use super::predefined::Predefined;
use super::yaml::Node;
use super::{caches, exchange, runner_tools, unknown_variables};
use crate::pipeline::{EnvValue, Params, RUN_ID, SOURCE, Sidecar, Step, Task, param_reference};
use crate::project::Project;
use crate::render::{has_placeholder, has_tekton_variable};
use crate::shell::{self, function_text};
use crate::toolchain::{
    COMPOSER_DIRECTORY, GENERAL_IMAGE, Language, composer_step, gradle_image, install_if_missing,
    install_missing_programs, remove_installed_maven_packages, reuse_npm_packages,
};
use crate::triggers::EVENT_PARAMS;
use crate::{Note, codes};

/// The directory in which a job runs. It is not shared with other tasks.
pub const PROJECT_DIRECTORY: &str = "/workspace/project";
/// The official images that contain Bash, except for their Alpine variants.
const IMAGES_WITH_BASH: &str =
    "buildpack-deps debian fedora gcc golang gradle maven node php pypy python ruby rust ubuntu";
/// The definition of a shell function that replaces `sudo`.
pub const SUDO: &str = include_str!("functions/sudo.sh");
const COPY_PROJECT: &str = include_str!("functions/copy_project.sh");

/// The definitions of shell functions. A generated script includes a definition only if it calls one
/// of the names next to it.
const FUNCTIONS: [(&[&str], &str); 18] = [
    (&["check_out"], COPY_PROJECT),
    (&["check_out"], include_str!("functions/check_out.sh")),
    (
        &["upload_artifact", "save_artifacts", "save_dotenv"],
        include_str!("functions/find_artifact_files.sh"),
    ),
    (&["end_step"], include_str!("functions/load_variables.sh")),
    (&["compare_text"], include_str!("functions/compare_text.sh")),
    (&["compare_numbers"], include_str!("functions/compare_numbers.sh")),
    (&["require_plain_names"], include_str!("functions/require_plain_names.sh")),
    (&["checksum_files"], include_str!("functions/checksum_files.sh")),
    (&["pass_on_files"], include_str!("functions/pass_on_files.sh")),
    (&["receive_files"], include_str!("functions/receive_files.sh")),
    (&["upload_artifact"], include_str!("functions/upload_artifact.sh")),
    (&["download_artifact"], include_str!("functions/download_artifact.sh")),
    (&["save_output"], include_str!("functions/save_output.sh")),
    (&["read_output"], include_str!("functions/read_output.sh")),
    (&["save_artifacts"], include_str!("functions/save_artifacts.sh")),
    (&["receive_artifacts"], include_str!("functions/receive_artifacts.sh")),
    (&["save_dotenv"], include_str!("functions/save_dotenv.sh")),
    (&["load_dotenv"], include_str!("functions/load_dotenv.sh")),
];

/// The translated parts of a job, from which [`JobScript::into_task`] creates the task.
#[derive(Default)]
pub struct JobScript {
    pub task: Task,
    pub params: Params,
    /// The container image that the CI job specifies explicitly. No additional tools are installed
    /// in it.
    pub own_image: Option<String>,
    /// The languages that the job sets up, as `(language, image)` pairs. The first entry determines
    /// the task's image.
    pub toolchains: Vec<(Language, String)>,
    /// The directory to copy the project into, or `None` if the job starts without the project's
    /// files.
    pub checkout: Option<String>,
    /// The directories of the project that should be kept between runs.
    pub linked_directories: BTreeSet<&'static str>,
    pub predefined: Predefined,
    /// The position of this combination in the job's matrix, counted from 0.
    pub instance: usize,
    pub lines: Vec<String>,
}

impl JobScript {
    pub fn push(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    /// Substitutes param values for the param references in `text`.
    pub fn resolve(&self, text: &str) -> String {
        let replace = |text: String, (name, value): (&String, &String)| {
            text.replace(&param_reference(name), value)
        };
        self.params.iter().fold(text.to_owned(), replace)
    }

    /// Creates the task for a job. `root` is the content of the main CI file.
    pub fn into_task(
        mut self,
        (project, root): (&Project<'_>, &Node),
        (id, job): (&str, &Node),
        notes: &mut Vec<Note>,
    ) -> (Task, Params) {
        let location = &job.location;
        let body = self.lines.join("\n");
        // Each param is searched in all texts of the task.
        let searches = self.params.len().saturating_mul(16 * (body.len() + job.size()));
        if project.budget.charge_operations(searches).is_err() {
            return (self.task, self.params);
        }
        let resolved = self.resolve(&body);
        if charge_script(&self.with_variables(&resolved), 8, &project.budget).is_err() {
            return (self.task, self.params);
        }
        let mut languages: Vec<Language> = self.toolchains.iter().map(|(it, _)| *it).collect();
        let programs: Vec<String> =
            shell::commands(&resolved).into_iter().map(|mut it| it.swap_remove(0)).collect();
        for program in &programs {
            let used =
                Language::ALL.into_iter().find(|it| it.programs().contains(&program.as_str()));
            languages.extend(used.filter(|it| !languages.contains(it)));
        }
        let image = self.select_image(&languages, &resolved);
        let mut head = shebang(&image);
        head.extend(self.predefined.export_commands(&self.task));
        head.extend(self.read_event(job));
        let variables = unknown_variables::JobVariables::new(&self, &resolved);
        self.task.gaps.extend(unknown_variables::find_gaps(&variables, &resolved, job, project));
        self.task.variables = self.checkout.is_some().then_some(variables);
        let words: BTreeSet<&str> = resolved.split(|c| !shell::is_name_character(c)).collect();
        let calls_any = |names: &[&str]| names.iter().any(|name| words.contains(name));
        let functions = FUNCTIONS.iter().filter(|(names, _)| calls_any(names));
        head.extend(functions.map(|(_, code)| function_text(code)));
        let is_source_read_only = !calls_any(&exchange::WRITERS);
        if !is_source_read_only || calls_any(&exchange::READERS) {
            head.push(exchange::select_file(&root.location));
        }
        if !is_source_read_only {
            let instance = to_param("job-index", &self.instance.to_string(), &mut self.params);
            head.extend(exchange::create_directory(id, &instance));
        }
        let builds_crate = languages.contains(&Language::Rust) && project.has("Cargo.toml");
        let keeps_times = builds_crate && caches::leaves_sources_unchanged(&resolved);
        if let Some(directory) = &self.checkout {
            self.task.steps.push(checkout_step(directory, keeps_times));
        }
        if self.own_image.is_none() {
            head.extend(calls_any(&["sudo"]).then(|| function_text(SUDO)));
            head.extend(self.prepare_image(&image, &languages, &resolved));
            let text = self.with_variables(&resolved);
            head.extend(runner_tools::install_commands(&text, &image));
            let mut lacking = runner_tools::find_unavailable_programs(&text);
            for program in &lacking {
                let message = format!("the job needs `{program}`, which the image {image} lacks");
                notes.push(location.note(codes::INIT_IMAGE, message));
            }
            let is_lacking =
                |language: &&Language| ![Language::Node, Language::Python].contains(language);
            for language in languages.iter().skip(1).filter(is_lacking) {
                let message = format!(
                    "the job also needs `{}`, which the image {image} lacks",
                    language.programs()[0]
                );
                notes.push(location.note(codes::INIT_IMAGE, message));
                lacking.extend(language.programs().iter().map(|program| (*program).to_owned()));
            }
            lacking.extend(shell::runs(&resolved, &["docker"]).then(|| "docker".to_owned()));
            head.extend(runner_tools::fail_if_not_found(&lacking, location));
        }
        head.extend(caches::link_directories(&mut self, &resolved, builds_crate, keeps_times));
        if image.starts_with("node:") && caches::installs_npm_packages(&resolved) {
            head.push(reuse_npm_packages());
        }
        head.extend(languages.contains(&Language::Java).then(remove_installed_maven_packages));
        // rustup cannot update itself if CARGO_HOME differs from its installation directory.
        let updates_rustup = resolved.lines().any(|line| {
            line.contains("rustup")
                && (line.contains(" update") || line.contains(" install"))
                && !line.contains("--no-self-update")
        });
        languages.retain(|language| *language != Language::Rust || !updates_rustup);
        languages.iter().for_each(|language| language.configure_cache(&mut self.task, &resolved));
        if languages.contains(&Language::Rust) {
            head.push("export PATH=\"$CARGO_HOME/bin:$PATH\"".to_owned());
        }
        if shell::runs(&resolved, &["docker", "docker-compose"]) {
            let message = "the job runs `docker`, but steps have no Docker daemon";
            notes.push(location.note(codes::INIT_DOCKER, message));
        }
        if has_tekton_variable(&resolved) {
            let message = "the script contains text that Tekton would replace, such as `$(params.x)`; a space is inserted after `$(`";
            notes.push(location.note(codes::INIT_TEXT, message));
        }
        if has_placeholder(&resolved) || self.task.sidecars.iter().any(Sidecar::has_placeholder) {
            let message = "a service or an input of an action contains double braces, which Tenon may replace as a placeholder";
            self.task.gaps.push(location.note(codes::INIT_TEXT, message));
        }
        head.push(body);
        self.task.steps.push(Step::new("run", &head));
        self.task.set_default_env("CI", EnvValue::Text("true".to_owned()));
        let working_dir = PROJECT_DIRECTORY.to_owned();
        (Task { image, working_dir, is_source_read_only, ..self.task }, self.params)
    }

    /// Passes the event to the task, and returns the commands that set the predefined variables from
    /// it. Outsiders choose some of its values, so they only reach steps as environment variables.
    fn read_event(&mut self, job: &Node) -> Vec<String> {
        let Some((function, call)) = self.predefined.event_reader else { return Vec::new() };
        let words: BTreeSet<&str> = function.split(|c| !shell::is_name_character(c)).collect();
        let is_replaced = |name: &str| name.contains('_') && words.contains(name);
        for (name, _) in self.task.env.iter().filter(|(name, _)| is_replaced(name)) {
            let message = format!("{name} is replaced with a value of the event");
            self.task.gaps.push(job.location.note(codes::INIT_EVENT, message));
        }
        // These variables come first, because `$(NAME)` in a value expands to an earlier variable.
        let mut env = Vec::from(EVENT_PARAMS.map(|(name, _)| {
            (shell::to_variable_name(name).to_ascii_uppercase(), EnvValue::Param(name.to_owned()))
        }));
        env.append(&mut self.task.env);
        self.task.env = env;
        vec![function_text(function), format!("[ -z \"$TRIGGER_EVENT\" ] || {call}")]
    }

    /// Returns the script, preceded by a line `export NAME=VALUE` for each variable of the task.
    fn with_variables(&self, script: &str) -> String {
        let variables = self.task.env.iter().filter_map(|(name, value)| match value {
            EnvValue::Text(text) => Some(format!("export {name}={}\n", self.resolve(text))),
            EnvValue::Secret(_) | EnvValue::Param(_) => None,
        });
        variables.collect::<String>() + script
    }

    fn select_image(&self, languages: &[Language], script: &str) -> String {
        let image = self.toolchains.first().map(|(_, image)| image.clone());
        let image = image.or(languages.first().map(|language| language.image(None)));
        match (self.own_image.clone(), image) {
            (Some(own), _) => own,
            (None, Some(image))
                if image.starts_with("maven:") && shell::runs(script, &["gradle"]) =>
            {
                gradle_image(image.rsplit('-').next())
            }
            (None, image) => image.unwrap_or_else(|| GENERAL_IMAGE.to_owned()),
        }
    }

    /// Returns shell commands that install tools which hosted CI runners provide but the official
    /// image lacks.
    fn prepare_image(&mut self, image: &str, languages: &[Language], script: &str) -> Vec<String> {
        let mut commands = Vec::new();
        if shell::runs(script, &["apt", "apt-get"]) {
            commands.push(
                "echo 'APT::Get::Assume-Yes \"true\";' > /etc/apt/apt.conf.d/90assume-yes"
                    .to_owned(),
            );
            commands.push("apt-get update -qq".to_owned());
        }
        commands.extend(install_missing_programs(script, image));
        if languages.contains(&Language::Python) {
            let create = "python3 -m venv /workspace/venv; . /workspace/venv/bin/activate";
            if languages[0] == Language::Python {
                commands
                    .push("# Without containers, the Python installation is read-only.".to_owned());
                commands.push(format!("[ -w /usr ] || {{ {create}; }}"));
            } else {
                commands.extend([
                    install_if_missing("pip3", "python3-pip python3-venv"),
                    create.to_owned(),
                ]);
            }
            if shell::runs(script, &["pipx"]) {
                commands.push(
                    "pip install --quiet pipx; export PATH=\"$HOME/.local/bin:$PATH\"".to_owned(),
                );
            }
        }
        if languages.first() == Some(&Language::Php) {
            self.task.steps.push(composer_step());
            commands.push(format!("export PATH=\"$PATH:{COMPOSER_DIRECTORY}\""));
            commands.push(install_if_missing("unzip", "git unzip"));
        }
        commands
    }
}

/// Returns the first lines of a script. CI systems use Bash if the image has it, and `sh` otherwise.
fn shebang(image: &str) -> Vec<String> {
    let repository = image.split(':').next().unwrap_or_default();
    let has_bash =
        IMAGES_WITH_BASH.split(' ').any(|it| it == repository) && !image.contains("alpine");
    let lines: &[&str] = match has_bash {
        true => &["#!/usr/bin/env bash", "set -e"],
        false => &[
            "#!/bin/sh",
            "[ -n \"$BASH\" ] || ! command -v bash >/dev/null || exec bash \"$0\"",
            "set -e",
        ],
    };
    lines.iter().map(|line| (*line).to_owned()).collect()
}

/// Returns a step that copies the project, so that tasks do not change each other's files.
fn checkout_step(directory: &str, keeps_times: bool) -> Step {
    let mut lines = vec![function_text(COPY_PROJECT)];
    if directory != "." {
        lines.push(format!("mkdir -p {0}; cd {0}", shell::quote(directory)));
    }
    if keeps_times {
        lines.extend([
            "# Cargo trusts these times. Remove $times if you add a command that edits sources."
                .to_owned(),
            "times=$(cp --help 2>&1 | grep -o -m 1 -e --preserve= | sed 's/$/timestamps/')"
                .to_owned(),
        ]);
    }
    let option = if keeps_times { " $times" } else { "" };
    lines.push(format!("copy_project \"{SOURCE}\"{option}"));
    Step::new("checkout", &lines)
}

/// Returns the shell word that ends a cache key, so that only the current run finds the files.
pub fn run_suffix() -> String {
    format!("\"#{RUN_ID}\"")
}

/// Returns the shell word that ends a cache key, so that the key changes with the files that match
/// `patterns`. A pattern may match more files here than in the original CI system, which only
/// causes more cache misses.
pub fn checksum_suffix(patterns: &[&str]) -> String {
    let to_find_pattern = |pattern: &&str| {
        let has_unknown_syntax = pattern.starts_with(['/', '~']) || pattern.contains(['$', '{']);
        let pattern = pattern.trim_start_matches("./").trim_end_matches('/').replace("**/", "*");
        if has_unknown_syntax { "*".to_owned() } else { pattern }
    };
    let included = patterns.iter().filter(|pattern| !pattern.starts_with('!'));
    let patterns: Vec<String> = included.map(to_find_pattern).collect();
    let words: Vec<String> = patterns.iter().map(|pattern| shell::quote(pattern)).collect();
    let name = shell::escape(&patterns.join(" "));
    format!("\" {name}#$(checksum_files {})\"", words.join(" "))
}

/// Converts a path from a CI file to a shell word in which only wildcards and `~` are expanded.
pub fn path_pattern(path: &str) -> String {
    let (home, rest) = path.strip_prefix("~/").map_or(("", path), |rest| ("~/", rest));
    let parts =
        rest.split('*').map(|it| if it.is_empty() { String::new() } else { shell::quote(it) });
    format!("{home}{}", parts.collect::<Vec<_>>().join("*"))
}
