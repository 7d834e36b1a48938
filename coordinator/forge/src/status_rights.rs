//! Determines whether credentials can report the results of a main branch, without sending one.
//!
//! A GitHub App needs write access to checks. On GitLab, the token's user must be allowed to push
//! or merge to the branch.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::api::{ApiCall, RepositoryApi};
use crate::json::{flag, list, number, text, value_at};

/// GitLab's access level for the role "Maintainer", which may merge by default.
const GITLAB_MAINTAINER: u64 = 40;
/// The characters that are escaped in the name of a branch.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// Whether the forge would accept the statuses of the main branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusRight {
    Granted,
    Missing,
    /// The responses of the forge do not show it.
    Unknown,
}

fn parse(body: &str) -> Value {
    serde_json::from_str(body).unwrap_or_default()
}

/// Returns the right of a GitHub App, given the response to [`crate::build_installation_call`].
pub fn parse_app_right(installation: &str) -> StatusRight {
    match value_at(&parse(installation), "permissions") {
        Some(permissions) if permissions["checks"] == "write" => StatusRight::Granted,
        Some(_) => StatusRight::Missing,
        None => StatusRight::Unknown,
    }
}

/// Builds the requests for the main branch of a GitLab project, and for its protection. `project`
/// is GitLab's description of the project. Returns `None` if it has no main branch.
pub fn build_main_branch_calls(api: &RepositoryApi<'_>, project: &str) -> Option<[ApiCall; 2]> {
    let branch = Some(text(&parse(project), "default_branch")).filter(|name| !name.is_empty())?;
    let branch = utf8_percent_encode(&branch, ESCAPED);
    let build =
        |path| api.build_call("GET", format!("{}/{path}/{branch}", api.repository_url), None);
    Some(["repository/branches", "protected_branches"].map(build))
}

/// Returns the right of a GitLab token, given the responses to [`build_main_branch_calls`].
pub fn parse_gitlab_right(project: &str, branch: &str, protection: &str) -> StatusRight {
    let [project, branch, protection] = [project, branch, protection].map(parse);
    if branch["protected"] == false
        || flag(&branch, "can_push")
        || flag(&branch, "developers_can_merge")
    {
        return StatusRight::Granted;
    }
    let level = |source| number(&project, &format!("permissions.{source}.access_level"));
    let level = level("project_access").max(level("group_access"));
    let Some(level) = level.filter(|_| flag(&branch, "protected")) else {
        return StatusRight::Unknown;
    };
    // The list is empty if the token cannot read it, or if a wildcard protects the branch.
    let rules = list(&protection, "merge_access_levels");
    let names_users = |rule: &Value| number(rule, "user_id").or(number(rule, "group_id")).is_some();
    // Level 0 stands for nobody.
    let admits_role = |rule: &Value| {
        !names_users(rule)
            && number(rule, "access_level").is_some_and(|needed| (1..=level).contains(&needed))
    };
    if rules.iter().any(admits_role) {
        StatusRight::Granted
    } else if rules.iter().any(names_users) || (rules.is_empty() && level >= GITLAB_MAINTAINER) {
        StatusRight::Unknown
    } else {
        StatusRight::Missing
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::StatusRight::{Granted, Missing, Unknown};
    use super::*;

    #[test]
    fn an_app_needs_write_access_to_checks() {
        for (installation, expected) in [
            (r#"{"permissions": {"checks": "write"}}"#, Granted),
            (r#"{"permissions": {"checks": "read"}}"#, Missing),
            (r#"{"permissions": {"statuses": "write"}}"#, Missing),
            (r#"{"message": "Not Found"}"#, Unknown),
        ] {
            assert_eq!(parse_app_right(installation), expected, "{installation}");
        }
    }

    #[test]
    fn a_gitlab_token_must_be_allowed_to_push_or_merge() {
        let protected = r#"{"protected": true, "can_push": false}"#;
        for (level, branch, rules, expected) in [
            (30, r#"{"protected": false}"#, json!(null), Granted),
            (30, r#"{"protected": true, "developers_can_merge": true}"#, json!(null), Granted),
            (40, r#"{"protected": true, "can_push": true}"#, json!(null), Granted),
            (40, protected, json!([{"access_level": 40, "user_id": null}]), Granted),
            (30, protected, json!(null), Missing),
            (30, protected, json!([{"access_level": 40}]), Missing),
            (40, protected, json!([{"access_level": 0}]), Missing),
            (40, protected, json!(null), Unknown),
            (30, protected, json!([{"access_level": 30, "group_id": 5}]), Unknown),
            (30, r#"{"message": "404 Branch Not Found"}"#, json!(null), Unknown),
        ] {
            let project = json!({"permissions": {"group_access": {"access_level": level}}});
            let protection = json!({"merge_access_levels": rules});
            let right = parse_gitlab_right(&project.to_string(), branch, &protection.to_string());
            assert_eq!(right, expected, "{level} {branch} {rules}");
        }
    }
}
