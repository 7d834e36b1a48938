//! Connects the shell of a user with an agent. The coordinator finds the agent that has executed
//! the attempt, and notifies it through its session. The agent then makes a separate call for the
//! shell. The coordinator forwards the messages between both calls without interpreting them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::agent::v1::shell_input::What;
use tenon_proto::agent::v1::{
    AttemptId, ShellCall, ShellInput, ShellOrder, ShellOutput, ShellRequest, TaskInvocation,
};
use tenon_proto::control::v1::SubscribeRequest;
use tenon_query::fields;
use tenon_service::blocking;
use tenon_tekton::hosts::{ALLOWED_HOSTS, HostLimits};
use tenon_tekton::pod::Pod;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Streaming;

use crate::access::Caller;
use crate::api::{Api, RequestContext};
use crate::events::event_buffer::DecodedEvents;
use crate::events::subscription::StreamItem;
use crate::snapshot_access::parse_snapshots;

/// The timeout for an agent to connect after a user has requested a shell.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of shell requests that wait to be sent to the same agent.
const MAX_QUEUED_CALLS: usize = 16;

/// The agents that are connected to this coordinator, and the users that are waiting for a shell on
/// an agent.
#[derive(Default)]
pub struct Shells {
    agents: Mutex<HashMap<String, AgentSession>>,
    waiting: Mutex<HashMap<String, WaitingUser>>,
}

/// The connection through which the coordinator sends shell requests to an agent.
struct AgentSession {
    calls: mpsc::Sender<ShellCall>,
    /// Whether the agent allows shells.
    supports_shells: bool,
    /// Whether the agent can enforce a list of hosts.
    limits_hosts: bool,
}

struct WaitingUser {
    agent: String,
    user: UserEnd,
    /// The channel that hands the agent's side of the shell connection to the waiting user.
    agent_sender: oneshot::Sender<AgentEnd>,
}

/// The user's end of a shell. The server uses it to forward the user's input to the agent.
pub struct UserEnd {
    /// The description of the container that the agent must start for the shell.
    pub order: ShellOrder,
    /// The terminal input of the user.
    pub input: Streaming<ShellInput>,
    /// A token that is cancelled when the user or the agent disconnects.
    pub ended: CancellationToken,
}

/// The agent's end of a shell. The server uses it to forward the shell's output to the user.
/// Dropping it ends the connection with the agent.
pub struct AgentEnd {
    /// The terminal output of the shell.
    pub output: Streaming<ShellOutput>,
    /// A token that is cancelled when the user or the agent disconnects.
    pub ended: CancellationToken,
    _ended: DropGuard,
}

/// Receives the shell requests for one session of an agent. Dropping it unregisters the session.
pub struct ShellRequests {
    shells: Arc<Shells>,
    agent: String,
    requests: mpsc::Receiver<ShellCall>,
}

impl ShellRequests {
    /// Waits for the next request. Returns `None` if the agent has opened a newer session.
    pub async fn recv(&mut self) -> Option<ShellCall> {
        self.requests.recv().await
    }
}

impl Drop for ShellRequests {
    fn drop(&mut self) {
        self.requests.close();
        let mut agents = lock(&self.shells.agents);
        if agents.get(&self.agent).is_some_and(|session| session.calls.is_closed()) {
            agents.remove(&self.agent);
        }
    }
}

/// Returns whether a shell in a task needs an agent that enforces lists of hosts.
fn has_host_list(task: &TaskInvocation) -> bool {
    let of_run = serde_json::from_str::<HostLimits>(&task.host_limits_json);
    of_run.is_ok_and(|limits| limits.needs_proxy())
        || Pod::from_json(&task.pod_json)
            .is_ok_and(|pod| pod.annotations.contains_key(ALLOWED_HOSTS))
}

impl Shells {
    /// Registers a connected agent for shell requests. Returns the channel on which its requests
    /// arrive.
    pub fn register_agent(
        self: &Arc<Self>,
        agent: String,
        shells: u32,
        limits_hosts: bool,
    ) -> ShellRequests {
        let (calls, requests) = mpsc::channel(MAX_QUEUED_CALLS);
        let session = AgentSession { calls, supports_shells: shells > 0, limits_hosts };
        lock(&self.agents).insert(agent.clone(), session);
        ShellRequests { shells: self.clone(), agent, requests }
    }

    /// Asks an agent to open a shell, and waits for the agent to connect back.
    async fn request_shell(
        &self,
        agent: &str,
        order: ShellOrder,
        input: Streaming<ShellInput>,
    ) -> Result<AgentEnd> {
        let away = || {
            Fault::new(
                codes::CONFLICT_AGENT_AWAY,
                format!("agent {agent}, which has executed this attempt, is not connected"),
            )
            .hint(
                "`tenon agents list` shows which agents are connected; `tenon runs files` shows \
                 the saved files of the run",
            )
        };
        let calls = {
            let agents = lock(&self.agents);
            let line = agents.get(agent).filter(|line| !line.calls.is_closed()).ok_or_else(away)?;
            if !line.supports_shells {
                let message = format!(
                    "agent {agent}, which has executed this attempt, does not support shells"
                );
                return Err(Fault::new(codes::CONFLICT_AGENT_SHELLS, message)
                    .hint("upgrade the agent, or start it without --shells 0"));
            }
            if !line.limits_hosts && order.task.as_ref().is_some_and(has_host_list) {
                let message =
                    format!("agent {agent} can no longer enforce the task's list of hosts");
                return Err(Fault::new(codes::CONFLICT_AGENT_SHELLS, message)
                    .hint("upgrade the agent, or repeat the task with `tenon runs reproduce`"));
            }
            line.calls.clone()
        };
        let id = ulid::Ulid::generate().to_string();
        let (agent_sender, agent_receiver) = oneshot::channel();
        let user = UserEnd { order, input, ended: CancellationToken::new() };
        {
            let mut waiting = lock(&self.waiting);
            // Removes the entries of users that have disconnected.
            waiting.retain(|_, it| !it.agent_sender.is_closed());
            waiting.insert(id.clone(), WaitingUser { agent: agent.to_owned(), user, agent_sender });
        }
        let call = ShellCall { id: id.clone() };
        let answered = async {
            calls.send(call).await.ok()?;
            agent_receiver.await.ok()
        };
        let answer = tokio::time::timeout(CALL_TIMEOUT, answered).await;
        lock(&self.waiting).remove(&id);
        answer.ok().flatten().ok_or_else(away)
    }

    /// Connects an agent with the user who has requested a shell. Returns the user's end of the
    /// shell, and passes the agent's end to the waiting user.
    pub fn accept_agent_call(
        &self,
        id: &str,
        agent: &Caller,
        output: Streaming<ShellOutput>,
    ) -> Result<UserEnd> {
        let gone = || Fault::new(codes::NOT_FOUND_SHELL, "the user has closed this shell");
        let WaitingUser { user, agent_sender, .. } = {
            let mut waiting = lock(&self.waiting);
            agent.check_agent_name(&waiting.get(id).ok_or_else(gone)?.agent)?;
            waiting.remove(id).ok_or_else(gone)?
        };
        let ended = user.ended.clone();
        let guard = ended.clone().drop_guard();
        agent_sender.send(AgentEnd { output, ended, _ended: guard }).map_err(|_| gone())?;
        Ok(user)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Api {
    /// Opens an interactive shell in the environment of a step. The user's first message selects
    /// the task attempt and the step.
    pub async fn open_shell(
        &self,
        mut input: Streaming<ShellInput>,
        context: &RequestContext,
    ) -> Result<AgentEnd> {
        let first = self.before_deadline(context, async { Ok(input.message().await) }).await?;
        let Ok(Some(ShellInput { what: Some(What::Request(request)) })) = first else {
            return Err(Fault::new(
                codes::INVALID_SHELL,
                "the first message of a shell must specify the attempt",
            ));
        };
        let (agent, order) = self.prepare_order(request, context).await?;
        self.before_deadline(context, self.shells.request_shell(&agent, order, input)).await
    }

    /// Returns the agent that has executed a task attempt, and the data with which it can recreate
    /// the environment of the step.
    async fn prepare_order(
        &self,
        request: ShellRequest,
        context: &RequestContext,
    ) -> Result<(String, ShellOrder)> {
        let attempt = request.attempt.clone().unwrap_or_default();
        let run = fields::run_id(&attempt.run_id)?;
        self.check_run_access(context, run).await?;
        self.barrier(context).await?;
        let is_restricted = self.is_shell_restricted(run, context).await?;
        let node = self.node.clone();
        let wanted = attempt.clone();
        let create = move || node.shell_environment(run, &wanted, is_restricted);
        let mut order = self.before_deadline(context, blocking(create)).await?;
        let (agent, placement) = self.find_placement(run, &attempt, context).await?;
        context.caller.add_audit_detail(format!("{} on agent {agent}", attempt.task_run));
        if let Some(attempt) = order.task.as_mut().and_then(|task| task.attempt.as_mut()) {
            attempt.placement = placement;
        }
        self.lend_snapshots(parse_snapshots(order.snapshots.values()), &agent, context).await;
        order.request = Some(request);
        Ok((agent, order))
    }

    /// Searches a run's events for the agent that executed a task attempt. Also returns the number
    /// of the attempt's latest placement (assignment to an agent).
    async fn find_placement(
        &self,
        run: RunId,
        attempt: &AttemptId,
        context: &RequestContext,
    ) -> Result<(String, u32)> {
        let (run, kinds) = (run.to_string(), vec!["task-start".to_owned()]);
        let request = SubscribeRequest { run, kinds, ..SubscribeRequest::default() };
        let mut begins = self.subscribe::<DecodedEvents>(request, context).await?;
        let mut found = None;
        loop {
            let batch = match self.before_deadline(context, begins.next()).await? {
                StreamItem::Batch(batch) => batch,
                StreamItem::Idle(_) => continue,
                StreamItem::End => break,
            };
            for event in batch.into_iter().map(|decoded| decoded.event) {
                let is_it = event.task_run.as_ref() == Some(&attempt.task_run)
                    && event.attempt == Some(attempt.attempt);
                if is_it && let Some(agent) = event.agent {
                    found = Some((agent, event.placement.unwrap_or_default()));
                }
            }
        }
        found.ok_or_else(|| {
            let AttemptId { task_run, attempt, .. } = attempt;
            let message = format!("attempt {attempt} of {task_run} was not executed by any agent");
            Fault::new(codes::NOT_FOUND_ATTEMPT, message)
        })
    }
}
