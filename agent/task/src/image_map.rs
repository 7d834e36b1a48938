//! `--image-map`: replaces images by others, for mirrors, machines without internet access, and
//! digests that do not exist in the local registry.
//!
//! Each line of the file has the form `PATTERN REPLACEMENT`; `#` starts a comment. Quotes around
//! the values are removed, and a `:` after the pattern is allowed if white space follows. Therefore
//! a flat YAML map is also valid.
//!
//! `*` in a pattern matches any sequence of characters. Each `*` in the replacement is replaced by
//! the text that the `*` at the same position matched. The first matching line is used. A pattern
//! is compared with the image as it is written, and with its full name
//! (`docker.io/library/busybox:latest`), including the tag or digest.

use tenon_tekton::pod::match_wildcards;

/// The image substitution rules from `--image-map`. The first matching rule wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageMap {
    rules: Vec<(String, String)>,
}

/// An invalid line in an `--image-map` file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "line {line}: {problem}; use the form `PATTERN REPLACEMENT`, such as `docker.io/library/* \
     mirror.local/*`"
)]
pub struct ImageMapError {
    /// The number of the invalid line in the file, starting at 1.
    pub line: usize,
    /// A description of what is wrong in the line.
    pub problem: &'static str,
}

impl ImageMap {
    /// Parses the image substitution rules in an `--image-map` file.
    pub fn parse(text: &str) -> Result<ImageMap, ImageMapError> {
        let mut rules = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let line = line.split(" #").next().unwrap_or_default().trim();
            if line.is_empty() || line.starts_with('#') || line == "---" {
                continue;
            }
            let error = |problem| ImageMapError { line: index + 1, problem };
            let (pattern, replacement) = line
                .split_once(char::is_whitespace)
                .ok_or_else(|| error("the replacement is missing"))?;
            let pattern = unquote(pattern.strip_suffix(':').unwrap_or(pattern));
            let replacement = unquote(replacement.trim());
            if pattern.is_empty() || replacement.is_empty() {
                return Err(error("the pattern or the replacement is empty"));
            }
            if replacement.contains(char::is_whitespace) {
                return Err(error("there are more than two values"));
            }
            if stars(replacement) > stars(pattern) {
                return Err(error("the replacement contains more `*` than the pattern"));
            }
            rules.push((pattern.to_owned(), replacement.to_owned()));
        }
        Ok(ImageMap { rules })
    }

    /// Returns the image that replaces the given one, or `None` if no rule matches.
    pub fn replace(&self, image: &str) -> Option<String> {
        let full = full_name(image);
        self.rules.iter().find_map(|(pattern, replacement)| {
            let parts =
                match_wildcards(pattern, image).or_else(|| match_wildcards(pattern, &full))?;
            let mut parts = parts.into_iter();
            let mut replaced = String::new();
            for (index, literal) in replacement.split('*').enumerate() {
                if index > 0 {
                    replaced.push_str(parts.next().unwrap_or_default());
                }
                replaced.push_str(literal);
            }
            Some(replaced)
        })
    }
}

fn stars(text: &str) -> usize {
    text.matches('*').count()
}

fn unquote(text: &str) -> &str {
    for quote in ['"', '\''] {
        if let Some(inner) = text.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote)) {
            return inner;
        }
    }
    text
}

/// Returns the complete name of an image, with its registry and namespace. Adds `:latest` if the
/// image has neither a tag nor a digest.
pub fn full_name(image: &str) -> String {
    let first = image.split('/').next().unwrap_or_default();
    let has_registry =
        image.contains('/') && (first.contains('.') || first.contains(':') || first == "localhost");
    let mut full = if has_registry {
        image.to_owned()
    } else if image.contains('/') {
        format!("docker.io/{image}")
    } else {
        format!("docker.io/library/{image}")
    };
    if !full.contains('@') && !has_tag(&full) {
        full.push_str(":latest");
    }
    full
}

/// Returns whether an image name contains a tag.
pub fn has_tag(image: &str) -> bool {
    let name = image.split('@').next().unwrap_or_default();
    name.rsplit('/').next().unwrap_or_default().contains(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "
# mirrors
docker.io/library/busybox@sha256:1303* busybox:latest
gcr.io/*/git-init:*  mirror.local/*/git:*
\"quay.io/*\": 'mirror.local/quay/*'
busybox:1.36 bb
docker.io/library/* mirror.local/*   # the rest
";

    #[test]
    fn first_matching_rule_is_used() {
        let map = ImageMap::parse(MAP).unwrap();
        for (image, expected) in [
            ("busybox@sha256:1303dbf110", Some("busybox:latest")),
            ("gcr.io/tekton-releases/git-init:v0.1", Some("mirror.local/tekton-releases/git:v0.1")),
            ("quay.io/a/b", Some("mirror.local/quay/a/b")),
            ("busybox:1.36", Some("bb")),
            ("busybox", Some("mirror.local/busybox:latest")),
            ("alpine:3", Some("mirror.local/alpine:3")),
            ("ghcr.io/x/y", None),
            ("x/y", None),
        ] {
            assert_eq!(map.replace(image).as_deref(), expected, "{image}");
        }
    }

    #[test]
    fn errors_contain_the_line_number() {
        for (text, line) in [("a b\nonly", 2), ("a b c", 1), ("a *", 1), ("\n\n'' b", 3)] {
            assert_eq!(ImageMap::parse(text).unwrap_err().line, line, "{text}");
        }
    }

    #[test]
    fn full_image_names_are_completed() {
        for (image, full) in [
            ("busybox", "docker.io/library/busybox:latest"),
            ("a/b:1", "docker.io/a/b:1"),
            ("localhost/b", "localhost/b:latest"),
            ("r:5000/b", "r:5000/b:latest"),
            ("b@sha256:00", "docker.io/library/b@sha256:00"),
        ] {
            assert_eq!(full_name(image), full);
        }
    }
}
