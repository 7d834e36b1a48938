//! Webhook requests: detection of the sender, authentication, and conversion to events.

use std::collections::BTreeMap;

use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::duplicates::COMPARISON_ID_PREFIX;
use crate::event::Event;
use crate::event_repository::EventRepository;
use crate::forge::Forge;
use crate::json::{list, number, text};
use crate::{bitbucket, git_hook, github, gitlab};

/// A webhook request. The header names are in lower case.
#[derive(Clone, Copy, Debug)]
pub struct WebhookRequest<'a> {
    /// The HTTP headers.
    pub headers: &'a BTreeMap<String, String>,
    /// The body exactly as it was received, because the signature is computed from it.
    pub body: &'a [u8],
}

/// The events in a webhook request, or the reason why there are none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookContent {
    /// One or more events that may start runs.
    Events(Vec<Event>),
    /// No event that could start runs. Contains the reason.
    Nothing(String),
}

/// The maximum length of a delivery ID. Longer IDs are replaced by a hash.
const MAX_DELIVERY_ID_LENGTH: usize = 64;

/// The maximum number of branches and tags that one push may change.
const MAX_CHANGED_REFS: usize = 1_000;

/// Fails if a push changes too many branches and tags.
pub(crate) fn check_ref_count(count: usize) -> Result<(), String> {
    if count > MAX_CHANGED_REFS {
        return Err(format!("the push changes more than {MAX_CHANGED_REFS} branches and tags"));
    }
    Ok(())
}

impl<'a> WebhookRequest<'a> {
    fn header(&self, name: &str) -> Option<&'a str> {
        self.headers.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    /// Returns the type of the forge that sent the request, according to the headers.
    pub fn forge(&self) -> Option<Forge> {
        // Gitea also sends the headers of GitHub, so it has to be checked first.
        let signs = [
            ("x-gitea-event", Forge::Gitea),
            ("x-gitea-event-type", Forge::Gitea),
            ("x-gitlab-event", Forge::GitLab),
            ("x-github-event", Forge::GitHub),
            ("x-tenon-event", Forge::Git),
        ];
        let found = signs.iter().find(|(name, _)| self.header(name).is_some());
        found.map(|(_, forge)| *forge).or_else(|| {
            let key = self.header("x-event-key")?;
            let of_server = ["repo:refs_changed", "pr:", "diagnostics:", "mirror:"];
            Some(match of_server.iter().any(|start| key.starts_with(start)) {
                true => Forge::BitbucketServer,
                false => Forge::Bitbucket,
            })
        })
    }

    /// Returns the type of a self-hosted forge that has sent the request. Bitbucket Cloud is never
    /// returned, because its API is on another server, which must not get a token by mistake.
    pub fn self_hosted_forge(&self) -> Option<Forge> {
        self.forge().filter(|forge| !matches!(forge, Forge::Bitbucket | Forge::Git))
    }

    /// Returns the ID of the delivery. If the sender repeats the request, the ID is the same.
    pub fn id(&self) -> String {
        self.stated_id().unwrap_or_else(|| hash(self.body))
    }

    /// Returns the delivery ID from the headers. `None` if the sender has no delivery IDs.
    pub fn stated_id(&self) -> Option<String> {
        let names = [
            "x-gitea-delivery",
            "x-github-delivery",
            "idempotency-key",
            "x-gitlab-event-uuid",
            "x-request-uuid",
            "x-request-id",
        ];
        let is_valid_id = |id: &&str| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            // A sender must not occupy the ID of a delivery that Tenon creates.
            id.len() <= MAX_DELIVERY_ID_LENGTH
                && id.bytes().all(is_plain)
                && !id.starts_with(COMPARISON_ID_PREFIX)
        };
        let id = names.iter().find_map(|name| self.header(name))?;
        Some(if is_valid_id(&id) { id.to_owned() } else { hash(id.as_bytes()) })
    }

    /// Returns whether this webhook may merely be an echo of a commit status that Tenon set. Such
    /// an event is only stored if it starts runs.
    pub fn is_echo(&self) -> bool {
        let name = self.header("x-github-event").unwrap_or_default();
        ["check_run", "check_suite", "status", "workflow_run", "workflow_job"].contains(&name)
    }

    /// Returns whether the request is the connection test of Bitbucket Data Center, which has no
    /// signature.
    pub fn is_unsigned_test(&self) -> bool {
        self.header("x-event-key") == Some("diagnostics:ping")
    }

    /// Returns the API URL if the sender is a GitLab server hosted under a path prefix, such as
    /// `https://example.com/gitlab`.
    ///
    /// The prefix cannot be derived from a repository URL alone, but webhook events reveal it.
    pub fn api_below_path(&self) -> Option<String> {
        if self.forge() != Some(Forge::GitLab) {
            return None;
        }
        let body: Value = serde_json::from_slice(self.body).ok()?;
        let (page, path) =
            (text(&body, "project.web_url"), text(&body, "project.path_with_namespace"));
        let root = page.strip_suffix(&path)?.trim_end_matches('/');
        let is_below = !path.is_empty() && root.split_once("://")?.1.contains('/');
        is_below.then(|| format!("{root}/api/v4"))
    }

    /// Returns whether a GitHub App sent the request. An App has one webhook for all of its
    /// repositories.
    pub fn is_of_app(&self) -> bool {
        self.header("x-github-hook-installation-target-type") == Some("integration")
    }

    /// Returns the repository that the request is about, if it names one.
    pub fn repository(&self) -> Option<EventRepository> {
        EventRepository::parse(self.forge()?, &serde_json::from_slice(self.body).ok()?)
    }

    /// Returns the web URL and ID of the repository in a GitHub event.
    pub fn github_repository(&self) -> Option<(String, Option<u64>)> {
        if self.forge() != Some(Forge::GitHub) {
            return None;
        }
        let body: Value = serde_json::from_slice(self.body).ok()?;
        let url = text(&body, "repository.html_url");
        (!url.is_empty()).then(|| (url, number(&body, "repository.id")))
    }

    /// Returns whether the request contains a valid signature or token. The comparison takes
    /// constant time.
    pub fn is_proved(&self, secret: &str) -> bool {
        let signature = match self.forge() {
            Some(Forge::Gitea) => self.header("x-gitea-signature"),
            Some(Forge::GitHub) => self.header("x-hub-signature-256"),
            Some(Forge::Bitbucket | Forge::BitbucketServer) => self.header("x-hub-signature"),
            Some(Forge::GitLab) => return self.has_secret_in_header("x-gitlab-token", secret),
            Some(Forge::Git) => return self.has_secret_in_header("x-tenon-token", secret),
            None => None,
        };
        let signature = signature.map(|text| text.strip_prefix("sha256=").unwrap_or(text));
        let Some(signature) = signature.and_then(|text| hex::decode(text).ok()) else {
            return false;
        };
        !secret.is_empty() && start_hmac(secret, self.body).verify_slice(&signature).is_ok()
    }

    /// Returns whether the header contains the secret. The comparison takes constant time.
    fn has_secret_in_header(&self, header: &str, secret: &str) -> bool {
        let shown =
            start_hmac(self.header(header).unwrap_or_default(), b"").finalize().into_bytes();
        !secret.is_empty() && start_hmac(secret, b"").verify_slice(&shown).is_ok()
    }

    /// Parses the webhook request into events. Returns an error message if the request is invalid.
    pub fn meaning(&self) -> Result<WebhookContent, String> {
        let forge = self.forge().ok_or("the headers do not match any supported forge")?;
        if forge == Forge::Git {
            return git_hook::parse_post_receive(self.body);
        }
        let body: Value = serde_json::from_slice(self.body).map_err(|error| {
            let help = "choose application/json as the webhook's content type";
            format!("the body is not valid JSON (line {}); {help}", error.line())
        })?;
        check_ref_count(list(&body, "changes").len() + list(&body, "push.changes").len())?;
        let name = |header| self.header(header).unwrap_or_default();
        Ok(match forge {
            Forge::GitHub => github::parse_webhook(name("x-github-event"), forge, &body),
            Forge::Gitea => {
                let kind = self.header("x-gitea-event-type").unwrap_or(name("x-gitea-event"));
                github::parse_webhook(kind, forge, &body)
            }
            Forge::GitLab => gitlab::parse_webhook(name("x-gitlab-event"), &body),
            Forge::Bitbucket => bitbucket::parse_cloud_webhook(name("x-event-key"), &body),
            Forge::BitbucketServer | Forge::Git => {
                bitbucket::parse_server_webhook(name("x-event-key"), &body)
            }
        })
    }
}

fn start_hmac(secret: &str, body: &[u8]) -> Hmac<Sha256> {
    let mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes());
    mac.expect("a key of HMAC may have any length").chain_update(body)
}

/// Returns the first half of the SHA-256 hash as hexadecimal text.
pub fn hash(bytes: &[u8]) -> String {
    hex::encode(&Sha256::digest(bytes)[..16])
}
