//! Compares names with texts whose variables have no values yet.

/// Returns whether `text` could expand to `name`, treating each `$(...)` variable as a wildcard.
pub fn can_expand_to(text: &str, name: &str) -> bool {
    let mut parts = vec![text];
    while let Some((before, variable)) = parts.last().and_then(|last| last.split_once("$(")) {
        parts.pop();
        parts.extend([before, variable.split_once(')').map_or("", |(_, after)| after)]);
    }
    let [first, between @ .., last] = &parts[..] else { return name == text };
    let middle = name.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    let Some(mut rest) = middle else { return false };
    between.iter().all(|part| match rest.split_once(part) {
        Some((_, after)) => {
            rest = after;
            true
        }
        None => false,
    })
}

#[cfg(test)]
mod tests {
    use super::can_expand_to;

    #[test]
    fn variables_match_any_text() {
        for (name, text, fits) in [
            ("token", "token", true),
            ("token", "tokens", false),
            ("token", "$(params.secret)", true),
            ("prod-token", "$(params.stage)-token", true),
            ("token", "$(params.stage)-token", false),
            ("ci-prod-token", "ci-$(params.stage)-$(params.what)", true),
            ("ci-prod", "ci-$(params.stage)-$(params.what)", false),
            ("token", "token$(params.nothing)", true),
            ("token", "$(params.broken", true),
        ] {
            assert_eq!(can_expand_to(text, name), fits, "{name} {text}");
        }
    }
}
