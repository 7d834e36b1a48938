//! Tells the authors of comments why their commands had no effect.
//!
//! Only trusted users get a reply, so strangers cannot make the repository's account write comments.

use tenon_forge::{Delivery, Repository};

use crate::repositories::RepositoryWorker;
use crate::repositories::forge_requests::send;
use crate::repositories::outcome::DeliveryOutcome;

impl RepositoryWorker {
    /// Sends the reply of a processed delivery, if it has one. A failed request is not repeated.
    pub(super) async fn send_reply(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        outcome: &mut DeliveryOutcome,
    ) {
        let Some((number, why)) = outcome.reply.take().filter(|_| delivery.again == 0) else {
            return;
        };
        let api = repository.forge_api(delivery.forge);
        let Some(call) = api.and_then(|api| api.build_reply_call(number, &why)) else { return };
        match send(&self.client, call).await.map(|response| response.status) {
            Ok(200..=299) => {}
            Ok(401 | 403) => {
                outcome.message.push_str("; Tenon could not reply, because ");
                outcome.message.push_str(&explain_refusal(repository));
            }
            result => {
                tracing::warn!(repository = repository.name, ?result, "cannot reply to a comment");
            }
        }
    }
}

/// Says why the forge has refused a reply, and how to permit it.
fn explain_refusal(repository: &Repository) -> String {
    if repository.app.is_some() {
        return "the GitHub App may not write comments; give it write access to pull requests, and \
                accept the new permission in its installation"
            .to_owned();
    }
    let command = match &repository.membership {
        Some(membership) => format!("orgs update {}", membership.connection),
        None => "repos add URL".to_owned(),
    };
    format!(
        "the token may not write comments; an operator can replace it with \
         `tenon {command} --token-file FILE`"
    )
}

#[cfg(test)]
mod tests {
    use tenon_forge::{App, Membership};

    use super::*;

    #[test]
    fn the_advice_fits_the_source_of_the_credentials() {
        let mut repository = Repository::default();
        assert!(explain_refusal(&repository).contains("`tenon repos add URL --token-file"));
        repository.membership =
            Some(Membership { connection: "acme".to_owned(), ..Membership::default() });
        assert!(explain_refusal(&repository).contains("`tenon orgs update acme --token-file"));
        repository.app = Some(App::default());
        assert!(explain_refusal(&repository).contains("write access to pull requests"));
    }
}
