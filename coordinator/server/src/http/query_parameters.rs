//! The query parameters of the HTTP routes that have handwritten handlers, with their descriptions
//! in the OpenAPI document.

/// A query parameter of an HTTP route.
#[derive(Clone, Copy)]
pub struct Parameter {
    pub name: &'static str,
    /// The description of the parameter in the OpenAPI document.
    pub description: &'static str,
    /// The type of the parameter in JSON Schema, such as `string`.
    pub kind: &'static str,
    /// Whether the parameter may occur several times.
    pub many: bool,
}

pub const fn text(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, description, kind: "string", many: false }
}

pub const fn texts(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, description, kind: "string", many: true }
}

pub const fn number(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, description, kind: "integer", many: false }
}

pub const fn flag(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, description, kind: "boolean", many: false }
}

/// Query parameters of `POST /v1/runs`.
pub const SUBMIT: &[Parameter] = &[
    number("run", "Index of the run in the manifest, beginning with 0; only with a YAML body"),
    text("pipeline", "Run this Pipeline; only with a YAML body"),
    text("task", "Run this Task; only with a YAML body"),
    texts("param", "NAME=VALUE; only with a YAML body"),
    texts("workspace", "NAME=SOURCE; only with a YAML body"),
    text("namespace", "Namespace for objects without a namespace; only with a YAML body"),
    text("timeout", "Timeout of the run; only with a YAML body"),
    number("parallel", "Maximum number of tasks that run at the same time; only with a YAML body"),
    text("cache", "Use of cached task results: off or refresh; only with a YAML body"),
    texts("featureFlag", "NAME=VALUE; only with a YAML body"),
    text("backend", "cluster, to run on a Kubernetes cluster with Tekton; only with a YAML body"),
];

/// Query parameters of the routes that download or show an artifact.
pub const ARTIFACT_FILE: &[Parameter] = &[text("path", "Only this file of the artifact")];

/// Query parameters for listing results, records and logs in the Tekton Results API.
pub const LIST_RESULTS: &[Parameter] = &[
    text("filter", "CEL expression"),
    number("page_size", "Maximum number of items; default 50, at most 10000"),
    text(
        "page_token",
        "The next_page_token of the previous page, with the same parent, filter and order",
    ),
    text(
        "order_by",
        "create_time or update_time, for results also summary.start_time or summary.end_time; \
         followed by asc or desc",
    ),
    FIELDS[0],
];

/// The query parameter for the field mask, which selects the response fields to return.
pub const FIELDS: &[Parameter] = &[text(
    "fields",
    "Return only these fields, separated by commas, for example \
     records.name,records.data.value.status",
)];

/// Query parameters for the summary of records in the API of Tekton Results.
pub const RECORD_SUMMARY: &[Parameter] = &[
    text(
        "summary",
        "Statistics to compute, separated by commas, for example total,succeeded,avg_duration",
    ),
    text("filter", "CEL expression"),
    text(
        "group_by",
        "Group by namespace, pipeline or repository, or by a time unit from minute to year and a \
         time field",
    ),
    text("order_by", "One of the statistics, followed by ASC or DESC; only with group_by"),
];

const HEARTBEAT: Parameter = flag(
    "heartbeat",
    "Send a line of the kind stream-heartbeat after every 15 seconds without events; only for \
     ndjson",
);

/// The [`Parameter::kind`] of a position in the event stream, which is a number or `now`.
pub const POSITION: &str = "position";

const SINCE: Parameter = Parameter {
    kind: POSITION,
    ..text(
        "since",
        "Only events with a higher seq, or with `now` only new events; the header \
         Last-Event-ID takes precedence",
    )
};
const LIMIT: Parameter = number("limit", "End the stream after this number of events, at least 1");
const PIPELINE: Parameter = texts("pipeline", "Only runs with one of these values of pipelineName");
const REPOSITORY: Parameter = texts("repository", "Only runs of these repositories");
const LABEL: Parameter = texts("label", "Only runs that match all these label selectors");
const STATUS: Parameter = texts("status", "Only events whose own status has one of these values");

/// Query parameters of `GET /v1/events`.
pub const EVENTS: &[Parameter] = &[
    SINCE,
    LIMIT,
    flag("follow", "Continue with new events; the default for Server-Sent Events"),
    text("format", "ndjson or sse; the default depends on the header Accept"),
    HEARTBEAT,
    text("run", "Only this run"),
    text("namespace", "Only this namespace"),
    texts("kind", "Only these kinds of events; several values can be separated by commas"),
    texts("task", "Only these tasks"),
    texts("step", "Only these steps or sidecars"),
    PIPELINE,
    REPOSITORY,
    LABEL,
    STATUS,
];

/// Query parameters of `GET /v1/runs/{id}/events`.
pub const EVENTS_OF_RUN: &[Parameter] = &[
    SINCE,
    LIMIT,
    flag("follow", "Continue with new events until run-end; the default for Server-Sent Events"),
    text("format", "ndjson or sse; the default depends on the header Accept"),
    HEARTBEAT,
    text("namespace", "Only this namespace"),
    texts("kind", "Only these kinds of events; several values can be separated by commas"),
    texts("task", "Only these tasks"),
    texts("step", "Only these steps or sidecars"),
    PIPELINE,
    REPOSITORY,
    LABEL,
    STATUS,
];

/// Query parameters of `GET /v1/runs/{id}/logs`.
pub const LOGS: &[Parameter] = &[
    text(
        "task",
        "Name of the task in the Pipeline or of the TaskRun; optional if there is only one task",
    ),
    text("step", "Name of the step or sidecar; optional if there is only one"),
    number("attempt", "Number of the attempt; default: the latest one"),
    number("placement", "Number of the placement; default: the latest one of the attempt"),
    number("from", "Number of the first line"),
    number(
        "tail",
        "Return the last lines, at most this many, but none before from; 200 if no other lines \
         are selected",
    ),
    number("around", "Number of the line in the middle of the response"),
    number("lines", "Maximum number of lines; default 200, at most 10000"),
    number("width", "Maximum number of characters of each line; default 2000"),
    flag(
        "wait",
        "With from: wait until this line exists, but not longer than the timeout of the request",
    ),
    text("format", "json, or text for the complete log as a file"),
];

/// Query parameters of `GET /v1/runs/{id}/logs/search`.
pub const SEARCH_LOGS: &[Parameter] = &[
    text("q", "Text to search for; case matters only if the text contains upper-case letters"),
    flag("regex", "Whether q is a regular expression"),
    text("task", "Only this task; name of the task in the Pipeline or of the TaskRun"),
    text("step", "Only this step or sidecar"),
    number("attempt", "Only this attempt"),
    number("placement", "Only this placement"),
    number("from", "Only this line and later ones"),
    number("limit", "Maximum number of matching lines; default 1000"),
    number("width", "Maximum number of characters of each line; default 2000"),
];

/// Query parameters for the download of a workspace file.
pub const WORKSPACE_FILE: &[Parameter] =
    &[text("path", "Path of the file, relative to the workspace")];

/// Query parameters of `GET /v1/pipelines`.
pub const PIPELINES: &[Parameter] = &[
    text("namespace", "Only this namespace"),
    text("run", "Only the Pipeline of this run"),
    flag("broken", "Only Pipelines whose most recently finished run has failed"),
    flag("allBranches", "Also other branches than the main branch, and pull requests"),
];

/// Query parameters of `GET /v1/repository-summaries`.
pub const REPOSITORY_SUMMARIES: &[Parameter] =
    &[text("pageToken", "The nextPageToken of the previous page")];

/// Query parameters of `GET /v1/trends`.
pub const TRENDS: &[Parameter] = &[
    text("pipeline", "Name of the pipeline"),
    text("namespace", "Namespace of the pipeline"),
    text("repository", "Repository of the pipeline; empty for runs without a repository"),
    text("branch", "Branch of the pipeline; default: the main branch of the repository"),
    number("pullRequest", "Number of the pull request whose runs are used"),
    text("run", "ID of a run whose pipeline is used; overrides the other filters"),
    number("weeks", "Number of calendar weeks, including the current one; default 8, at most 53"),
];

/// Query parameters of `GET /v1/runs/{id}/comparison`.
pub const COMPARISON: &[Parameter] = &[text(
    "baseline",
    "ID of the run to compare with; default: the previous successful run of the same pipeline",
)];

/// Query parameters of `GET /v1/tests`.
pub const TESTS: &[Parameter] = &[text("namespace", "Only this namespace")];
