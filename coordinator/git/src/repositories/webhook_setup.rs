//! Creates or updates the webhook of a repository on its forge.

use std::net::IpAddr;

use tenon_fault::{Fault, Result, codes};
use tenon_forge::{
    Repository, RepositoryApi, WebhookSettings, build_webhook_list_call, parse_webhook_id,
    parse_webhook_page, plan_webhook_change,
};
use tenon_service::StepError;
use tenon_webclient::{Client, Url, is_internal, is_loopback};

use super::forge_requests::send_required;
use crate::GitService;

/// The maximum number of pages of webhooks that are read.
const MAX_PAGES: usize = 20;
/// The forges that cannot reach any private address.
const HOSTED_FORGES: [&str; 4] = ["github.com", "gitlab.com", "bitbucket.org", "codeberg.org"];

impl GitService {
    /// Returns the URL to which the forge of a repository must send its events.
    pub fn webhook_url(&self, repository: &str) -> String {
        format!("{}/v1/hooks/{repository}", self.cluster.public_url())
    }

    /// Gives a repository a webhook with its secret, and returns the forge's ID of the webhook. The
    /// message of an error tells the user what is missing.
    pub async fn set_up_webhook(&self, repository: &Repository) -> Result<String> {
        let failure = |why: &str| Fault::new(codes::UNAVAILABLE_FORGE, why);
        if repository.app.is_some() {
            return Err(failure("a GitHub App has one webhook, in the settings of the App"));
        }
        let Some(api) = repository.forge_api(None) else {
            return Err(failure("the type of the Git server is unknown"));
        };
        if !api.has_token() {
            return Err(failure("the repository has no access token"));
        }
        let url = self.webhook_url(&repository.name);
        self.check_forge_may_reach(repository, &url)?;
        let client = self.create_forge_client(repository)?;
        let known_id = repository.webhook_id.as_deref();
        let settings = WebhookSettings { url: &url, secret: &repository.secret, known_id };
        save_webhook(&client, &api, settings).await.map_err(|error| {
            // A forge may quote the request in its error message.
            let why = error.to_string().replace(&repository.secret, "***");
            match error {
                StepError::Permanent(_) => {
                    failure(&format!("{why} (webhooks need {})", api.forge.webhook_right()))
                }
                _ => failure(&why),
            }
        })
    }

    /// Fails if the forge of a repository cannot plausibly send requests to a webhook URL.
    pub(super) fn check_forge_may_reach(&self, repository: &Repository, url: &str) -> Result<()> {
        let forge_url = repository.api.clone();
        let forge_url = forge_url.unwrap_or_else(|| tenon_forge::to_web_url(&repository.url));
        if may_reach(&forge_url, url, self.cluster.has_public_url()) {
            return Ok(());
        }
        let message = format!(
            "the forge may be unable to reach {}; set TENON_COORDINATOR_PUBLIC_URL on the \
             coordinators to an address that other machines can reach",
            self.cluster.public_url()
        );
        Err(Fault::new(codes::UNAVAILABLE_FORGE, message))
    }
}

pub(super) async fn save_webhook(
    client: &Client,
    api: &RepositoryApi<'_>,
    settings: WebhookSettings<'_>,
) -> Result<String, StepError> {
    let change = plan_webhook_change(api, settings, &list_webhooks(client, api).await?);
    let saved = send_required(client, change.save).await?;
    let id = parse_webhook_id(&saved.text()).ok_or_else(unexpected_response)?;
    for call in change.deletions {
        send_required(client, call).await?;
    }
    Ok(id)
}

/// Returns the ID and the URL of each webhook of a repository.
async fn list_webhooks(
    client: &Client,
    api: &RepositoryApi<'_>,
) -> Result<Vec<(String, String)>, StepError> {
    let mut webhooks = Vec::new();
    let mut cursor = 0;
    for _ in 0..MAX_PAGES {
        let response = send_required(client, build_webhook_list_call(api, cursor)).await?;
        let page = parse_webhook_page(api.forge, cursor, &response.text());
        let page = page.ok_or_else(unexpected_response)?;
        // A server without paging responds with the first page again.
        if page.webhooks.last().is_some_and(|last| webhooks.last() == Some(last)) {
            return Ok(webhooks);
        }
        webhooks.extend(page.webhooks);
        let Some(next) = page.next else { return Ok(webhooks) };
        cursor = next;
    }
    Err(StepError::Temporary(format!("the repository has more than {MAX_PAGES} pages of webhooks")))
}

fn unexpected_response() -> StepError {
    StepError::Temporary("the forge's response does not describe webhooks".to_owned())
}

/// Returns whether a forge can plausibly send requests to a webhook URL. Without `--public-url`,
/// the URL is that of a single coordinator, which only suits a forge on the same machine.
fn may_reach(forge_url: &str, webhook_url: &str, is_public_url: bool) -> bool {
    let (Ok(forge), Ok(webhook)) = (Url::parse(forge_url), Url::parse(webhook_url)) else {
        return false;
    };
    if parse_address(&webhook).is_some_and(|ip| ip.is_unspecified()) {
        return false;
    }
    if is_loopback(&webhook) && is_loopback(&forge) {
        return true;
    }
    // A forge with any host name can run on this machine, so an operator's URL is tried.
    let is_hosted = forge.host_str().is_some_and(|host| HOSTED_FORGES.contains(&host));
    is_public_url && !(is_hosted && (is_loopback(&webhook) || is_internal(&webhook)))
}

fn parse_address(url: &Url) -> Option<IpAddr> {
    url.host_str()?.trim_matches(['[', ']']).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::may_reach;

    #[test]
    fn a_webhook_needs_an_address_that_the_forge_can_reach() {
        for (forge, cluster, is_public_url, expected) in [
            ("https://github.com/o/r", "https://ci.example.com", true, true),
            ("https://github.com/o/r", "https://10.0.0.5", true, false),
            ("https://git.example.com/o/r", "https://10.0.0.5", true, true),
            ("https://git.example.com/o/r", "https://node-1:7400", false, false),
            ("https://git.example.com/o/r", "http://localhost:7400", true, true),
            ("https://github.com/o/r", "http://localhost:7400", true, false),
            ("http://[::1]:3000/o/r", "http://127.0.0.1:7400", false, true),
        ] {
            assert_eq!(may_reach(forge, cluster, is_public_url), expected, "{forge} {cluster}");
        }
    }
}
