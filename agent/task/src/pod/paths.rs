//! Functions for paths in containers.

/// Removes `.`, `..` and duplicate slashes from a path, like Go's `path.Clean`. Relative paths
/// start at the root.
pub fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// Returns whether `path` is equal to `parent` or below it. Both paths must come from [`clean`].
pub fn is_below(path: &str, parent: &str) -> bool {
    parent == "/"
        || path.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_normalised() {
        for (path, expected) in
            [("/", "/"), ("", "/"), ("a/b/", "/a/b"), ("/a/./b//c/../d", "/a/b/d"), ("/../..", "/")]
        {
            assert_eq!(clean(path), expected);
        }
        assert!(is_below("/workspace/x", "/workspace"));
        assert!(is_below("/workspace", "/workspace"));
        assert!(!is_below("/workspaces", "/workspace"));
    }
}
