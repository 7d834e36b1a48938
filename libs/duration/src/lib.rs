//! Parses durations such as `1h30m` and `30d`.
//!
//! The syntax is that of Go: an optional sign, then numbers with the units `ns`, `us`, `µs`, `ms`,
//! `s`, `m` or `h`. `0` needs no unit. Options and settings also accept whole days with the unit `d`.

#![forbid(unsafe_code)]

const MILLISECOND: i128 = 1_000_000;
const SECOND: i128 = 1_000 * MILLISECOND;
const DAY: i128 = 86_400 * SECOND;
/// The longest duration in milliseconds. It can be added to any current time without an overflow.
const MAX_MILLIS: i128 = u32::MAX as i128 * DAY / MILLISECOND;

/// The units that a duration may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Units {
    /// Only the units of Go, as in the fields of Tekton.
    Go,
    /// The units of Go, and days.
    WithDays,
}

/// A text that is not a duration. The messages are the same as in Go.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A number is missing, malformed or too large.
    #[error("time: invalid duration {0:?}")]
    Invalid(String),
    /// A number has no unit.
    #[error("time: missing unit in duration {0:?}")]
    MissingUnit(String),
    /// The unit in the first field is not one of the accepted [`Units`].
    #[error("time: unknown unit {0:?} in duration {1:?}")]
    UnknownUnit(String, String),
}

/// Parses a duration of at most 292 years, and returns nanoseconds.
pub fn parse_nanos(text: &str, units: Units) -> Result<i64, Error> {
    i64::try_from(parse(text, units)?).map_err(|_| Error::Invalid(text.to_owned()))
}

/// Parses a duration that may contain days, and returns whole milliseconds.
pub fn parse_millis(text: &str) -> Result<i64, Error> {
    match parse(text, Units::WithDays)? / MILLISECOND {
        millis if millis.abs() <= MAX_MILLIS => Ok(millis as i64),
        _ => Err(Error::Invalid(text.to_owned())),
    }
}

fn parse(text: &str, units: Units) -> Result<i128, Error> {
    let invalid = || Error::Invalid(text.to_owned());
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let is_in_number = |c: char| c == '.' || c.is_ascii_digit();
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c| !is_in_number(c)).unwrap_or(rest.len()));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
            return Err(invalid());
        }
        let (unit, next) = after.split_at(after.find(is_in_number).unwrap_or(after.len()));
        let mut scale = match unit {
            "" => return Err(Error::MissingUnit(text.to_owned())),
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => MILLISECOND,
            "s" => SECOND,
            "m" => 60 * SECOND,
            "h" => 3_600 * SECOND,
            "d" if units == Units::WithDays && fraction.is_empty() => DAY,
            "d" if units == Units::WithDays => return Err(invalid()),
            _ => return Err(Error::UnknownUnit(unit.to_owned(), text.to_owned())),
        };
        let whole: i64 = if whole.is_empty() { 0 } else { whole.parse().map_err(|_| invalid())? };
        let mut nanos = i128::from(whole) * scale;
        for digit in fraction.bytes() {
            scale /= 10;
            nanos += i128::from(digit - b'0') * scale;
        }
        total = total.saturating_add(nanos);
        rest = next;
    }
    Ok(if text.starts_with('-') { -total } else { total })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_accept_the_units_of_go_and_days() {
        for (text, millis) in [
            ("0", 0),
            ("1500us", 1),
            ("-.5s", -500),
            ("1h30m", 5_400_000),
            ("+30d", 30 * 86_400_000),
            ("1d12h", 36 * 3_600_000),
            ("4294967295d", 4_294_967_295 * 86_400_000),
        ] {
            assert_eq!(parse_millis(text), Ok(millis), "{text}");
        }
        for text in ["", "-", "d", "5", "5x", "1.5d", "1..5s", "1h 30m", "--1s", "4294967296d"] {
            assert!(parse_millis(text).is_err(), "{text}");
        }
    }

    #[test]
    fn go_has_no_days() {
        assert_eq!(parse_nanos("1d", Units::WithDays), parse_nanos("24h", Units::Go));
        assert_eq!(parse_nanos("1d", Units::Go), Err(Error::UnknownUnit("d".into(), "1d".into())));
    }

    #[test]
    fn durations_that_overflow_are_invalid() {
        assert_eq!(parse_nanos("9223372036854775807ns", Units::Go), Ok(i64::MAX));
        assert!(parse_nanos("9223372036854775807ns1ns", Units::Go).is_err());
        assert!(parse_millis(&format!("-{}", "9223372036854775807d".repeat(250_000))).is_err());
    }
}
