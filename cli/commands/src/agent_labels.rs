//! The labels that an agent sets itself, and the display of all its labels.

/// The labels with which an agent describes its machine, such as the CPU architecture.
pub const MACHINE_LABELS: [&str; 3] =
    ["kubernetes.io/os", "kubernetes.io/arch", "kubernetes.io/hostname"];
const BACKEND_LABEL_PREFIX: &str = "tenon.dev/backend-";

/// Returns whether a label is reserved for the agent, so that users cannot set it.
pub fn is_set_by_agent(key: &str) -> bool {
    MACHINE_LABELS.contains(&key) || key.starts_with(BACKEND_LABEL_PREFIX)
}

/// Formats an agent's labels for a table column. Operator-defined labels come first, because the
/// column may be truncated.
pub fn format_labels<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    let mut labels: Vec<_> = labels.into_iter().collect();
    labels.sort_by_key(|(key, _)| (is_set_by_agent(key), *key));
    let labels = labels.into_iter().map(|(key, value)| format!("{key}={value}"));
    labels.collect::<Vec<_>>().join(",")
}
