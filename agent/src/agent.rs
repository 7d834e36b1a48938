//! The agent component: receives attempts and returns numbered reports, over a series of sessions.
//!
//! [`Agent::run`] works for a coordinator in the same process, and [`Agent::serve`] works for a
//! cluster. Both use the same main loop, and only differ in the source of the sessions.

use std::sync::Arc;

use futures_util::FutureExt;
use tenon_proto::agent::v1::{AgentMessage, CoordinatorMessage, PrepareExitRequest};
use tenon_task::backend::Backend;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::agent_options::AgentOptions;
use crate::cluster_files;
use crate::codes;
use crate::departure::{DepartureOptions, prepare_exit, watch_for_interruption};
use crate::free_space::SpaceKeeper;
use crate::guard::{Guard, GuardOptions, OnExpiry};
use crate::main_loop::{Leaving, MainLoop, Session};
use crate::own_thread::on_own_thread;
use crate::readiness::Readiness;
use crate::serve_options::ServeOptions;
use crate::session::{ConnectionChange, SessionError, run_sessions};
use crate::spool::{DiskSpool, RecoveredSpool, Spool};
use crate::user_shells::UserShells;
use crate::workspaces::Workspaces;

/// An agent, which receives attempts from coordinators and executes them on one backend.
pub struct Agent {
    options: AgentOptions,
    backend: Arc<dyn Backend>,
    spool: Option<(DiskSpool, RecoveredSpool)>,
    guard: Option<GuardOptions>,
    departure: DepartureOptions,
    local_workspaces: Workspaces,
}

impl Agent {
    /// Creates an agent. It does nothing until [`Agent::run`] or [`Agent::serve`] is called.
    pub fn new(mut options: AgentOptions, backend: Arc<dyn Backend>) -> Agent {
        options.slots = options.slots.min(backend.max_tasks());
        let (departure, local_workspaces) = Default::default();
        Agent { options, backend, spool: None, guard: None, departure, local_workspaces }
    }

    /// Lets the tasks of [`Agent::run`] work on separate copies of their claims. The coordinator merges
    /// the snapshots in `store`. The agent keeps temporary files in `own_dir`.
    pub fn with_claim_store(
        self,
        store: Arc<dyn tenon_blobs::ChunkStore>,
        own_dir: &std::path::Path,
    ) -> Agent {
        let workspaces = self.backend.data_dir().map(|dir| Workspaces::local(dir, store, own_dir));
        Agent { local_workspaces: workspaces.unwrap_or_default(), ..self }
    }

    /// Makes the agent persist its reports on disk, so that it can resume running tasks after a
    /// restart. `found` is the state saved by the previous agent process.
    pub fn with_spool(self, spool: DiskSpool, found: RecoveredSpool) -> Agent {
        Agent { spool: Some((spool, found)), ..self }
    }

    /// Gives the agent a guard process, which freezes or kills the running steps when the agent's
    /// lease expires, even if the agent itself has crashed.
    pub fn with_guard(self, guard: GuardOptions) -> Agent {
        Agent { guard: Some(guard), ..self }
    }

    /// Sets the conditions under which the agent finishes its tasks and leaves the cluster.
    pub fn with_departure(self, departure: DepartureOptions) -> Agent {
        Agent { departure, ..self }
    }

    /// Runs the agent for a coordinator in the same process, until `inbox` is closed or `shutdown`
    /// fires.
    ///
    /// Closing `inbox` kills and removes all attempts. `shutdown` stops them with a grace period.
    /// Either way, this function returns only after all attempts have stopped.
    pub async fn run(
        self,
        inbox: mpsc::Receiver<CoordinatorMessage>,
        outbox: mpsc::Sender<AgentMessage>,
        shutdown: CancellationToken,
    ) {
        let (sessions, arriving) = mpsc::channel(1);
        // There is only one session. When it ends, the agent has no more work.
        let _ = sessions.try_send(Session { inbox, outbox, heartbeats: None });
        drop(sessions);
        let work = MainLoop::local(self.options, self.backend, self.local_workspaces);
        if let Err(error) = work.run(arriving, shutdown).await {
            tracing::error!(%error, "the agent has stopped because of an error");
        }
    }

    /// Connects to the leader of a cluster and works for it until `shutdown` fires, or until the
    /// agent has left the cluster (see [`Agent::with_departure`]).
    ///
    /// If a session breaks, the attempts keep running, and the next session receives the missing
    /// reports. On `shutdown`, the agent stops all attempts with a grace period. If the cluster
    /// permanently rejects the agent, it kills and removes all attempts and returns an error.
    /// After [`ConnectionChange::Replaced`], it does the same, but returns no error.
    pub async fn serve(
        mut self,
        options: ServeOptions,
        shutdown: CancellationToken,
        on_change: impl FnMut(ConnectionChange),
    ) -> Result<(), SessionError> {
        // The agent cancels this token itself when it leaves the cluster.
        let shutdown = shutdown.child_token();
        let (sessions, arriving) = mpsc::channel(1);
        if let Some(guard) = &mut self.guard
            && guard.on_expiry == OnExpiry::Freeze
            && !self.backend.can_freeze()
        {
            tracing::warn!(
                "this backend cannot freeze steps, so they are killed when the lease expires"
            );
            guard.on_expiry = OnExpiry::Kill;
        }
        let on_expiry = self.guard.as_ref().map(|guard| guard.on_expiry).unwrap_or_default();
        let guard = self.guard.map(Guard::start).transpose().map_err(|error| SessionError {
            code: codes::AGENT_GUARD.to_owned(),
            message: format!("cannot start the agent's guard process: {error}"),
            hint: String::new(),
        })?;
        let (spool, found) = match self.spool {
            Some((spool, found)) => (Spool::Disk(Box::new(spool)), found),
            None => (Spool::default(), RecoveredSpool::default()),
        };
        let left = self.backend.recovered_work().await.map_err(|error| SessionError {
            code: error.code.to_owned(),
            message: error.message,
            hint: String::new(),
        })?;
        let readiness = Readiness::start(self.backend.clone());
        // Running attempts need a new lease as soon as possible.
        if left.attempts.is_empty() {
            shutdown.run_until_cancelled(readiness.wait_for_first_result()).await;
        }
        self.options.readiness = readiness.health.clone();
        let workspaces = match self.backend.data_dir() {
            Some(dir) => {
                Workspaces::new(dir, cluster_files::connect(&options), self.options.floor.bytes)
            }
            None => Workspaces::default(),
        };
        let images = self.backend.images().await;
        let mut agent = AgentOptions { images, ..self.options };
        let issuer = options.clone();
        agent.credentials.set_cluster(Arc::new(move || issuer.create_client()));
        agent.floor.places = self.backend.disk_paths().await;
        let (floor, health) = (agent.floor.clone(), readiness.health.clone());
        let store_waits = agent.store_waits.clone();
        let options = ServeOptions { floor, health, store_waits, ..options };
        let (access, ending) = (options.access.clone(), shutdown.child_token());
        let (backend, copies) = (self.backend.clone(), workspaces.clone());
        let shells = UserShells::new(backend, copies, access, agent.shells, ending);
        let (interruption, mut watcher) = (CancellationToken::new(), JoinSet::new());
        if let Some(command) = self.departure.interruption_command.clone() {
            watcher.spawn(watch_for_interruption(command, interruption.clone()));
        }
        if let Some(data_dir) = self.backend.data_dir() {
            let keeper = SpaceKeeper {
                agent: agent.name.clone(),
                data_dir: data_dir.to_owned(),
                options: options.clone(),
                backend: self.backend.clone(),
                workspaces: workspaces.clone(),
            };
            watcher.spawn(on_own_thread(keeper.run()));
        }
        let (leaving, drained) = Leaving::new(self.departure, interruption);
        let request = PrepareExitRequest {
            agent: agent.name.clone(),
            incarnation: agent.incarnation.clone(),
            saved: Vec::new(),
        };
        let exit = prepare_exit(request, options.clone(), workspaces.clone(), drained, &shutdown);
        let mut work = MainLoop::fleet(agent, self.backend, workspaces, spool, guard, on_expiry);
        work.resume_recovered(found, left);
        work.set_leaving(leaving);
        let work = async {
            // The main loop and the preparation for the exit each end the other one.
            let run = work.run(arriving, shutdown.clone()).inspect(|_| shutdown.cancel());
            let (ended, left) = tokio::join!(run, exit.inspect(|_| shutdown.cancel()));
            ended.map_err(SessionError::from).and(left)
        };
        tokio::pin!(work);
        let ended = tokio::select! {
            ended = &mut work => ended,
            ended = run_sessions(options, sessions, &shells, on_change) => {
                // The cluster deletes the certificate of a pool agent that has said goodbye.
                let is_revoked = |error: &SessionError| error.code == tenon_trust::codes::DENIED_REVOKED;
                let has_left = shutdown.is_cancelled() && ended.as_ref().is_err_and(is_revoked);
                work.await.and(if has_left { Ok(()) } else { ended })
            }
        };
        tokio::join!(shells.end(), readiness.stop());
        ended
    }
}
