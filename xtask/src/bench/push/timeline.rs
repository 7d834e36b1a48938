//! Shows where the time of a push has gone.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::project::Push;

const SECONDS_PER_DAY: f64 = 86_400.0;

/// Returns one line for each event of a push, with the seconds since the start of `git push`.
/// `delivery` describes the webhook delivery.
pub fn format(push: &Push, delivery: &Value, start: SystemTime, push_seconds: f64) -> String {
    let since_start = |time: &Value| seconds_since(start, time);
    let events = push.events.iter();
    let events = events.filter_map(|event| since_start(&event["time"]).zip(describe(event)));
    let mut lines = vec![(push_seconds, "`git push` ended".to_owned())];
    lines.extend(since_start(&delivery["receivedAt"]).zip(Some("webhook received".to_owned())));
    lines.extend(events);
    lines.push((push.seconds, "final commit status".to_owned()));
    lines.iter().map(|(seconds, text)| format!("{seconds:>8.2}  {text}\n")).collect()
}

/// Returns the seconds from `start` until a time in Tenon's JSON output.
pub fn seconds_since(start: SystemTime, time: &Value) -> Option<f64> {
    let start = start.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    Some((parse_time_of_day(time.as_str()?)? - start).rem_euclid(SECONDS_PER_DAY))
}

/// Returns the seconds between two times in Tenon's JSON output.
pub fn seconds_between(start: &Value, end: &Value) -> Option<f64> {
    let [start, end] = [start, end].map(|time| parse_time_of_day(time.as_str()?));
    Some((end? - start?).rem_euclid(SECONDS_PER_DAY))
}

/// Returns the seconds since midnight of a time such as `2026-01-31T03:47:31.176Z`.
fn parse_time_of_day(time: &str) -> Option<f64> {
    let mut parts = time.split_once('T')?.1.strip_suffix('Z')?.split(':');
    parts.try_fold(0.0, |seconds, part| Some(seconds * 60.0 + part.parse::<f64>().ok()?))
}

fn describe(event: &Value) -> Option<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let task = text(&event["task"]);
    match event["kind"].as_str()? {
        "run-start" => Some("run started".to_owned()),
        "task-start" => Some(format!("  {task} started on {}", text(&event["agent"]))),
        "step-end" => Some(format!("    {} took {} ms", text(&event["step"]), event["durationMs"])),
        "task-end" => {
            let directories = event["directoryCaches"].as_array().into_iter().flatten();
            let directories = directories.map(|cached| {
                let path = text(&cached["path"]);
                format!("; {path}: {} in {} ms", text(&cached["status"]), cached["durationMs"])
            });
            Some(format!("  {task} ended{}", directories.collect::<String>()))
        }
        "run-end" => Some("run ended".to_owned()),
        _ => None,
    }
}
