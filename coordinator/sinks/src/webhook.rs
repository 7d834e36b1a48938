//! Webhook messages with batches of events, which have the format in `docs/reference/events.md`.

use serde_json::{Value, json};
use tenon_engine::{Event, Time};

use crate::message::{Message, id_number};

/// The size in bytes at which a batch of events is closed. The last event added may push the batch
/// over this size.
const MAX_BATCH_BYTES: usize = 256 << 10;

/// Groups events into messages of at most `largest` events. Each message is returned with the index
/// of the next event log record and with its event count.
pub fn create_messages(
    uid: &str,
    events: &[(u64, Event)],
    largest: usize,
) -> Vec<(Message, u64, usize)> {
    let mut batches = Vec::new();
    let mut batch: Vec<Value> = Vec::new();
    let mut bytes = 0;
    for (position, (index, event)) in events.iter().enumerate() {
        let value = serde_json::to_value(event)
            .expect("an event has string keys only, so it is always valid JSON");
        bytes += value.to_string().len();
        batch.push(value);
        if batch.len() >= largest || bytes >= MAX_BATCH_BYTES || position + 1 == events.len() {
            let count = batch.len();
            let first = number_of_first(events, position, count);
            let id = format!("msg_{uid}_{first}_{}", id_number(event, *index));
            let body = json!({
                "type": "tenon.events",
                "timestamp": event.time,
                "data": {"events": std::mem::take(&mut batch)},
            });
            batches.push((Message::json(id, &body), index + 1, count));
            bytes = 0;
        }
    }
    batches
}

fn number_of_first(events: &[(u64, Event)], last: usize, count: usize) -> u64 {
    events.get(last + 1 - count).map_or(0, |(index, event)| id_number(event, *index))
}

/// Creates the message which reports that events were deleted before they could be sent.
pub fn create_lost_message(id: String, records: u64, now: Time) -> Message {
    let body = json!({
        "type": "tenon.events.lost",
        "timestamp": now,
        "data": {"records": records},
    });
    Message::json(id, &body)
}

/// Creates the message that tests whether the sink can be reached.
pub fn create_test_message(id: String, now: Time) -> Message {
    Message::json(id, &json!({"type": "tenon.test", "timestamp": now, "data": {}}))
}
