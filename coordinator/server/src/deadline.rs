//! Determines how long a request may take. The client can set a timeout in a header.

use std::time::Duration;

use axum::http::HeaderMap;
use tenon_fault::{Fault, Result, codes};
use tokio::time::Instant;

/// The timeout of requests for which the client has not set one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest timeout that a client can set for a request.
const MAX_TIMEOUT: Duration = Duration::from_secs(300);
/// The header with which HTTP clients set the timeout of a request. Its value is, for example,
/// `2s`, `500ms` or a number of seconds.
pub const TIMEOUT_HEADER: &str = "request-timeout";

/// Computes a request's deadline from its timeout header. For gRPC, the deadline is slightly
/// earlier than the client's, so that the client receives a detailed error before it times out.
pub fn from_headers(headers: &HeaderMap) -> Result<Instant> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let time = match (text("grpc-timeout"), text(TIMEOUT_HEADER)) {
        (Some(text), _) => match parse_grpc_timeout(text) {
            Some(time) => time.saturating_sub((time / 10).min(Duration::from_millis(100))),
            None => return Err(invalid_timeout("grpc-timeout", text)),
        },
        (None, Some(text)) => {
            parse_http_timeout(text).ok_or_else(|| invalid_timeout(TIMEOUT_HEADER, text))?
        }
        (None, None) => DEFAULT_TIMEOUT,
    };
    Ok(Instant::now() + time.min(MAX_TIMEOUT))
}

fn invalid_timeout(name: &str, text: &str) -> Fault {
    Fault::new(codes::INVALID_TIMEOUT, format!("invalid duration {text:?} in the header {name}"))
        .hint("use, for example, 2s, 500ms or 1.5")
}

fn parse_http_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = match text.strip_suffix("ms") {
        Some(number) => (number, 0.001),
        None => (text.strip_suffix('s').unwrap_or(text), 1.0),
    };
    let seconds = number.trim().parse::<f64>().ok()? * unit;
    (seconds > 0.0).then(|| Duration::try_from_secs_f64(seconds).ok()).flatten()
}

/// Parses a timeout in the format of the gRPC specification: at most eight digits and a letter for
/// the unit.
fn parse_grpc_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_of_grpc_and_http_are_parsed() {
        let ms = |number| Some(Duration::from_millis(number));
        for (text, want) in [
            ("2s", ms(2000)),
            ("500ms", ms(500)),
            ("1.5", ms(1500)),
            ("0", None),
            ("-1", None),
            ("soon", None),
            ("1e300", None),
            ("NaN", None),
        ] {
            assert_eq!(parse_http_timeout(text), want, "{text}");
        }
        for (text, want) in
            [("2S", ms(2000)), ("1H", ms(3_600_000)), ("", None), ("S", None), ("123456789m", None)]
        {
            assert_eq!(parse_grpc_timeout(text), want, "{text}");
        }
    }

    #[test]
    fn timeouts_are_limited() {
        let mut headers = HeaderMap::new();
        headers.insert(TIMEOUT_HEADER, "86400".parse().unwrap());
        assert!(from_headers(&headers).unwrap() <= Instant::now() + MAX_TIMEOUT);
        headers.insert(TIMEOUT_HEADER, "never".parse().unwrap());
        assert_eq!(from_headers(&headers).unwrap_err().code(), "invalid/timeout");
    }
}
