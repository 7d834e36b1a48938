//! Formats the figures that only the manual needs.

use tenon_limits::Count;

/// Durations are evaluated as microseconds.
pub const MILLISECOND: u64 = 1000;
pub const SECOND: u64 = 1000 * MILLISECOND;
pub const MINUTE: u64 = 60 * SECOND;
pub const HOUR: u64 = 60 * MINUTE;
pub const DAY: u64 = 24 * HOUR;

/// Formats microseconds in the largest unit that needs no rounding.
pub fn duration(microseconds: u64) -> String {
    let units = [
        (DAY, "day"),
        (HOUR, "hour"),
        (MINUTE, "minute"),
        (SECOND, "second"),
        (MILLISECOND, "millisecond"),
    ];
    match divide(microseconds, &units).unwrap_or((microseconds, "microsecond")) {
        (1, unit) => format!("1 {unit}"),
        (number, unit) => format!("{} {unit}s", Count(number)),
    }
}

/// Formats a number in billions or millions, if this needs no rounding.
pub fn large(number: u64) -> String {
    match divide(number, &[(1_000_000_000, "billion"), (1_000_000, "million")]) {
        Some((number, unit)) => format!("{} {unit}", Count(number)),
        None => Count(number).to_string(),
    }
}

/// Formats a fraction as a percentage, rounded down to one decimal.
pub fn percent(part: u64, whole: u64) -> Option<String> {
    let tenths = part.checked_mul(1000)?.checked_div(whole)?;
    Some(match tenths % 10 {
        0 => format!("{} %", tenths / 10),
        decimal => format!("{}.{decimal} %", tenths / 10),
    })
}

fn divide<'a>(value: u64, units: &[(u64, &'a str)]) -> Option<(u64, &'a str)> {
    let (size, name) = units.iter().find(|(size, _)| value > 0 && value.is_multiple_of(*size))?;
    Some((value / size, name))
}
