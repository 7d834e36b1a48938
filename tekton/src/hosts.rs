//! The annotations that limit the hosts that a task can reach, and the limits of each Pod.

use std::collections::BTreeMap;

pub use tenon_hosts::{HostLimit, HostLimits, HostList, InvalidEntry, ListSource};

use crate::budget::{Budget, Exceeded};
use crate::pod::Pod;

/// The annotation of a task or run with the hosts that its steps and sidecars may reach.
pub const ALLOWED_HOSTS: &str = "tenon.dev/allowed-hosts";
/// The annotation of a run whose tasks record the hosts that they contact.
pub const RECORD_HOSTS: &str = "tenon.dev/record-hosts";

type Annotations = BTreeMap<String, String>;

/// Limits the list in `annotations` to the hosts that the list in `other` also allows. Other
/// annotations override each other, but a list must never be widened.
///
/// An invalid list is kept, so that the agent refuses the task.
pub fn narrow_hosts(
    annotations: &mut Annotations,
    other: &Annotations,
    budget: &Budget,
) -> Result<(), Exceeded> {
    let Some(other) = other.get(ALLOWED_HOSTS) else { return Ok(()) };
    let own = annotations.entry(ALLOWED_HOSTS.to_owned()).or_insert_with(|| other.clone());
    if own == other {
        return Ok(());
    }
    budget.charge_reading(&(&*own, other))?;
    *own = match (own.parse::<HostList>(), other.parse::<HostList>()) {
        (Ok(first), Ok(second)) => {
            budget.charge_operations(first.entries().len() * second.entries().len())?;
            first.intersect(&second).to_string()
        }
        (Err(_), _) => return Ok(()),
        (_, Err(_)) => other.clone(),
    };
    budget.charge(&*own)
}

impl Pod {
    /// Returns the limits of a run that apply to this Pod, without the Pod's own list.
    ///
    /// `has_secret_values` says whether results have passed secret values to the Pod. Their Secrets
    /// are unknown, so the lists of all Secrets then apply.
    pub fn select_host_limits(&self, of_run: &HostLimits, has_secret_values: bool) -> HostLimits {
        let applies = |list: &&HostLimit| match &list.source {
            ListSource::Secret(name) => has_secret_values || self.passes_secret(name),
            _ => true,
        };
        let lists: Vec<HostLimit> = of_run.lists.iter().filter(applies).cloned().collect();
        let mut forge = if self.only_clones() { of_run.forge.clone() } else { HostList::default() };
        for list in &lists {
            // The author of a task that clones can still choose what it sends to the forge.
            if let ListSource::Secret(name) = &list.source
                && (has_secret_values || self.names_secret(name) || self.can_configure_git())
            {
                forge = forge.intersect(&list.hosts);
            }
        }
        HostLimits { lists, forge, is_recording: of_run.is_recording }
    }

    /// Adds the list in the Pod's annotation to its other limits.
    pub fn add_own_hosts(&self, limits: &mut HostLimits) -> Result<(), InvalidEntry> {
        if let Some(text) = self.annotations.get(ALLOWED_HOSTS) {
            limits.lists.push(HostLimit { source: ListSource::Pipeline, hosts: text.parse()? });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::pod::{NATIVE_IMAGE, NATIVE_PROGRAM};

    fn narrow(own: Option<&str>, other: Option<&str>) -> Option<String> {
        let annotations = |list: Option<&str>| -> Annotations {
            list.map(|list| (ALLOWED_HOSTS.to_owned(), list.to_owned())).into_iter().collect()
        };
        let mut own = annotations(own);
        narrow_hosts(&mut own, &annotations(other), &Budget::new()).unwrap();
        own.remove(ALLOWED_HOSTS)
    }

    #[test]
    fn two_lists_allow_only_their_common_hosts() {
        assert_eq!(narrow(None, None), None);
        assert_eq!(narrow(Some("a.test"), None).unwrap(), "a.test");
        assert_eq!(narrow(None, Some("a.test")).unwrap(), "a.test");
        assert_eq!(narrow(Some("*.test"), Some("a.test, b.org")).unwrap(), "a.test");
        assert_eq!(narrow(Some("a.test"), Some("b.test")).unwrap(), "none");
        assert_eq!(narrow(Some("a.test"), Some("a/b")).unwrap(), "a/b");
        assert_eq!(narrow(Some("a/b"), Some("a.test")).unwrap(), "a/b");
    }

    fn select(pod: Value, has_secret_values: bool) -> HostLimits {
        let list =
            HostLimit { source: ListSource::Secret("key".into()), hosts: HostList::default() };
        let forge = "git.test".parse().unwrap();
        let of_run = HostLimits { lists: vec![list], forge, is_recording: false };
        serde_json::from_value::<Pod>(pod).unwrap().select_host_limits(&of_run, has_secret_values)
    }

    #[test]
    fn the_list_of_a_secret_applies_wherever_a_container_gets_it() {
        let variable = json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": "key"}}});
        for pod in [
            json!({"steps": [{"env": [variable]}]}),
            json!({"sidecars": [{"envFrom": [{"secretRef": {"name": "key"}}]}]}),
            json!({"volumes": [{"secret": {"secretName": "key"}}]}),
            json!({"volumes": [{"projected": {"sources": [{"secret": {"name": "key"}}]}}]}),
            json!({"credentialSecrets": ["key"]}),
        ] {
            assert!(select(pod.clone(), false).needs_proxy(), "{pod}");
        }
        assert!(select(json!({}), true).needs_proxy());
        assert!(!select(json!({"imagePullSecrets": [{"name": "key"}]}), false).needs_proxy());
    }

    #[test]
    fn only_a_task_without_code_of_its_author_reaches_the_forge() {
        let command = [NATIVE_PROGRAM, "native-step", "git-clone"];
        let clone = json!({"image": NATIVE_IMAGE, "command": command});
        let reaches_forge = |pod| !select(pod, false).forge.is_empty();
        assert!(reaches_forge(json!({"steps": [clone]})));
        assert!(!reaches_forge(json!({"steps": [clone, {"image": "busybox"}]})));
        assert!(!reaches_forge(json!({"steps": [clone], "sidecars": [{}]})));
        assert!(!reaches_forge(json!({"steps": [{"image": NATIVE_IMAGE, "command": ["sh"]}]})));
    }

    #[test]
    fn a_clone_cannot_send_a_tied_secret_to_the_forge() {
        let reaches_forge = |env: Value, has_secret_values| {
            let command = [NATIVE_PROGRAM, "native-step", "git-clone"];
            let clone = json!({"image": NATIVE_IMAGE, "command": command, "env": env});
            let pod = json!({"steps": [clone], "credentialSecrets": ["key"]});
            !select(pod, has_secret_values).forge.is_empty()
        };
        let url = json!([{"name": "param:url", "value": "https://git.test/a"}]);
        assert!(reaches_forge(url.clone(), false));
        assert!(!reaches_forge(url, true));
        let from_secret = json!({"secretKeyRef": {"name": "key"}});
        assert!(!reaches_forge(json!([{"name": "param:url", "valueFrom": from_secret}]), false));
        assert!(!reaches_forge(json!([{"name": "GIT_SSH_COMMAND", "value": "sh"}]), false));
    }
}
