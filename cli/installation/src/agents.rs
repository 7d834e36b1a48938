//! The steps for the options, labels and sizes that agents need to take the planned tasks.

use std::collections::{BTreeMap, BTreeSet};

use tenon_tekton::pod::HostPermission;

use crate::command_line::CommandLine;
use crate::objects::{Installation, Object};
use crate::planner::PlannedTask;
use crate::plans::Plans;
use crate::report::{Finding, list_names, with_objects};
use crate::task_needs::AgentNeeds;

/// The labels that an ordinary agent sets itself.
const ORDINARY_LABELS: [(&str, &str); 2] =
    [("kubernetes.io/arch", "amd64"), ("kubernetes.io/os", "linux")];
/// The size of the smallest agent that the report assumes.
const SMALL_CPU_MILLIS: u64 = 1000;
const SMALL_MEMORY_BYTES: u64 = 1 << 30;

/// A task, and the object that contains its steps.
type Defined<'a> = (&'a Object, &'a PlannedTask);

pub fn steps(installation: &Installation, plans: &Plans<'_>) -> Vec<Finding> {
    let tasks = plans.tasks().map(|(run, task)| (run.definition_of(task, installation), task));
    let tasks: Vec<Defined<'_>> = tasks.collect();
    with_objects([options_step(&tasks), size_step(&tasks)])
}

fn describe((object, task): &Defined<'_>) -> String {
    let is_whole = object.kind == "Task" || task.is_whole_run;
    if is_whole { object.name.clone() } else { format!("{}/{}", object.name, task.name) }
}

fn options_step(tasks: &[Defined<'_>]) -> Finding {
    let mut groups = BTreeMap::<&AgentNeeds, Vec<&Defined<'_>>>::new();
    for task in tasks {
        groups.entry(&task.1.needs.agent).or_default().push(task);
    }
    let mut step = Finding::new(
        "agent-options",
        "These tasks need an agent with the following options. Add them to the agents that \
         should run the tasks. Each --allow option applies to all tasks on its agent; \
         docs/operate/security.md describes the risks.",
    );
    let (mut details, mut commands) = (Vec::new(), BTreeMap::new());
    for (needs, tasks) in groups {
        let (options, machine) = describe_agent(needs);
        let wanted: Vec<String> = options.lines(usize::MAX).into_iter().chain(machine).collect();
        if wanted.is_empty() {
            continue;
        }
        let names: BTreeSet<String> = tasks.iter().copied().map(describe).collect();
        let names = list_names(names.iter().map(String::as_str));
        details.push(format!("{names}: {}", wanted.join("; ")));
        step = step.about(tasks.iter().map(|(object, _)| *object));
        if let Some(key) = options.lines(usize::MAX).pop() {
            commands.insert(key, CommandLine::new("tenon agent").append(options));
        }
    }
    let needs = |permission| {
        tasks.iter().any(|(_, task)| task.needs.agent.permissions.contains(permission))
    };
    let alternative = needs(&HostPermission::Privileged).then(|| {
        "Image builds with Buildah also work without root on the machine: use --backend containers \
         --allow-user-namespaces instead of --allow-privileged."
            .to_owned()
    });
    step.limited_details(details).details(alternative).commands(commands.into_values())
}

/// Returns the options of an agent that meets the needs, and the conditions that no option meets.
fn describe_agent(needs: &AgentNeeds) -> (CommandLine, Vec<String>) {
    let mut options = CommandLine::default();
    if needs.has_own_users || needs.permissions.contains(&HostPermission::UserNamespaces) {
        options = options.code("--backend containers");
    }
    for permission in &needs.permissions {
        options = match permission {
            HostPermission::Privileged => options.code("--allow-privileged"),
            HostPermission::Unconfined => options.code("--allow-unconfined"),
            HostPermission::HostNetwork => options.code("--allow-host-network"),
            HostPermission::ContainerSocket => options.code("--allow-docker-socket"),
            HostPermission::UserNamespaces => options.code("--allow-user-namespaces"),
            HostPermission::Capability(name) => options.option("--allow-capability", name),
            HostPermission::HostPath(path) => options.option("--allow-host-path", path),
        };
    }
    let ordinary = ORDINARY_LABELS.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let mut labels: BTreeMap<_, _> = ordinary.iter().cloned().chain(needs.labels.clone()).collect();
    let mut conditions = Vec::new();
    let is_matched = |labels: &_| needs.affinity.iter().any(|term| term.matches("", labels));
    if let Some(term) = needs.affinity.first().filter(|_| !is_matched(&labels)) {
        for wanted in &term.match_expressions {
            let value = match wanted.operator.as_str() {
                "In" => wanted.values.first().cloned(),
                "Exists" => Some("true".to_owned()),
                _ => None,
            };
            let is_fixed = needs.labels.contains_key(&wanted.key);
            labels.extend(value.filter(|_| !is_fixed).map(|value| (wanted.key.clone(), value)));
        }
        conditions.extend((!is_matched(&labels)).then(|| format!("the node affinity {term}")));
    }
    for label in labels.into_iter().filter(|label| !ordinary.contains(label)) {
        let (key, value) = label;
        if ordinary.iter().any(|(own, _)| *own == key) || key.starts_with("tenon.dev/backend-") {
            conditions.push(format!("a machine with {key}={value}"));
        } else {
            options = options.option("--label", &format!("{key}={value}"));
        }
    }
    (options, conditions)
}

fn size_step(tasks: &[Defined<'_>]) -> Finding {
    let mut step = Finding::new(
        "agent-size",
        "A task waits until an agent is large enough for the requests of all its steps together. \
         These tasks request the most.",
    );
    let most_cpu = tasks.iter().max_by_key(|(_, task)| task.needs.requests.cpu_millis);
    if let Some(found) =
        most_cpu.filter(|(_, task)| task.needs.requests.cpu_millis > SMALL_CPU_MILLIS)
    {
        let cpus = found.1.needs.requests.cpu_millis.div_ceil(1000);
        step = step.about([found.0]).details([format!("{}: {cpus} CPUs", describe(found))]);
    }
    let most_memory = tasks.iter().max_by_key(|(_, task)| task.needs.requests.memory_bytes);
    if let Some(found) =
        most_memory.filter(|(_, task)| task.needs.requests.memory_bytes > SMALL_MEMORY_BYTES)
    {
        let size = found.1.needs.requests.memory_bytes.div_ceil(1 << 20);
        step =
            step.about([found.0]).details([format!("{}: {size} MiB of memory", describe(found))]);
    }
    step
}
