//! Tells the authors of comments why their commands had no effect.
//!
//! Only trusted users get a reply, so strangers cannot make the repository's account write comments.

use tenon_forge::{Delivery, Repository};

use crate::repositories::RepositoryWorker;
use crate::repositories::forge_requests::send;
use crate::repositories::outcome::DeliveryOutcome;

const LACKS_PERMISSION: &str = "; Tenon could not reply, because the token may not write comments; \
    an operator can replace it with `tenon repos add URL --token-file FILE`";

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
            Ok(401 | 403) => outcome.message.push_str(LACKS_PERMISSION),
            result => {
                tracing::warn!(repository = repository.name, ?result, "cannot reply to a comment");
            }
        }
    }
}
