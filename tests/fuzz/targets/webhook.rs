//! Parses an arbitrary webhook request: lines with headers, an empty line, and the body.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tenon_forge::{CommentCommand, WebhookContent, WebhookRequest};

fuzz_target!(|bytes: &[u8]| {
    let Some(end) = bytes.windows(2).position(|pair| pair == b"\n\n") else { return };
    let head = String::from_utf8_lossy(&bytes[..end]);
    let headers = head.lines().filter_map(|line| line.split_once(": "));
    let headers = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
    let request = WebhookRequest { headers: &headers, body: &bytes[end + 2..] };
    assert!(!request.is_proved(""));
    let _ = (request.id(), request.is_proved("secret"), request.is_unsigned_test());
    let _ = (request.api_below_path(), request.github_repository(), request.repository());
    if let Ok(WebhookContent::Events(events)) = request.meaning() {
        for event in events {
            let _ = (event.what(), CommentCommand::parse(&event.comment));
        }
    }
});
