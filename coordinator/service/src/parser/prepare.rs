//! The jobs that convert documents to runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_common::children;
use tenon_engine::{Submission, Time};
use tenon_fault::{Fault, MAX_DETAILS, Result, detail};
use tenon_intake::{PreparedRun, RequestDraft, RequestNotice, RequestOrigin, StoredObjects};
use tenon_proto::control::v1::{Detail, Error};
use tenon_tekton::k8s::Secret;
use tenon_tekton::load::Source;

use super::{Job, NoQuestion, ParserPool, Worker};
use crate::{Cluster, StoredObjectReader, blocking, cpu_budget};

/// The job that validates the documents of a request, and converts them to runs.
#[derive(Serialize, Deserialize)]
pub(super) struct PrepareDraft(RequestDraft);

/// The runs and warnings that result from the documents of a request.
#[derive(Serialize, Deserialize)]
pub struct PreparedDraft {
    /// The draft, with the stored objects and the random numbers that its runs have used.
    pub draft: RequestDraft,
    pub runs: Vec<PreparedRun>,
    pub warnings: Vec<Detail>,
}

/// A call of [`StoredObjects`].
#[derive(Serialize, Deserialize)]
pub(super) enum ObjectQuestion {
    Get { namespace: String, kind: String, name: String },
    Names { namespace: String, kind: String },
}

/// Creates the run that a task of `parent` starts.
#[derive(Serialize, Deserialize)]
pub struct PrepareNestedRun {
    pub parent: PreparedRun,
    pub run: Value,
    pub now: Time,
}

/// The job that calls [`tenon_intake::read_stored_secrets`].
#[derive(Serialize, Deserialize)]
pub(super) struct ReadSecrets {
    submission: Submission,
    more: Vec<String>,
}

impl ObjectQuestion {
    fn answer(self, objects: &mut dyn StoredObjects) -> Value {
        match self {
            ObjectQuestion::Get { namespace, kind, name } => {
                json!(objects.get(&namespace, &kind, &name))
            }
            ObjectQuestion::Names { namespace, kind } => json!(objects.names(&namespace, &kind)),
        }
    }
}

impl ParserPool {
    /// Calls [`tenon_intake::read_stored_secrets`] in a parser. Blocks the thread.
    pub fn read_stored_secrets(
        &self,
        submission: Submission,
        more: Vec<String>,
        objects: &mut dyn StoredObjects,
    ) -> Result<BTreeMap<String, Secret>> {
        let mut answer = |question: ObjectQuestion| question.answer(objects);
        self.run(&ReadSecrets { submission, more }, &mut answer)?.map_err(Fault)
    }

    /// Creates the runs of a draft in a parser. Blocks the thread.
    pub fn prepare_draft(
        &self,
        draft: RequestDraft,
        objects: &mut StoredObjectReader<'_>,
    ) -> Result<PreparedDraft> {
        let mut answer = |question: ObjectQuestion| question.answer(objects);
        let prepared = self.run(&PrepareDraft(draft), &mut answer);
        // Current objects would not help a request that has exceeded the parser's limits.
        objects.was_used &= prepared.is_ok();
        objects.check()?;
        prepared?.map_err(Fault)
    }
}

/// Prepares the runs of a draft request with the stored objects of a namespace, and the
/// definitions of `task_namespaces`.
pub async fn prepare(
    cluster: Arc<dyn Cluster>,
    draft: RequestDraft,
    namespace: String,
    task_namespaces: BTreeSet<String>,
) -> Result<(RequestDraft, Vec<PreparedRun>)> {
    let prepare = move || {
        let mut objects = StoredObjectReader::new(&*cluster, [namespace].into());
        objects.task_namespaces = task_namespaces;
        cluster.parsers().prepare_draft(draft, &mut objects)
    };
    let (prepared, cpu_time) = blocking(|| Ok(cpu_budget::measure(prepare))).await?;
    cpu_budget::charge_parsing(cpu_time);
    prepared.map(|prepared| (prepared.draft, prepared.runs))
}

impl Job for PrepareDraft {
    const NAME: &str = "prepare";
    type Question = ObjectQuestion;
    type Output = Result<PreparedDraft, Box<Error>>;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, mut worker: &Worker) -> Self::Output {
        let PrepareDraft(mut draft) = self;
        let mut warnings = Vec::new();
        let mut remark = |notice: RequestNotice| {
            if let RequestNotice::Warning(warning) = notice
                && warnings.len() < MAX_DETAILS
            {
                warnings.push(detail(&warning));
            }
        };
        let runs = draft.prepare(Some(&mut worker), &mut random, &mut remark);
        let runs = runs.map_err(|error| Fault::from(error).0)?;
        Ok(PreparedDraft { draft, runs, warnings })
    }
}

impl Job for ReadSecrets {
    const NAME: &str = "read-secrets";
    type Question = ObjectQuestion;
    type Output = Result<BTreeMap<String, Secret>, Box<Error>>;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, mut worker: &Worker) -> Self::Output {
        tenon_intake::read_stored_secrets(&self.submission, self.more, &mut worker)
            .map_err(|error| Fault::from(error).0)
    }
}

impl Job for PrepareNestedRun {
    const NAME: &str = "prepare-nested";
    type Question = NoQuestion;
    type Output = Result<PreparedRun, children::ChildRefusal>;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, _: &Worker) -> Self::Output {
        let parent = (&self.parent.submission, &self.parent.materials);
        let (draft, mut prepared) =
            children::prepare(parent, &self.run, RequestOrigin::Api, self.now, &mut random)?;
        draft.leave_to_cluster(&mut prepared);
        Ok(prepared)
    }
}

impl StoredObjects for &Worker {
    fn get(&mut self, namespace: &str, kind: &str, name: &str) -> Option<Source> {
        let [namespace, kind, name] = [namespace, kind, name].map(str::to_owned);
        self.ask(&ObjectQuestion::Get { namespace, kind, name })?
    }

    fn names(&mut self, namespace: &str, kind: &str) -> Vec<String> {
        let [namespace, kind] = [namespace, kind].map(str::to_owned);
        self.ask(&ObjectQuestion::Names { namespace, kind }).unwrap_or_default()
    }
}

#[expect(clippy::cast_possible_truncation, reason = "64 of the 80 random bits are sufficient")]
fn random() -> u64 {
    ulid::Ulid::generate().random() as u64
}
