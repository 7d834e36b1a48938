//! Reads which commit statuses a protected branch requires on GitHub, Gitea or Forgejo.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::api::{ApiCall, RepositoryApi};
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
pub struct RequiredStatuses {
    pub patterns: Vec<String>,
}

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
        let names = |path| list(&body, path).iter().filter_map(Value::as_str).map(str::to_owned);
        if flag(&body, "enable_status_check") {
            self.patterns.extend(names("status_check_contexts"));
            if self.patterns.is_empty() {
                // A rule without patterns requires all statuses.
                self.patterns.push("*".to_owned());
            }
        }
        self.patterns.extend(names("protection.required_status_checks.contexts"));
        for rule in body.as_array().into_iter().flatten() {
            let checks = list(rule, "parameters.required_status_checks");
            self.patterns.extend(checks.iter().map(|check| text(check, "context")));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_rules_of_both_forges_name_their_statuses() {
        let ruleset = json!({"parameters": {"required_status_checks": [{"context": "a"}]}});
        for (response, expected) in [
            (json!({"enable_status_check": true, "status_check_contexts": ["a"]}), "a"),
            (json!({"enable_status_check": true, "status_check_contexts": null}), "*"),
            (json!({"enable_status_check": false, "status_check_contexts": ["a"]}), ""),
            (json!({"protection": {"required_status_checks": {"contexts": ["a"]}}}), "a"),
            (json!([{"type": "deletion"}, ruleset]), "a"),
            (json!({"protected": false}), ""),
        ] {
            let mut required = RequiredStatuses::default();
            required.add_response(&response.to_string());
            assert_eq!(required.patterns.join(" "), expected, "{response}");
        }
    }
}
