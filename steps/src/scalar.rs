//! Detects numbers, and strings that a YAML parser could misread as another type.
//!
//! YAML parsers differ: `1.10` is the number 1.1 for all of them, `12:30` is 750 for some, and `no`
//! can be false or a string.

/// Maximum number of digits that every YAML parser preserves. Many parsers store all numbers as
/// 64-bit floating point.
const MAX_DIGITS: usize = 15;
/// The maximum number of leading zeros after the decimal point before Go switches to exponent
/// notation (below 0.000001).
const MAX_LEADING_ZEROS: usize = 5;

/// Returns true if the text is a number that every YAML parser writes back unchanged, such as `3`
/// or `-1.5`, but not `1.10`, `1e3` or `010`.
pub fn is_stable_number(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, "1"));
    let is_numeric = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    let leading_zeros = fraction.len() - fraction.trim_start_matches('0').len();
    is_numeric(whole)
        && is_numeric(fraction)
        && text != "-0"
        && (whole == "0" || !whole.starts_with('0'))
        && !fraction.ends_with('0')
        && leading_zeros <= MAX_LEADING_ZEROS
        && digits.len() <= MAX_DIGITS
}

/// Returns true if a YAML parser could read the text without quotes as something other than a
/// string, for example as a number.
pub fn is_ambiguous(text: &str) -> bool {
    const WORDS: [&str; 13] =
        ["y", "n", "yes", "no", "on", "off", "true", "false", "null", "~", "=", "<<", ""];
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    WORDS.iter().any(|word| text.eq_ignore_ascii_case(word))
        || [".inf", ".nan"].iter().any(|word| unsigned.eq_ignore_ascii_case(word))
        || is_number(unsigned)
        || is_time(unsigned)
        || is_date(text)
}

/// Returns true for numbers in any notation that a YAML parser accepts: `1_000`, `1,000`, `.5`,
/// `1e3`, `0x1F`, `0o17`, `0b1`.
fn is_number(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    for (prefix, radix) in [("0x", 16), ("0o", 8), ("0b", 2)] {
        if let Some(digits) = lower.strip_prefix(prefix) {
            return digits.chars().all(|it| it.is_digit(radix) || it == '_');
        }
    }
    let (mantissa, exponent) = lower.split_once('e').unwrap_or((&lower, "0"));
    let exponent = exponent.strip_prefix(['-', '+']).unwrap_or(exponent);
    let is_digit = |byte: u8| byte.is_ascii_digit();
    mantissa.bytes().any(is_digit)
        && mantissa.bytes().all(|it| is_digit(it) || b"_,.".contains(&it))
        && mantissa.matches('.').count() <= 1
        && exponent.bytes().all(|it| is_digit(it) || it == b'_')
}

/// Returns true for times of day such as `12:30` or `12:30:45.5`. YAML 1.1 reads them as numbers
/// with base 60.
fn is_time(text: &str) -> bool {
    let is_digits = |part: &str| {
        !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit() || b"_.".contains(&it))
    };
    text.contains(':') && text.split(':').all(is_digits)
}

/// Returns true for dates such as `2026-01-31`, with or without a time.
fn is_date(text: &str) -> bool {
    let mut parts = text.splitn(3, '-');
    let mut is_digits = |lengths: std::ops::RangeInclusive<usize>| {
        let part = parts.next().unwrap_or_default();
        let digits = part.bytes().take_while(u8::is_ascii_digit).count();
        let rest = &part[digits..];
        lengths.contains(&digits) && (rest.is_empty() || rest.starts_with(['T', 't', ' ']))
    };
    is_digits(4..=4) && is_digits(1..=2) && is_digits(1..=2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_numbers_that_every_parser_preserves() {
        for text in ["0", "3", "-1", "8080", "1.5", "-0.25", "123456789012345", "0.000001"] {
            assert!(is_stable_number(text) && is_ambiguous(text), "{text}");
        }
        for text in [
            "",
            "-",
            ".",
            "-0",
            "1.10",
            "1.0",
            "1.",
            ".5",
            "+1",
            "010",
            "1e3",
            "0x1F",
            "1_000",
            "12345678901234567890",
            "0.0000001",
            "1.2.3",
            "v1",
            "1 ",
            "0.10000000000000001",
        ] {
            assert!(!is_stable_number(text), "{text}");
        }
    }

    #[test]
    fn detects_strings_that_parsers_misread() {
        for text in [
            "1.10",
            "010",
            "1e3",
            "12e4567",
            "0x1F",
            "1_000",
            "1,000",
            ".5",
            "+1",
            "0b1",
            "0o7",
            "12345678901234567890",
            "Yes",
            "NO",
            "on",
            "Off",
            "null",
            "~",
            "TRUE",
            "y",
            ".NaN",
            "-.inf",
            "2026-01-31",
            "2026-01-31T10:00:00Z",
            "2026-1-3 10:00",
            "12:30:45",
            "22:22",
            "=",
            "",
        ] {
            assert!(is_ambiguous(text), "{text}");
        }
        for text in [
            "v1",
            "1.2.3",
            "1a2b3c",
            "latest",
            "norway",
            "2026-01",
            "2026-01-31-rc1",
            "10-11",
            "a:b",
            "1.10-alpine",
            "5Gi",
            "-",
            "e5",
            "0xyz",
        ] {
            assert!(!is_ambiguous(text), "{text}");
        }
    }
}
