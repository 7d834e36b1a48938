//! Evaluates the triggers of a delivery, and starts their runs with a verified origin.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_engine::origin::{Starter, StarterKind, VerifiedOrigin};
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Proposal, TriggerResult, hash};
use tenon_history::CommitDetails;
use tenon_intake::RunRequest;
use tenon_replica::command::IdempotencyKey;
use tenon_service::parser::{Job, NoQuestion, Worker};
use tenon_service::{StartedRun, StepError, blocking};
use tenon_tekton::load::Source;
use tenon_tekton::yaml_out::to_yaml;
use tenon_triggers::{Event, Listener, Secrets, TriggerOutcome, TriggerResult as Evaluation};

use super::{ConfiguredListener, ListenerDelivery, ListenerName};
use crate::GitService;
use crate::failed_starts::FailedStart;
use crate::repositories::change_deadline;
use crate::repositories::secrets::RunSecrets;
use crate::schedules::failures::describe_problem;
use crate::schedules::is_temporary;

/// Replaces the hash of a request in idempotency keys. It must never change, because reusing a key
/// with a different request is an error.
const IDEMPOTENCY_REQUEST: &str = "started by a listener";
/// The maximum length of the stored reason why a trigger has started no run, in characters.
const MAX_REASON_CHARS: usize = 1000;
/// The size of a delivery's reasons, in bytes, above which further ones are shortened.
const MAX_REASONS_BYTES: usize = 256 << 10;

/// The job that evaluates the triggers of a listener.
#[derive(Serialize, Deserialize)]
pub(crate) struct EvaluateTriggers {
    listener: Listener,
    event: Event,
    id: String,
    secrets: Secrets,
}

impl Job for EvaluateTriggers {
    const NAME: &str = "evaluate-triggers";
    const INPUT: &str = "the request";
    type Question = NoQuestion;
    type Output = (Vec<TriggerOutcome>, Option<Proposal>);

    fn execute(self, _: &Worker) -> Self::Output {
        let EvaluateTriggers { listener, event, id, secrets } = self;
        let proposal = find_proposal(&event.request.body);
        (listener.evaluate(&event, &id, &secrets), proposal)
    }
}

/// Returns the pull request in a body. A forge can also send its JSON in a field of a form.
fn find_proposal(body: &str) -> Option<Proposal> {
    let find = |json: &str| serde_json::from_str::<Value>(json).map(|body| Proposal::find(&body));
    find(body).unwrap_or_else(|_| {
        url::form_urlencoded::parse(body.as_bytes()).find_map(|(_, value)| find(&value).ok()?)
    })
}

/// A run that a trigger has produced.
struct TriggeredRun<'a> {
    trigger: &'a str,
    run: &'a Value,
    companions: &'a [Value],
    origin: VerifiedOrigin,
    key: String,
}

impl GitService {
    /// Starts the runs of a delivery that have not started yet. Returns the result of each trigger.
    pub(super) async fn start_triggered_runs(
        &self,
        name: &ListenerName,
        stored: &ListenerDelivery,
    ) -> Result<Vec<TriggerResult>, StepError> {
        let (handle, own_name, own_delivery) = (self.clone(), name.clone(), stored.clone());
        let evaluate = move || handle.evaluate_triggers(&own_name, &own_delivery);
        let (listener, (outcomes, proposal)) = blocking(evaluate).await.map_err(to_step_error)?;
        let is_refused =
            proposal.as_ref().is_some_and(|own| own.from_fork) && !listener.permissions.forks;
        let mut findings = Findings::default();
        let mut identities = Vec::new();
        let id = stored.event_id();
        for TriggerOutcome { trigger, namespace, result } in &outcomes {
            // A listener can select a Trigger several times. Other triggers must not affect the key.
            let repetition = identities.iter().filter(|own| **own == (namespace, trigger)).count();
            identities.push((namespace, trigger));
            let (runs, companions) = match result {
                Evaluation::Matched { runs, companions } if !is_refused => (runs, companions),
                Evaluation::Matched { .. } => {
                    findings.add(trigger, None, &describe_refused_fork(name), false);
                    continue;
                }
                Evaluation::NotMatched(why) | Evaluation::Failed(why) => {
                    findings.add(trigger, None, why, matches!(result, Evaluation::Failed(_)));
                    continue;
                }
            };
            for (index, run) in runs.iter().enumerate() {
                let key = format!("{name} {id} {namespace} {trigger} {repetition} {index}");
                let run_namespace = run["metadata"]["namespace"].as_str().unwrap_or(namespace);
                let triggered = TriggeredRun {
                    trigger,
                    run,
                    companions,
                    origin: create_origin(&listener, trigger, run_namespace, proposal.as_ref()),
                    key: format!("listener-{}", hash(key.as_bytes())),
                };
                let is_repeated = stored.delivery.again > 0;
                match self.start_triggered_run(&listener, &triggered, is_repeated).await {
                    Ok(started) => findings.add(trigger, Some(started.run.id), "", false),
                    Err(fault) if must_wait(&fault, &triggered.origin) => return Err(fault.into()),
                    Err(fault) => {
                        let why = describe_problem(&fault);
                        let run = self.record_trigger_failure(triggered, &fault).await?;
                        findings.add(trigger, run, &why, true);
                    }
                }
            }
        }
        Ok(findings.all)
    }

    /// Blocks the thread.
    fn evaluate_triggers(
        &self,
        name: &ListenerName,
        stored: &ListenerDelivery,
    ) -> Result<(Arc<ConfiguredListener>, <EvaluateTriggers as Job>::Output)> {
        let listener = self.find_listener(name)?.ok_or_else(|| name.not_found())?;
        // An operator can have closed the listener while the delivery was waiting.
        let mut event = stored.decode_event()?;
        event.is_authorized = stored.has_token || listener.permissions.anonymous;
        let job = EvaluateTriggers {
            listener: listener.triggers.clone(),
            event,
            id: stored.event_id(),
            secrets: self.read_listener_secrets(&listener)?,
        };
        Ok((listener, self.cluster.parsers().run(&job, &mut NoQuestion::answer)?))
    }

    async fn start_triggered_run(
        &self,
        listener: &ConfiguredListener,
        triggered: &TriggeredRun<'_>,
        is_repeated: bool,
    ) -> Result<StartedRun> {
        let TriggeredRun { trigger, run, companions, origin, key } = triggered;
        let mut secrets = RunSecrets::default();
        if origin.from_fork {
            secrets.of_namespace = self.current_access_of_forks(origin).await?;
        }
        let is_allowed = |object: &&Value| !origin.from_fork || object["kind"] != "Secret";
        let to_source = |object: &Value| Source {
            name: format!("{} of trigger {trigger}", object["kind"].as_str().unwrap_or_default()),
            text: to_yaml(object).into(),
        };
        let sources = companions.iter().filter(is_allowed).chain([*run]).map(to_source).collect();
        let request = RunRequest { sources, ..RunRequest::default() };
        let shared = listener.permissions.task_namespaces.clone();
        let mut prepared =
            self.prepare_single_run(request, &origin.namespace, secrets, shared).await?;
        if origin.from_fork {
            // The steps of a fork could otherwise add spans to any trace.
            tenon_engine::trace::start_own_trace(&mut prepared.submission.run);
        }
        // As on Kubernetes, a fixed name starts only one run, unless a user repeats the delivery.
        let is_unique = run["metadata"]["name"].is_string() && !is_repeated;
        let (key, origin) = (Some(to_idempotency_key(key.clone())), origin.clone());
        self.cluster.submit_run(Box::new(prepared), origin, key, is_unique, change_deadline()).await
    }

    /// Records a run that could not start as a failed run, so that lists and chats show it. Returns
    /// its ID, or `None` if there is nothing to record.
    async fn record_trigger_failure(
        &self,
        triggered: TriggeredRun<'_>,
        fault: &Fault,
    ) -> Result<Option<String>> {
        if [codes::CONFLICT_RUN_EXISTS, codes::GONE_RUN].contains(&fault.code()) {
            return Ok(None);
        }
        let TriggeredRun { trigger, run, origin, key, .. } = triggered;
        let (metadata, pipeline) = (&run["metadata"], &run["spec"]["pipelineRef"]["name"]);
        let names = [pipeline, &metadata["generateName"], &metadata["name"]];
        let name = names.into_iter().find_map(Value::as_str).unwrap_or(trigger);
        let start = FailedStart {
            origin,
            name: name.to_owned(),
            message: describe_problem(fault),
            details: CommitDetails::default(),
            context: None,
            // The sender can repeat the delivery after a fix, and the real run then needs its key.
            key: Some(to_idempotency_key(format!("{key}-failed"))),
        };
        match self.record_failed_start(start).await {
            Ok(recorded) => Ok(Some(recorded.run.id)),
            Err(error) if is_temporary(&error) => Err(error),
            Err(_) => Ok(None),
        }
    }
}

/// The results of a delivery's triggers, with a limited size.
#[derive(Default)]
struct Findings {
    all: Vec<TriggerResult>,
    bytes: usize,
}

impl Findings {
    fn add(&mut self, trigger: &str, run: Option<String>, why: &str, failed: bool) {
        let length = if self.bytes < MAX_REASONS_BYTES { MAX_REASON_CHARS } else { 60 };
        let why: String = why.chars().take(length).collect();
        self.bytes += why.len();
        self.all.push(TriggerResult { name: trigger.to_owned(), run, why, failed });
    }
}

/// Returns the origin of a listener's run. A submitter can write the listener and its secret, so a
/// payload never proves a branch. It can only lower the trust.
fn create_origin(
    configured: &ConfiguredListener,
    trigger: &str,
    namespace: &str,
    proposal: Option<&Proposal>,
) -> VerifiedOrigin {
    let ConfiguredListener { name: listener, permissions, .. } = configured;
    let name =
        if listener.namespace == namespace { listener.name.clone() } else { listener.to_string() };
    let mut origin = VerifiedOrigin::manual(namespace, Starter::new(StarterKind::Listener, &name));
    origin.listener = name;
    if let Some(proposal) = proposal {
        origin.pull_request = Some(proposal.number);
        origin.source_branch.clone_from(&proposal.source_branch);
        origin.path.clone_from(&proposal.repository);
        origin.from_fork = proposal.from_fork;
    }
    // The listener's operator does not decide about the Secrets of other namespaces.
    if origin.from_fork
        && listener.namespace == namespace
        && !permissions.secrets_of_forks(trigger).is_empty()
    {
        trigger.clone_into(&mut origin.trigger_with_secrets);
    }
    origin
}

fn describe_refused_fork(ListenerName { namespace, name }: &ListenerName) -> String {
    format!(
        "matched, but the pull request comes from a fork, or the payload does not show its source; \
         you can repeat this delivery with --again after an operator has allowed such runs, which \
         only get the Secrets of --fork-secret: tenon listeners allow {name} -n {namespace} --forks"
    )
}

fn to_idempotency_key(key: String) -> IdempotencyKey {
    IdempotencyKey { key, request: IDEMPOTENCY_REQUEST.to_owned() }
}

/// Returns whether a run can start later without a change of the listener. A fork does not wait for
/// the quota, because it would hold up all newer deliveries.
fn must_wait(fault: &Fault, origin: &VerifiedOrigin) -> bool {
    is_temporary(fault) || (fault.code() == codes::DENIED_QUOTA_RUNS && !origin.from_fork)
}

fn to_step_error(fault: Fault) -> StepError {
    if is_temporary(&fault) { fault.into() } else { StepError::Permanent(describe_problem(&fault)) }
}
