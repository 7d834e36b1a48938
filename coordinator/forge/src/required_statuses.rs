//! Reads which commit statuses a protected branch requires on GitHub, Gitea or Forgejo.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::api::{ApiCall, RepositoryApi};
use crate::connection::matches_pattern;
use crate::forge::Forge;
use crate::json::{flag, list, text};

/// The characters that are escaped in the name of a branch.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'/');

impl Forge {
    /// Returns whether Tenon can read the names of the statuses that a branch requires.
    pub fn requires_statuses_by_name(self) -> bool {
        matches!(self, Forge::GitHub | Forge::Gitea)
    }
}

/// The names of the statuses that a branch requires. On Gitea, they can contain wildcards.
#[derive(Debug, Default)]
pub struct RequiredStatuses(Vec<String>);

impl RequiredStatuses {
    /// Builds the requests for a branch and, on GitHub, for the rules of its rulesets.
    pub fn build_calls(api: &RepositoryApi<'_>, branch: &str) -> Vec<ApiCall> {
        let (url, branch) = (&api.repository_url, utf8_percent_encode(branch, ESCAPED));
        let of_rulesets = format!("{url}/rules/branches/{branch}?per_page=100");
        let urls = [format!("{url}/branches/{branch}")].into_iter();
        let urls = urls.chain((api.forge == Forge::GitHub).then_some(of_rulesets));
        urls.map(|url| api.build_call("GET", url, None)).collect()
    }

    /// Adds the names in a response to one of [`RequiredStatuses::build_calls`].
    pub fn add_response(&mut self, body: &str) {
        let body: Value = serde_json::from_str(body).unwrap_or_default();
        let path = if flag(&body, "enable_status_check") {
            "status_check_contexts"
        } else {
            "protection.required_status_checks.contexts"
        };
        self.0.extend(list(&body, path).iter().filter_map(Value::as_str).map(str::to_owned));
        for rule in body.as_array().into_iter().flatten() {
            let checks = list(rule, "parameters.required_status_checks");
            self.0.extend(checks.iter().map(|check| text(check, "context")));
        }
    }

    /// Returns whether a status with this name is required.
    pub fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| matches_pattern(&to_asterisks(pattern), name))
    }
}

/// Replaces the wildcards `?`, `[…]` and `{…}` with `*`, which matches at least the same names.
fn to_asterisks(pattern: &str) -> String {
    let mut parts = pattern.split(['[', '{']);
    let first = parts.next().unwrap_or_default();
    let rest = parts.map(|part| part.rsplit([']', '}']).next().unwrap_or_default());
    [first].into_iter().chain(rest).collect::<Vec<_>>().join("*").replace('?', "*")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_rules_of_both_forges_name_their_statuses() {
        let name = "CI / all checks";
        let gitea =
            |pattern| json!({"enable_status_check": true, "status_check_contexts": [pattern]});
        let ruleset = json!({"parameters": {"required_status_checks": [{"context": name}]}});
        for (response, is_required) in [
            (gitea(name), true),
            (gitea("CI / *"), true),
            (gitea("CI / {all checks,lint}"), true),
            (gitea("CI / all checks (release/1)"), false),
            (gitea("other/*"), false),
            (json!({"enable_status_check": false, "status_check_contexts": [name]}), false),
            (json!({"protection": {"required_status_checks": {"contexts": [name]}}}), true),
            (json!([{"type": "deletion"}, ruleset]), true),
            (json!({"protected": false}), false),
        ] {
            let mut required = RequiredStatuses::default();
            required.add_response(&response.to_string());
            assert_eq!(required.contains(name), is_required, "{response}");
        }
    }
}
