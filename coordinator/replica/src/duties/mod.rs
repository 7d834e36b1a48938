//! The work of the leader: it places attempts on agents, and tells the agents what to start and
//! stop.
//!
//! All work is derived from the pending work of the engine. After a change, only the affected runs
//! are checked; a new leader checks all runs. The leader remembers the messages of each session
//! only to avoid duplicates. If this information is lost, messages are repeated, but no work is
//! lost.

mod draining;
pub(crate) mod executors;
mod indexing;
mod pass_budget;
mod placing;
mod queued;
mod quotas;
mod references;
mod sessions;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use executors::{CustomTaskWork, Executors};
pub use indexing::IndexJob;
use indexing::IndexQueues;
use pass_budget::PassBudget;
use queued::QueuedEvents;
use references::UnresolvedRuns;
use sessions::Session;
use sha2::{Digest, Sha256};
use tenon_engine::claims::{ClaimUse, DirectoryKind, Files};
use tenon_engine::cluster_run::DelegatedTask;
use tenon_engine::command::CancelMode;
use tenon_engine::custom::{Decision, ExecutorResponse};
use tenon_engine::origin::RunPool;
use tenon_engine::plan::{Packing, Scheduler, StoreState, WaitingAttempt};
use tenon_engine::report::Outcome;
use tenon_engine::work::Work;
use tenon_engine::{AttemptId, Engine, Report, RunId};
use tenon_intake::RunMaterials;
use tenon_journal::bugs::{self, Bug};
use tenon_proto::agent::v1::claim_use::{From, Kind};
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_proto::agent::v1::{
    CoordinatorMessage, Delegation, EndRun, Remembering, RunSpec, RunWish, Stop, TaskInvocation,
};
use tenon_tekton::budget::Budget;
use tenon_tekton::pod::Pod;

use crate::coordinator::Options;
use crate::masking::{SecretValues, TooManySecrets};
use crate::replica::AgentRecord;
use crate::wire;

/// The ID of a session with an agent or a custom task executor. It is assigned by the connection
/// layer.
pub type SessionId = u64;
/// The replicated records of all agents, by agent name.
type Agents = BTreeMap<String, AgentRecord>;
/// Messages for agents, each with the ID of the session through which it is sent.
type Messages = Vec<(SessionId, Box<CoordinatorMessage>)>;

/// The in-memory state that only the leader maintains. It is not replicated, so each new leader
/// starts from scratch.
#[derive(Default)]
pub(crate) struct LeaderDuties {
    grace_ms: u64,
    /// True if each attempt can be placed on any agent, regardless of labels and resources. This is
    /// for `tenon run`, which has only one agent.
    any_agent: bool,
    packing: Packing,
    /// Whether agents snapshot an attempt's storage claims when it ends. A run can override this
    /// setting.
    saves_claims: bool,
    /// Maps each shared storage claim's `namespace/name` to its directory. Only `tenon run` uses
    /// this field.
    directories: Arc<BTreeMap<String, String>>,
    /// The sessions of the connected agents, by agent name.
    sessions: BTreeMap<String, Session>,
    /// The name of the agent in each session, by session ID.
    names: BTreeMap<SessionId, String>,
    /// For each run, the agents that have received messages about it. They must be notified when
    /// the run ends.
    informed_agents: BTreeMap<RunId, BTreeSet<String>>,
    loaded: BTreeMap<RunId, LoadedMaterials>,
    indexing: IndexQueues,
    pub(crate) pass_budget: PassBudget,
    without_grace_period: BTreeSet<RunId>,
    /// Runs that have changed, so that the leader must check their pending work.
    changed: BTreeSet<RunId>,
    /// Chooses agents for waiting attempts. It knows the capacity of all agents.
    board: Scheduler,
    /// The attempts of each run that are waiting for an agent.
    waiting: BTreeMap<RunId, BTreeSet<AttemptId>>,
    /// Whether the scheduler must run again, because the free capacity or the set of waiting
    /// attempts has changed.
    plan_due: bool,
    queued: QueuedEvents,
    /// Whether the scheduler has the quotas that are currently stored.
    has_current_quotas: bool,
    /// The attempts that must fail because they can never fit into their quota, with the messages.
    rejections: BTreeMap<AttemptId, String>,
    /// Agents that are being drained and have a deadline, which the leader must check.
    draining: BTreeSet<String>,
    /// The connected custom task executors and their scheduled calls.
    pub(crate) executors: Executors,
    /// Runs whose remote references must be fetched.
    pub(crate) references: UnresolvedRuns,
    /// Runs that wait until the changes of their tasks are merged.
    pub(crate) merging: BTreeSet<RunId>,
    /// Whether one of these runs has changed since the driver of merges was last notified.
    pub(crate) have_merges_changed: bool,
}

struct LoadedMaterials {
    materials: RunMaterials,
    /// The encrypted size of the materials.
    sealed_bytes: usize,
    /// The decoded values of the Secrets that need no approval.
    values: Vec<String>,
    secrets: Arc<SecretValues>,
    /// The digest of the values that `secrets` was created from.
    digest: [u8; 32],
    /// The values of the Secrets that tasks only get after an approval, if the run has any.
    behind_approval: Option<Arc<SecretValues>>,
}

impl LoadedMaterials {
    fn index_job(&self) -> IndexJob {
        IndexJob([&self.secrets].into_iter().chain(&self.behind_approval).cloned().collect())
    }

    /// Returns the approvals that precede an attempt, if a Secret of the run depends on them.
    fn approvals<'a>(&self, engine: &'a Engine, attempt: &AttemptId) -> Vec<&'a Decision> {
        self.behind_approval.as_ref().map(|_| engine.approvals_before(attempt)).unwrap_or_default()
    }
}

impl LeaderDuties {
    pub(crate) fn new(options: &Options) -> LeaderDuties {
        let &Options { grace_ms, any_agent, packing, saves_claims, .. } = options;
        let references = UnresolvedRuns::new(options.follow_again_ms);
        let (board, directories) = (Scheduler::new(packing), Arc::new(options.claims.clone()));
        let base = LeaderDuties { directories, board, references, ..LeaderDuties::default() };
        LeaderDuties { grace_ms, any_agent, packing, saves_claims, ..base }
    }

    /// Starts the leader duties after an election, beginning with a check of all runs and agents.
    pub(crate) fn start(&mut self, engine: &Engine, agents: &Agents) {
        self.changed.extend(engine.runs());
        engine
            .claim_locations()
            .for_each(|(claim, seat)| self.board.set_claim_location(claim, seat));
        for name in agents.keys() {
            self.update_agent(name, engine, agents);
        }
        self.plan_due = true;
    }

    /// Stops the leader duties. Returns the agent and executor sessions that the caller must close.
    pub(crate) fn stop(&mut self) -> Vec<SessionId> {
        let sessions = std::mem::take(&mut self.sessions);
        let executors = std::mem::take(&mut self.executors);
        let LeaderDuties { grace_ms, any_agent, packing, saves_claims, .. } = *self;
        let (board, directories) = (Scheduler::new(packing), self.directories.clone());
        let references = self.references.cleared();
        let base = LeaderDuties { directories, board, references, ..LeaderDuties::default() };
        *self = LeaderDuties { grace_ms, any_agent, packing, saves_claims, ..base };
        sessions.into_values().map(|session| session.id).chain(executors.sessions()).collect()
    }

    /// Disables the grace period for stopping a run's attempts. Agents that are already stopping an
    /// attempt receive a new stop request.
    pub(crate) fn skip_grace_period(&mut self, run: RunId) {
        self.without_grace_period.insert(run);
        self.changed.insert(run);
        for agent in self.informed_agents.get(&run).into_iter().flatten() {
            let sent = self.sessions.get_mut(agent).and_then(|session| session.sent.get_mut(&run));
            sent.into_iter().for_each(|sent| sent.stopped.clear());
        }
    }

    /// Marks runs as changed, so that the leader checks them for pending work.
    pub(crate) fn mark_changed(&mut self, runs: impl IntoIterator<Item = RunId>) {
        self.changed.extend(runs);
    }

    /// Removes the leader's data about a run that has ended, and tells the agents to delete the
    /// files of this run. If `keep_claims` is true, the agents keep its storage claims.
    pub(crate) fn remove_run(
        &mut self,
        run: RunId,
        agents: &BTreeSet<String>,
        keep_claims: bool,
        out: &mut Messages,
    ) {
        self.loaded.remove(&run);
        self.references.set(run, false);
        self.have_merges_changed |= self.merging.remove(&run);
        self.board.forget_run(run);
        self.without_grace_period.remove(&run);
        self.set_waiting(run, Vec::new());
        self.board.release_quota(run);
        self.executors.set_work(run, &RunPool::default(), Vec::new(), 0);
        self.plan_due = true;
        for agent in self.informed_agents.remove(&run).into_iter().flatten() {
            if let Some(session) = self.sessions.get_mut(&agent) {
                session.sent.remove(&run);
            }
        }
        for session in agents.iter().filter_map(|agent| self.sessions.get(agent)) {
            let end = EndRun { run_id: run.to_string(), keep_claims };
            out.push((session.id, message(Message::EndRun(end))));
        }
    }

    /// Keeps the decrypted Secrets and ConfigMaps of a run in memory, and queues the run for indexing.
    /// `sealed_bytes` is their encrypted size.
    pub(crate) fn store_materials(
        &mut self,
        run: RunId,
        pool: RunPool,
        materials: RunMaterials,
        sealed_bytes: usize,
    ) {
        let values = materials.values_to_mask();
        let add = |all: Sha256, value: &String| all.chain_update(Sha256::digest(value));
        let digest: [u8; 32] = values.iter().fold(Sha256::new(), add).finalize().into();
        // The search index of large Secrets is expensive, so runs with equal Secrets share it.
        let secrets = match self.loaded.values().find(|other| other.digest == digest) {
            Some(other) => Arc::clone(&other.secrets),
            None => Arc::new(SecretValues::new(values.clone())),
        };
        let behind_approval = Some(materials.values_behind_approval())
            .filter(|values| !values.is_empty())
            .map(|values| Arc::new(SecretValues::irreversible(values)));
        let loaded =
            LoadedMaterials { materials, sealed_bytes, values, secrets, digest, behind_approval };
        self.loaded.insert(run, loaded);
        if self.lacks_index(run) {
            self.indexing.waiting.entry(pool).or_default().push_back(run);
        }
    }

    /// Evicts a run's decrypted Secrets and ConfigMaps from memory after the stored versions have
    /// changed. They must then be decrypted again.
    pub(crate) fn remove_materials(&mut self, run: RunId) {
        self.loaded.remove(&run);
    }

    /// Returns true if the decrypted Secrets and ConfigMaps of the run are in memory.
    pub(crate) fn has_materials(&self, run: RunId) -> bool {
        self.loaded.contains_key(&run)
    }

    /// Replaces the run's Secrets in an agent's report with placeholders, before the report is
    /// stored. If the report is about a missing Secret, adds the limits of this Secret. Also limits
    /// the parts about caches.
    pub(crate) fn hide_secrets(
        &self,
        attempt: &AttemptId,
        report: &mut Report,
        engine: &Engine,
        budget: &Budget,
    ) {
        let Some(LoadedMaterials { materials, secrets, behind_approval, .. }) =
            self.loaded.get(&attempt.run)
        else {
            report.limit_cache_details();
            return;
        };
        // Before the approval, masking would confirm the guesses of a task.
        if let Some(values) = behind_approval
            && !matches!(report, Report::Output { .. })
            && materials.is_any_secret_approved(&engine.approvals_before(attempt))
        {
            values.hide(report, |_| false, budget);
        }
        secrets.hide(report, |value| engine.compares_with(attempt.run, value), budget);
        report.limit_cache_details();
        if let Report::Ended { outcome: Outcome::Refused { message, .. }, .. } = report {
            materials.explain_missing_secret(message);
        }
    }

    /// Replaces the run's Secrets in an executor's answer with placeholders, before the answer is
    /// stored.
    pub(crate) fn hide_secrets_in_answer(
        &self,
        run: RunId,
        answer: &mut ExecutorResponse,
        engine: &Engine,
        budget: &Budget,
    ) {
        if let Some(loaded) = self.loaded.get(&run) {
            let is_compared = |value: &str| engine.compares_with(run, value);
            loaded.secrets.hide_secrets_in_answer(answer, is_compared, budget);
        }
    }

    /// Replaces the run's Secrets in log lines of a custom task with `***`.
    pub(crate) fn mask_lines(&self, run: RunId, lines: &mut [String], budget: &Budget) {
        if let Some(loaded) = self.loaded.get(&run) {
            lines.iter_mut().for_each(|line| loaded.secrets.mask(line, budget));
        }
    }

    /// Replaces all of the run's Secrets in a text with `***`. Returns `None` if they are not loaded.
    pub(crate) fn mask_text(&self, run: RunId, text: &mut String, budget: &Budget) -> Option<()> {
        let loaded = self.loaded.get(&run)?;
        loaded
            .behind_approval
            .iter()
            .chain([&loaded.secrets])
            .for_each(|values| values.mask(text, budget));
        Some(())
    }

    /// Restores the run's secret values in JSON that is sent to an agent, by replacing their
    /// placeholders.
    pub(crate) fn reveal_secrets(
        &self,
        run: RunId,
        json: String,
    ) -> Result<String, TooManySecrets> {
        match self.loaded.get(&run) {
            Some(loaded) => loaded.secrets.reveal_in_json(json),
            None => Ok(json),
        }
    }

    /// Returns the runs whose pending work the leader must check, and clears the list.
    pub(crate) fn take_changed(&mut self) -> BTreeSet<RunId> {
        std::mem::take(&mut self.changed)
    }

    /// Processes a run's pending work. Sends agents any messages they have not been sent yet, and
    /// collects the attempts that are waiting for an agent.
    pub(crate) fn process_pending_work(
        &mut self,
        engine: &Engine,
        run: RunId,
        steady: u64,
        out: &mut Messages,
    ) {
        self.references.set(run, engine.is_resolving(run));
        self.have_merges_changed |= self.merging.remove(&run);
        if engine.pending_merges(run).next().is_some() {
            self.have_merges_changed |= self.merging.insert(run);
        }
        let (mut waiting, mut custom) = (Vec::new(), Vec::new());
        // A run that is already postponed in this pass has not been loaded yet.
        let must_wait = self.lacks_index(run) || self.pass_budget.postponed.contains(&run);
        let head_start = engine.head_start(run);
        for work in engine.pending_work_of(run) {
            match work {
                Work::Place { .. } | Work::Start { .. } | Work::Custom { .. } if must_wait => {}
                Work::Place { attempt, since, not_before, mut requirements } => {
                    if self.any_agent {
                        // There is only one agent. An attempt with requirements that this agent
                        // does not meet would wait forever.
                        let requirements = Arc::make_mut(&mut requirements);
                        requirements.node_selector.clear();
                        requirements.demands.clear();
                        requirements.affinity.clear();
                        requirements.preferences.clear();
                        (requirements.home, requirements.apart, requirements.near) =
                            (None, None, None);
                        requirements.saves_layers = false;
                        requirements.limits_hosts = false;
                        requirements.reads_files = false;
                        requirements.cpu_millis = 0;
                        requirements.memory_bytes = 0;
                    }
                    if self.board.store_state() != StoreState::Available {
                        Arc::make_mut(&mut requirements).store_use =
                            engine.store_use(&attempt, self.saves_claims);
                    }
                    waiting.push(WaitingAttempt {
                        attempt,
                        since,
                        not_before,
                        head_start,
                        requirements,
                    });
                }
                Work::Start { attempt, agent } => self.start_attempt(engine, attempt, &agent, out),
                Work::Stop { attempt, agent, reason } => {
                    self.stop_attempt(&attempt, &agent, reason.as_str(), out);
                }
                Work::Custom { attempt, kind, next } => {
                    let decisions = engine.custom(&attempt).map_or(0, |it| it.decisions.len());
                    custom.push(CustomTaskWork { attempt, kind, next, decisions });
                }
                Work::CancelOnCluster { run, agent, mode } => {
                    self.end_cluster_run(run, &agent, mode, out);
                }
                Work::EndRun { .. } | Work::Resolve { .. } => {}
            }
        }
        self.plan_due = true;
        self.apply_quota(engine, run, &mut waiting);
        self.set_comparisons(engine, run, &waiting);
        self.set_waiting(run, waiting);
        self.executors.set_work(run, &engine.pool_of(run).unwrap_or_default(), custom, steady);
    }

    /// Tells an agent to stop an attempt, unless the agent is not connected or was already told.
    fn stop_attempt(&mut self, attempt: &AttemptId, agent: &str, reason: &str, out: &mut Messages) {
        let hurry = self.without_grace_period.contains(&attempt.run);
        let session = self.sessions.get_mut(agent);
        let Some(session) = session.filter(|session| session.is_welcomed) else { return };
        self.informed_agents.entry(attempt.run).or_default().insert(agent.to_owned());
        if session.sent.entry(attempt.run).or_default().stopped.insert(attempt.clone()) {
            let stop = Stop {
                attempt: Some(wire::attempt_to_wire(attempt)),
                reason: reason.to_owned(),
                grace_ms: if hurry { 0 } else { self.grace_ms },
            };
            out.push((session.id, message(Message::Stop(stop))));
        }
    }

    fn start_attempt(
        &mut self,
        engine: &Engine,
        attempt: AttemptId,
        agent: &str,
        out: &mut Messages,
    ) {
        let Some(session) = self.sessions.get(agent) else { return };
        let sent = session.sent.get(&attempt.run);
        if !session.is_welcomed || sent.is_some_and(|sent| sent.started.contains(&attempt)) {
            return;
        }
        let bytes = self.loaded.get(&attempt.run).map_or(0, |loaded| loaded.sealed_bytes);
        let pool = engine.pool_of(attempt.run).unwrap_or_default();
        if !self.pass_budget.charge(attempt.run, pool, bytes) {
            return;
        }
        let is_prepared = sent.is_some_and(|sent| sent.prepared);
        let spec = (!is_prepared).then(|| self.run_spec(engine, attempt.run));
        let Some(mut invocation) = self.task_invocation(engine, &attempt) else { return };
        let Some(session) = self.sessions.get_mut(agent) else { return };
        // Since the placement, the agent may have come back with another release or backend.
        let refusal = if attempt.is_comparison() {
            (!session.hello.compares_inputs).then_some("this agent cannot compare inputs")
        } else {
            (!self.any_agent && !session.hello.limits_hosts && engine.limits_hosts(&attempt))
                .then_some("this agent cannot enforce the task's list of hosts")
        };
        if let Some(refusal) = refusal {
            let pod_json = format!("\"{refusal}\"");
            invocation =
                TaskInvocation { attempt: invocation.attempt, pod_json, ..Default::default() };
        }
        self.informed_agents.entry(attempt.run).or_default().insert(agent.to_owned());
        let sent = session.sent.entry(attempt.run).or_default();
        sent.prepared = true;
        out.extend(spec.map(|spec| (session.id, message(Message::Prepare(spec)))));
        out.push((session.id, message(Message::Start(invocation))));
        sent.started.insert(attempt);
    }

    fn task_invocation(&self, engine: &Engine, attempt: &AttemptId) -> Option<TaskInvocation> {
        let delegated = engine.delegated_task(attempt);
        let empty = (delegated == Some(DelegatedTask::Run)).then(Pod::default);
        let pod = engine.pod(attempt).or(empty.as_ref())?;
        let loaded = self.loaded.get(&attempt.run)?;
        let approvals = loaded.approvals(engine, attempt);
        let selected = loaded.materials.select(pod, &approvals);
        let uses = engine.claim_uses(attempt);
        let of_others = uses.iter().filter(|used| used.owner != attempt.run);
        let pod_json = serde_json::to_string(pod)
            .expect("a Pod has only string keys, so it is always valid JSON");
        // Agents of all releases fail an attempt whose Pod is a string, and quote the string.
        let pod_json = loaded.secrets.reveal_in_json(pod_json);
        let pod_json =
            pod_json.unwrap_or_else(|error| serde_json::Value::from(error.to_string()).to_string());
        let host_limits = engine.host_limits(attempt).unwrap_or_default();
        let git_mirror_scope = if engine.is_from_fork(attempt.run) { "forks" } else { "own" };
        Some(TaskInvocation {
            attempt: Some(wire::attempt_to_wire(attempt)),
            pod_json,
            config_maps_json: selected.config_maps_json,
            secrets_json: selected.secrets_json,
            mask: match approvals.is_empty() {
                true => loaded.values.clone(),
                false => loaded.materials.values_to_mask_after(&approvals),
            },
            claims: self.claim_directories(pod),
            claims_of: of_others.map(|used| (used.name.clone(), used.owner.to_string())).collect(),
            claim_uses: self.claim_uses(&uses, pod),
            traceparents: engine.traceparents(attempt).into_iter().collect(),
            tracestate: engine.trace_state_of(attempt.run).unwrap_or_default().to_owned(),
            continued: engine.rerun_of(attempt.run).and_then(wire::continued_run_to_wire),
            // The coordinator adds these two, because their limits are not part of the engine.
            artifacts: Vec::new(),
            directory_caches: Vec::new(),
            late_secrets: Vec::new(),
            host_limits_json: wire::host_limits_to_wire(&host_limits),
            git_mirror_scope: git_mirror_scope.to_owned(),
            tree_scope: engine.tree_scope(attempt.run),
            inputs: engine.inputs_request(attempt).map(wire::inputs_request_to_wire),
            remembering: engine
                .cached_images(attempt)
                .map(|images| Remembering { images: images.into_iter().collect() }),
            delegated: delegated
                .map(|task| wire::delegated_task_to_wire(task, engine.log_cursors(attempt))),
        })
    }
}

impl LeaderDuties {
    /// Returns the information about a run that an agent needs before it starts the first attempt
    /// of the run.
    fn run_spec(&self, engine: &Engine, run: RunId) -> RunSpec {
        let (namespace, name) = engine.name_of(run).unwrap_or_default();
        let whole = self
            .loaded
            .get(&run)
            .and_then(|loaded| Some((loaded, loaded.materials.whole.clone()?)));
        let delegation = whole.map(|(loaded, run_json)| {
            let all = loaded.materials.all();
            Delegation {
                run_json,
                config_maps_json: all.config_maps_json,
                secrets_json: all.secrets_json,
                mask: loaded.values.clone(),
                service_accounts_json: engine
                    .service_accounts(run)
                    .filter_map(|account| serde_json::to_string(account).ok())
                    .collect(),
            }
        });
        RunSpec {
            run_id: run.to_string(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            delegation,
            ..RunSpec::default()
        }
    }

    /// Tells an agent to cancel a run on its Kubernetes cluster, unless the agent is not connected
    /// or was already told.
    fn end_cluster_run(&mut self, run: RunId, agent: &str, mode: CancelMode, out: &mut Messages) {
        let session = self.sessions.get_mut(agent).filter(|session| session.is_welcomed);
        let Some(session) = session else { return };
        self.informed_agents.entry(run).or_default().insert(agent.to_owned());
        if session.sent.entry(run).or_default().wished.replace(mode) != Some(mode) {
            let wish = RunWish { run_id: run.to_string(), status: mode.as_str().to_owned() };
            out.push((session.id, message(Message::RunWish(wish))));
        }
    }

    /// Returns the directories of the shared storage claims that the Pod uses. The result is empty
    /// except in `tenon run`.
    fn claim_directories(&self, pod: &Pod) -> HashMap<String, String> {
        if self.directories.is_empty() {
            return HashMap::new();
        }
        let claims = pod.claims().into_keys();
        let known = claims.filter_map(|name| {
            let path = self.directories.get(&format!("{}/{name}", pod.namespace))?;
            Some((name.to_owned(), path.clone()))
        });
        known.collect()
    }

    /// Describes how an agent must handle each of an attempt's storage claims: where to get the
    /// files, and whether to save them afterwards.
    ///
    /// In `tenon run`, homes are left out, because they never move.
    fn claim_uses(&self, uses: &[ClaimUse], pod: &Pod) -> Vec<tenon_proto::agent::v1::ClaimUse> {
        let is_copy = |used: &ClaimUse| used.kind == DirectoryKind::Copy;
        let counted =
            uses.iter().filter(|used| is_copy(used) || (!self.any_agent && used.moves > 0));
        let moves = |used: &ClaimUse| {
            let bug = if is_copy(used) { Bug::ReuseChangedCopy } else { Bug::StaleWorkspace };
            if bugs::is_on(bug) { 1 } else { used.moves }
        };
        counted
            .map(|used| tenon_proto::agent::v1::ClaimUse {
                name: used.name.clone(),
                owner: used.owner.to_string(),
                moves: moves(used),
                from: Some(match &used.files {
                    Files::None => From::Empty(true),
                    Files::Saved(snapshot) => From::Snapshot(snapshot.clone()),
                    Files::AtHome => From::OnlyHere(true),
                }),
                save: used.writes && used.saves.unwrap_or(self.saves_claims),
                kind: match used.kind {
                    DirectoryKind::Home => Kind::Home,
                    DirectoryKind::RepairedHome => Kind::RepairedHome,
                    DirectoryKind::Copy => Kind::Copy,
                }
                .into(),
                private_paths: if is_copy(used) && used.writes {
                    pod.private_paths().into_iter().map(str::to_owned).collect()
                } else {
                    Vec::new()
                },
            })
            .collect()
    }
}

fn message(message: Message) -> Box<CoordinatorMessage> {
    Box::new(CoordinatorMessage { message: Some(message) })
}
