//! Messages to sinks and their HTTP requests, which are signed according to Standard Webhooks
//! (<https://www.standardwebhooks.com>).

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;
use tenon_engine::{Event, Time};
use url::Url;

use crate::sink::{Format, Sink};

/// The prefix of a signing key.
const SIGNING_KEY_PREFIX: &str = "whsec_";

/// The events of a restored cluster have at least this `seq`.
pub const MIN_RESTORED_SEQ: u64 = 1_000_000_000_000;

/// Returns the number that stands for an event in the ID of a message. Normally, this is `position`,
/// such as the index of its record. A restored cluster uses positions a second time, so the `seq`
/// replaces them.
pub(crate) fn id_number(event: &Event, position: u64) -> u64 {
    if event.seq >= MIN_RESTORED_SEQ { event.seq } else { position }
}

/// A message to a sink without its signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The ID of the message. It stays the same across retries, even after a leader change.
    pub id: String,
    /// Additional HTTP headers.
    pub headers: Vec<(&'static str, String)>,
    /// The content type of the body.
    pub content_type: &'static str,
    /// The JSON body.
    pub body: String,
}

/// An HTTP request to a sink. Contains secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    /// The HTTP method: `POST` or `PUT`.
    pub method: &'static str,
    /// The URL of the request.
    pub url: Url,
    /// The HTTP headers. Their names are in lower case.
    pub headers: Vec<(&'static str, String)>,
    /// The JSON body.
    pub body: String,
}

/// Decodes a signing key. `None` if it is invalid.
pub fn decode_signing_key(text: &str) -> Option<Vec<u8>> {
    let bytes = STANDARD.decode(text.strip_prefix(SIGNING_KEY_PREFIX)?).ok()?;
    (24..=64).contains(&bytes.len()).then_some(bytes)
}

/// Creates a signing key from random bytes.
pub fn new_signing_key(random: [u8; 32]) -> String {
    format!("{SIGNING_KEY_PREFIX}{}", STANDARD.encode(random))
}

impl Message {
    /// Creates a message with a JSON body.
    pub fn json(id: String, body: &serde_json::Value) -> Message {
        let body = body.to_string();
        Message { id, headers: Vec::new(), content_type: "application/json", body }
    }
}

impl Sink {
    /// Creates the HTTP request for a message, with a signature for the time `now`. `None` if the
    /// URL of the sink is invalid.
    pub fn request(&self, message: &Message, now: Time) -> Option<Request> {
        let mut url = Url::parse(&self.url).ok()?;
        let mut method = "POST";
        if self.format == Format::Matrix {
            let encoded = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
            let path = format!(
                "{}/_matrix/client/v3/rooms/{}/send/m.room.message/{}",
                url.path().trim_end_matches('/'),
                encoded(&self.room),
                encoded(&message.id)
            );
            url.set_path(&path);
            method = "PUT";
        }
        let mut headers = message.headers.clone();
        headers.push(("content-type", message.content_type.to_owned()));
        if !self.token.is_empty() {
            headers.push(("authorization", format!("Bearer {}", self.token)));
        }
        if let Some(key) = decode_signing_key(&self.signing_key) {
            let seconds = now.0.div_euclid(1000);
            let mut signed = String::new();
            // Writing to a `String` cannot fail.
            let _ = write!(signed, "{}.{seconds}.{}", message.id, message.body);
            let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
            let signature = STANDARD.encode(hmac::sign(&key, signed.as_bytes()));
            headers.push(("webhook-id", message.id.clone()));
            headers.push(("webhook-timestamp", seconds.to_string()));
            headers.push(("webhook-signature", format!("v1,{signature}")));
        }
        Some(Request { method, url, headers, body: message.body.clone() })
    }
}
