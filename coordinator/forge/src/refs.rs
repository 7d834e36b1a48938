//! The names of branches and tags in events and in snapshots of branches.
//!
//! A tag has its full name, such as `refs/tags/v1`. A branch has its short name, such as `main`,
//! unless this name begins with `refs/`: the branch `refs/tags/v1` keeps its full name
//! `refs/heads/refs/tags/v1`. Each name therefore identifies exactly one ref.

/// Converts the short name of a branch to its name in events.
pub fn from_branch(branch: &str) -> String {
    if branch.starts_with("refs/") { format!("refs/heads/{branch}") } else { branch.to_owned() }
}

/// Returns whether the source of a pull request is a branch of the repository itself, which only
/// writers can change. Readers may be able to create other refs, such as `refs/pull/7/head`.
pub fn is_own_branch(source_repository: &str, target_repository: &str, branch: &str) -> bool {
    !source_repository.is_empty()
        && source_repository == target_repository
        && !branch.starts_with("refs/")
}

/// Converts the short name of a tag to its name in events.
pub fn from_tag(tag: &str) -> String {
    format!("refs/tags/{tag}")
}

/// Converts the full name of a ref to its name in events. Returns `None` if the ref is neither a
/// branch nor a tag.
pub fn parse_ref_name(name: &str) -> Option<String> {
    let branch = name.strip_prefix("refs/heads/").map(from_branch);
    branch.or_else(|| name.starts_with("refs/tags/").then(|| name.to_owned()))
}

/// Converts a name in an event to the full name of the ref.
pub fn to_full_ref(name: &str) -> String {
    if name.starts_with("refs/") { name.to_owned() } else { format!("refs/heads/{name}") }
}
