//! Makes one attempt to process a webhook delivery, and gives up a delivery during which
//! coordinators keep dying.
//!
//! Before an attempt, the leader stores the ID of its process in the delivery. It removes the ID
//! afterwards, also after an error or an election. Only the IDs of dead processes accumulate.

use tenon_fault::{Result, codes};
use tenon_forge::{Delivery, Repository, Stage};
use tenon_replica::replica::ObjectKey;
use tenon_replica::wall_clock::now;
use tenon_service::object_keys::delivery_key;
use tenon_service::{StepError, cpu_budget};

use super::failures::record_failure;
use super::{LEADER_CHECK_INTERVAL, RepositoryWorker};

/// The number of unfinished attempts after which a delivery is given up.
const MAX_UNFINISHED_ATTEMPTS: usize = 3;

impl RepositoryWorker {
    /// Starts the runs of a waiting delivery, and stores the result.
    pub(super) async fn process_delivery(&self, repository: &Repository, id: &str) -> Result<()> {
        let key = delivery_key(&repository.name, id);
        let Some((mut delivery, version)) = self.read_waiting(&key).await? else { return Ok(()) };
        let unfinished = delivery.begun_by.iter().filter(|id| **id != self.process_id).count();
        if unfinished >= MAX_UNFINISHED_ATTEMPTS {
            tracing::error!(
                repository = repository.name,
                delivery = id,
                "coordinators keep stopping while they process this webhook delivery, so it is given up"
            );
            give_up(repository, &mut delivery);
            self.report_failed_delivery(repository, &delivery).await?;
            return self.store_delivery(&key, &delivery, version).await.map(drop);
        }
        // A crash interrupts the deliveries of all repositories. They are repeated one at a time,
        // so that only the delivery that causes the crashes is given up.
        let _turn = if unfinished > 0 { Some(self.interrupted_turn.lock().await) } else { None };
        if !delivery.begun_by.contains(&self.process_id) {
            delivery.begun_by.push(self.process_id);
            if !self.is_leader() || !self.store_delivery(&key, &delivery, version).await? {
                return Ok(());
            }
        }
        let result = tokio::select! {
            result = self.run_attempt(repository, &key) => result,
            () = self.wait_for_lost_leadership() => Ok(()),
        };
        self.end_attempt(&key).await?;
        result
    }

    async fn run_attempt(&self, repository: &Repository, key: &ObjectKey) -> Result<()> {
        let Some((mut delivery, version)) = self.read_waiting(key).await? else { return Ok(()) };
        let start = self.start_runs(repository, &mut delivery);
        if let Err(error) = cpu_budget::scope(cpu_budget::UNAPPROVED, start).await {
            record_failure(&mut delivery, &error, now().0);
            self.share_rate_limit(&repository.name, &error);
            tracing::warn!(repository = repository.name, delivery = delivery.id, %error, "a webhook delivery has not started its runs");
            if delivery.stage == Stage::Done && !matches!(error, StepError::MissingCommit(_)) {
                self.report_failed_delivery(repository, &delivery).await?;
                // An old command could undo what people have decided since.
                if delivery.events.iter().all(tenon_forge::Event::reports_state) {
                    delivery.failed_access = repository.access_digest();
                }
            }
        }
        let is_waiting = delivery.stage == Stage::Waiting;
        delivery.begun_by.retain(|id| is_waiting && *id != self.process_id);
        self.store_delivery(key, &delivery, version).await.map(drop)
    }

    /// Removes the ID of this process from a delivery, if the attempt has not stored its result.
    async fn end_attempt(&self, key: &ObjectKey) -> Result<()> {
        while let Some((mut delivery, version)) = self.read::<Delivery>(key.clone()).await?
            && delivery.begun_by.contains(&self.process_id)
        {
            delivery.begun_by.retain(|id| *id != self.process_id);
            if self.write(key.clone(), &delivery, version).await? {
                break;
            }
        }
        Ok(())
    }

    async fn read_waiting(&self, key: &ObjectKey) -> Result<Option<(Delivery, u64)>> {
        let stored = self.read::<Delivery>(key.clone()).await?;
        Ok(stored.filter(|(delivery, _)| delivery.stage == Stage::Waiting))
    }

    /// Stores a delivery if the stored version is still `version`. A delivery that has become too
    /// large is replaced by the error, because it would otherwise block the later ones forever.
    async fn store_delivery(
        &self,
        key: &ObjectKey,
        delivery: &Delivery,
        version: u64,
    ) -> Result<bool> {
        match self.write(key.clone(), delivery, version).await {
            Err(fault) if fault.code() == codes::TOO_LARGE_OBJECT => {
                let (id, received_ms) = (delivery.id.clone(), delivery.received_ms);
                let registration = delivery.registration.clone();
                let mut failed = Delivery { id, received_ms, registration, ..Delivery::default() };
                record_failure(&mut failed, &StepError::Permanent(fault.to_string()), now().0);
                self.write(key.clone(), &failed, version).await
            }
            stored => stored,
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        self.handle.cluster.is_leader()
    }

    async fn wait_for_lost_leadership(&self) {
        while self.is_leader() {
            tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        }
    }
}

/// Marks a delivery as failed.
fn give_up(repository: &Repository, delivery: &mut Delivery) {
    let why = format!(
        "given up, because a coordinator stopped {MAX_UNFINISHED_ATTEMPTS} times while it \
         processed this event; check the coordinators' logs, and retry with \
         tenon repos deliveries {} --again {}",
        repository.name, delivery.id
    );
    delivery.begun_by.clear();
    record_failure(delivery, &StepError::Permanent(why), now().0);
}
