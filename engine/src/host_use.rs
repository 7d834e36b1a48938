//! The hosts that an attempt has contacted through its agent's proxy, for the events about its end.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::report::truncate;

/// The maximum number of contacted hosts, and of refused hosts, in an event.
pub const MAX_HOSTS: usize = 100;
/// The maximum length of a host with its port, and of the reason for a refusal, in bytes.
const MAX_TEXT_BYTES: usize = 320;
/// The number of refused hosts that the message of a failed attempt names.
const MAX_NAMED_REFUSALS: usize = 3;

/// The hosts to which a task with a list of hosts has tried to connect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HostUse {
    /// The allowed hosts, in the order of their first use. Ports other than 80 and 443 follow a
    /// colon.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub contacted: Vec<String>,
    /// The refused hosts, in the order of their first use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedHost>,
    /// Whether further hosts are omitted, because there are too many.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    /// If the run records its hosts: the entries that the task needs in `tenon.dev/allowed-hosts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recorded: Option<Vec<String>>,
}

/// A host to which a task was not allowed to connect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RefusedHost {
    /// The host as the task has requested it. Ports other than 80 and 443 follow a colon.
    pub host: String,
    /// The reason for the refusal, as a text for users.
    pub message: String,
}

impl HostUse {
    /// Returns all texts, which steps can control.
    pub fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let refusals = self.refused.iter_mut().flat_map(|one| [&mut one.host, &mut one.message]);
        self.contacted.iter_mut().chain(self.recorded.iter_mut().flatten()).chain(refusals)
    }

    /// Limits the number of hosts and the length of texts. Secrets must be masked first.
    pub fn limit_values(&mut self) {
        self.truncated |= self.contacted.len().max(self.refused.len()) > MAX_HOSTS;
        self.contacted.truncate(MAX_HOSTS);
        self.refused.truncate(MAX_HOSTS);
        self.recorded.iter_mut().for_each(|entries| entries.truncate(2 * MAX_HOSTS));
        self.texts_mut().for_each(|text| truncate(text, MAX_TEXT_BYTES));
    }

    /// Names the first refused hosts with the reasons, or returns `None` if there are none.
    pub fn describe_refusals(&self) -> Option<String> {
        let named = &self.refused[..self.refused.len().min(MAX_NAMED_REFUSALS)];
        let describe_group = |group: &[RefusedHost]| {
            let hosts: Vec<&str> = group.iter().map(|refused| refused.host.as_str()).collect();
            format!("{} ({})", hosts.join(", "), group[0].message)
        };
        let groups = named.chunk_by(|one, next| one.message == next.message);
        let text = groups.map(describe_group).collect::<Vec<_>>().join(", ");
        match self.refused.len() {
            0 => None,
            1 => Some(format!("refused host: {text}")),
            count if count == named.len() => Some(format!("refused hosts: {text}")),
            count => Some(format!("refused hosts: {text} and {} more", count - named.len())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_with_the_same_reason_share_it() {
        let describe = |messages: &[&str]| {
            let refuse = |(index, message): (usize, &&str)| RefusedHost {
                host: format!("h{index}"),
                message: (*message).to_owned(),
            };
            let refused = messages.iter().enumerate().map(refuse).collect();
            HostUse { refused, ..HostUse::default() }.describe_refusals()
        };
        assert_eq!(describe(&[]), None);
        assert_eq!(describe(&["a"]).unwrap(), "refused host: h0 (a)");
        let expected = "refused hosts: h0, h1 (a), h2 (b) and 2 more";
        assert_eq!(describe(&["a", "a", "b", "b", "c"]).unwrap(), expected);
    }
}
