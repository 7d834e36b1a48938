//! The job that parses the body of a webhook request.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{EventRepository, WebhookContent, WebhookRequest};
use tenon_service::json_size;
use tenon_service::parser::{Job, NoQuestion, Worker};

use crate::GitService;

/// Maximum memory, in bytes, for the parsed body of a webhook request.
const MAX_PARSED_BYTES: usize = 128 << 20;

/// The contents of a webhook request's body.
#[derive(Serialize, Deserialize)]
pub struct ParsedWebhook {
    pub meaning: WebhookContent,
    pub repository: Option<EventRepository>,
    /// The web URL and the ID of the repository, if a GitHub App has sent the request.
    pub of_app: Option<(String, Option<u64>)>,
    /// The URL of the API, if the request shows that it is below a path.
    pub api: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct ParseWebhook {
    headers: BTreeMap<String, String>,
    base64: String,
}

impl Job for ParseWebhook {
    const NAME: &str = "parse-webhook";
    const INPUT: &str = "the webhook request";
    type Question = NoQuestion;
    type Output = Result<ParsedWebhook, String>;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, _: &Worker) -> Self::Output {
        let body = STANDARD.decode(self.base64).map_err(|_| "the body is damaged")?;
        let sent = WebhookRequest { headers: &self.headers, body: &body };
        Ok(ParsedWebhook {
            meaning: sent.meaning()?,
            repository: sent.repository(),
            of_app: sent.is_of_app().then(|| sent.github_repository()).flatten(),
            api: sent.api_below_path(),
        })
    }
}

impl GitService {
    /// Parses a webhook request in a parser. Blocks the thread.
    pub fn parse_webhook(
        &self,
        headers: BTreeMap<String, String>,
        body: &[u8],
    ) -> Result<ParsedWebhook> {
        if json_size::estimate(body) > MAX_PARSED_BYTES {
            let limit = MAX_PARSED_BYTES >> 20;
            let message = format!("the webhook request needs more than {limit} MiB of memory");
            return Err(Fault::new(codes::TOO_LARGE_BODY, message));
        }
        let job = ParseWebhook { headers, base64: STANDARD.encode(body) };
        let parsed = self.cluster.parsers().run(&job, &mut NoQuestion::answer)?;
        parsed.map_err(|why| Fault::new(codes::INVALID_WEBHOOK, why))
    }
}
