//! A cluster without a network, threads or agents. It applies commands to a real replica in memory.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use serde::Serialize;
use serde_json::Value;
use tempfile::TempDir;
use tenon_engine::resolved::Reference;
use tenon_engine::{RunId, Time, VerifiedOrigin};
use tenon_fault::{Fault, Result};
use tenon_intake::PreparedRun;
use tenon_journal::disk::sim::SimDisk;
use tenon_proto::control::v1::{ExplainRunResponse, Run};
use tenon_replica::command::{Command, Forget, IdempotencyKey, Submit, SubmitNumbered};
use tenon_replica::coordinator::{Request, RequestResult};
use tenon_replica::entry::{self, RequestId};
use tenon_replica::event_log::EventLog;
use tenon_replica::history;
use tenon_replica::metrics::Metrics;
use tenon_replica::recorder::Recorder;
use tenon_replica::replica::{ApplyEffects, ObjectKey, Replica, Reply};
use tenon_replica::seal::SealKey;
use tenon_replica::wall_clock::now;
use tenon_service::origins::{check_backend, check_namespace};
use tenon_service::parser::ParserPool;
use tenon_service::references::{FetchScope, FetchedReferences};
use tenon_service::{
    Cluster, ClusterState, ObjectChange, ReadState, Repositories as _, RunObjects, StartedRun,
    to_api_run,
};
use tenon_store::MemoryStore;
use tenon_webclient::HostPattern;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::TEST_TIMEOUT;
use crate::{GitService, GitState};

/// The commands that arrive within this time become one entry of the log, as on a busy leader.
const BATCH_TIME: Duration = Duration::from_millis(1);

/// One coordinator, which considers itself the leader until it is stopped.
#[derive(Clone)]
pub struct MemoryCluster {
    log: Arc<Log>,
    git: GitState,
    data_dir: Arc<TempDir>,
    is_stopped: Arc<AtomicBool>,
}

/// What all coordinators of the cluster share.
struct Log {
    replica: Mutex<Replica>,
    proposals: Mutex<Vec<(Command, oneshot::Sender<Reply>)>>,
    state: Arc<ClusterState>,
    parsers: ParserPool,
    metrics: Metrics,
}

impl MemoryCluster {
    pub fn new() -> MemoryCluster {
        let open_events = |next| {
            EventLog::open(SimDisk::new(0).mount(), Path::new("/events"), next).map(Recorder::Log)
        };
        let mut replica = Replica::open(Arc::new(MemoryStore::new()), open_events).unwrap();
        // As in Raft, the first entry of a leader is empty.
        replica.apply(1, 1, &[], &mut ApplyEffects::default()).unwrap();
        let git = GitState::default();
        let state = Arc::new(ClusterState {
            index: replica.index().clone(),
            objects: replica.objects().clone(),
            changes: replica.changes().clone(),
            events: replica.recorder().log().unwrap().reader(),
            key: Some(SealKey::new([7; 32])),
            encrypted_kinds: git.encrypted_kinds(),
        });
        let log = Arc::new(Log {
            replica: Mutex::new(replica),
            proposals: Mutex::default(),
            state,
            parsers: ParserPool::new(None, git.parser_jobs().to_vec()),
            metrics: Metrics::new(),
        });
        let data_dir = Arc::new(TempDir::new().unwrap());
        MemoryCluster { log, git, data_dir, is_stopped: Arc::default() }
    }

    /// Returns another coordinator, like a previous leader that has not noticed the election.
    pub fn add_leader(&self) -> MemoryCluster {
        let data_dir = Arc::new(TempDir::new().unwrap());
        let (log, git) = (Arc::clone(&self.log), GitState::default());
        MemoryCluster { log, git, data_dir, is_stopped: Arc::default() }
    }

    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
    }

    pub fn git(&self) -> GitService {
        self.git.connect(Arc::new(self.clone()))
    }

    /// Creates or replaces an object, and returns its version.
    pub async fn store(&self, key: ObjectKey, content: &impl Serialize) -> u64 {
        let content = Some(serde_json::to_value(content).unwrap());
        let change = ObjectChange { key, content, expected: None };
        let changed = <dyn Cluster>::change_object(self, change, Instant::now() + TEST_TIMEOUT);
        changed.await.unwrap().version
    }

    pub fn read(&self, key: &ObjectKey) -> Option<Arc<Value>> {
        Some(self.log.state.stored_object(key).unwrap()?.content)
    }

    /// Returns the runs of a namespace, beginning with the newest.
    pub fn runs(&self, namespace: &str) -> Vec<Run> {
        let mut runs = Vec::new();
        let mut add = |run| {
            runs.push(run);
            ControlFlow::Continue(())
        };
        self.log.state.visit_runs(&|name| name == namespace, None, &mut add).unwrap();
        runs
    }

    async fn apply(&self, command: Command) -> Reply {
        let (sender, reply) = oneshot::channel();
        self.log.proposals.lock().unwrap().push((command, sender));
        tokio::time::sleep(BATCH_TIME).await;
        self.log.apply_proposals();
        reply.await.unwrap()
    }
}

impl Log {
    fn apply_proposals(&self) {
        let mut replica = self.replica.lock().unwrap();
        let proposals = std::mem::take(&mut *self.proposals.lock().unwrap());
        let encode = |(number, (command, _)): (u64, &(Command, _))| {
            entry::encode_proposal(RequestId { node: 1, number }, command)
        };
        let encoded: Vec<Vec<u8>> = (0..).zip(&proposals).map(encode).collect();
        if encoded.is_empty() {
            return;
        }
        let (index, mut effects) = (replica.meta().applied + 1, ApplyEffects::default());
        replica
            .apply(index, 1, &entry::join(encoded.iter().map(Vec::as_slice)), &mut effects)
            .unwrap();
        replica.publish().unwrap();
        for ((_, sender), (_, reply)) in proposals.into_iter().zip(effects.replies) {
            // The caller may have been cancelled.
            drop(sender.send(reply));
        }
    }
}

fn needs_node<T>(what: &str) -> Result<T> {
    Err(Fault::internal(format!("only a real node can {what}; test this in tenon-node")))
}

impl ReadState for MemoryCluster {
    fn state(&self) -> Result<Arc<ClusterState>> {
        Ok(Arc::clone(&self.log.state))
    }
}

#[async_trait]
impl Cluster for MemoryCluster {
    async fn wait_until_member(&self) {}

    fn is_running(&self) -> bool {
        !self.is_stopped.load(Ordering::SeqCst)
    }

    fn is_leader(&self) -> bool {
        self.is_running()
    }

    async fn time(&self) -> Result<Time> {
        Ok(now())
    }

    async fn request(&self, request: Request, _: Time) -> RequestResult {
        Ok(match request {
            Request::Apply(command) => self.apply(command).await,
            Request::Read => Reply::Done { index: self.log.replica.lock().unwrap().meta().applied },
        })
    }

    async fn perform(&self, command: Command, _: Instant) -> Result<()> {
        self.apply(command).await.into_result().map(drop)
    }

    /// This cluster has room for all objects.
    async fn check_object_sizes(&self, change: ObjectChange, _: usize) -> Result<ObjectChange> {
        Ok(change)
    }

    /// Applies the guards of origins and repositories, but no quotas or policies.
    async fn submit_run(
        &self,
        mut prepared: Box<PreparedRun>,
        origin: VerifiedOrigin,
        key: Option<IdempotencyKey>,
        only: bool,
        _: Instant,
    ) -> Result<StartedRun> {
        check_namespace(history::namespace_of(&prepared.submission).as_str(), &origin.namespace)?;
        check_backend(&prepared.submission, &origin)?;
        if origin.has_repository() {
            self.git().check_name_is_not_reused(&origin).await?;
        }
        self.git().apply_secret_limits(&mut prepared, &origin).await?;
        let submission = &mut prepared.submission;
        submission.context.get_or_insert_default().set_rules(tenon_engine::Rules::Current);
        origin.correct_labels(&mut submission.run.metadata_mut().labels);
        submission.origin = Some(Box::new(origin));
        let submit = Submit::new(now(), *prepared, key, self.log.state.key.as_ref())?;
        let command = SubmitNumbered { time: submit.time, submit: Submit { only, ..submit } };
        let reply = self.apply(command.into()).await.into_result()?;
        let Reply::Submitted { run, existing } = reply else { panic!("{reply:?}") };
        let record = self.log.state.index.get(run)?.ok_or_else(|| Fault::no_such_run(run))?;
        Ok(StartedRun { run: to_api_run(&record), replayed: existing })
    }

    async fn remove_run(&self, run: RunId, _: bool, deadline: Instant) -> Result<()> {
        self.perform(Forget { time: now(), runs: vec![run], keep_from: 0 }.into(), deadline).await
    }

    fn explain_run(&self, _: RunId) -> Result<Option<ExplainRunResponse>> {
        needs_node("explain a run")
    }

    fn run_objects(&self, _: RunId) -> Result<Option<RunObjects>> {
        needs_node("show the objects of a run")
    }

    fn run_objects_as_json(&self, _: RunId, _: Option<&str>) -> Result<Option<RunObjects<Value>>> {
        needs_node("show the objects of a run")
    }

    async fn fetch_references(
        &self,
        _: Vec<Reference>,
        _: &FetchScope<'_>,
    ) -> Result<FetchedReferences> {
        needs_node("fetch remote references")
    }

    fn shared_hosts(&self) -> Vec<HostPattern> {
        Vec::new()
    }

    fn public_url(&self) -> String {
        "https://ci.test".to_owned()
    }

    fn has_public_url(&self) -> bool {
        true
    }

    fn data_dir(&self) -> &Path {
        self.data_dir.path()
    }

    fn parsers(&self) -> &ParserPool {
        &self.log.parsers
    }

    fn metrics(&self) -> &Metrics {
        &self.log.metrics
    }

    fn entropy(&self) -> u64 {
        ulid::Ulid::generate().random() as u64
    }
}
