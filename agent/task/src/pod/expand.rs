//! Expands `$(VAR)` in commands, arguments and environment variables, like the kubelet.
//!
//! `$(NAME)` is replaced by the value of the variable, or remains unchanged if the variable does
//! not exist. `$$` is replaced by `$`, so that `$$(NAME)` results in `$(NAME)`. Inserted values are
//! not expanded again, and neither is text that is marked as literal.

use tenon_tekton::budget::Budget;
use tenon_tekton::substitute::LITERAL_MARK;

/// Replaces each `$(NAME)` in a text by the value that `lookup` returns for the variable `NAME`.
/// If the budget is exceeded, the result is incomplete.
pub fn expand<'a>(text: &str, budget: &Budget, lookup: impl Fn(&str) -> Option<&'a str>) -> String {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        expanded.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        if let Some(tail) = after.strip_prefix('$') {
            expanded.push('$');
            rest = tail;
        } else if let Some(tail) = after.strip_prefix('(') {
            match tail.split_once(')') {
                Some((name, tail)) => {
                    match lookup(name) {
                        Some(value) if budget.charge_size(value.len()).is_err() => break,
                        Some(value) => expanded.push_str(value),
                        None => expanded.extend(["$(", name, ")"]),
                    }
                    rest = tail;
                }
                None if budget.charge_operations(tail.len()).is_err() => break,
                None => {
                    expanded.push_str("$(");
                    rest = tail;
                }
            }
        } else {
            expanded.push('$');
            // The entrypoint replaces `$(steps.…)` later, so this text must keep its mark.
            let unmarked = after.strip_prefix(LITERAL_MARK);
            rest = unmarked.filter(|tail| !tail.starts_with("(steps.")).unwrap_or(after);
        }
    }
    expanded.push_str(rest);
    expanded
}

#[cfg(test)]
mod tests {
    use tenon_tekton::substitute::mark_as_literal;

    use super::*;

    #[test]
    fn text_that_is_marked_as_literal_arrives_unchanged() {
        let expand = |text: &str| expand(text, &Budget::new(), |_| Some("secret"));
        for text in ["$(A)", "$$(A)", "$$$(A) for $5", "$"] {
            let marked = mark_as_literal(text);
            assert_eq!(expand(&format!("{marked}(A) $(A)")), format!("{text}(A) secret"));
        }
        assert!(!expand(&mark_as_literal("$(steps.s.results.r)")).contains("$("));
    }

    #[test]
    fn expansion_matches_the_kubelet() {
        let lookup = |name: &str| match name {
            "A" => Some("a"),
            "B" => Some("$(A)"),
            "" => Some("empty"),
            _ => None,
        };
        for (text, expected) in [
            ("", ""),
            ("plain", "plain"),
            ("$(A)", "a"),
            ("x$(A)y$(A)", "xaya"),
            ("$(B)", "$(A)"),
            ("$(C)", "$(C)"),
            ("$$(A)", "$(A)"),
            ("$$$(A)", "$a"),
            ("$$", "$"),
            ("$$$$", "$$"),
            ("$", "$"),
            ("$A ${A}", "$A ${A}"),
            ("$(A", "$(A"),
            ("$(A $(A)", "$(A $(A)"),
            ("$()", "empty"),
            ("ä$ö$(A)", "ä$öa"),
        ] {
            assert_eq!(expand(text, &Budget::new(), lookup), expected, "{text}");
        }
    }
}
