//! Parses times in options, and formats times and durations for people.

use serde::Deserialize as _;
use tenon_engine::Time;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_reporter::pretty::duration;
use tenon_tekton::duration::GoDuration;

/// Parses a time flag into an RFC 3339 timestamp. A duration means that long ago. Returns an empty
/// string if the flag is not set.
pub fn parse_time(flag: &str, text: Option<&str>) -> Result<String, Failure> {
    let Some(text) = text else { return Ok(String::new()) };
    if let Ok(ago) = GoDuration::parse_with_days(text) {
        return Ok(terminal::now().plus_millis(-ago.as_millis()).to_string());
    }
    match serde_json::from_value::<tenon_engine::Time>(text.into()) {
        Ok(time) => Ok(time.to_string()),
        Err(_) => Err(Failure::new(Exit::Usage, format!("{flag} {text}: invalid time"))
            .hint("for example 24h, or 2026-11-30T09:00:00Z")),
    }
}

/// Formats how much time has passed since `time`, such as `5m ago`.
pub fn format_age(time: Time) -> String {
    let seconds = (terminal::now().0 - time.0).max(0) / 1000;
    match seconds {
        0..60 => format!("{seconds}s ago"),
        60..3600 => format!("{}m ago", seconds / 60),
        3600..172_800 => format!("{}h ago", seconds / 3600),
        _ => format!("{}d ago", seconds / 86_400),
    }
}

/// Formats a time (RFC 3339) as the time that has passed since then, such as `5m ago`.
pub fn format_time_ago(time: &str) -> String {
    Time::deserialize(serde_json::Value::from(time)).map_or_else(|_| time.to_owned(), format_age)
}

/// Shortens an RFC 3339 time to minutes, for a table.
pub fn format_minute(time: &str) -> String {
    time.get(..16).unwrap_or(time).replace('T', " ")
}

/// Formats a duration in milliseconds, or returns `-` if it is unknown.
pub fn format_duration(millis: Option<i64>) -> String {
    millis.map_or_else(|| "-".to_owned(), duration)
}

/// Formats the difference between two durations, such as `+12.0s (+40%)`. Returns an empty string
/// if a duration is unknown, or if the difference is less than 0.1 seconds.
pub fn format_change(before: Option<i64>, after: Option<i64>) -> String {
    let (Some(before), Some(after)) = (before, after) else { return String::new() };
    let (sign, difference) = (if after < before { '-' } else { '+' }, (after - before).abs());
    match (difference, before) {
        (..100, _) => String::new(),
        // A percentage of a very short duration would be misleading.
        (_, ..1000) => format!("{sign}{}", duration(difference)),
        _ => format!("{sign}{} ({sign}{}%)", duration(difference), difference * 100 / before),
    }
}
