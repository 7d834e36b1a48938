//! The columns that `kubectl get` shows for each kind.

use jiff::Timestamp;
use serde_json::Value;

use super::age::age;
use crate::derived::{list, text};

/// A column of a table.
#[derive(Clone, Copy, Debug)]
pub struct TableColumn {
    /// The heading of the column.
    pub name: &'static str,
    /// The type of the values in OpenAPI, for example `string` or `integer`.
    pub r#type: &'static str,
    /// `name` if the column identifies the object, otherwise empty.
    pub format: &'static str,
    /// 0 if the column is always shown, 1 if it is only shown with `-o wide`.
    pub priority: u8,
    /// Returns the value of the column for an object at the given time.
    pub cell: fn(&Value, Timestamp) -> Value,
}

const fn column(name: &'static str, cell: fn(&Value, Timestamp) -> Value) -> TableColumn {
    TableColumn { name, r#type: "string", format: "", priority: 0, cell }
}

const fn number(name: &'static str, cell: fn(&Value, Timestamp) -> Value) -> TableColumn {
    TableColumn { r#type: "integer", ..column(name, cell) }
}

const fn date(name: &'static str, cell: fn(&Value, Timestamp) -> Value) -> TableColumn {
    TableColumn { r#type: "date", ..column(name, cell) }
}

const fn wide(column: TableColumn) -> TableColumn {
    TableColumn { priority: 1, ..column }
}

const NAME: TableColumn =
    TableColumn { format: "name", ..column("Name", |it, _| text(it, "/metadata/name").into()) };
const AGE: TableColumn =
    column("Age", |it, now| age(text(it, "/metadata/creationTimestamp"), now).into());

/// Columns of kinds that have no columns of their own.
pub const NAME_AND_AGE: &[TableColumn] = &[NAME, AGE];

/// Columns of PipelineRuns, TaskRuns and CustomRuns.
pub const RUNS: &[TableColumn] = &[
    NAME,
    column("Succeeded", |it, _| succeeded(it, "status")),
    column("Reason", |it, _| succeeded(it, "reason")),
    date("StartTime", |it, now| time_since(it, "/status/startTime", now)),
    date("CompletionTime", |it, now| time_since(it, "/status/completionTime", now)),
];

pub const NAMESPACES: &[TableColumn] =
    &[NAME, column("Status", |it, _| text(it, "/status/phase").into()), AGE];

pub const SECRETS: &[TableColumn] = &[
    NAME,
    column("Type", |it, _| text(it, "/type").into()),
    number("Data", |it, _| count(it, "/data").into()),
    AGE,
];

pub const CONFIG_MAPS: &[TableColumn] =
    &[NAME, number("Data", |it, _| (count(it, "/data") + count(it, "/binaryData")).into()), AGE];

pub const PERSISTENT_VOLUME_CLAIMS: &[TableColumn] = &[
    NAME,
    column("Status", |it, _| text(it, "/status/phase").into()),
    column("Volume", |it, _| text(it, "/spec/volumeName").into()),
    column("Capacity", |it, _| text(it, "/status/capacity/storage").into()),
    column("Access Modes", |it, _| access_modes(it).into()),
    column("StorageClass", |it, _| text(it, "/spec/storageClassName").into()),
    column("VolumeAttributesClass", |_, _| "<unset>".into()),
    AGE,
    wide(column("VolumeMode", |it, _| text_or(text(it, "/spec/volumeMode"), "<unset>").into())),
];

pub const RESOURCE_QUOTAS: &[TableColumn] =
    &[NAME, AGE, column("Request", |it, _| quota_usage(it).into())];

pub const EVENT_LISTENERS: &[TableColumn] = &[
    NAME,
    column("Address", |it, _| text(it, "/status/address/url").into()),
    AGE,
    wide(column("Triggers", |it, _| join(it, "/spec/triggers", &["/name", "/triggerRef"]))),
];

pub const TRIGGERS: &[TableColumn] = &[
    NAME,
    column("Bindings", |it, _| join(it, "/spec/bindings", &["/ref", "/name"])),
    column("Template", |it, _| text_or(text(it, "/spec/template/ref"), "<embedded>").into()),
    AGE,
];

pub const TRIGGER_BINDINGS: &[TableColumn] =
    &[NAME, number("Params", |it, _| list(it, "/spec/params").len().into()), AGE];

pub const TRIGGER_TEMPLATES: &[TableColumn] = &[
    NAME,
    number("Params", |it, _| list(it, "/spec/params").len().into()),
    column("Creates", |it, _| join(it, "/spec/resourcetemplates", &["/kind"])),
    AGE,
];

pub const PODS: &[TableColumn] = &[
    NAME,
    column("Ready", |it, _| ready_containers(it).into()),
    column("Status", |it, _| pod_status(it).into()),
    column("Restarts", |_, _| "0".into()),
    AGE,
    wide(column("IP", |it, _| text_or(text(it, "/status/podIP"), "<none>").into())),
    wide(column("Node", |it, _| text_or(text(it, "/spec/nodeName"), "<none>").into())),
    wide(column("Nominated Node", |_, _| "<none>".into())),
    wide(column("Readiness Gates", |_, _| "<none>".into())),
];

pub const EVENTS: &[TableColumn] = &[
    column("Last Seen", |it, now| age(text(it, "/lastTimestamp"), now).into()),
    column("Type", |it, _| text(it, "/type").into()),
    column("Reason", |it, _| text(it, "/reason").into()),
    column("Object", |it, _| {
        let kind = text(it, "/involvedObject/kind").to_lowercase();
        format!("{kind}/{}", text(it, "/involvedObject/name")).into()
    }),
    wide(column("Subobject", |it, _| text(it, "/involvedObject/fieldPath").into())),
    wide(column("Source", |it, _| text(it, "/source/component").into())),
    column("Message", |it, _| text(it, "/message").trim().into()),
    wide(column("First Seen", |it, now| age(text(it, "/firstTimestamp"), now).into())),
    wide(number("Count", |it, _| it.pointer("/count").cloned().unwrap_or_else(|| 1.into()))),
    wide(NAME),
];

fn text_or<'a>(text: &'a str, other: &'a str) -> &'a str {
    if text.is_empty() { other } else { text }
}

/// Describes each item of a list by the first of `fields` that it has.
fn join(object: &Value, pointer: &str, fields: &[&str]) -> Value {
    let names = list(object, pointer).iter().filter_map(|item| {
        fields.iter().map(|field| text(item, field)).find(|name| !name.is_empty())
    });
    text_or(&names.collect::<Vec<_>>().join(","), "<none>").into()
}

fn count(object: &Value, pointer: &str) -> usize {
    object.pointer(pointer).and_then(Value::as_object).map_or(0, serde_json::Map::len)
}

/// Returns the time elapsed since the timestamp at a JSON pointer, or null if there is no
/// timestamp.
fn time_since(object: &Value, pointer: &str, now: Timestamp) -> Value {
    match text(object, pointer) {
        "" => Value::Null,
        time => age(time, now).into(),
    }
}

/// Returns a field of the run's `Succeeded` condition.
fn succeeded(run: &Value, field: &str) -> Value {
    let mut conditions = list(run, "/status/conditions").iter();
    let condition = conditions.find(|it| it["type"] == "Succeeded");
    condition.map_or(Value::Null, |it| it[field].clone())
}

fn access_modes(claim: &Value) -> String {
    let short = |mode: &Value| match mode.as_str()? {
        "ReadWriteOnce" => Some("RWO"),
        "ReadOnlyMany" => Some("ROX"),
        "ReadWriteMany" => Some("RWX"),
        "ReadWriteOncePod" => Some("RWOP"),
        _ => None,
    };
    let modes: Vec<&str> = list(claim, "/spec/accessModes").iter().filter_map(short).collect();
    modes.join(",")
}

/// Returns the usage and the limit of each resource in a ResourceQuota, such as `pods: 1/10`.
fn quota_usage(quota: &Value) -> String {
    let limits = quota["status"]["hard"].as_object().into_iter().flatten();
    let entries = limits.map(|(resource, hard)| {
        let used = quota["status"]["used"][resource].as_str().unwrap_or("?");
        format!("{resource}: {used}/{}", hard.as_str().unwrap_or_default())
    });
    entries.collect::<Vec<_>>().join(", ")
}

fn ready_containers(pod: &Value) -> String {
    let ready = list(pod, "/status/containerStatuses").iter().filter(|it| it["ready"] == true);
    format!("{}/{}", ready.count(), list(pod, "/spec/containers").len())
}

/// Returns the STATUS column of a Pod: the reason why a container is not running, or else the phase
/// of the Pod.
fn pod_status(pod: &Value) -> &str {
    let statuses = list(pod, "/status/containerStatuses");
    let reason = |it: &Value, state: &str| !text(it, &format!("/state/{state}/reason")).is_empty();
    let phase = text(pod, "/status/phase");
    if phase == "Running" {
        return phase;
    }
    let found = statuses.iter().find_map(|it| {
        let state = ["waiting", "terminated"].into_iter().find(|state| reason(it, state))?;
        let reason = text(it, &format!("/state/{state}/reason"));
        (reason != "Completed" || phase == "Succeeded").then_some(reason)
    });
    found.unwrap_or(phase)
}
