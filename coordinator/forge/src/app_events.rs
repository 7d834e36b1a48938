//! Checks that a GitHub App is subscribed to the events that start runs.

use serde_json::Value;

/// GitHub's names of the required events, with their labels in the App's settings. An App that can
/// write checks gets the events about them without a subscription.
const REQUIRED_EVENTS: [(&str, &str); 4] = [
    ("push", "Push"),
    ("pull_request", "Pull request"),
    ("issue_comment", "Issue comment"),
    ("commit_comment", "Commit comment"),
];

/// Returns a warning if GitHub's description of an App's installation shows that required events
/// are missing.
pub fn check_app_events(installation: &str) -> Option<String> {
    let installation: Value = serde_json::from_str(installation).ok()?;
    let events = installation.get("events")?.as_array()?;
    let missing =
        REQUIRED_EVENTS.iter().filter(|(name, _)| events.iter().all(|event| event != name));
    let labels: Vec<&str> = missing.map(|(_, label)| *label).collect();
    (!labels.is_empty()).then(|| {
        format!(
            "the App is not subscribed to these events, so GitHub does not send them: {}; select \
             them under \"Permissions & events\" in the App's settings",
            labels.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_missing_events_are_named() {
        let warning = check_app_events(r#"{"events": ["push", "issue_comment", "fork"]}"#).unwrap();
        assert!(warning.contains(": Pull request, Commit comment;"), "{warning}");
        assert!(check_app_events(r#"{"events": []}"#).unwrap().contains(": Push, "));
        let all = r#"{"events": ["push", "pull_request", "issue_comment", "commit_comment"]}"#;
        for installation in [all, r#"{"id": 42}"#, "<html>"] {
            assert_eq!(check_app_events(installation), None, "{installation}");
        }
    }
}
