//! A webhook delivery, and everything that happened because of it. A push that was found by
//! comparing branches is stored as a delivery too.
//!
//! The delivery is part of the replicated state before its sender gets a response. After an
//! election, the new leader continues from the stored stage. It may repeat a step of the old
//! leader. This starts no run twice, because the idempotency key of a run is computed from the
//! event.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use crate::duplicates::COMPARISON_ID_PREFIX;
use crate::event::{Event, EventKind};
use crate::forge::Forge;
use crate::registration::Registration;
use crate::repository::Repository;
use crate::status::{CommitState, truncate_text};
use crate::webhook::{WebhookContent, WebhookRequest, hash};

/// Maximum size in bytes of a stored webhook body. Larger bodies are discarded, so template
/// variables that refer to the body have no value.
const MAX_PAYLOAD_BYTES: usize = 1 << 20;
/// The maximum length, in characters, of the reason why a delivery starts nothing.
const MAX_IGNORED_REASON_CHARS: usize = 1000;
/// The beginning of the remark about a rerun, before the ID of the repeated run. Stored deliveries
/// contain it.
const RERUN_PREFIX: &str = "repeats run ";

/// The processing stage of a webhook delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// The delivery is waiting to be matched against the repository's PipelineRuns.
    #[default]
    Waiting,
    /// An earlier release has started all runs, and has not sent all commit statuses.
    Started,
    /// The runs have started, and are stored in the checks of their commits.
    Done,
}

/// A webhook delivery with its events and runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Delivery {
    /// The ID that the sender gave the delivery, or a computed hash if the sender uses no IDs.
    pub id: String,
    /// The time when the delivery arrived, in milliseconds since 1970.
    pub received_ms: i64,
    /// The type of the forge that sent the delivery. `None` if unknown.
    pub forge: Option<Forge>,
    /// The events in the delivery, such as one for each pushed branch.
    pub events: Vec<Event>,
    /// The headers and the body of the webhook request, separated by an empty line. `None` if they
    /// are not stored, for example because the body is too long.
    pub payload: Option<String>,
    /// How many times users have requested that the delivery be processed again.
    pub again: u32,
    /// Identifies the repository and namespace for which the delivery arrived. It starts no runs in
    /// another namespace, or for a later repository with the same name.
    #[serde(skip_serializing_if = "Registration::is_unknown")]
    pub registration: Registration,
    /// Whether the repository's webhook missed this push, so that it was only detected by polling
    /// the branches.
    pub missed: bool,
    /// The progress of the delivery.
    pub stage: Stage,
    /// The number of failed attempts to process the delivery.
    pub tries: u32,
    /// The random IDs of the coordinator processes that have begun to process the delivery, and
    /// have not finished. The ID of a process that dies stays in the list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub begun_by: Vec<u32>,
    /// The earliest time of the next attempt to process the delivery, in milliseconds since 1970.
    pub next_ms: i64,
    /// The reason why no run has started, or why the delivery is still waiting.
    pub message: String,
    /// The outcome for each PipelineRun defined in the repository: the run it started, or why it
    /// started none.
    pub findings: Vec<TriggerResult>,
    /// The commit statuses, if a release up to format 4 has processed the delivery.
    pub reports: Vec<StatusReport>,
    /// The [`Repository::access_digest`] with which the delivery has failed, or empty. Other
    /// credentials start another attempt.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub failed_access: String,
}

/// The result of matching an event against one PipelineRun definition: the run that started, or why
/// none did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TriggerResult {
    /// The name of the PipelineRun, or of the file if it cannot be read.
    pub name: String,
    /// The ID of the run that was started. `None` if the event did not start one.
    pub run: Option<String>,
    /// The reason why no run was started, or a remark about the run.
    pub why: String,
    /// Whether there is a problem that a user should fix.
    pub failed: bool,
}

/// A commit status of a delivery, in the form in which releases up to format 4 have stored it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StatusReport {
    /// The name of the commit status.
    pub name: String,
    /// The commit that has the status.
    pub commit: String,
    /// The commit's branch in the source repository, which may be a fork.
    pub branch: String,
    /// The number of the pull request that contains the commit.
    pub request: Option<u64>,
    /// The project ID of the fork that the commit comes from. Only used for GitLab.
    pub source_project: String,
    /// Whether an event of the main branch has caused this status.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_of_main_branch: bool,
    /// The run that this commit status tracks, or `None` if the status is final.
    pub run: Option<String>,
    /// How many finished runs of this PipelineRun to retain. Older runs are deleted when this run
    /// ends.
    pub keep: Option<u32>,
    /// The state to report when the status does not track a run, for example because the run could
    /// not start.
    pub verdict: Option<CommitState>,
    /// Whether the status says that a path filter has skipped the run. `verdict` is then
    /// `Succeeded`, which earlier releases can read.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_skipped: bool,
    /// The description to report when the status does not track a run.
    pub text: String,
    /// The state that was last sent to the forge. `None` if none was sent.
    pub told: Option<CommitState>,
    /// The description that was last sent while the run waited for a person. Empty if the last
    /// status was about anything else.
    pub told_waiting: String,
    /// The reason why the forge permanently rejected the status. Empty if the status was not
    /// rejected.
    pub refused: String,
    /// The ID that the forge has assigned to the status. Empty if the forge uses no IDs.
    pub shown_as: String,
    /// The help to show if the run fails because a Secret is missing. Empty unless the run is for a
    /// fork.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub secret_help: String,
}

impl Delivery {
    /// Creates a delivery from a webhook request that arrived at the time `now_ms`.
    pub fn from_request(
        sent: &WebhookRequest<'_>,
        meaning: WebhookContent,
        now_ms: i64,
    ) -> Delivery {
        let (events, message) = match meaning {
            WebhookContent::Events(events) => (events, String::new()),
            WebhookContent::Nothing(why) => (Vec::new(), why),
        };
        let forge = sent.forge();
        let received_ms = now_ms;
        // Some senders have no delivery IDs. If a branch is reset and the same commit is pushed
        // again, both requests are identical. The time makes their IDs different.
        let is_push =
            events.iter().any(|it| matches!(it.kind, EventKind::Push | EventKind::Deleted));
        let id = match sent.stated_id() {
            None if is_push => hash(&[now_ms.to_string().as_bytes(), sent.body].concat()),
            _ => sent.id(),
        };
        let it = Delivery { id, received_ms, forge, events, message, ..Delivery::default() };
        let payload = format_payload(sent).filter(|_| forge != Some(Forge::Git) && it.can_start());
        Delivery { payload, ..it }.with_initial_stage()
    }

    /// Returns whether the delivery can start runs: `false` if it only reports deleted branches or
    /// tags.
    pub fn can_start(&self) -> bool {
        self.events.iter().any(|it| it.kind != EventKind::Deleted)
    }

    /// Says why a delivery can start no runs, and marks it as done if it has no events.
    fn with_initial_stage(mut self) -> Delivery {
        if self.events.is_empty() {
            self.stage = Stage::Done;
        }
        if !self.can_start() {
            let gone = self.events.iter().map(|it| format!("{} was deleted", it.target_branch));
            let gone: Vec<String> = gone.collect();
            if !gone.is_empty() {
                self.message = gone.join(", ");
            }
            self.message = truncate_text(&self.message, MAX_IGNORED_REASON_CHARS);
        }
        self
    }

    /// Creates a delivery for a push that was detected by polling. `version` identifies the stored
    /// state of its branch or tag.
    pub fn from_comparison(event: Event, version: u64, now_ms: i64) -> Delivery {
        let Event { target_branch, commit, .. } = &event;
        let id = hash(format!("{target_branch} {commit} {version}").as_bytes());
        let id = format!("{COMPARISON_ID_PREFIX}{id}");
        let forge = Some(Forge::Git);
        let events = vec![event];
        Delivery { id, received_ms: now_ms, forge, events, ..Delivery::default() }
            .with_initial_stage()
    }

    /// Creates a delivery for a difference between the stored state and the forge. `basis`
    /// identifies the stored state.
    pub fn from_poll(
        event: Event,
        body: Option<&serde_json::Value>,
        basis: &str,
        now_ms: i64,
    ) -> Delivery {
        let Event { kind, number, commit, target_branch, is_draft, labels, title, .. } = &event;
        let state = (kind, number, commit, target_branch, is_draft, labels, title);
        let id = format!("{COMPARISON_ID_PREFIX}{}", hash(format!("{state:?} {basis}").as_bytes()));
        let payload = body.map(|body| format!("\n\n{body}"));
        let payload = payload.filter(|payload| payload.len() <= MAX_PAYLOAD_BYTES);
        Delivery { id, received_ms: now_ms, events: vec![event], payload, ..Delivery::default() }
            .with_initial_stage()
    }

    /// Returns whether the push was found by comparing branches, not reported by a webhook.
    pub fn is_from_comparison(&self) -> bool {
        self.id.starts_with(COMPARISON_ID_PREFIX)
    }

    /// Describes the events for users, such as `push to main`.
    pub fn describe(&self) -> String {
        let all: Vec<String> = self.events.iter().map(Event::what).collect();
        all.join(", ")
    }

    /// Returns the idempotency key for a run triggered by `event`. Reprocessed and duplicate
    /// deliveries produce the same key, so the run starts only once.
    pub fn idempotency_key(&self, repository: &Repository, event: &Event, run: &str) -> String {
        let mut key = format!("{}\n{}\n{run}\n", repository.name, repository.created_ms);
        let kind = if event.kind == EventKind::Push { "push" } else { "request" };
        let place = event.number.map_or_else(|| event.target_branch.clone(), |it| it.to_string());
        // Writing to a `String` cannot fail.
        let _ = match event.anew || self.again > 0 {
            true => write!(key, "{}\n{}\n{kind}\n{place}", self.id, self.again),
            false if event.first.is_empty() => write!(key, "{kind}\n{place}\n{}", event.commit),
            false => write!(key, "{kind}\n{place}\n{}\n{}", event.commit, event.first),
        };
        if (event.anew || self.again > 0) && event.number.is_some() {
            // The target can change between two attempts of a delivery.
            key.push_str(&event.target_branch);
        }
        format!("repository-{}", hash(key.as_bytes()))
    }

    /// Resets the delivery, so that it is processed again.
    pub fn repeat(&mut self) {
        *self = Delivery {
            again: self.again + 1,
            stage: Stage::Waiting,
            tries: 0,
            begun_by: Vec::new(),
            next_ms: 0,
            message: String::new(),
            findings: Vec::new(),
            reports: Vec::new(),
            failed_access: String::new(),
            ..std::mem::take(self)
        };
    }

    /// Resets the delivery like [`Delivery::repeat`], but its started runs do not start again.
    pub fn retry(&mut self) {
        let again = self.again;
        self.repeat();
        self.again = again;
    }

    /// Returns the IDs of the first run and the reruns that share a status with `latest`, according
    /// to the results that an earlier release has stored.
    pub fn list_reruns_until(&self, latest: &str) -> Vec<String> {
        let first = find_first_run(&self.findings, latest);
        let runs = self.findings.iter().filter_map(|finding| finding.run.as_deref());
        let earlier =
            runs.filter(|run| *run != latest && find_first_run(&self.findings, run) == first);
        earlier.chain([latest]).map(str::to_owned).collect()
    }

    /// Lists a rerun among the results, unless it is listed already.
    pub fn add_rerun(&mut self, name: String, rerun: String, of: &str) {
        if self.findings.iter().all(|finding| finding.run.as_ref() != Some(&rerun)) {
            let why = format!("{RERUN_PREFIX}{of}");
            self.findings.push(TriggerResult { name, run: Some(rerun), why, failed: false });
        }
    }

    /// Returns whether any of the delivery's PipelineRuns failed to start. If so, a redelivery of
    /// the webhook should try again.
    pub fn has_failed(&self) -> bool {
        self.stage != Stage::Waiting && self.findings.iter().any(|it| it.failed)
    }
}

/// Returns the ID of the run that the event has started, for this run or any of its reruns.
fn find_first_run<'a>(findings: &'a [TriggerResult], id: &'a str) -> &'a str {
    // Each rerun is listed after the run that it repeats.
    findings.iter().rev().fold(id, |id, finding| {
        let repeated = finding.why.strip_prefix(RERUN_PREFIX);
        repeated.filter(|_| finding.run.as_deref() == Some(id)).unwrap_or(id)
    })
}

/// Formats a webhook request's headers and body for storage, omitting tokens and signatures.
/// Returns `None` if the body is too large.
fn format_payload(sent: &WebhookRequest<'_>) -> Option<String> {
    let body =
        std::str::from_utf8(sent.body).ok().filter(|body| body.len() <= MAX_PAYLOAD_BYTES)?;
    let is_shown = |name: &str| {
        name.starts_with("x-") && !["token", "signature"].iter().any(|secret| name.contains(secret))
    };
    let mut text = String::new();
    for (name, value) in sent.headers.iter().filter(|(name, _)| is_shown(name)) {
        text.push_str(&format!("{name}: {value}\n"));
    }
    Some(format!("{text}\n{body}"))
}
