//! Parses ages on the command line, such as `12h`, `1h30m` or `90d`.

/// Converts an age such as `12h`, `1h30m` or `90d` to milliseconds. Negative ages are an error.
pub fn parse_age(text: &str) -> Result<i64, String> {
    let millis = tenon_duration::parse_millis(text)
        .map_err(|_| "invalid duration: use for example 12h or 30d".to_owned())?;
    if millis < 0 { Err("it cannot be negative".to_owned()) } else { Ok(millis) }
}

#[cfg(test)]
mod tests {
    use super::parse_age;

    #[test]
    fn hours_and_days_are_accepted_but_negative_ages_are_not() {
        assert_eq!(parse_age("90m"), Ok(5_400_000));
        assert_eq!(parse_age("30d"), parse_age("720h"));
        assert_eq!(parse_age("0"), Ok(0));
        for wrong in ["", "d", "-1d", "-5h", "1.5d", "old", "99999999999d"] {
            assert!(parse_age(wrong).is_err(), "{wrong}");
        }
    }
}
