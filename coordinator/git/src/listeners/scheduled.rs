//! Posts the body of a schedule to a listener, as a CronJob does on Kubernetes.

use std::time::Duration;

use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Delivery, Stage};
use tenon_schedule::{ListenerPost, Overlap, Schedule};
use tenon_service::{ReadState as _, StartedRun, blocking, stored};
use tenon_triggers::Request;
use tokio::time::{Instant, sleep};

use super::delivery::derive_id;
use super::{ListenerDelivery, ListenerName};
use crate::GitService;
use crate::repositories::change_deadline;

/// How long a schedule waits until the leader has processed its delivery.
const PROCESSING_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between checks of the delivery's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl GitService {
    /// Creates the delivery of a schedule, without storing it. Fails if the listener does not exist,
    /// or refuses the request. Requests with the same `key` are duplicates.
    pub async fn create_scheduled_delivery(
        &self,
        schedule: &Schedule,
        post: &ListenerPost,
        key: &str,
    ) -> Result<ListenerDelivery> {
        let name = ListenerName::new(&schedule.namespace, &post.listener);
        let mut headers = post.headers.clone();
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("content-type")) {
            headers.push(("Content-Type".to_owned(), "application/json".to_owned()));
        }
        let request =
            Request { url: name.url(&self.cluster.public_url()), headers, body: post.body.clone() };
        let (id, description) = (derive_id(key), format!("schedule {}", schedule.name));
        let handle = self.clone();
        blocking(move || {
            let listener = handle.find_listener(&name)?.ok_or_else(|| name.not_found())?;
            // Only a submitter can add a schedule.
            let created = handle.create_delivery(&listener, request, true, id, description)?;
            created.ok_or_else(|| {
                let message = format!("no trigger of listener {name} accepts the schedule's request");
                Fault::new(codes::INVALID_SCHEDULE, message).hint(
                    "add a trigger without a secret, or give the schedule the signature with --header",
                )
            })
        })
        .await
    }

    /// Posts the body of a schedule, and returns the first run that this starts.
    pub(crate) async fn post_schedule(
        &self,
        schedule: &Schedule,
        post: &ListenerPost,
        key: Option<String>,
    ) -> Result<StartedRun> {
        let key = key.unwrap_or_else(|| ulid::Ulid::generate().to_string());
        let new = self.create_scheduled_delivery(schedule, post, &key).await?;
        let listener = ListenerName::new(&schedule.namespace, &post.listener);
        if schedule.overlap != Overlap::Allow {
            self.check_no_earlier_delivery(&listener, &new).await?;
        }
        self.store_new_delivery(&listener, &new, change_deadline()).await?;
        let Delivery { findings, .. } = self.wait_for_delivery(&listener, &new.delivery.id).await?;
        let run = findings.iter().find_map(|finding| finding.run.as_ref()?.parse().ok());
        let Some(run) = run else {
            let reasons = findings.iter().map(|found| format!("{}: {}", found.name, found.why));
            let reasons = reasons.collect::<Vec<_>>().join("; ");
            let message = format!("listener {listener} has started no run ({reasons})");
            return Err(Fault::new(codes::CONFLICT_DELIVERY, message)
                .hint("try the body with `tenon listeners try`"));
        };
        let handle = self.clone();
        let found = blocking(move || handle.state()?.get_run(run)).await?;
        Ok(StartedRun { run: found.ok_or_else(|| Fault::no_such_run(run))?, replayed: false })
    }

    /// Fails if another delivery of the same schedule is still waiting.
    async fn check_no_earlier_delivery(
        &self,
        listener: &ListenerName,
        new: &ListenerDelivery,
    ) -> Result<()> {
        let (handle, listener) = (self.clone(), listener.clone());
        let (id, description) = (new.delivery.id.clone(), new.description.clone());
        let is_earlier = move |stored: &ListenerDelivery| {
            let is_waiting = stored.delivery.stage == Stage::Waiting;
            is_waiting && stored.description == description && stored.delivery.id != id
        };
        let found = blocking(move || handle.map_listener_deliveries(&listener, is_earlier)).await?;
        if found.contains(&true) {
            let message = "the previous delivery had not started its runs yet";
            return Err(Fault::new(codes::CONFLICT_RUN_ACTIVE, message)
                .hint("`tenon listeners deliveries` shows why it waits"));
        }
        Ok(())
    }

    async fn wait_for_delivery(&self, listener: &ListenerName, id: &str) -> Result<Delivery> {
        let deadline = Instant::now() + PROCESSING_TIMEOUT;
        while Instant::now() < deadline {
            let found = stored::read::<ListenerDelivery>(self.clone(), listener.delivery_key(id));
            let stored = found.await?.and_then(|found| found.value);
            let delivery = stored.ok_or_else(|| listener.not_found())?.delivery;
            if delivery.stage != Stage::Waiting {
                return Ok(delivery);
            }
            sleep(POLL_INTERVAL).await;
        }
        let ListenerName { namespace, name } = listener;
        let message = format!("the delivery {id} is stored, but has not started its runs yet");
        Err(Fault::new(codes::DEADLINE_DELIVERY, message)
            .hint(format!("`tenon listeners deliveries {name} -n {namespace}` shows why it waits")))
    }
}
