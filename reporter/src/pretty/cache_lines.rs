//! Describes how a task has used the task cache and its cached directories.

use tenon_engine::directory_cache::{DirectoryCacheStatus, DirectoryCacheUse};
use tenon_engine::event::Event;
use tenon_engine::task_cache::CacheStatus;
use tenon_journal::output::format_size;

use super::text::{duration, remove_control_characters};

/// The smallest saved time that is shown, in milliseconds.
const MIN_SAVED_MS: i64 = 100;
/// The smallest saved time that is shown for directories. Smaller values are usually noise.
const MIN_ESTIMATE_MS: i64 = 1_000;

/// Returns a text such as `from the cache, saved 3.0s`, or `None` if the task had no hit.
pub fn describe_hit(event: &Event) -> Option<String> {
    let hit = event.cache.as_ref().filter(|cache| cache.status == CacheStatus::Hit)?;
    Some(match hit.saved_ms.filter(|millis| *millis >= MIN_SAVED_MS) {
        Some(millis) => format!("from the cache, saved {}", duration(millis)),
        None => "from the cache".to_owned(),
    })
}

/// Returns the text that follows the status of a task that has ended.
pub fn status_suffix(event: &Event) -> String {
    match event.cache.as_ref().and_then(|cache| cache.message.as_ref()) {
        Some(why) => format!(", not cached: {}", remove_control_characters(why, false)),
        None => describe_hit(event).map(|hit| format!(", {hit}")).unwrap_or_default(),
    }
}

/// Returns the lines about the miss and the cached directories of an attempt that has ended.
pub fn detail_lines(event: &Event) -> Vec<String> {
    miss_line(event).into_iter().chain(directory_lines(event)).collect()
}

/// Returns the reason why an attempt that has ended has used no cached result.
pub fn miss_line(event: &Event) -> Option<String> {
    let why = event.cache.as_ref()?.miss.as_ref()?;
    Some(format!("cache miss: {}", remove_control_characters(why, false)))
}

/// Returns a line for each cached directory of an attempt that has ended, and one for the saved time.
pub fn directory_lines(event: &Event) -> Vec<String> {
    let saved = event.directory_caches_saved_ms.filter(|millis| *millis >= MIN_ESTIMATE_MS);
    let saved = saved.map(|millis| format!("{} faster than with empty caches", duration(millis)));
    let lines = event.directory_caches.iter().map(describe_directory).chain(saved);
    lines.map(|line| remove_control_characters(&line, false).into_owned()).collect()
}

fn describe_directory(used: &DirectoryCacheUse) -> String {
    let path = &used.path;
    match (used.status, &used.message) {
        (DirectoryCacheStatus::Hit, message) => {
            let notice = message.as_ref().map(|text| format!("; {text}")).unwrap_or_default();
            let source = used.source.as_ref().map(|source| format!(" from {source}"));
            let (size, took) = (format_size(used.bytes), duration(used.duration_ms));
            format!("cache {path}: {size}{} in {took}{notice}", source.unwrap_or_default())
        }
        (DirectoryCacheStatus::Miss, Some(why)) if path.is_empty() => why.clone(),
        (DirectoryCacheStatus::Miss, Some(why)) => format!("cache {path}: started empty: {why}"),
        (DirectoryCacheStatus::Miss, None) => format!("cache {path}: started empty"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn task_end(mut keys: serde_json::Value) -> Event {
        keys["kind"] = json!("task-end");
        keys["time"] = json!("2026-01-02T03:04:05.678Z");
        keys["seq"] = json!(1);
        serde_json::from_value(keys).unwrap()
    }

    #[test]
    fn a_hit_shows_the_saved_time() {
        let hit = |millis: i64| task_end(json!({"cache": {"status": "hit", "savedMs": millis}}));
        assert_eq!(status_suffix(&hit(61_000)), ", from the cache, saved 1m01s");
        assert_eq!(status_suffix(&hit(5)), ", from the cache");
    }

    #[test]
    fn misses_and_directories_get_a_line_each() {
        let event = task_end(json!({
            "cache": {"status": "stored", "miss": "\u{1b}[2Ja.rs has changed"},
            "directoryCaches": [
                {"path": "target", "status": "hit", "source": "the main branch",
                 "bytes": 2_500_000, "durationMs": 300},
                {"path": "~/.npm", "status": "miss"},
            ],
            "directoryCachesSavedMs": 61_000,
        }));
        let expected = [
            "cache miss: a.rs has changed",
            "cache target: 2.5 MB from the main branch in 0.3s",
            "cache ~/.npm: started empty",
            "1m01s faster than with empty caches",
        ];
        assert_eq!(detail_lines(&event), expected);
        assert_eq!(status_suffix(&event), "");
    }
}
