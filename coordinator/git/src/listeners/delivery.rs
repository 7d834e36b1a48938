//! The stored form of a request to an EventListener.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Delivery, WebhookRequest, hash};
use tenon_limits::Limit;
use tenon_triggers::{Event, Request};

/// Leaves room for Base64 and for the results of the triggers in a stored object.
const MAX_COMPRESSED_BYTES: Limit =
    Limit::bytes("the compressed request to a listener", 1536 << 10);
/// The headers in which senders name the type of an event.
const EVENT_TYPE_HEADERS: [&str; 4] =
    ["x-github-event", "x-gitlab-event", "x-event-key", "ce-type"];
/// The maximum length of an event type in a description, in characters.
const MAX_TYPE_CHARS: usize = 60;

/// A request to an EventListener, with the results of its triggers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerDelivery {
    /// The ID, the progress and the results. The fields for repositories are empty.
    pub delivery: Delivery,
    /// Describes the request for users, such as `push`.
    pub description: String,
    /// Whether a submitter has sent the request.
    pub(super) has_token: bool,
    /// The JSON of the [`Event`], compressed with Zstandard and encoded as Base64.
    event: String,
}

impl ListenerDelivery {
    /// Creates a waiting delivery. Fails if the event is too large.
    pub(super) fn new(
        id: String,
        description: String,
        event: &Event,
        has_token: bool,
        received_ms: i64,
    ) -> Result<ListenerDelivery> {
        let json = serde_json::to_vec(event).map_err(Fault::internal)?;
        let compressed = zstd::bulk::compress(&json, 1).map_err(Fault::internal)?;
        MAX_COMPRESSED_BYTES.check(compressed.len() as u64).map_err(|exceeded| {
            Fault::new(codes::TOO_LARGE_BODY, exceeded.to_string())
                .hint("send the address of large data instead of the data")
        })?;
        let delivery = Delivery { id, received_ms, ..Delivery::default() };
        Ok(ListenerDelivery {
            delivery,
            description,
            has_token,
            event: STANDARD.encode(compressed),
        })
    }

    pub(super) fn decode_event(&self) -> Result<Event> {
        let compressed = STANDARD.decode(&self.event).map_err(Fault::internal)?;
        let json = zstd::decode_all(compressed.as_slice()).map_err(Fault::internal)?;
        serde_json::from_slice(&json).map_err(Fault::internal)
    }

    /// Returns the value of `$(context.eventID)`. Each repetition has its own, so that its runs get
    /// new names and idempotency keys.
    pub(super) fn event_id(&self) -> String {
        let Delivery { id, again, .. } = &self.delivery;
        if *again == 0 { id.clone() } else { derive_id(&format!("{id} {again}")) }
    }
}

/// Returns the ID and the description of a request.
///
/// A request is only a duplicate if its sender repeats a delivery ID with the same body, because
/// periodic senders post identical bodies on purpose.
pub(super) fn identify(request: &Request) -> (String, String) {
    let headers = request.headers.iter().map(|(name, value)| (name.to_lowercase(), value.clone()));
    let headers: BTreeMap<String, String> = headers.collect();
    let body = request.body.as_bytes();
    let event_type = EVENT_TYPE_HEADERS.iter().find_map(|name| headers.get(*name));
    let event_type: String =
        event_type.map_or("request", String::as_str).chars().take(MAX_TYPE_CHARS).collect();
    match (WebhookRequest { headers: &headers, body }).stated_id() {
        Some(stated) => {
            (derive_id(&format!("{stated} {}", hash(body))), format!("{event_type} {stated:.8}"))
        }
        None => (derive_id(&ulid::Ulid::generate().to_string()), event_type),
    }
}

/// Returns a UUID that depends only on `text`.
pub(super) fn derive_id(text: &str) -> String {
    let hex = hash(text.as_bytes());
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id_of(stated: Option<&str>, body: &str) -> String {
        let headers = stated.map(|id| ("X-GitHub-Delivery".to_owned(), id.to_owned()));
        let headers = headers.into_iter().collect();
        identify(&Request { url: String::new(), headers, body: body.to_owned() }).0
    }

    #[test]
    fn only_the_same_delivery_id_with_the_same_body_is_a_duplicate() {
        assert_eq!(id_of(Some("a"), "{}"), id_of(Some("a"), "{}"));
        assert_ne!(id_of(Some("a"), "{}"), id_of(Some("b"), "{}"));
        assert_ne!(id_of(Some("a"), "{}"), id_of(Some("a"), "{ }"));
        assert_ne!(id_of(None, "{}"), id_of(None, "{}"));
    }
}
