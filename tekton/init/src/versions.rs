//! Selects a release of a language that satisfies a version constraint.
//!
//! One parser covers the notations of pip, Poetry, npm and Bundler. A candidate such as `3.12`
//! stands for the newest release of that series, as in the tag of an image.

/// Returns the first candidate that satisfies the constraint.
pub fn select(constraint: &str, candidates: &[&'static str]) -> Option<&'static str> {
    let alternatives = || constraint.split('|').filter(|it| !it.trim().is_empty());
    let is_allowed = |candidate: &&str| {
        let series = numbers(candidate);
        alternatives().any(|range| comparisons(range).iter().all(|it| satisfies(&series, it)))
    };
    candidates.iter().copied().find(is_allowed)
}

/// Returns the numbers at the start of a version. For example, `v20.1.x` results in 20 and 1.
pub fn numbers(version: &str) -> Vec<u32> {
    let version = version.trim().trim_start_matches('v');
    let digits = version.split(|c: char| !c.is_ascii_digit() && c != '.').next();
    digits.unwrap_or_default().split('.').map_while(|part| part.parse().ok()).collect()
}

/// Truncates a version to its first `count` numeric components. Returns `None` if it does not start
/// with a number.
pub fn truncate(version: &str, count: usize) -> Option<String> {
    let parts: Vec<String> = numbers(version).iter().take(count).map(u32::to_string).collect();
    (!parts.is_empty()).then(|| parts.join("."))
}

/// Splits a range such as `>= 3.9, <4` into pairs of an operator and a version.
fn comparisons(range: &str) -> Vec<(&str, Vec<u32>)> {
    if let Some((lowest, highest)) = range.split_once(" - ") {
        return vec![(">=", numbers(lowest)), ("<=", numbers(highest))];
    }
    let mut found = Vec::new();
    let mut operator = "";
    for word in range.split([' ', ',']).filter(|word| !word.is_empty()) {
        let version = word.trim_start_matches(['<', '>', '=', '!', '~', '^']);
        if version.len() < word.len() {
            operator = &word[..word.len() - version.len()];
        }
        if !version.is_empty() {
            found.push((std::mem::take(&mut operator), numbers(version)));
        }
    }
    found
}

fn satisfies(series: &[u32], (operator, bound): &(&str, Vec<u32>)) -> bool {
    let shared = series.len().min(bound.len());
    let order = series[..shared].cmp(&bound[..shared]);
    let shares = |count: usize| series.iter().zip(bound).take(count).all(|(a, b)| a == b);
    match *operator {
        ">=" => order.is_ge(),
        ">" => order.is_gt() || order.is_eq() && bound.len() > 1,
        "<=" => order.is_le(),
        "<" => order.is_lt(),
        "!=" => order.is_ne() || bound.len() > series.len(),
        "^" => order.is_ge() && shares(1),
        "~" => order.is_ge() && shares(2),
        "~=" | "~>" => order.is_ge() && shares(bound.len().saturating_sub(1).max(1)),
        _ => order.is_eq(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_allowed_series_is_selected() {
        let python = ["3.13", "3.14", "3.12", "3.11", "3.10"];
        for (constraint, expected) in [
            (">=3.8", Some("3.13")),
            (">= 3.14", Some("3.14")),
            (">=3.9, <3.12", Some("3.11")),
            ("~=3.10.2", Some("3.10")),
            ("~=3.10", Some("3.13")),
            ("==3.12.*", Some("3.12")),
            ("!=3.13.*,!=3.14.1", Some("3.14")),
            ("~3.11", Some("3.11")),
            ("<3", None),
        ] {
            assert_eq!(select(constraint, &python), expected, "{constraint}");
        }
        for (constraint, expected) in
            [("^18.19 || ^20.1", "20"), ("16 - 22", "22"), ("*", "24"), ("18.x", "18")]
        {
            assert_eq!(select(constraint, &["24", "22", "20", "18"]), Some(expected));
        }
    }
}
