//! Converts unquoted YAML scalars to the text that a job receives. Both CI systems parse numbers and
//! booleans, and then format them again, so that `3.10` becomes `3.1`.

/// Numbers with more digits keep their text, because a float cannot represent them.
const MAX_DIGITS: usize = 15;

/// Converts a scalar as GitHub does, which follows YAML 1.2. Returns `None` for other texts.
pub fn for_github(text: &str) -> Option<String> {
    if ["True", "TRUE", "False", "FALSE"].contains(&text) {
        return Some(text.to_ascii_lowercase());
    }
    match text.split_at_checked(2) {
        Some(("0x", digits)) => parse_digits(digits, 16).map(|number| number.to_string()),
        Some(("0o", digits)) => parse_digits(digits, 8).map(|number| number.to_string()),
        _ => parse_float(text).map(|number| number.to_string()),
    }
}

/// Converts a scalar as GitLab does, which follows YAML 1.1. Returns `None` for other texts.
pub fn for_gitlab(text: &str) -> Option<String> {
    for (value, names) in [(true, ["true", "yes", "on"]), (false, ["false", "no", "off"])] {
        if names.iter().any(|name| name.eq_ignore_ascii_case(text)) {
            return Some(value.to_string());
        }
    }
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }
    let sign = if text.starts_with('-') { "-" } else { "" };
    let digits = unsigned.replace(['_', ','], "");
    if let Some((_, fraction)) = unsigned.split_once('.') {
        // The exponent of a float needs a sign.
        let rest = fraction.trim_start_matches(|c: char| c.is_ascii_digit());
        let is_float = rest.is_empty() || rest.contains(['+', '-']);
        return parse_float(&digits).filter(|_| is_float).map(|number| format!("{sign}{number:?}"));
    }
    let number = match digits.split_at_checked(2) {
        _ if digits.contains(':') => parse_time(&digits),
        Some(("0x", digits)) => parse_digits(digits, 16),
        Some(("0b", digits)) => parse_digits(digits, 2),
        _ => parse_digits(&digits, if digits.starts_with('0') { 8 } else { 10 }),
    };
    number.map(|number| format!("{sign}{number}"))
}

fn parse_digits(digits: &str, radix: u32) -> Option<u64> {
    u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))
}

fn parse_float(text: &str) -> Option<f64> {
    let is_short = text.bytes().filter(u8::is_ascii_digit).count() <= MAX_DIGITS;
    let number: f64 = text.parse().ok().filter(|_| is_short)?;
    (number == 0.0 || (1e-4..1e15).contains(&number.abs())).then_some(number)
}

/// Converts `HOURS:MINUTES` or `HOURS:MINUTES:SECONDS` to seconds.
fn parse_time(text: &str) -> Option<u64> {
    let part = |text: &str| parse_digits(text, 10).filter(|part| text.len() <= 2 && *part < 60);
    let (hours, rest) = text.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    parse_digits(hours, 10)?.checked_mul(3600)?.checked_add(part(minutes)? * 60 + part(seconds)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_system_has_its_own_numbers_and_booleans() {
        for (text, github, gitlab) in [
            ("3.10", "3.1", "3.1"),
            ("1.0", "1", "1.0"),
            ("-012", "-12", "-10"),
            ("089", "89", "089"),
            ("0x1F", "31", "31"),
            ("0o17", "15", "0o17"),
            ("1e3", "1000", "1e3"),
            ("1_000", "1_000", "1000"),
            ("1:30", "1:30", "5400"),
            ("8080:80", "8080:80", "8080:80"),
            ("TRUE", "true", "true"),
            ("Off", "Off", "false"),
            ("1.2.3", "1.2.3", "1.2.3"),
            ("inf", "inf", "inf"),
            (".", ".", "."),
        ] {
            assert_eq!(for_github(text).as_deref().unwrap_or(text), github);
            assert_eq!(for_gitlab(text).as_deref().unwrap_or(text), gitlab);
        }
    }
}
