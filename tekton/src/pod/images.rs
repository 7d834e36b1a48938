//! Matches container images with the patterns of allowed images.

use super::NATIVE_IMAGE;

/// Returns true if `image` matches the allowlist `patterns`. An empty list allows all images. The
/// image for native steps is always allowed, because the agent builds it.
pub fn image_is_allowed(patterns: &[String], image: &str) -> bool {
    patterns.is_empty()
        || image == NATIVE_IMAGE
        || patterns.iter().any(|pattern| image_matches(pattern, image))
}

/// Returns true if the name of an image matches a pattern such as `ghcr.io/*`. The character `*`
/// matches any text.
pub fn image_matches(pattern: &str, image: &str) -> bool {
    match_wildcards(pattern, image).is_some()
}

/// Matches `text` against a pattern, and returns the substring captured by each `*`. Returns
/// `None` if there is no match.
///
/// The last `*` matches the rest of the text, and the others match as little as possible. The
/// running time is O(text length × number of `*`).
pub fn match_wildcards<'a>(pattern: &str, text: &'a str) -> Option<Vec<&'a str>> {
    let mut literals = pattern.split('*');
    let mut rest = text.strip_prefix(literals.next()?)?;
    let mut taken = Vec::new();
    let mut literals = literals.peekable();
    while let Some(literal) = literals.next() {
        let at = if literals.peek().is_none() {
            rest.ends_with(literal).then(|| rest.len() - literal.len())?
        } else {
            rest.find(literal)?
        };
        taken.push(&rest[..at]);
        rest = &rest[at + literal.len()..];
    }
    rest.is_empty().then_some(taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_matched_with_patterns() {
        for (pattern, image, expected) in [
            ("busybox", "busybox", true),
            ("busybox", "busybox:1", false),
            ("busybox*", "busybox:1", true),
            ("registry.example/*", "registry.example/team/app:1", true),
            ("registry.example/*", "evil.example/registry.example/app", false),
            ("*/app:*", "r/app:2", true),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "a-c", false),
            ("a*a", "a", false),
            ("*", "anything", true),
        ] {
            assert_eq!(image_matches(pattern, image), expected, "{pattern} {image}");
        }
        assert!(image_is_allowed(&[], "x") && !image_is_allowed(&["y".to_owned()], "x"));
    }
}
