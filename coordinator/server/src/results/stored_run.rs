//! Converts stored runs to results and records of the Tekton Results API.

use serde_json::Value as Json;
use tenon_engine::RunId;
use tenon_fault::{Result, codes};
use tenon_node::Handle;
use tenon_proto::tekton::results::v1alpha2::{Any, Record, RecordSummary, Result as RunResult};
use tenon_query::{ResultsRecord, RunDocuments, RunFacts, created, type_of};
use tokio::time::Instant;

use super::operations::timestamp;
use super::output::measure_output;

/// A run with its objects, from which the results and records of the Tekton Results API are
/// created.
pub struct StoredRun {
    pub past: RunDocuments,
    version: u64,
}

impl StoredRun {
    /// Loads a run with its objects, or returns `None` if it does not exist.
    ///
    /// If `alone` is set, only the top-level PipelineRun or TaskRun is loaded. `result` is the name
    /// of the Tekton Results `Result` that the client asked for, if any.
    pub fn read(
        node: &Handle,
        run: RunId,
        alone: bool,
        result: Option<&str>,
    ) -> Result<Option<StoredRun>> {
        let Some(mut facts) = node.get_run(run)?.as_ref().and_then(RunFacts::of) else {
            return Ok(None);
        };
        if let Some(result) = result {
            result.clone_into(&mut facts.result);
        }
        let read = node.run_objects_as_json(run, alone.then_some(facts.kind.as_str()));
        let (version, mut objects) = match read {
            Ok(read) => read.map_or((0, Vec::new()), |read| (read.version, read.objects)),
            Err(fault) if fault.code() == codes::GONE_HISTORY => (0, Vec::new()),
            Err(fault) => return Err(fault),
        };
        if alone {
            objects.truncate(1);
        }
        Ok(Some(StoredRun { past: RunDocuments::new(facts, objects), version }))
    }

    /// Computes and caches the size of the run's output. Gives up at the deadline `until`.
    pub fn measure(&mut self, node: &Handle, run: RunId, until: Instant) -> Result<()> {
        match measure_output(node, run, until) {
            Ok(printed) => self.past.printed = printed.unwrap_or_default(),
            Err(fault) if matches!(fault.code(), codes::GONE_HISTORY | codes::GONE_EVENTS) => {}
            Err(fault) => return Err(fault),
        }
        Ok(())
    }

    /// Converts one of the run's objects, or its output, to a Tekton Results record. `collection`
    /// is the collection segment of the record name: `records` or `logs`.
    pub fn record(&self, piece: &ResultsRecord<'_>, collection: &str) -> Record {
        let (created, updated) = self.times();
        let value = serde_json::to_vec(piece.data()).expect("a JSON value is always valid JSON");
        Record {
            name: format!("{}/{collection}/{}", self.past.name(), piece.uid),
            id: piece.uid.clone(),
            uid: piece.uid.clone(),
            data: Some(Any { r#type: piece.kind.to_owned(), value }),
            etag: format!("{}-{}", piece.uid, self.version),
            created_time: created,
            create_time: created,
            updated_time: updated,
            update_time: updated,
        }
    }

    /// Converts the run to a result of the Tekton Results API.
    pub fn result(&self) -> RunResult {
        let (created, updated) = self.times();
        let texts = |annotations: &Json| {
            let all = annotations.as_object().into_iter().flatten();
            let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
            all.map(|(key, value)| (key.clone(), text(value))).collect()
        };
        let (facts, name) = (&self.past.facts, self.past.name());
        RunResult {
            id: facts.result.clone(),
            uid: facts.result.clone(),
            annotations: texts(&self.past.annotations),
            etag: format!("{}-{}", facts.result, self.version),
            created_time: created,
            create_time: created,
            updated_time: updated,
            update_time: updated,
            summary: Some(RecordSummary {
                record: format!("{name}/records/{}", facts.uid),
                r#type: type_of(&facts.kind).to_owned(),
                start_time: Some(timestamp(facts.started.0)),
                end_time: facts.ended.map(|ended| timestamp(ended.0)),
                status: facts.status,
                annotations: texts(&self.past.summary["annotations"]),
            }),
            name,
        }
    }

    fn times(&self) -> (Option<prost_types::Timestamp>, Option<prost_types::Timestamp>) {
        (
            Some(timestamp(created(self.past.facts.run).0)),
            Some(timestamp(self.past.facts.updated().0)),
        )
    }
}
