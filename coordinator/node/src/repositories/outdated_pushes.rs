//! Recognises pushes whose runs say nothing about the current state of their branch or tag.
//!
//! The delivery of a push can arrive late, be retried after a failure, or be repeated by a user.

use tenon_engine::Time;
use tenon_forge::{Delivery, Event, EventKind, Repository, Stage};

use super::checkout::Checkout;
use super::{RepositoryWorker, StepError};

impl RepositoryWorker {
    /// Returns whether `event` pushes a commit that is no longer the head of its branch or tag, and
    /// either a user has repeated it, or a newer push or a manual start of the head came first.
    ///
    /// Pushes in quick succession are not outdated if they are processed in order.
    pub(super) async fn is_outdated_push(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        checkout: &Checkout,
    ) -> Result<bool, StepError> {
        if event.kind != EventKind::Push {
            return Ok(false);
        }
        let full_ref = event.full_ref();
        let deliveries = self.valid_deliveries_of(repository).await?;
        // The processed pushes to the same branch or tag, each with the time of its arrival.
        let processed: Vec<(i64, &Event)> = deliveries
            .iter()
            .filter(|other| other.id != delivery.id)
            .filter(|other| other.stage != Stage::Waiting || other.again > 0)
            .flat_map(|other| other.events.iter().map(|push| (other.received_ms, push)))
            .filter(|(_, push)| push.kind == EventKind::Push && push.full_ref() == full_ref)
            .collect();
        let this = (delivery.received_ms, event);
        let mut pairs = processed.iter().zip(processed.iter().skip(1).chain([&this]));
        let is_in_order = pairs.all(|((earlier_ms, earlier), (later_ms, later))| {
            earlier_ms <= later_ms && earlier.commit == later.before
        });
        let is_repeated = delivery.again > 0;
        let since = Time(delivery.received_ms);
        let mut started =
            self.handle.find_started_commits(&repository.name, &full_ref, since).await?;
        started.retain(|(commit, is_push)| !is_push && *commit != checkout.commit);
        if is_in_order && !is_repeated && started.is_empty() {
            // The usual case needs no request to the Git server.
            return Ok(false);
        }
        let head = checkout.find_commit_of(&full_ref).await?;
        let is_newer =
            |push: &Event| head.as_ref() == Some(&push.commit) || push.before == event.commit;
        let has_moved = head.as_ref() != Some(&checkout.commit);
        let is_overtaken = processed.iter().any(|(_, push)| is_newer(push))
            || started.iter().any(|(commit, _)| head.as_ref() == Some(commit));
        Ok(has_moved && (is_repeated || is_overtaken))
    }
}
