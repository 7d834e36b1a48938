//! Converts runs to results and records of Tekton Results.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::{Map, Value as Json, json};
use tenon_engine::Time;

use crate::filter::{Filter, FilteredRecord};
use crate::run_facts::{LOG_TYPE, RunFacts, created, type_of};

/// The key of the run annotation that holds the annotations for its Tekton Results `Result`, as a
/// JSON object.
const RESULT_ANNOTATIONS: &str = "results.tekton.dev/resultAnnotations";
const SUMMARY_ANNOTATIONS: &str = "results.tekton.dev/recordSummaryAnnotations";
/// The maximum size in bytes of each of these annotations. Parsed JSON can need a hundred times the
/// memory of its text.
const MAX_ANNOTATION_BYTES: usize = 16 << 10;

/// A run with its stored objects.
#[derive(Clone, Debug)]
pub struct RunDocuments {
    /// The summary of the run.
    pub facts: RunFacts,
    /// The run object, followed by its TaskRuns and CustomRuns.
    objects: Vec<Json>,
    /// The annotations of the run's `Result` in the Tekton Results API.
    pub annotations: Json,
    /// The summary of the run's `Result` in the Tekton Results API. Filters can refer to it.
    pub summary: Json,
    /// The output size in bytes, keyed by TaskRun name. The empty key holds the total for the run.
    /// Unknown sizes have no entry.
    pub printed: BTreeMap<String, u64>,
}

/// A record of Tekton Results.
#[derive(Clone, Debug)]
pub struct ResultsRecord<'a> {
    /// The stable position of the record within its run.
    pub number: usize,
    /// The UID of the record.
    pub uid: String,
    /// The UID of the object that the record describes.
    pub about: &'a str,
    /// The data type of the record.
    pub kind: &'static str,
    data: Cow<'a, Json>,
}

impl RunDocuments {
    /// Combines a run's summary with its stored objects. If the objects were deleted, the
    /// PipelineRun or TaskRun is reconstructed from the summary.
    pub fn new(facts: RunFacts, mut objects: Vec<Json>) -> RunDocuments {
        if objects.is_empty() {
            objects.push(create_run_object(&facts));
        }
        let mut past = RunDocuments {
            facts,
            objects,
            annotations: Json::Null,
            summary: Json::Null,
            printed: BTreeMap::new(),
        };
        past.set_summary();
        past
    }

    fn set_summary(&mut self) {
        let metadata = self.objects.first().map_or(&Json::Null, |object| &object["metadata"]);
        let parse_annotation = |key: &str| -> Map<String, Json> {
            let text = metadata["annotations"][key].as_str();
            let text = text.filter(|text| text.len() <= MAX_ANNOTATION_BYTES).unwrap_or_default();
            let found: Map<String, Json> = serde_json::from_str(text).unwrap_or_default();
            let text = |value: Json| match value {
                Json::String(text) => text,
                other => other.to_string(),
            };
            found.into_iter().map(|(key, value)| (key, text(value).into())).collect()
        };
        let mut annotations = parse_annotation(RESULT_ANNOTATIONS);
        annotations.insert("object.metadata.name".to_owned(), self.facts.name.as_str().into());
        if let Some(pipeline) = metadata["labels"]["tekton.dev/pipeline"].as_str() {
            annotations.insert("tekton.dev/pipeline".to_owned(), pipeline.into());
        }
        let facts = &self.facts;
        self.summary = json!({
            "record": format!("{}/records/{}", self.name(), facts.uid),
            "type": type_of(&facts.kind),
            "status": facts.status,
            "start_time": facts.started.to_seconds_string(),
            "end_time": facts.ended.map(Time::to_seconds_string),
            "annotations": parse_annotation(SUMMARY_ANNOTATIONS),
        });
        self.annotations = annotations.into();
    }

    /// Returns the full name of the run's `Result` in the Tekton Results API.
    pub fn name(&self) -> String {
        format!("{}/results/{}", self.facts.namespace, self.facts.result)
    }

    /// Returns the run's records: one for each object, followed by the log record of that object.
    pub fn pieces(&self) -> impl Iterator<Item = ResultsRecord<'_>> {
        self.objects.iter().enumerate().flat_map(|(at, object)| {
            let kind = object["kind"].as_str().unwrap_or_default();
            let about = match at {
                0 => self.facts.uid.as_str(),
                _ => object["metadata"]["uid"].as_str().unwrap_or_default(),
            };
            let data = Cow::Borrowed(object);
            let (number, uid) = (2 * at, about.to_owned());
            let record = ResultsRecord { number, uid, about, kind: type_of(kind), data };
            let log =
                (kind != "CustomRun").then(|| self.create_log_record(number + 1, about, object));
            [record].into_iter().chain(log)
        })
    }

    /// The records of the run that match a filter.
    pub fn admitted<'a>(&'a self, filter: &'a Filter) -> impl Iterator<Item = ResultsRecord<'a>> {
        self.pieces().filter(|piece| filter.is_empty() || filter.admits(&self.document(piece)))
    }

    /// Whether the run object itself matches a filter.
    pub fn admits(&self, filter: &Filter) -> bool {
        let object = self.pieces().next();
        object.is_some_and(|piece| filter.admits(&self.document(&piece)))
    }

    fn create_log_record<'a>(
        &self,
        number: usize,
        about: &'a str,
        object: &Json,
    ) -> ResultsRecord<'a> {
        let uid = self.facts.run.object_uid("Log", about);
        let (namespace, name) = (&self.facts.namespace, &object["metadata"]["name"]);
        let task_run = name.as_str().filter(|_| object["kind"] == "TaskRun").unwrap_or_default();
        let mut data = json!({
            "kind": "Log",
            "apiVersion": "results.tekton.dev/v1alpha3",
            "metadata": {
                "name": format!("{}-log", name.as_str().unwrap_or_default()),
                "namespace": namespace,
                "uid": uid,
            },
            "spec": {
                "resource": {"kind": object["kind"], "namespace": namespace, "name": name, "uid": about},
                "type": "File",
            },
            "status": {
                "isStored": self.facts.ended.is_some(), "errorOnStoreMsg": "", "isRetryableErr": false,
            },
        });
        if let Some(size) = self.printed.get(task_run) {
            data["status"]["size"] = (*size).into();
        }
        ResultsRecord { number, uid, about, kind: LOG_TYPE, data: Cow::Owned(data) }
    }

    /// The fields of a record to which a filter can refer.
    pub fn document<'a>(&'a self, piece: &'a ResultsRecord<'_>) -> FilteredRecord<'a> {
        FilteredRecord {
            parent: &self.facts.namespace,
            result: &self.facts.result,
            name: &piece.uid,
            kind: piece.kind,
            data: &piece.data,
            annotations: &self.annotations,
            summary: &self.summary,
            created: created(self.facts.run),
            updated: self.facts.updated(),
        }
    }
}

/// Creates a run object from the summary, for runs whose objects were deleted.
fn create_run_object(facts: &RunFacts) -> Json {
    let condition = match (facts.status, facts.ended) {
        (1, _) => "True",
        (_, None) => "Unknown",
        _ => "False",
    };
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": facts.kind,
        "metadata": {
            "name": facts.name,
            "namespace": facts.namespace,
            "uid": facts.uid,
            "labels": facts.labels,
            "creationTimestamp": created(facts.run).to_seconds_string(),
        },
        "status": {
            "startTime": facts.started.to_seconds_string(),
            "completionTime": facts.ended.map(Time::to_seconds_string),
            "conditions": [{"type": "Succeeded", "status": condition, "reason": facts.reason}],
        },
    })
}

impl ResultsRecord<'_> {
    /// Returns the JSON object that the record contains.
    pub fn data(&self) -> &Json {
        &self.data
    }

    /// Returns true if this is a log record, which describes an object's output rather than the
    /// object itself.
    pub fn is_log(&self) -> bool {
        self.kind == LOG_TYPE
    }

    /// Returns the name of the TaskRun that this log record belongs to, or `None` if it covers the
    /// whole run.
    pub fn task_run(&self) -> Option<String> {
        let resource = &self.data["spec"]["resource"];
        let name = resource["name"].as_str().filter(|_| resource["kind"] == "TaskRun");
        name.map(str::to_owned)
    }
}
