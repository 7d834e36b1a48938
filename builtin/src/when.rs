//! Points in time as users write them: a duration after the start of a task, or an absolute time.

use tenon_engine::Time;
use tenon_tekton::duration::GoDuration;

/// A point in time, either absolute or relative to the start of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskTime {
    /// A duration after the start of the task, in milliseconds.
    After(i64),
    /// An absolute time.
    At(Time),
}

impl TaskTime {
    /// Parses a duration such as `90s` or `1h30m`, or a time such as `2027-01-01T08:00:00Z`.
    pub(crate) fn parse(text: &str) -> Result<TaskTime, String> {
        if let Ok(duration) = GoDuration::parse(text) {
            return match duration.0 {
                1.. => Ok(TaskTime::After(duration.as_millis())),
                _ => Err(format!("the duration {text:?} must be positive")),
            };
        }
        match text.parse::<jiff::Timestamp>() {
            Ok(time) => Ok(TaskTime::At(Time(time.as_millisecond()))),
            Err(_) => Err(format!(
                "{text:?} is neither a duration such as 1h30m nor a time such as 2027-01-01T08:00:00Z"
            )),
        }
    }

    /// Converts this to an absolute time. `start` is the time when the task started.
    pub fn to_time(self, start: Time) -> Time {
        match self {
            TaskTime::After(millis) => start.plus_millis(millis),
            TaskTime::At(time) => time,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_times_are_parsed() {
        let of = |text: &str| TaskTime::parse(text).map(|when| when.to_time(Time(1000)).0);
        assert_eq!(of("1m30s"), Ok(91_000));
        assert_eq!(of("1970-01-01T01:00:00+01:00"), Ok(0));
        for wrong in ["0s", "-1m", "10", "tomorrow", "2027-01-01", ""] {
            assert!(of(wrong).is_err(), "{wrong}");
        }
    }
}
