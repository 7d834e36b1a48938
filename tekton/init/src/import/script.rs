//! Completes the task of a translated job: selects its image, and adds the variables and programs that
//! the job expects from its CI system. The steps call the functions of the agent's job shell.

use std::collections::BTreeSet;

use super::jobs::to_param;
use super::limits::charge_script;
use super::predefined::{Predefined, follows_event};
use super::yaml::Node;
use super::{caches, exchange, runner_tools, unknown_variables};
use crate::pipeline::{EnvValue, Params, RUN_ID, SOURCE, Sidecar, Step, Task, param_reference};
use crate::project::Project;
use crate::render::{has_placeholder, has_tekton_variable};
use crate::shell;
use crate::toolchain::{
    COMPOSER_DIRECTORY, GENERAL_IMAGE, Language, composer_step, gradle_image, install_if_missing,
    install_missing_programs,
};
use crate::triggers::{EVENT_PARAMS, VARIABLES_PARAM};
use crate::{Note, codes};

/// The directory in which a job runs. It is not shared with other tasks.
pub const PROJECT_DIRECTORY: &str = "/workspace/project";
/// The name of the step that sets the variables and installs the tools of a job.
const PREPARE_STEP: &str = "prepare";
/// The names of the steps that a task can have in addition to those of its job.
const RESERVED_STEPS: [&str; 4] = [PREPARE_STEP, "get-composer", "name-services", "not-imported"];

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
    /// True if the checkout can contain files from Git LFS.
    pub has_lfs_files: bool,
    /// The directories of the project that should be kept between runs.
    pub linked_directories: BTreeSet<&'static str>,
    pub predefined: Predefined,
    /// The position of this combination in the job's matrix, counted from 0.
    pub instance: usize,
    /// The commands that run before the job's own steps, and can set variables for them.
    pub lines: Vec<String>,
    pub steps: Vec<Step>,
}

impl JobScript {
    pub fn push(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    /// Adds a step of the job. If its name is in use, a number is appended.
    pub fn add_step(&mut self, mut step: Step) {
        let is_used = |name: &str| {
            RESERVED_STEPS.contains(&name) || self.steps.iter().any(|other| other.name == name)
        };
        let base = step.name.clone();
        let mut number = 1_usize;
        while is_used(&step.name) {
            // After the second step with a name, the position avoids a long search.
            number = if number == 1 { 2 } else { number.max(self.steps.len()) + 1 };
            step.name = format!("{base}-{number}");
        }
        // CI systems treat this line as a comment, but in Tekton it would select the interpreter.
        let prefix = if step.script.trim_start().starts_with("#!") { "# " } else { "" };
        step.script = format!("{prefix}{}", step.script.trim_start());
        if step.script.is_empty() {
            step.script.push(':');
        }
        self.steps.push(step);
    }

    /// Returns all commands of the job.
    pub fn text(&self) -> String {
        let scripts = self.lines.iter().chain(self.steps.iter().map(|step| &step.script));
        scripts.map(String::as_str).collect::<Vec<_>>().join("\n")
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
        let body = self.text();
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
        let mut head = self.predefined.export_commands(&self.task);
        if let (Some(last), Some(command)) = (head.last_mut(), self.read_event(job)) {
            last.extend(["; ", &command]);
        }
        let variables = unknown_variables::JobVariables::new(&self, &resolved);
        self.task.gaps.extend(unknown_variables::find_gaps(&variables, &resolved, job, project));
        self.task.variables = self.checkout.is_some().then_some(variables);
        let words: BTreeSet<&str> = resolved.split(|c| !shell::is_name_character(c)).collect();
        let calls_any = |names: &[&str]| names.iter().any(|name| words.contains(name));
        let writes_files = calls_any(&exchange::WRITERS);
        self.task.exchanges_files = writes_files || calls_any(&exchange::READERS);
        if self.task.exchanges_files {
            let index = self.instance.to_string();
            let instance = writes_files.then(|| to_param("job-index", &index, &mut self.params));
            head.push(exchange::setup_command(&root.location, id, instance.as_deref()));
        }
        self.task.has_clean_copy = self.checkout.is_some() || calls_any(&["check_out"]);
        // All jobs share one checkout, so a job also gets the LFS files that another one requests.
        if self.task.has_clean_copy {
            let attributes = project.text(".gitattributes");
            let is_charged = project.budget.charge_operations(attributes.len()).is_ok();
            self.has_lfs_files |= is_charged && attributes.contains("filter=lfs");
        }
        match self.checkout.as_deref() {
            Some(".") => self.task.source_path = Some(PROJECT_DIRECTORY),
            Some(path) => head.push(format!("check_out \"{SOURCE}\" {}", shell::quote(path))),
            None => {}
        }
        if self.own_image.is_none() {
            head.extend(calls_any(&["sudo"]).then(|| "provide_sudo".to_owned()));
            head.extend(self.prepare_image(&image, &languages, &resolved));
            let text = self.with_variables(&resolved);
            head.extend(runner_tools::install_commands(&text, &image));
            let mut lacking = runner_tools::find_unavailable_programs(&text);
            for program in &lacking {
                let message = format!("the job needs `{program}`, which the image {image} lacks");
                // Scripts only call Homebrew on macOS.
                let list = if program == "brew" { &mut *notes } else { &mut self.task.gaps };
                list.push(location.note(codes::INIT_IMAGE, message));
            }
            let is_lacking =
                |language: &&Language| ![Language::Node, Language::Python].contains(language);
            for language in languages.iter().skip(1).filter(is_lacking) {
                let message = format!(
                    "the job also needs `{}`, which the image {image} lacks",
                    language.programs()[0]
                );
                self.task.gaps.push(location.note(codes::INIT_IMAGE, message));
                lacking.extend(language.programs().iter().map(|program| (*program).to_owned()));
            }
            lacking.extend(shell::runs(&resolved, &["docker"]).then(|| "docker".to_owned()));
            head.extend(runner_tools::fail_if_not_found(&lacking, location));
        }
        head.extend(caches::prepare(&mut self, project, &languages, &resolved));
        if shell::runs(&resolved, &["docker", "docker-compose"]) {
            let message = "the job runs `docker`, but steps have no Docker daemon";
            self.task.gaps.push(location.note(codes::INIT_DOCKER, message));
        }
        if has_tekton_variable(&resolved) {
            let message = "the script contains text that Tekton would replace, such as `$(params.x)`; a space is inserted after `$(`";
            notes.push(location.note(codes::INIT_TEXT, message));
        }
        if has_placeholder(&resolved) || self.task.sidecars.iter().any(Sidecar::has_placeholder) {
            let message = "a service or an input of an action contains double braces, which Tenon may replace as a placeholder";
            self.task.gaps.push(location.note(codes::INIT_TEXT, message));
        }
        head.append(&mut self.lines);
        self.task.steps.push(Step::new(PREPARE_STEP, &head));
        self.task.steps.append(&mut self.steps);
        self.task.is_job = true;
        let working_dir = PROJECT_DIRECTORY.to_owned();
        (Task { image, working_dir, is_source_read_only: true, ..self.task }, self.params)
    }

    /// Passes the event to the task, and returns the command that sets the predefined variables from
    /// it. Outsiders choose some of its values, so they only reach steps as environment variables.
    fn read_event(&mut self, job: &Node) -> Option<String> {
        let command = self.predefined.event_reader?;
        let is_replaced = |name: &str| {
            let mut params = EVENT_PARAMS.iter().map(|(param, _)| shell::to_variable_name(param));
            let is_own = self.predefined.prefixes.iter().any(|prefix| name.starts_with(prefix));
            is_own && follows_event(name) || params.any(|param| param.to_ascii_uppercase() == name)
        };
        for (name, _) in self.task.env.iter().filter(|(name, _)| is_replaced(name)) {
            let message = format!("{name} is replaced with a value of the event");
            self.task.gaps.push(job.location.note(codes::INIT_EVENT, message));
        }
        let mut params = vec![VARIABLES_PARAM];
        // Users can try such a job with `-p trigger-event=push`.
        if shell::variables(&self.text()).any(follows_event) {
            params.extend(["trigger-event", "trigger-target-branch"]);
        }
        let to_variable = |name: &str| {
            (shell::to_variable_name(name).to_ascii_uppercase(), EnvValue::Param(name.to_owned()))
        };
        // These variables come first, because `$(NAME)` in a value expands to an earlier variable.
        let mut env: Vec<_> = params.into_iter().map(to_variable).collect();
        env.append(&mut self.task.env);
        self.task.env = env;
        Some(command.to_owned())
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
            commands.push("prepare_apt".to_owned());
        }
        commands.extend(install_missing_programs(script, image));
        if self.has_lfs_files || script.contains("git lfs") {
            let warning = "echo 'Without git-lfs, Git reports LFS files as changed.' >&2";
            commands.push(format!("{} || {warning}", install_if_missing("git-lfs", "git-lfs")));
        }
        if languages.contains(&Language::Python) {
            let create = "use_virtual_environment";
            if languages[0] == Language::Python {
                // Without containers, the Python installation is read-only.
                commands.push(format!("[ -w /usr ] || {create}"));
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
