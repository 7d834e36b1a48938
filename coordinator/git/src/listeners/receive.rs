//! Authenticates the requests to listeners, and stores and reads their deliveries.

use std::cmp::Reverse;
use std::sync::Arc;

use serde::Deserialize as _;
use tenon_fault::{Fault, Result, codes};
use tenon_limits::Limit;
use tenon_replica::wall_clock::now;
use tenon_service::{ReadState as _, blocking, stored};
use tenon_triggers::Request;
use tokio::time::Instant;

use super::delivery::identify;
use super::index::Deliveries;
use super::{ConfiguredListener, ListenerDelivery, ListenerName};
use crate::GitService;
use crate::repositories::deliveries::MAX_STORED_DELIVERIES;

const MAX_WAITING_DELIVERIES: Limit = Limit::count("a listener", 10_000, "waiting deliveries");
const MAX_WAITING_BYTES: Limit = Limit::bytes("the waiting deliveries of a listener", 64 << 20);

impl GitService {
    /// Stores a request as a delivery, and returns its ID once a majority has stored it. Returns
    /// `None` if no trigger authenticates the request. `has_token` says whether a submitter sent it.
    pub async fn receive_request(
        &self,
        listener: Arc<ConfiguredListener>,
        request: Request,
        has_token: bool,
        deadline: Instant,
    ) -> Result<Option<String>> {
        let (handle, name) = (self.clone(), listener.name.clone());
        let create = move || {
            let (id, description) = identify(&request);
            handle.create_delivery(&listener, request, has_token, id, description)
        };
        let Some(delivery) = blocking(create).await? else { return Ok(None) };
        self.store_new_delivery(&name, &delivery, deadline).await?;
        Ok(Some(delivery.delivery.id))
    }

    /// Returns `None` if no trigger authenticates the request. Blocks the thread.
    pub(super) fn create_delivery(
        &self,
        listener: &ConfiguredListener,
        request: Request,
        has_token: bool,
        id: String,
        description: String,
    ) -> Result<Option<ListenerDelivery>> {
        let secrets = self.read_listener_secrets(listener)?;
        let is_authorized = has_token || listener.permissions.anonymous;
        let Some(event) = listener.triggers.authenticate(request, &secrets, is_authorized) else {
            return Ok(None);
        };
        listener.triggers.check_body(&event.request).map_err(|problem| {
            Fault::new(codes::INVALID_WEBHOOK, problem.message)
                .hint("send a JSON object; for a webhook, choose the content type application/json")
        })?;
        self.shared
            .listeners
            .read_deliveries(self, |all| all.get(&listener.name).map_or(Ok(()), check_backlog))??;
        ListenerDelivery::new(id, description, &event, has_token, now().0).map(Some)
    }

    /// Stores a delivery. If it exists, its sender has repeated it, and only its failed triggers are
    /// tried again.
    pub(super) async fn store_new_delivery(
        &self,
        listener: &ListenerName,
        new: &ListenerDelivery,
        deadline: Instant,
    ) -> Result<()> {
        let key = listener.delivery_key(&new.delivery.id);
        match self.cluster.change_object(stored::change(key.clone(), new, 0)?, deadline).await {
            Err(fault) if fault.code() == codes::CONFLICT_OBJECT_EXISTS => {}
            result => return result.map(drop),
        }
        let Some(known) = stored::read::<ListenerDelivery>(self.clone(), key.clone()).await? else {
            return Ok(());
        };
        let Some(failed) = known.value.filter(|stored| stored.delivery.has_failed()) else {
            return Ok(());
        };
        // The new request may pass checks that the old one did not, for example with a new Secret.
        let mut retried = new.clone();
        retried.delivery.again = failed.delivery.again;
        match self
            .cluster
            .change_object(stored::change(key, &retried, known.version)?, deadline)
            .await
        {
            Err(fault) if !fault.code().starts_with("conflict/") => Err(fault),
            _ => Ok(()),
        }
    }

    /// Returns the IDs of a listener's deliveries, beginning with the newest. Blocks the thread.
    pub fn listener_delivery_ids(&self, listener: &ListenerName) -> Result<Vec<String>> {
        self.shared.listeners.read_deliveries(self, |all| {
            let mut own: Vec<_> = all.get(listener).into_iter().flatten().collect();
            own.sort_by_key(|(_, summary)| Reverse((summary.received_ms, summary.version)));
            own.into_iter().map(|(id, _)| id.clone()).collect()
        })
    }

    /// Converts the latest deliveries of a listener, beginning with the newest. Blocks the thread.
    pub fn map_listener_deliveries<T>(
        &self,
        listener: &ListenerName,
        convert: impl Fn(&ListenerDelivery) -> T,
    ) -> Result<Vec<T>> {
        let mut converted = Vec::new();
        for id in self.listener_delivery_ids(listener)?.iter().take(MAX_STORED_DELIVERIES) {
            let object = self.state()?.stored_object(&listener.delivery_key(id))?;
            let stored =
                object.and_then(|found| ListenerDelivery::deserialize(&*found.content).ok());
            converted.extend(stored.as_ref().map(&convert));
        }
        Ok(converted)
    }
}

/// Fails if a listener has no room for another waiting delivery.
fn check_backlog(deliveries: &Deliveries) -> Result<()> {
    let waiting = deliveries.values().filter(|summary| summary.due_ms.is_some());
    let bytes: usize = waiting.clone().map(|summary| summary.bytes).sum();
    let checked = MAX_WAITING_DELIVERIES
        .check(waiting.count() as u64 + 1)
        .and(MAX_WAITING_BYTES.check(bytes as u64));
    checked.map_err(|exceeded| {
        Fault::new(codes::OVERLOADED_DELIVERIES, exceeded.to_string())
            .hint("send the request again later; `tenon listeners deliveries` shows why they wait")
    })
}
