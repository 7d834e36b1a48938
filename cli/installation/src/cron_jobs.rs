//! Converts CronJobs to schedules and retention rules.

use crate::addresses::ListenerAddress;
use crate::category::Category;
use crate::command_line::{CommandLine, name_or};
use crate::http_request::{self, COMPUTED_VALUES_NOTE, HttpRequest};
use crate::objects::{Installation, Object, items, text};
use crate::report::Finding;
use crate::shell::{self, ShellCommand};

/// A job that only starts a run ends at once, so its `concurrencyPolicy` never limits the runs.
const ALLOW_OVERLAP: &str = "allow";

/// A CronJob and the purpose of its commands.
pub struct CronJob<'a> {
    object: &'a Object,
    /// The requests that the job sends to listeners.
    requests: Vec<(ListenerAddress, HttpRequest)>,
    commands: Vec<ShellCommand>,
}

pub fn read(installation: &Installation) -> Vec<CronJob<'_>> {
    let has_patches = installation.of_category(Category::Kustomization).next().is_some();
    let jobs = installation.of_category(Category::CronJob).filter_map(|object| {
        let pod = &object.json["spec"]["jobTemplate"]["spec"]["template"]["spec"];
        // A patch for Kustomize is only a part of a CronJob.
        if has_patches && pod["containers"][0]["image"].is_null() {
            return None;
        }
        let containers = items(&pod["initContainers"]).iter().chain(items(&pod["containers"]));
        let commands: Vec<_> = containers.flat_map(shell::container_commands).collect();
        let requests = http_request::find(&commands).into_iter().filter_map(|request| {
            let namespace = object.namespace.as_deref();
            let mut hosts = request.hosts.iter();
            let listener =
                hosts.find_map(|host| ListenerAddress::parse(host, namespace, installation));
            Some((listener?, request))
        });
        Some(CronJob { object, requests: requests.collect(), commands })
    });
    jobs.collect()
}

impl CronJob<'_> {
    /// Returns the names of the listeners that the job calls.
    pub fn listeners(&self) -> impl Iterator<Item = &str> {
        self.requests.iter().map(|(listener, _)| listener.name.as_str())
    }

    pub fn step(&self, installation: &Installation) -> Finding {
        let step = if !self.requests.is_empty() {
            self.listener_step(installation)
        } else if let Some(start) = self.commands.iter().find(|command| starts_run(command)) {
            let params =
                option_values(start, &["-p", "--param"]).filter(|_| start.program() == "tkn");
            let message = "This CronJob creates runs or other objects. If it starts a run, write \
                           the run and its Pipeline to a file, and add a schedule.";
            let params: Vec<&str> = params.collect();
            let is_computed = params.iter().any(|param| param.contains('$'));
            self.file_step(message, ALLOW_OVERLAP, &params)
                .details(is_computed.then(|| COMPUTED_VALUES_NOTE.to_owned()))
        } else if let Some(delete) = self.commands.iter().find(|command| deletes_runs(command)) {
            self.retention_step(delete)
        } else {
            let message = "Tenon does not run CronJobs. Leave this one on Kubernetes, or write its \
                           container as the step of a TaskRun, and add a schedule.";
            let overlap = match text(&self.object.json["spec"]["concurrencyPolicy"]) {
                Some("Forbid") => "skip",
                Some("Replace") => "replace",
                _ => ALLOW_OVERLAP,
            };
            self.file_step(message, overlap, &[])
        };
        step.about([self.object])
    }

    fn listener_step(&self, installation: &Installation) -> Finding {
        let message = "Replace this CronJob with a schedule that posts to its listener.";
        let mut step = Finding::new("cron-job", message).details(self.schedule_note());
        for (index, (listener, request)) in self.requests.iter().enumerate() {
            let name = match index {
                0 => self.object.name.clone(),
                _ => format!("{}-{}", self.object.name, index + 1),
            };
            let namespace = listener.namespace.as_deref();
            let add = self
                .add_command(&name, namespace, ALLOW_OVERLAP)
                .option("--listener", name_or(&listener.name, "LISTENER"))
                .option("--body", &request.body)
                .options("-H", &request.headers);
            let is_missing =
                installation.find("EventListener", &listener.name, namespace).is_none();
            step = step
                .details(
                    is_missing
                        .then(|| format!("The listener {} is not in the files.", listener.name)),
                )
                .details(request.notes.iter().cloned())
                .commands([add])
                .commands(self.pause_command(&name, namespace));
        }
        step
    }

    fn file_step(&self, message: &str, overlap: &str, params: &[&str]) -> Finding {
        let (name, namespace) = (&self.object.name, self.object.namespace.as_deref());
        let add =
            self.add_command(name, namespace, overlap).code("-f RUN_FILE").options("-p", params);
        Finding::new("cron-job", message)
            .details(self.schedule_note())
            .commands([add])
            .commands(self.pause_command(name, namespace))
    }

    fn retention_step(&self, delete: &ShellCommand) -> Finding {
        let number = |flag| option_values(delete, flag).find_map(|value| value.parse::<u32>().ok());
        let limit = match (number(&["--keep"]), number(&["--keep-since"])) {
            (Some(count), _) => format!("keep: {count}"),
            (None, Some(minutes)) => format!("keepFor: {minutes}m"),
            (None, None) => "keep: NUMBER".to_owned(),
        };
        let namespace = option_values(delete, &["-n", "--namespace"]).next();
        let namespace =
            name_or(namespace.unwrap_or(self.object.namespace_or_default()), "NAMESPACE");
        let message = "This CronJob deletes old runs. Instead, add a retention rule such as this \
                       one to the list `rules` in rules.yaml.";
        Finding::new("pruning-cron-job", message)
            .details([format!("{{namespaces: [{namespace}], {limit}}}")])
            .commands([
                CommandLine::new("tenon retention show -o yaml > rules.yaml"),
                CommandLine::new("tenon retention test -f rules.yaml"),
                CommandLine::new("tenon retention set -f rules.yaml"),
            ])
    }

    /// Returns the cron expression in five fields, if there is such a form, and the time zone.
    fn schedule(&self) -> (Option<String>, Option<&str>) {
        let spec = &self.object.json["spec"];
        let schedule = text(&spec["schedule"]).unwrap_or_default().trim();
        let prefixed = schedule.strip_prefix("CRON_TZ=").or(schedule.strip_prefix("TZ="));
        let (zone, schedule) = match prefixed.and_then(|rest| rest.split_once(' ')) {
            Some((zone, schedule)) => (Some(zone), schedule.trim()),
            None => (text(&spec["timeZone"]), schedule),
        };
        let cron = match schedule {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            fields => fields,
        };
        ((cron.split_whitespace().count() == 5).then(|| cron.replace('?', "*")), zone)
    }

    fn schedule_note(&self) -> Option<String> {
        let note = "The schedule is not a cron expression with five fields. Write one for CRON.";
        self.schedule().0.is_none().then(|| note.to_owned())
    }

    fn add_command(&self, name: &str, namespace: Option<&str>, overlap: &str) -> CommandLine {
        let (cron, zone) = self.schedule();
        CommandLine::new("tenon schedules add")
            .argument(&cron.unwrap_or_default(), "CRON")
            .option("--name", name_or(name, "NAME"))
            .namespace(namespace)
            .options("--zone", zone)
            .option("--overlap", overlap)
    }

    fn pause_command(&self, name: &str, namespace: Option<&str>) -> Option<CommandLine> {
        let is_suspended = self.object.json["spec"]["suspend"] == true;
        is_suspended
            .then(|| CommandLine::new("tenon schedules pause").name(name).namespace(namespace))
    }
}

fn starts_run(command: &ShellCommand) -> bool {
    let has = |wanted| command.arguments().any(|word| word == wanted);
    match command.program() {
        "tkn" => has("start"),
        "kubectl" | "oc" => (has("create") || has("apply")) && (has("-f") || has("--filename")),
        _ => false,
    }
}

fn deletes_runs(command: &ShellCommand) -> bool {
    let is_run_kind = |word: &str| {
        let mut kinds = word.split([',', '.', '/']).map(|kind| kind.trim_end_matches('s'));
        kinds.any(|kind| matches!(kind, "pipelinerun" | "taskrun" | "pr" | "tr"))
    };
    matches!(command.program(), "tkn" | "kubectl" | "oc")
        && command.arguments().any(|word| matches!(word, "delete" | "rm"))
        && command.arguments().any(is_run_kind)
}

/// Returns the values of an option, which is written as `--flag VALUE` or `--flag=VALUE`.
fn option_values<'a>(
    command: &'a ShellCommand,
    flags: &'static [&'static str],
) -> impl Iterator<Item = &'a str> {
    let following = command.arguments().skip(1).map(Some).chain([None]);
    command.arguments().zip(following).filter_map(|(word, next)| match word.split_once('=') {
        Some((flag, value)) => flags.contains(&flag).then_some(value),
        None => next.filter(|_| flags.contains(&word)),
    })
}
