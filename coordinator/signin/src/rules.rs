//! The rules that map the groups of an identity provider to roles and namespaces.

use std::collections::BTreeSet;
use std::sync::{PoisonError, RwLockReadGuard};

use regex::Regex;
use serde::{Deserialize, Deserializer};
use tenon_trust::{Grant, Grants, Role};

use crate::config::ProviderConfig;
use crate::error::{Error, Result};
use crate::profile::Profile;

/// A validated rule, which gives a role to the members of the matching groups.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "RuleEntry")]
pub(crate) struct Rule {
    /// A regular expression that must match the whole name of a group.
    pattern: Regex,
    role: Role,
    /// The namespaces, in which `$1` stands for the first capture group of the pattern. `None`
    /// means all namespaces.
    namespaces: Option<Vec<String>>,
}

/// A rule as it is written in the configuration file.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RuleEntry {
    group: Option<String>,
    group_pattern: Option<String>,
    role: String,
    #[serde(default, deserialize_with = "non_null_list")]
    namespaces: Option<Vec<String>>,
}

/// Rejects the key `namespaces` without a value, which would otherwise mean all namespaces.
fn non_null_list<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<String>>, D::Error> {
    Vec::deserialize(input).map(Some)
}

impl TryFrom<RuleEntry> for Rule {
    type Error = String;

    fn try_from(entry: RuleEntry) -> Result<Rule, String> {
        let source = match (&entry.group, &entry.group_pattern) {
            (Some(group), None) => regex::escape(group),
            (None, Some(pattern)) => pattern.clone(),
            _ => return Err("each rule needs either group or groupPattern".to_owned()),
        };
        // The pattern is first compiled alone, so that unbalanced parentheses cannot undo the anchors.
        #[expect(clippy::disallowed_methods, reason = "the administrator writes the pattern")]
        let pattern = Regex::new(&source).and_then(|_| Regex::new(&format!("^(?:{source})$")));
        let pattern = pattern
            .map_err(|error| format!("{source:?} is not a valid regular expression: {error}"))?;
        let role = entry.role.parse().ok().filter(|role: &Role| !role.is_narrow());
        let role = role.ok_or_else(|| {
            format!(
                "a rule cannot give the role {:?}; use viewer, submitter, operator or admin",
                entry.role
            )
        })?;
        if entry.namespaces.as_ref().is_some_and(Vec::is_empty) {
            return Err(
                "namespaces must list at least one namespace; omit the key to allow all namespaces"
                    .to_owned(),
            );
        }
        let is_template = |name: &str| entry.group_pattern.is_some() && name.contains('$');
        if let Some(name) =
            entry.namespaces.iter().flatten().find(|it| !is_template(it) && !is_namespace(it))
        {
            return Err(format!("{name:?} is not a valid namespace"));
        }
        Ok(Rule { pattern, role, namespaces: entry.namespaces })
    }
}

impl Rule {
    /// Returns the grant for a group. Returns `None` if the group does not match, or if it results
    /// in no valid namespace.
    fn grant_for(&self, group: &str) -> Option<Grant> {
        let captures = self.pattern.captures(group)?;
        let Some(templates) = &self.namespaces else { return Some(Grant::everywhere(self.role)) };
        let expand = |template: &String| {
            let mut namespace = String::new();
            captures.expand(template, &mut namespace);
            is_namespace(&namespace).then_some(namespace)
        };
        let namespaces: BTreeSet<String> = templates.iter().filter_map(expand).collect();
        (!namespaces.is_empty()).then_some(Grant { role: self.role, namespaces })
    }
}

/// Returns true if the name is a DNS label, as Kubernetes requires for namespaces.
fn is_namespace(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&name.len()) && name.bytes().all(is_allowed) && name.trim_matches('-') == name
}

impl ProviderConfig {
    /// Returns the current rules.
    pub(crate) fn rules(&self) -> RwLockReadGuard<'_, Vec<Rule>> {
        self.rules.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the combined grants of all rules that match a group.
    pub fn grants_for_group(&self, group: &str) -> Grants {
        self.rules().iter().filter_map(|rule| rule.grant_for(group)).collect()
    }

    /// Returns the grants for all groups of a person. Fails if no rule matches, because there is no
    /// default role.
    pub fn grants_for(&self, profile: &Profile) -> Result<Grants> {
        let rules = self.rules();
        let groups = profile.groups.iter();
        let grants: Grants = groups
            .flat_map(|group| rules.iter().filter_map(|rule| rule.grant_for(group)))
            .collect();
        match grants.strongest() {
            Some(_) => Ok(grants),
            None => Err(Error::NoRole {
                name: profile.name.clone(),
                claim: self.groups_claim.clone(),
                groups: profile.groups.clone(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Config;

    const CONFIG: &str = "providers:
- name: okta
  issuer: https://acme.example
  clientId: tenon
  rules:
  - {group: ci.admins, role: admin}
  - {groupPattern: 'team-(.*)', role: submitter, namespaces: ['$1']}
  - {group: team-web, role: viewer}
";

    #[test]
    fn rules_match_whole_names_and_never_widen_to_all_namespaces() {
        let provider = Config::parse(CONFIG).unwrap().providers.remove(0);
        for (group, expected) in [
            ("ci.admins", "admin"),
            ("ci-admins", ""),
            ("not-ci.admins", ""),
            ("team-docs", "submitter:docs"),
            ("team-web", "submitter:web viewer"),
            ("team-", ""),
            ("team-Not A Namespace", ""),
        ] {
            assert_eq!(provider.grants_for_group(group).to_string(), expected, "{group}");
        }
    }
}
