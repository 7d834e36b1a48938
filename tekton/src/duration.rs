//! Go durations such as `1h0m0s`, as Tekton parses and formats them.

use serde::de::{Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use tenon_duration::{Units, parse_nanos};

/// A duration in nanoseconds. Its text format is that of Go, such as `1h30m`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct GoDuration(pub i64);

impl GoDuration {
    /// Creates a duration of `n` seconds.
    pub const fn from_secs(n: i64) -> Self {
        GoDuration(n * 1_000_000_000)
    }

    /// Returns the duration in milliseconds, without fractions.
    pub const fn as_millis(self) -> i64 {
        self.0 / 1_000_000
    }

    /// Parses a field of Tekton. Errors have the same text as in Go, e.g.
    /// `time: unknown unit "d" in duration "1d"`.
    pub fn parse(text: &str) -> Result<Self, String> {
        parse_nanos(text, Units::Go).map(GoDuration).map_err(|error| error.to_string())
    }

    /// Parses an option or a setting, which may also contain days, such as `30d`.
    pub fn parse_with_days(text: &str) -> Result<Self, String> {
        parse_nanos(text, Units::WithDays).map(GoDuration).map_err(|error| error.to_string())
    }
}

impl std::fmt::Display for GoDuration {
    /// Formats the duration as Go does, such as `1h0m0s`, `1.5s` or `0s`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let nanos = self.0.unsigned_abs();
        if self.0 < 0 {
            f.write_str("-")?;
        }
        let decimal = |value: u64, unit: u64| {
            let fraction = format!("{:0width$}", value % unit, width = unit.ilog10() as usize);
            let fraction = fraction.trim_end_matches('0');
            let whole = value / unit;
            if fraction.is_empty() { whole.to_string() } else { format!("{whole}.{fraction}") }
        };
        match nanos {
            0 => f.write_str("0s"),
            1..1_000 => write!(f, "{nanos}ns"),
            1_000..1_000_000 => write!(f, "{}µs", decimal(nanos, 1_000)),
            1_000_000..1_000_000_000 => write!(f, "{}ms", decimal(nanos, 1_000_000)),
            _ => {
                let minutes = nanos / 60_000_000_000;
                if minutes >= 60 {
                    write!(f, "{}h", minutes / 60)?;
                }
                if minutes > 0 {
                    write!(f, "{}m", minutes % 60)?;
                }
                write!(f, "{}s", decimal(nanos % 60_000_000_000, 1_000_000_000))
            }
        }
    }
}

impl Serialize for GoDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for GoDuration {
    /// Deserializes a duration such as `1h30m`. The YAML loader special-cases the type name
    /// `GoDuration` to report invalid durations along with other errors.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;
        impl<'de> Visitor<'de> for Text {
            type Value = GoDuration;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a duration such as 1h30m")
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<GoDuration, E> {
                GoDuration::parse(text).map_err(E::custom)
            }
            fn visit_newtype_struct<D: Deserializer<'de>>(
                self,
                deserializer: D,
            ) -> Result<GoDuration, D::Error> {
                deserializer.deserialize_str(self)
            }
        }
        deserializer.deserialize_newtype_struct("GoDuration", Text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_like_in_go() {
        for (nanos, text) in [
            (0, "0s"),
            (1, "1ns"),
            (1_500, "1.5µs"),
            (100_000_000, "100ms"),
            (2_000_000_000, "2s"),
            (1_500_000_000, "1.5s"),
            (60_000_000_000, "1m0s"),
            (3_600_000_000_000, "1h0m0s"),
            (-1_000_000_000, "-1s"),
            (5_400_000_000_000, "1h30m0s"),
        ] {
            assert_eq!(GoDuration(nanos).to_string(), text);
            assert_eq!(GoDuration::parse(text), Ok(GoDuration(nanos)));
        }
    }

    #[test]
    fn errors_have_the_same_text_as_in_go() {
        for (text, error) in [
            ("1d", r#"time: unknown unit "d" in duration "1d""#),
            ("10", r#"time: missing unit in duration "10""#),
            ("soon", r#"time: invalid duration "soon""#),
            ("", r#"time: invalid duration """#),
        ] {
            assert_eq!(GoDuration::parse(text), Err(error.to_owned()));
        }
    }
}
