//! Shows the critical path of a finished run as a table.

use tenon_reporter::critical_path::PathSegment;
use tenon_reporter::pretty::duration;

use crate::output::format_table;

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
    for PathSegment { duration_ms, task, attempt, activity, .. } in segments {
        if duration_ms * 100 < total {
            rest += duration_ms;
        } else {
            let name = task.as_deref().unwrap_or("-");
            let label = match attempt {
                Some(attempt) => format!("{name} (attempt {attempt})"),
                None => name.to_owned(),
            };
            rows.push(row(*duration_ms, &label, activity));
        }
    }
    if rest * 100 >= total {
        rows.push(row(rest, "-", "shorter activities"));
    }
    let table = format_table(&["TIME", "SHARE", "TASK", "ACTIVITY"], &rows);
    format!("\nCritical path ({}):\n{table}", duration(total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_attempt_of_a_retried_task_is_named() {
        let segment = |task: &str, attempt: Option<u32>| PathSegment {
            task: Some(task.to_owned()),
            attempt,
            activity: "step run".to_owned(),
            after_ms: 0,
            duration_ms: 4000,
        };
        let table = format_critical_path(&[segment("build", None), segment("test", Some(1))]);
        assert!(table.contains("test (attempt 1)") && !table.contains("build ("), "{table}");
    }
}
