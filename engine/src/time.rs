//! The type for points in time.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A point in time, as milliseconds since the Unix epoch. In JSON, it is an RFC 3339 string in UTC
/// with exactly three decimals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub i64);

impl Time {
    /// The latest time that the engine accepts, in the year 9575. Any timeout can be added to it
    /// without overflow.
    pub const LATEST: Time = Time(240_000_000_000_000);

    /// Clamps this time to the range from the Unix epoch to [`Time::LATEST`].
    pub fn clamp_to_valid(self) -> Time {
        self.clamp(Time(0), Time::LATEST)
    }

    /// Formats the time as RFC 3339 with whole seconds, like Kubernetes does in statuses.
    pub fn to_seconds_string(self) -> String {
        format!("{:.0}", self.timestamp())
    }

    /// Parses a `Date` header of HTTP, such as `Sun, 06 Nov 1994 08:49:37 GMT`. Returns `None` if
    /// the text is malformed.
    pub fn from_http_date(text: &str) -> Option<Time> {
        let timestamp = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
        Some(Time(timestamp.as_millisecond()))
    }

    /// Adds milliseconds to this time. The result is clamped to the valid range, so it never
    /// overflows.
    pub fn plus_millis(self, millis: i64) -> Time {
        Time(self.0.saturating_add(millis))
    }

    fn timestamp(self) -> jiff::Timestamp {
        jiff::Timestamp::from_millisecond(self.0).unwrap_or(jiff::Timestamp::UNIX_EPOCH)
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}", self.timestamp())
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse::<jiff::Timestamp>()
            .map(|timestamp| Time(timestamp.as_millisecond()))
            .map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_dates_are_parsed() {
        let time = Time::from_http_date("Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(time, Some(Time(784_111_777_000)));
        assert_eq!(Time::from_http_date("yesterday"), None);
    }

    #[test]
    fn a_time_is_written_without_rounding() {
        let time = Time(1_767_323_045_999);
        assert_eq!(time.to_string(), "2026-01-02T03:04:05.999Z");
        assert_eq!(time.to_seconds_string(), "2026-01-02T03:04:05Z");
        assert_eq!(Time(0).to_string(), "1970-01-01T00:00:00.000Z");
        assert_eq!(Time::LATEST.to_string(), "9575-04-19T18:40:00.000Z");
    }
}
