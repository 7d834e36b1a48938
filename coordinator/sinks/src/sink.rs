//! The configuration of a sink: its address, its message format, and the events that it gets.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use tenon_engine::event::Status;
use tenon_engine::{Event, Kind, VerifiedOrigin};
use url::Url;

use crate::delivery::RunLookup;
use crate::message::decode_signing_key;

/// The format of the messages to a sink, which is an external server that receives events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Batches of events in JSON, with a signature.
    #[default]
    Webhook,
    /// CloudEvents as Tekton sends them.
    CloudEvents,
    /// Text messages for Slack.
    Slack,
    /// Text messages for Mattermost.
    Mattermost,
    /// Text messages for Microsoft Teams.
    Teams,
    /// Text messages for Discord.
    Discord,
    /// Text messages for Matrix.
    Matrix,
}

impl Format {
    /// All message formats with their names.
    pub const ALL: [(&'static str, Format); 7] = [
        ("webhook", Format::Webhook),
        ("cloudevents", Format::CloudEvents),
        ("slack", Format::Slack),
        ("mattermost", Format::Mattermost),
        ("teams", Format::Teams),
        ("discord", Format::Discord),
        ("matrix", Format::Matrix),
    ];

    /// Returns the message format with a name such as `slack`.
    pub fn parse(name: &str) -> Option<Format> {
        Format::ALL.iter().find(|(known, _)| *known == name).map(|(_, format)| *format)
    }

    /// Returns the name of the format.
    pub fn as_str(self) -> &'static str {
        Format::ALL.iter().find(|(_, format)| *format == self).map_or("", |(name, _)| name)
    }

    /// Returns whether the format is for a chat. Chats are only told when a pipeline breaks or
    /// works again, when a release fails, and when a task waits for approval.
    pub fn is_chat(self) -> bool {
        !matches!(self, Format::Webhook | Format::CloudEvents)
    }
}

/// The configuration of a sink, an external server that receives events.
///
/// Contains secrets. Even a chat's URL is secret, because anyone who knows it can post to the chat.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Sink {
    /// The message format.
    pub format: Format,
    /// The URL that receives the messages.
    pub url: String,
    /// The key that signs the messages: `whsec_`, followed by base64. Empty for no signature.
    pub signing_key: String,
    /// The bearer token for the requests. Empty for none.
    pub token: String,
    /// The ID of the Matrix room. Empty for other formats.
    pub room: String,
    /// Whether a CloudEvent is sent as a single JSON object. Otherwise, its attributes are sent as
    /// HTTP headers.
    pub structured: bool,
    /// The base URL for links to runs, which have the form `LINK/runs/ID`. If empty, the public URL
    /// of the leader is used.
    pub link: String,
    /// The kinds of events to send. Empty for all.
    pub kinds: Vec<Kind>,
    /// The namespaces whose events are sent. Empty for all.
    pub namespaces: Vec<String>,
    /// The labels that a run must have for its events to be sent.
    pub labels: BTreeMap<String, String>,
    /// Restricts the events to runs and tasks with these outcomes. If empty, all events are sent.
    pub outcomes: Vec<Status>,
    /// The branches about which a chat gets messages. A final `*` matches any text. If empty, the
    /// main branch and the tags of each repository are reported, and the approvals of all branches.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub branches: Vec<String>,
}

impl fmt::Debug for Sink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sink").field("format", &self.format).finish_non_exhaustive()
    }
}

/// The error for an invalid configuration of a sink. Contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidSink {
    /// The name of the invalid field.
    pub field: &'static str,
    /// The description of the error.
    pub message: String,
}

impl Sink {
    /// Returns the origin of the URL: scheme, host and port.
    pub fn server(&self) -> String {
        Url::parse(&self.url)
            .map_or_else(|_| String::new(), |url| url.origin().ascii_serialization())
    }

    /// Checks the configuration. The error describes the first problem.
    pub fn check(&self) -> Result<(), InvalidSink> {
        let wrong = |field, message: &str| Err(InvalidSink { field, message: message.to_owned() });
        let is_web = |text: &str| {
            Url::parse(text)
                .is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
        };
        let (is_matrix, is_chat) = (self.format == Format::Matrix, self.format.is_chat());
        if !is_web(&self.url) {
            return wrong("url", "the URL must have the form https://example.com/hook");
        }
        if !self.link.is_empty() && !is_web(&self.link) {
            return wrong("link", "the link must have the form https://ci.example.com");
        }
        if !self.signing_key.is_empty() && decode_signing_key(&self.signing_key).is_none() {
            let message = "a signing key must consist of whsec_ and 24 to 64 bytes in base64";
            return wrong("signingKey", message);
        }
        if is_chat && !self.signing_key.is_empty() {
            return wrong("signingKey", "chat messages cannot be signed");
        }
        if is_matrix != self.room.starts_with('!') || is_matrix == self.room.is_empty() {
            let message = "a room ID like !abc:example.com is required for Matrix, and not permitted for other formats";
            return wrong("room", message);
        }
        if is_matrix && self.token.is_empty() {
            return wrong(
                "token",
                "Matrix requires the access token of the user who sends the messages",
            );
        }
        if !self.token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return wrong("token", "a token can only contain visible ASCII characters");
        }
        if self.structured && self.format != Format::CloudEvents {
            return wrong("structured", "structured mode is only available for CloudEvents");
        }
        if is_chat && !(self.kinds.is_empty() && self.outcomes.is_empty()) {
            let message = "a chat only gets messages about broken pipelines, failed releases and approvals, so kinds and outcomes cannot be selected";
            return wrong(if self.kinds.is_empty() { "outcomes" } else { "kinds" }, message);
        }
        if self.kinds.iter().any(|kind| matches!(kind, Kind::StepLog | Kind::SidecarLog)) {
            return wrong("kinds", "step output is not sent to sinks; read it with GET /v1/events");
        }
        if !is_chat && !self.branches.is_empty() {
            let message = "branches can only be selected for a chat; other sinks can select runs by their labels";
            return wrong("branches", message);
        }
        if let Some(pattern) = self.branches.iter().find(|it| !is_branch_pattern(it)) {
            let message = format!(
                "{pattern:?} is not a valid branch; use a name such as main, or a prefix followed by *, such as release/*"
            );
            return wrong("branches", &message);
        }
        Ok(())
    }

    /// Returns whether a chat gets messages about the runs with this origin.
    pub(crate) fn reports_origin(&self, origin: &VerifiedOrigin) -> bool {
        if self.branches.is_empty() {
            return origin.is_reported_by_default() || release_tag(origin).is_some();
        }
        let request = origin.pull_request.map(|number| format!("refs/pull/{number}"));
        let branch = request.as_deref().unwrap_or(origin.branch());
        self.branches.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => branch.starts_with(prefix),
            None => branch == pattern,
        })
    }

    /// Returns whether a chat gets messages about the Approval tasks of runs with this origin. By
    /// default, pull requests are left out, because their commit statuses ask for the approval.
    pub(crate) fn reports_approvals(&self, origin: &VerifiedOrigin) -> bool {
        if self.branches.is_empty() { !origin.is_proposal() } else { self.reports_origin(origin) }
    }

    /// Returns whether the filters of the sink select this event.
    pub(crate) fn matches_event(&self, event: &Event, runs: &mut dyn RunLookup) -> bool {
        let has = |only: &[String], one: &Option<String>| {
            only.is_empty() || one.as_ref().is_some_and(|one| only.contains(one))
        };
        let ended_so = || event.status.is_some_and(|status| self.outcomes.contains(&status));
        if !(self.kinds.is_empty() || self.kinds.contains(&event.kind))
            || !has(&self.namespaces, &event.namespace)
            || !(self.outcomes.is_empty() || ended_so())
        {
            return false;
        }
        if self.labels.is_empty() {
            return true;
        }
        let labels = event.run_id.map(|run| runs.labels(run)).unwrap_or_default();
        self.labels.iter().all(|(key, value)| labels.get(key) == Some(value))
    }
}

/// Returns the tag if a run is a release. Nested runs are not, because they fail with their parent.
pub(crate) fn release_tag(origin: &VerifiedOrigin) -> Option<&str> {
    origin.git_ref.strip_prefix("refs/tags/").filter(|_| !origin.is_nested)
}

fn is_branch_pattern(pattern: &str) -> bool {
    let name = pattern.strip_suffix('*').unwrap_or(pattern);
    !pattern.is_empty() && !name.contains(|c: char| c == '*' || c.is_whitespace() || c.is_control())
}
