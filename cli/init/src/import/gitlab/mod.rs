//! Translates the jobs of a GitLab CI file.

mod artifacts;
mod config;
mod rules;
mod variables;

use std::rc::Rc;

use tenon_tekton::budget::Budget;

use super::MAX_COMBINATIONS;
use super::jobs::{Job, Variant, to_param};
use super::limits::{charge_job, limit_note};
use super::script::{JobScript, PROJECT_DIRECTORY, checksum_suffix, path_pattern};
use super::services::{add_sidecar, host_aliases};
use super::yaml::Node;
use crate::deployment::{find_deployment_command, is_deployment_name};
use crate::pipeline::{EnvValue, Sidecar, to_name};
use crate::project::{Project, is_inside};
use crate::{Note, codes, shell};
use config::Config;
use variables::{Combination, Variables, replace_references, to_shell_word};

const DEFAULT_STAGES: [&str; 3] = ["build", "test", "deploy"];
/// GitLab job keywords that cannot be translated, although ignoring them can change the result.
const IGNORED_KEYS: [&str; 5] = ["secrets", "id_tokens", "hooks", "resource_group", "start_in"];
/// Words in a variable name that suggest that it is a secret from the GitLab project settings.
const SECRET_WORDS: [&str; 6] = ["TOKEN", "PASSWORD", "PASS", "SECRET", "KEY", "CREDENTIALS"];

pub fn translate(
    project: &Project<'_>,
    root: Node,
    notes: &mut Vec<Note>,
) -> Result<Vec<Job>, Note> {
    let mut config = Config::load(project, root, notes)?;
    let nodes = config.jobs(notes)?;
    let mut stages = config.root.texts_of("stages");
    if stages.is_empty() {
        stages.extend(DEFAULT_STAGES);
    }
    let stage_of = |job: &Node| match job.text_of("stage").unwrap_or("test") {
        ".pre" => 0,
        name => 1 + stages.iter().position(|stage| *stage == name).unwrap_or(stages.len()),
    };
    let budget = &project.budget;
    let job_stages: Vec<usize> = nodes.iter().map(|(_, node)| stage_of(node)).collect();
    let mut jobs = Vec::new();
    for ((id, node), stage) in nodes.iter().zip(&job_stages) {
        let exceeded = |exceeded| limit_note(exceeded, &node.location);
        charge_job(job_size(id, node, &config.root), budget).map_err(exceeded)?;
        let mut job = Job { id: id.clone(), location: node.location.clone(), ..Job::default() };
        if !node.has("needs") {
            let earlier = nodes.iter().zip(&job_stages).filter(|(_, other)| *other < stage);
            job.after = earlier.map(|((id, _), _)| id.clone()).collect();
            budget.charge(&job.after).map_err(exceeded)?;
        }
        let mut sources = job.after.clone();
        for need in node.items_of("needs") {
            let name = need.text().or(need.text_of("job")).unwrap_or_default();
            // A job that needs one instance, such as `build: [arm]`, waits for all instances.
            let name = name.split(": [").next().unwrap_or_default().to_owned();
            sources.extend((need.text_of("artifacts") != Some("false")).then(|| name.clone()));
            if need.text_of("optional") == Some("true") { &mut job.after } else { &mut job.needs }
                .push(name);
        }
        if node.has("dependencies") {
            sources = node
                .texts_of("dependencies")
                .into_iter()
                .filter_map(|it| it.split(": [").next())
                .map(str::to_owned)
                .collect();
        }
        sources.retain(|name| {
            nodes.iter().any(|(id, other)| id == name && !artifact_paths(other).is_empty())
        });
        if let Err(reason) = add_variants(&mut job, node, &config.root, &sources, notes, budget) {
            job.variants.clear();
            notes.push(
                node.location
                    .note(codes::INIT_JOB, format!("job {id} is omitted, because {reason}")),
            );
        }
        jobs.push(job);
    }
    Ok(jobs)
}

/// Returns the size of the values from which a job is translated, in bytes.
fn job_size(id: &str, job: &Node, root: &Node) -> usize {
    id.len() + job.size() + root.get("variables").map_or(0, Node::size)
}

fn artifact_paths(job: &Node) -> Vec<&Node> {
    job.get("artifacts").map(|it| it.items_of("paths")).unwrap_or_default()
}

/// Returns the commands in a field such as `script`.
fn commands(job: &Node, keys: &[&str]) -> String {
    let lines = keys.iter().flat_map(|key| job.texts_of(key));
    lines.map(str::trim_end).collect::<Vec<_>>().join("\n")
}

/// Translates each parallel or matrix instance of a GitLab job. `sources` are the jobs whose
/// artifacts it receives.
fn add_variants(
    job: &mut Job,
    node: &Node,
    root: &Node,
    sources: &[String],
    notes: &mut Vec<Note>,
    budget: &Rc<Budget>,
) -> Result<(), String> {
    let mut variables = Variables::new(budget);
    let global =
        root.entries_of("variables").iter().filter(|it| config::inherits(node, "variables", &it.0));
    global.chain(node.entries_of("variables")).for_each(|entry| variables.add(entry));
    let rule = rules::find_active_rule(node, &variables.to_map(), budget);
    job.disabled = deployment_reason(&job.id, node, &variables).or(rule.err().map(str::to_owned));
    let rule = rule.unwrap_or(node);
    rule.entries_of("variables").iter().for_each(|entry| variables.add(entry));
    check_supported(node)?;
    let combinations = variables::combinations(node, budget)
        .ok_or_else(|| format!("`parallel` must result in 1 to {MAX_COMBINATIONS} jobs"))?;
    let size = job_size(&job.id, node, root);
    for (index, combination) in combinations.iter().enumerate() {
        // The caller has charged the first instance.
        let charged = charge_job(if index == 0 { 0 } else { size }, budget)
            .and_then(|()| budget.charge(&sources));
        charged.map_err(|exceeded| exceeded.to_string())?;
        let mut script = JobScript::default();
        let own = create_variables(job, node, &variables, combination, &mut script);
        job.disabled =
            job.disabled.take().or_else(|| deployment_reason(&job.id, node, &own.constants));
        set_image(node, &own.constants, &mut script)?;
        own.with_params.apply(&mut script);
        add_services(node, &own.with_params, &mut script, notes, budget);
        let instance = instance_id(combination);
        add_commands(node, &artifact_name(&job.id, &instance), sources, &mut script, notes);
        artifacts::declare(&job.id, node, &own.with_params, &mut script.task, notes);
        add_secrets(&mut script);
        let task = &mut script.task;
        task.may_fail =
            rule.text_of("allow_failure").or(node.text_of("allow_failure")) == Some("true");
        let retries = node
            .get("retry")
            .and_then(|it| it.text().or(it.text_of("max").filter(|_| !it.has("when"))));
        task.retries = retries.and_then(|it| it.parse().ok()).unwrap_or(0).min(2);
        task.timeout_minutes = node.text_of("timeout").and_then(parse_minutes);
        let (task, params) = script.into_task(&node.location, notes);
        let values = combination.iter().map(|(_, value)| value.clone()).collect();
        job.variants.push(Variant { values, params, task });
    }
    note_ignored_fields(node, rule, notes);
    Ok(())
}

/// Checks whether a GitLab job can be converted to a task. The error is the reason why not.
fn check_supported(job: &Node) -> Result<(), &'static str> {
    let tags = job.texts_of("tags").join(" ").to_lowercase();
    let lines = ["before_script", "script", "after_script"].map(|key| job.items_of(key)).concat();
    if job.has("trigger") {
        Err("it starts another pipeline")
    } else if job.items_of("script").is_empty() {
        Err("it has no script")
    } else if lines.iter().any(|line| line.text().is_none()) {
        Err("a line of its script is not a string; a line that contains `: ` needs quotes")
    } else if lines.iter().filter_map(|line| line.text()).any(|line| line.contains("$[[")) {
        Err("its script uses the inputs of a component")
    } else if ["windows", "win32", "win64", "macos", "osx"].iter().any(|it| tags.contains(it)) {
        Err("it needs Windows or macOS")
    } else {
        Ok(())
    }
}

fn note_ignored_fields(job: &Node, rule: &Node, notes: &mut Vec<Note>) {
    let artifacts = job.get("artifacts");
    let nested = [
        ("untracked", artifacts.and_then(|it| it.get("untracked"))),
        ("dotenv", artifacts.and_then(|it| it.get("reports")?.get("dotenv"))),
        ("exit_codes", job.get("allow_failure").and_then(|it| it.get("exit_codes"))),
        ("changes", rule.get("changes")),
        ("exists", rule.get("exists")),
        ("when: always", job.get("when").filter(|it| it.text() == Some("always"))),
    ];
    for (key, node) in IGNORED_KEYS.map(|key| (key, job.get(key))).into_iter().chain(nested) {
        notes.extend(
            node.map(|it| it.location.note(codes::INIT_FIELD, format!("`{key}` is ignored"))),
        );
    }
}

fn deployment_reason(id: &str, job: &Node, variables: &Variables) -> Option<String> {
    if ["environment", "release", "pages"].iter().any(|key| job.has(key)) || id == "pages" {
        return Some("it deploys to an environment, or creates a release or a site".to_owned());
    }
    if is_deployment_name(id) || job.text_of("stage").is_some_and(is_deployment_name) {
        return Some("its name or stage suggests that it deploys or publishes".to_owned());
    }
    let script = variables.expand(&commands(job, &["before_script", "script", "after_script"]));
    Some(format!("`{}` may deploy or publish", find_deployment_command(&script)?))
}

/// The variables of one instance of a job.
struct InstanceVariables {
    constants: Variables,
    /// The job instance's variables, with matrix values replaced by references to Tekton params.
    with_params: Variables,
}

fn create_variables(
    job: &Job,
    node: &Node,
    shared: &Variables,
    combination: &Combination,
    script: &mut JobScript,
) -> InstanceVariables {
    let mut constants = shared.clone();
    let values: Vec<&str> = shared.to_map().into_values().collect();
    let text = values.join(" ") + &commands(node, &["before_script", "script", "after_script"]);
    let stage = node.text_of("stage").unwrap_or("test");
    for (name, value) in [("CI_JOB_NAME", job.id.as_str()), ("CI_JOB_STAGE", stage)] {
        if shell::variables(&text).any(|it| it == name) {
            constants.set(name, value);
        }
    }
    let mut with_params = constants.clone();
    for (name, value) in combination {
        constants.set(name, value);
        with_params.set(name, &to_param(name, value, &mut script.params));
    }
    InstanceVariables { constants, with_params }
}

fn set_image(job: &Node, variables: &Variables, script: &mut JobScript) -> Result<(), String> {
    let name = job.get("image").and_then(|it| it.text().or(it.text_of("name")));
    let image = name.map(|name| variables.expand(name)).filter(|image| !image.is_empty());
    if let Some(image) = image.as_ref().filter(|image| image.contains('$')) {
        return Err(format!("its image {image} contains a variable that only GitLab defines"));
    }
    script.own_image = image;
    let needs_files = variables.to_map().get("GIT_STRATEGY").is_none_or(|it| *it != "none");
    script.checkout = needs_files.then(|| ".".to_owned());
    Ok(())
}

fn add_services(
    job: &Node,
    variables: &Variables,
    script: &mut JobScript,
    notes: &mut Vec<Note>,
    budget: &Budget,
) {
    let mut hosts = Vec::new();
    for service in job.items_of("services").into_iter().take_while(|_| !budget.is_exceeded()) {
        let image =
            variables.expand(service.text().or(service.text_of("name")).unwrap_or_default());
        if image.is_empty() || image.contains("dind") || image.contains('$') {
            let message = format!(
                "the service {image} is omitted, because it needs privileges or a variable that only GitLab defines"
            );
            notes.push(service.location.note(codes::INIT_SERVICE, message));
            continue;
        }
        let repository =
            script.resolve(&image).split([':', '@']).next().unwrap_or_default().replace('/', "-");
        let aliases = service.text_of("alias").unwrap_or_default().split([',', ' ']);
        let aliases: Vec<&str> =
            aliases.filter(|it| !it.is_empty()).chain([repository.as_str()]).collect();
        hosts.extend(aliases.iter().map(|it| (*it).to_owned()));
        let mut env = variables.clone();
        service.entries_of("variables").iter().for_each(|entry| env.add(entry));
        let words = |key| service.texts_of(key).into_iter().map(str::to_owned).collect();
        let (name, env) = (aliases[0].to_owned(), env.to_env());
        let sidecar = Sidecar {
            name,
            image,
            command: words("entrypoint"),
            args: words("command"),
            env,
            probe: None,
        };
        add_sidecar(&mut script.task, sidecar);
    }
    if !hosts.is_empty() {
        script.push(host_aliases(&hosts));
    }
}

/// Returns shell code that identifies a job instance by its matrix variables.
fn instance_id(combination: &Combination) -> String {
    let names =
        combination.iter().map(|(name, _)| name).filter(|name| shell::is_variable_name(name));
    let values: Vec<String> = names.map(|name| format!("${name}")).collect();
    match values.is_empty() {
        true => "all".to_owned(),
        false => format!("$(echo \"{}\" | md5sum | cut -c 1-8)", values.join(" ")),
    }
}

/// Returns the name of the directory with the artifacts of one instance of a job.
fn artifact_name(job_id: &str, instance: &str) -> String {
    format!("{}.{instance}", to_name(job_id, "job"))
}

fn add_commands(
    job: &Node,
    artifact: &str,
    sources: &[String],
    script: &mut JobScript,
    notes: &mut Vec<Note>,
) {
    let mut epilogue = Vec::new();
    for cache in job.items_of("cache").into_iter().filter(|it| it.has("paths")) {
        let key =
            cache.get("key").and_then(|it| it.text().or(it.text_of("prefix"))).unwrap_or("default");
        let mut key = to_shell_word(key);
        let hashed = cache.get("key").map(|key| key.texts_of("files")).unwrap_or_default();
        // With `fallback_keys`, the job accepts files that were saved for another checksum.
        if !hashed.is_empty() && !cache.has("fallback_keys") {
            key.push_str(&checksum_suffix(&hashed));
        }
        let pattern =
            |path: &str| replace_references(path, path_pattern, |name| format!("\"${name}\""));
        let paths: Vec<String> = cache.texts_of("paths").into_iter().map(pattern).collect();
        let policy = cache.text_of("policy");
        script.lines.extend((policy != Some("push")).then(|| format!("restore_cache {key}")));
        epilogue.extend(
            (policy != Some("pull")).then(|| format!("save_cache {key} {}", paths.join(" "))),
        );
    }
    for source in sources {
        script.push(format!("download_artifact '{}' .", artifact_name(source, "*")));
    }
    let mut patterns = Vec::new();
    for node in artifact_paths(job) {
        let path = node.text().unwrap_or_default();
        let path = ["$CI_PROJECT_DIR/", "${CI_PROJECT_DIR}/"]
            .iter()
            .find_map(|it| path.strip_prefix(it))
            .unwrap_or(path);
        match is_inside(path) {
            true => patterns.push(to_shell_word(path)),
            false => notes.push(node.location.note(
                codes::INIT_FIELD,
                "the artifact is ignored, because it is outside of the project",
            )),
        }
    }
    if !patterns.is_empty() {
        epilogue.push(format!("upload_artifact {artifact} . {}", patterns.join(" ")));
    }
    let main = commands(job, &["before_script", "script"]);
    let after = commands(job, &["after_script"]);
    script.push("if (set -o pipefail) 2>/dev/null; then set -o pipefail; fi\n");
    if after.is_empty() && epilogue.is_empty() {
        return script.push(main);
    }
    // The subshell keeps `cd` and `exit` in the script from affecting the commands after it.
    script.push(format!("set +e\n(\nset -e\n{main}\n)\n_status=$?"));
    if !after.is_empty() {
        script.push(format!("\n# after_script\n(\nset -e\n{after}\n)"));
    }
    script.push(format!("\n[ $_status = 0 ] || exit $_status\nset -e; cd {PROJECT_DIRECTORY}"));
    script.lines.extend(epilogue);
}

/// Binds variables to the Secret `ci` if their names look like secrets and the job uses them
/// without defining them.
fn add_secrets(script: &mut JobScript) {
    let text = script.lines.join("\n");
    for name in shell::variables(&text) {
        let is_secret = name.split('_').any(|word| SECRET_WORDS.contains(&word));
        if is_secret && !name.starts_with("CI_") && !text.contains(&format!("{name}=")) {
            script.task.set_default_env(name, EnvValue::Secret(name.to_owned()));
        }
    }
}

/// Converts a duration such as `1h 30m` or `3 hours` to minutes, rounded up.
fn parse_minutes(text: &str) -> Option<u32> {
    let mut seconds = 0u32;
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (number, after) =
            rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
        let factor = match after.trim_start().chars().next() {
            Some('d') => 86_400,
            Some('h') => 3600,
            Some('m') => 60,
            Some('s') | None => 1,
            Some(_) => return None,
        };
        seconds = seconds.checked_add(number.parse::<u32>().ok()?.checked_mul(factor)?)?;
        rest = after.trim_start_matches(|c: char| !c.is_ascii_digit());
    }
    Some(seconds.div_ceil(60)).filter(|minutes| *minutes > 0)
}
