//! The threads of a coordinator, and the channels between them: Raft, the Raft log, applying
//! commands, and persisting the state.

pub mod apply_thread;
pub mod log_thread;
mod output_filter;
mod persist_thread;
pub mod raft_thread;
pub mod status;
pub mod storage;

use std::sync::Arc;
use std::sync::mpsc::{self as std_mpsc, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use apply_thread::{ApplyInput, ApplyThread};
use log_thread::LogThread;
use raft_thread::{RaftInput, RaftThread};
use status::CoordinatorStatus;
use tenon_consensus::{Core, LogWriter, Outgoing};
use tenon_engine::{AttemptId, RunId};
use tenon_proto::agent::v1::Progress;
use tenon_proto::raft::v1::FetchRequest;
use tokio::sync::{mpsc, watch};

use crate::coordinator::{Coordinator, Input};
use crate::error::{Error, Result};
use crate::metrics::Metrics;
use crate::replica::{Member, RetiredRun};

/// The capacity of the apply thread's queue for client requests and agent messages.
const MAX_WAITING_INPUTS: usize = 1024;
/// Number of applied entries that are kept in the Raft log. Coordinators that are slightly behind
/// can then continue without a snapshot.
const KEEP_ENTRIES: u64 = 5_000;

/// A callback for when an agent reports on a task attempt that is assigned to a different agent.
pub type OnForged = Box<dyn Fn(&str, &AttemptId) + Send>;

/// The callbacks and shared state that connect the coordinator's threads to the rest of the
/// process, such as the network layer.
pub struct ThreadConnections {
    /// Sends a Raft message to another coordinator.
    pub send: Box<dyn Fn(Outgoing) + Send>,
    /// Requests a chunk of a snapshot from another coordinator. The response must be passed back as
    /// [`Input::Chunk`], or as [`Input::FetchBroken`] if the request fails.
    pub fetch: Box<dyn Fn(u64, FetchRequest) + Send>,
    /// Called with the full list of coordinators whenever the cluster membership changes.
    pub members: Box<dyn Fn(std::collections::BTreeMap<u64, Member>) + Send>,
    /// Called with messages about the current activity of an attempt, such as pulling an image.
    /// They are only displayed and never stored.
    pub progress: Box<dyn Fn(Progress) + Send>,
    /// Fetches the remote references of a run. The result must be sent to the coordinator as a
    /// command.
    pub resolve: Box<dyn Fn(RunId) + Send>,
    /// Called for each run that has ended.
    pub retired: Box<dyn FnMut(RetiredRun) + Send>,
    /// Called when an agent's report is ignored because it concerns another agent's task attempt.
    pub forged: OnForged,
    /// The metrics of the coordinator.
    pub metrics: Arc<Metrics>,
    /// The status of the coordinator, which other threads can read.
    pub standing: Arc<CoordinatorStatus>,
}

/// The channels through which the threads receive their inputs. They are created before the
/// threads, because the threads send messages to each other.
pub struct Inboxes {
    /// Sends inputs to the Raft thread.
    pub raft: Sender<RaftInput>,
    raft_inbox: std_mpsc::Receiver<RaftInput>,
    /// The channel from the Raft thread to the apply thread. It carries committed entries and other
    /// inputs.
    pub from_log: mpsc::UnboundedSender<Input>,
    from_log_inbox: mpsc::UnboundedReceiver<Input>,
    /// The channel that carries client requests and agent messages to the apply thread.
    pub users: mpsc::Sender<ApplyInput>,
    users_inbox: mpsc::Receiver<ApplyInput>,
}

impl Default for Inboxes {
    fn default() -> Inboxes {
        let (raft, raft_inbox) = std_mpsc::channel();
        let (from_log, from_log_inbox) = mpsc::unbounded_channel();
        let (users, users_inbox) = mpsc::channel(MAX_WAITING_INPUTS);
        Inboxes { raft, raft_inbox, from_log, from_log_inbox, users, users_inbox }
    }
}

/// The running threads of a coordinator.
pub struct RunningThreads {
    raft: Sender<RaftInput>,
    users: mpsc::Sender<ApplyInput>,
    /// Becomes true when any of the threads exits. The coordinator must then stop.
    pub ended: watch::Receiver<bool>,
    threads: Vec<JoinHandle<Result<()>>>,
}

impl RunningThreads {
    /// Starts the threads of a coordinator.
    pub fn start(
        core: Core,
        log: LogWriter,
        coordinator: Coordinator,
        tick: Duration,
        inboxes: Inboxes,
        world: ThreadConnections,
    ) -> Result<RunningThreads> {
        let Inboxes { raft, raft_inbox, from_log, from_log_inbox, users, users_inbox } = inboxes;
        let (log_sender, log_inbox) = std_mpsc::channel();
        let (persist, persist_inbox) = std_mpsc::channel();
        let to_apply = from_log.downgrade();
        let (ended, ended_receiver) = watch::channel(false);
        let raft_thread = RaftThread::new(
            core,
            raft_thread::Links {
                log: log_sender,
                apply: from_log,
                send: world.send,
                metrics: world.metrics.clone(),
                keep_entries: KEEP_ENTRIES,
                standing: world.standing.clone(),
            },
        );
        let apply_thread = ApplyThread::new(
            coordinator,
            apply_thread::Links {
                raft: raft.clone(),
                persist,
                fetch: world.fetch,
                members: world.members,
                progress: world.progress,
                resolve: world.resolve,
                retired: world.retired,
                forged: world.forged,
                metrics: world.metrics.clone(),
                standing: world.standing.clone(),
            },
        );
        let (metrics, standing) = (world.metrics, world.standing);
        let persist_metrics = metrics.clone();
        let to_raft = raft.clone();
        let threads = vec![
            spawn("apply", ended.clone(), raft.clone(), move || {
                apply_thread.run(from_log_inbox, users_inbox)
            })?,
            spawn("persist", ended.clone(), raft.clone(), move || {
                persist_thread::run(&persist_inbox, &to_apply, &persist_metrics);
                Ok(())
            })?,
            spawn("raft-log", ended.clone(), raft.clone(), move || {
                LogThread::new(log, to_raft, metrics, standing).run(&log_inbox)
            })?,
            spawn("raft", ended, raft.clone(), move || raft_thread.run(tick, &raft_inbox))?,
        ];
        Ok(RunningThreads { raft, users, ended: ended_receiver, threads })
    }

    /// Stops all threads, starting with the apply thread, which saves its state first. Returns an
    /// error if any thread failed.
    pub fn stop(self) -> Result<()> {
        let _ = self.users.blocking_send(ApplyInput::Stop);
        let mut result = Ok(());
        for thread in self.threads {
            match thread.join() {
                // `Stopped` only means that another thread has ended first.
                Ok(Ok(()) | Err(Error::Stopped)) => {}
                Ok(Err(reason)) => result = Err(reason),
                Err(_) if result.is_ok() => result = Err(Error::Stopped),
                Err(_) => {}
            }
            let _ = self.raft.send(RaftInput::Stop);
        }
        result
    }
}

fn spawn(
    name: &str,
    ended: watch::Sender<bool>,
    raft: Sender<RaftInput>,
    work: impl FnOnce() -> Result<()> + Send + 'static,
) -> Result<JoinHandle<Result<()>>> {
    /// A drop guard that stops the other threads when its own thread exits. A coordinator cannot
    /// run with a thread missing.
    struct StopOthersOnDrop(watch::Sender<bool>, Sender<RaftInput>);
    impl Drop for StopOthersOnDrop {
        fn drop(&mut self) {
            let _ = self.1.send(RaftInput::Stop);
            self.0.send_replace(true);
        }
    }
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || {
            let ending = StopOthersOnDrop(ended, raft);
            let result = work();
            drop(ending);
            result
        })
        .map_err(|source| Error::Io {
            action: "start a thread for",
            path: "the coordinator".into(),
            source,
        })
}
