//! The inputs and outputs of a [`super::Coordinator`], the state machine that applies committed
//! commands.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::{AttemptId, RunId, Time};
use tenon_proto::agent::v1::{AgentMessage, CoordinatorMessage, Hello, Progress};
use tenon_proto::executor::v1 as executor;
use tenon_proto::raft::v1::{Chunk, FetchRequest};

use crate::codes;
use crate::command::Command;
use crate::duties::{IndexJob, SessionId};
use crate::entry::RequestId;
use crate::error::Result;
use crate::replica::snapshot::SnapshotDescriptor;
use crate::replica::{Configuration, Member, PersistPoint, Reply, RetiredRun};
use crate::run_metrics::FinishedRunResult;
use crate::waiting::Token;

/// A request from a client or from another part of the coordinator process.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all requests are the large one")]
pub enum Request {
    /// Proposes a command for the Raft log, and waits until it is applied.
    Apply(Command),
    /// A read barrier: waits until this coordinator has applied every command committed before the
    /// request. The client can then read up-to-date state.
    Read,
}

impl From<Command> for Request {
    fn from(command: Command) -> Request {
        Request::Apply(command)
    }
}

/// The response to a [`Request`]: the result of the command, or the reason why the request failed.
pub type RequestResult = Result<Reply, RequestError>;

/// The reason why a [`Request`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The request timed out because the cluster had no leader or no quorum.
    #[error(
        "the cluster has no leader: more than half of its coordinators must be running and \
         connected. No data is lost, and you can repeat the request"
    )]
    NoQuorum,
    /// This coordinator was removed from the cluster.
    #[error("this coordinator was removed from the cluster; send the request to another one")]
    Removed,
    /// The command was not confirmed before the deadline of the request, although the cluster has a
    /// leader. It may still take effect.
    #[error(
        "the request was not confirmed before its deadline, but may still take effect. Repeat it; \
         if it submits a run, use the same idempotency key"
    )]
    Deadline,
    /// The request contains Secrets, but the cluster has no key to encrypt them.
    #[error(
        "Secrets, ConfigMaps and runs for a Kubernetes cluster must be stored encrypted, but this \
         cluster has no key"
    )]
    NoKey,
    /// The run cannot be converted for execution on a Kubernetes cluster. The value describes the
    /// reason.
    #[error("{0}")]
    Conversion(String),
    /// The command is too large for one entry of the Raft log.
    #[error("the submission has {bytes} bytes; the limit is {limit} bytes")]
    TooLarge {
        /// The size of the command in bytes.
        bytes: usize,
        /// The maximum size of a command in bytes.
        limit: usize,
    },
    /// The command could not be decoded from the Raft log. The value is the error of the decoder.
    #[error("the request cannot be stored, because it is nested too deeply: {0}")]
    Unreadable(String),
    /// This coordinator is shutting down.
    #[error("this coordinator is shutting down")]
    Stopping,
}

impl RequestError {
    /// Returns the stable error code for programs, such as `unavailable/no-quorum`.
    pub fn code(&self) -> &'static str {
        match self {
            RequestError::NoQuorum => codes::UNAVAILABLE_NO_QUORUM,
            RequestError::Removed => codes::UNAVAILABLE_REMOVED,
            RequestError::Deadline => codes::DEADLINE_UNCONFIRMED,
            RequestError::NoKey => codes::INVALID_NO_SECRETS_KEY,
            RequestError::Conversion(_) => codes::INVALID_FOR_CLUSTER,
            RequestError::TooLarge { .. } | RequestError::Unreadable(_) => {
                codes::TOO_LARGE_SUBMISSION
            }
            RequestError::Stopping => codes::UNAVAILABLE_STOPPING,
        }
    }
}

/// A committed entry of the Raft log, which the coordinator must apply.
pub enum CommittedEntry {
    /// A log entry that contains commands.
    Entry {
        /// The index of the entry in the Raft log.
        index: u64,
        /// The Raft term in which the entry was proposed.
        term: u64,
        /// The encoded commands; [`crate::entry`] describes the format.
        data: bytes::Bytes,
    },
    /// A log entry that adds, removes or changes members of the Raft group.
    Membership {
        /// The index of the entry in the Raft log.
        index: u64,
        /// The Raft term in which the entry was proposed.
        term: u64,
        /// The members of the Raft group after this change.
        configuration: Configuration,
        /// Names and URLs of the added coordinators, by Raft ID.
        members: BTreeMap<u64, Member>,
    },
}

/// The current readings of a coordinator's wall clock and monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clocks {
    /// The time of the wall clock, which is used for events and deadlines. This clock may jump.
    pub wall: Time,
    /// The time of the monotonic clock in milliseconds since an arbitrary start. This clock never
    /// jumps, so it is used for timers and leases.
    pub steady: u64,
}

/// An input to the coordinator's state machine, such as a request or an expired timer.
pub enum Input {
    /// These entries of the Raft log were committed and stored on the local disk, and must now be
    /// applied.
    Committed(Vec<CommittedEntry>),
    /// The leader or the Raft term has changed.
    Leader {
        /// The Raft ID of the leader, or `None` if it is unknown.
        leader: Option<u64>,
        /// The new Raft term.
        term: u64,
    },
    /// A majority of the coordinators has confirmed a ReadIndex request. The read can be answered
    /// when this coordinator has applied the log up to `index`.
    ReadReady {
        /// The ID of the ReadIndex request that was confirmed.
        id: RequestId,
        /// The log index that must be applied before the read is answered.
        index: u64,
    },
    /// The proposal with this ID was dropped, because there was no leader.
    Refused(RequestId),
    /// A client has sent a request, which the coordinator must answer.
    Request {
        /// A number that identifies the request, so that the response reaches the right client.
        token: Token,
        /// The client's request.
        request: Request,
        /// The time at which the request fails if it was not answered.
        deadline: Time,
    },
    /// An agent has connected and opened a session.
    Attach {
        /// The ID of the new session, which is never reused.
        session: SessionId,
        /// The first message of the agent, with its name and capacity.
        hello: Hello,
    },
    /// An agent has sent a message in its session.
    Said {
        /// The ID of the agent's session.
        session: SessionId,
        /// The message from the agent.
        message: AgentMessage,
    },
    /// An executor of custom tasks has connected and opened a session.
    AttachExecutor {
        /// The ID of the new session, which is never reused.
        session: SessionId,
        /// The first message of the executor, with its name and the kinds of tasks that it
        /// supports.
        hello: executor::Hello,
        /// The namespaces whose tasks the executor may receive. An empty set stands for all
        /// namespaces.
        namespaces: BTreeSet<String>,
    },
    /// An executor has sent an answer about a custom task.
    Answered {
        /// The ID of the executor's session.
        session: SessionId,
        /// The answer from the executor.
        answer: Box<executor::Answer>,
    },
    /// The session of an agent or executor has ended, because its connection was closed.
    Detached(SessionId),
    /// This coordinator is too far behind and needs a Raft snapshot, which another coordinator
    /// offers.
    Offered {
        /// The Raft ID of the coordinator that offers the snapshot.
        from: u64,
        /// The encoded [`SnapshotDescriptor`] of the snapshot.
        descriptor: Vec<u8>,
    },
    /// A chunk of the snapshot that this coordinator is fetching has arrived.
    Chunk(Chunk),
    /// The coordinator from which the snapshot is fetched is unreachable. The fetch is retried
    /// later.
    FetchBroken,
    /// The snapshot that this coordinator is fetching is no longer needed, so the fetch must be
    /// cancelled.
    FetchCancelled,
    /// The snapshot from another coordinator was fetched completely, and its state must be loaded
    /// now.
    Install,
    /// Another coordinator is too far behind and needs a snapshot of this coordinator's state.
    SnapshotWanted,
    /// The applied state must be written to the store immediately. The coordinator waits until it
    /// is written.
    Persist,
    /// The write requested by [`Output::WriteState`] for this log index has finished, successfully
    /// or not.
    StateWritten(u64),
    /// The health of the store for the cluster's files has changed.
    StoreState(tenon_engine::plan::StoreState),
    /// The wakeup time requested by [`super::Coordinator::next_wakeup`] has been reached, or an
    /// [`IndexJob`] has finished.
    Wake,
}

/// An action that the coordinator requests from its caller.
pub enum Output {
    /// Proposes commands for the Raft log.
    Propose {
        /// The proposal ID, which lets the coordinator recognise its own proposal in the log.
        id: RequestId,
        /// The encoded command; [`crate::entry`] describes the format.
        proposal: Vec<u8>,
    },
    /// Asks a majority of the coordinators for the current log index. This ensures that a read
    /// returns the latest state (Raft's ReadIndex).
    ReadIndex(RequestId),
    /// Reports that this coordinator has applied the Raft log up to this index.
    Applied(u64),
    /// Asks the caller to persist the state with [`PersistPoint::write`] and then pass
    /// [`Input::StateWritten`]. The coordinator can keep processing inputs during the write.
    WriteState(PersistPoint),
    /// Reports that the state at this log index is stored on the disk. This coordinator no longer
    /// needs the Raft log up to this index.
    Persisted(u64),
    /// Sends a message to the agent in this session.
    ToAgent(SessionId, Box<CoordinatorMessage>),
    /// Sends a message to the executor in this session.
    ToExecutor(SessionId, Box<executor::CoordinatorMessage>),
    /// Closes the session of an agent or executor for this reason.
    Close(SessionId, CloseReason),
    /// Forwards a message about the current activity of an attempt, such as pulling an image. Such
    /// messages are only displayed and never stored.
    Progress(Progress),
    /// Sends the response to the request with this token.
    Answer(Token, RequestResult),
    /// Fetches the remote references of a run. The caller must submit the result as
    /// [`Command::Resolve`].
    Resolve(RunId),
    /// Asks the caller to call [`IndexJob::run`] on another thread, and then to pass [`Input::Wake`].
    BuildIndex(IndexJob),
    /// Reports that a run has ended.
    Retired(RetiredRun),
    /// Offers a new snapshot of the state to coordinators that are too far behind.
    SnapshotMade(SnapshotDescriptor),
    /// Requests the next chunk of a snapshot from the coordinator with this Raft ID.
    Fetch(u64, FetchRequest),
    /// Reports that the snapshot from another coordinator was fetched completely and is valid.
    Fetched(SnapshotDescriptor),
    /// Reports that the snapshot from another coordinator was fetched but is damaged.
    FetchFailed(SnapshotDescriptor),
    /// Reports that this coordinator has loaded the state of the fetched snapshot.
    Installed,
    /// Signals that an agent's report was ignored, because the attempt is assigned to a different
    /// agent.
    Forged {
        /// The name of the agent that sent the report.
        agent: String,
        /// The attempt that belongs to another agent.
        attempt: AttemptId,
    },
    /// Reports the result of a finished run or task, which is counted in the metrics. Only the
    /// leader does this.
    FinishedRunResult(FinishedRunResult),
    /// Reports the cluster's new membership after a change, keyed by Raft ID.
    Members(BTreeMap<u64, Member>),
}

/// The reason for closing the session of an agent or executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// This coordinator is not the leader, so the agent or executor must connect to another one.
    NotLeader,
    /// The session has ended, because the same agent or executor has opened a newer one.
    Superseded,
    /// The session request is stale: the same agent or executor has already opened a newer session.
    Late,
    /// The session belongs to an obsolete agent process. A newer process of the same agent has
    /// since registered and exited.
    LifeOver,
    /// The agent or executor must reconnect. This happens if reports must be resent, if the agent
    /// was declared lost, or if its heartbeat interval is too short for the cluster's size.
    Again,
    /// The executors for the same namespaces already offer the maximum number of kinds.
    TooManyKinds,
}
