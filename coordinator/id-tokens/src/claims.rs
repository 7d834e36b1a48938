//! The claims that describe an attempt in its ID tokens.

use serde_json::{Map, Value};
use tenon_engine::VerifiedOrigin;

/// The facts about a running attempt that the cluster confirms in an ID token.
#[derive(Clone, Debug, Default)]
pub struct AttemptIdentity {
    /// The namespace of the run.
    pub namespace: String,
    /// The ID of the run.
    pub run_id: String,
    /// The name of the TaskRun.
    pub task_run: String,
    /// The name of the task in its pipeline. Empty if the run is a single TaskRun.
    pub task: String,
    /// The number of the attempt.
    pub attempt: u32,
    /// The name of the agent that executes the attempt.
    pub agent: String,
    /// The Git event or listener that started the run, or `None` if a user or a schedule started it.
    pub origin: Option<VerifiedOrigin>,
}

impl AttemptIdentity {
    /// Returns the claim `sub`, which is the same for all runs of a branch.
    ///
    /// The format must never change, because the trust policies of other systems compare it.
    pub fn subject(&self) -> String {
        let namespace = escape(&self.namespace);
        let Some(origin) = &self.origin else { return format!("ns:{namespace}:manual") };
        if origin.has_listener() {
            let suffix = if origin.is_proposal() { ":pull_request" } else { "" };
            return format!("ns:{namespace}:listener:{}{suffix}", escape(&origin.listener));
        }
        // Without this replacement, a URL could imitate the ID of another repository.
        let mut repository = escape(&origin.path).replace('@', "%40");
        if !origin.repository_id.is_empty() {
            repository = format!("{repository}@{}", escape(&origin.repository_id));
        }
        match self.event() {
            "push" => format!("ns:{namespace}:repo:{repository}:ref:{}", escape(&origin.git_ref)),
            event => format!("ns:{namespace}:repo:{repository}:{event}"),
        }
    }

    fn event(&self) -> &'static str {
        match &self.origin {
            None => "manual",
            Some(origin) if origin.has_listener() => "listener",
            Some(origin) if origin.from_fork => "fork_pull_request",
            Some(origin) if origin.git_ref.is_empty() => "pull_request",
            Some(_) => "push",
        }
    }

    /// Returns the claims about the attempt, without empty ones. All values are strings, because
    /// some cloud providers can only compare strings.
    pub fn claims(&self) -> Map<String, Value> {
        // The payload of a listener proves nothing.
        let origin =
            self.origin.clone().filter(|origin| !origin.has_listener()).unwrap_or_default();
        let claims = [
            ("sub", self.subject()),
            ("namespace", self.namespace.clone()),
            ("event", self.event().to_owned()),
            ("run_id", self.run_id.clone()),
            ("task_run", self.task_run.clone()),
            ("task", self.task.clone()),
            ("attempt", self.attempt.to_string()),
            ("agent", self.agent.clone()),
            ("repository", origin.path),
            ("repository_id", origin.repository_id),
            ("ref", origin.git_ref),
            ("commit", origin.commit),
            ("pull_request", origin.pull_request.map(|it| it.to_string()).unwrap_or_default()),
            ("actor", origin.actor),
            ("pipeline", origin.pipeline),
        ];
        let known = claims.into_iter().filter(|(_, value)| !value.is_empty());
        known.map(|(name, value)| (name.to_owned(), value.into())).collect()
    }
}

/// Escapes the colons in a part of the subject, because colons separate the parts.
fn escape(text: &str) -> String {
    text.replace('%', "%25").replace(':', "%3A")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject(origin: Option<VerifiedOrigin>) -> String {
        AttemptIdentity { namespace: "web".into(), origin, ..Default::default() }.subject()
    }

    #[test]
    fn each_kind_of_origin_has_its_own_subject() {
        let request = VerifiedOrigin {
            path: "github.com/acme/app".into(),
            repository_id: "42".into(),
            ..VerifiedOrigin::default()
        };
        let push = VerifiedOrigin { git_ref: "refs/heads/main".into(), ..request.clone() };
        let fork = VerifiedOrigin { from_fork: true, ..request.clone() };
        assert_eq!(subject(None), "ns:web:manual");
        assert_eq!(subject(Some(push)), "ns:web:repo:github.com/acme/app@42:ref:refs/heads/main");
        assert_eq!(subject(Some(request)), "ns:web:repo:github.com/acme/app@42:pull_request");
        assert_eq!(subject(Some(fork)), "ns:web:repo:github.com/acme/app@42:fork_pull_request");
    }

    #[test]
    fn the_payload_of_a_listener_cannot_claim_a_repository() {
        let origin = VerifiedOrigin { listener: "ci".into(), ..VerifiedOrigin::default() };
        assert_eq!(subject(Some(origin.clone())), "ns:web:listener:ci");
        let path = "github.com/acme/app".to_owned();
        let origin = Some(VerifiedOrigin { path, pull_request: Some(7), ..origin });
        assert_eq!(subject(origin.clone()), "ns:web:listener:ci:pull_request");
        let claims = AttemptIdentity { origin, ..Default::default() }.claims();
        assert!(claims["event"] == "listener" && !claims.contains_key("repository"));
    }

    #[test]
    fn a_repository_url_cannot_imitate_other_parts_of_the_subject() {
        let origin = VerifiedOrigin { path: "host/app@42:ref:%3A".into(), ..Default::default() };
        assert_eq!(subject(Some(origin)), "ns:web:repo:host/app%4042%3Aref%3A%253A:pull_request");
    }
}
