//! Shows the critical path of a finished run as a table.

use tenon_reporter::critical_path::PathSegment;
use tenon_reporter::pretty::duration;

use crate::inspect::format_table;

/// Returns a table of the segments that took at least 1 % of the run. The others share one row.
pub fn format_critical_path(segments: &[PathSegment]) -> String {
    let total: i64 = segments.iter().map(|segment| segment.duration_ms).sum();
    if total == 0 {
        return String::new();
    }
    let row = |millis: i64, task: &str, activity: &str| {
        let share = format!("{}%", (millis * 100 + total / 2) / total);
        [duration(millis), share, task.to_owned(), activity.to_owned()]
    };
    let mut rows = Vec::new();
    let mut rest = 0;
    for PathSegment { duration_ms, task, activity, .. } in segments {
        if duration_ms * 100 < total {
            rest += duration_ms;
        } else {
            rows.push(row(*duration_ms, task.as_deref().unwrap_or("-"), activity));
        }
    }
    if rest * 100 >= total {
        rows.push(row(rest, "-", "shorter activities"));
    }
    let table = format_table(&["TIME", "SHARE", "TASK", "ACTIVITY"], &rows);
    format!("\nCritical path ({}):\n{table}", duration(total))
}
