//! Determines the permissions of a container from its security context and the defaults of this
//! machine.

use serde_json::Value;
use tenon_tekton::k8s::{PodSecurityContext, SecurityContext};
use tenon_tekton::pod::capability;

use super::Capabilities;
use crate::pod::PodRefusal;

/// The permissions of one container. The caller must have checked with [`super::Policy::check`]
/// that they are allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    /// Whether the container has all permissions of root. Without `has_own_users`, this is the
    /// machine's root user, and the other fields have no effect.
    pub privileged: bool,
    /// Whether programs are prevented from gaining privileges when they are executed, for example
    /// with setuid.
    pub no_new_privileges: bool,
    /// The Linux capabilities that the container can have.
    pub capabilities: Capabilities,
    /// Whether the seccomp profile of the container engine is disabled.
    pub seccomp_unconfined: bool,
    /// The name of the AppArmor profile for the container, or `unconfined`. `None` for the default
    /// profile of the container engine.
    pub app_armor: Option<String>,
    /// Whether the container can access all files in `/proc`. By default, container engines hide
    /// some of them.
    pub proc_unmasked: bool,
    /// Whether the root file system of the container is read-only, so that it can only write to
    /// mounts.
    pub read_only_root: bool,
    /// Whether the security context adds `SETFCAP`, which containers have anyway. Tasks for buildah
    /// do this to ask for permission to create user namespaces.
    pub adds_setfcap: bool,
    /// Whether the security context sets `allowPrivilegeEscalation: false`.
    pub forbids_escalation: bool,
    /// Whether the container runs in a user namespace of its task, so that its permissions do not
    /// apply to the machine.
    pub has_own_users: bool,
    /// Whether the container can create namespaces and mounts in the user namespace of its task.
    pub may_nest: bool,
}

impl Default for Rights {
    /// Returns the permissions of a container whose Task specifies no security context.
    fn default() -> Rights {
        Rights {
            privileged: false,
            no_new_privileges: true,
            capabilities: Capabilities::of(None),
            seccomp_unconfined: false,
            app_armor: None,
            proc_unmasked: false,
            read_only_root: false,
            adds_setfcap: false,
            forbids_escalation: false,
            has_own_users: false,
            may_nest: false,
        }
    }
}

impl Rights {
    /// Determines the permissions of a container from its security context and that of its Pod. The
    /// settings of the container have priority.
    pub fn of(
        own: Option<&SecurityContext>,
        shared: Option<&PodSecurityContext>,
    ) -> Result<Rights, PodRefusal> {
        let none = SecurityContext::default();
        let own = own.unwrap_or(&none);
        let either = |own: &Value, of_pod: Option<&Value>| match own.is_null() {
            true => of_pod.cloned().unwrap_or_default(),
            false => own.clone(),
        };
        let seccomp = either(&own.seccomp_profile, shared.map(|it| &it.seccomp_profile));
        let app_armor = either(&own.app_armor_profile, shared.map(|it| &it.app_armor_profile));
        if seccomp["type"] == "Localhost" {
            return Err(PodRefusal {
                reason: "CreateContainerConfigError",
                message: "seccompProfile: the type Localhost is not supported; use RuntimeDefault"
                    .to_owned(),
            });
        }
        let privileged = own.privileged == Some(true);
        let capabilities = Capabilities::of(own.capabilities.as_ref());
        // As in Kubernetes, a container with all permissions is not restricted further.
        let has_all = privileged || capabilities.has("SYS_ADMIN");
        let mut added = own.capabilities.iter().flat_map(|asked| &asked.add);
        Ok(Rights {
            privileged,
            no_new_privileges: own.allow_privilege_escalation != Some(true) && !has_all,
            seccomp_unconfined: seccomp["type"] == "Unconfined",
            app_armor: match app_armor["type"].as_str() {
                Some("Unconfined") => Some("unconfined".to_owned()),
                Some("Localhost") => app_armor["localhostProfile"].as_str().map(str::to_owned),
                _ => None,
            },
            proc_unmasked: own.proc_mount.as_deref() == Some("Unmasked"),
            read_only_root: own.read_only_root_filesystem == Some(true),
            capabilities,
            adds_setfcap: added.any(|name| capability(name) == "SETFCAP"),
            forbids_escalation: own.allow_privilege_escalation == Some(false),
            has_own_users: false,
            may_nest: false,
        })
    }

    /// Adapts the permissions to the user namespace of a task. `allows_nesting` says whether the
    /// machine's owner allows nested namespaces, and `allows_unconfined` whether the owner allows
    /// containers without a seccomp filter.
    pub(super) fn move_to_user_namespace(&mut self, allows_nesting: bool, allows_unconfined: bool) {
        let asks_for_no_filter = self.privileged || self.seccomp_unconfined;
        let asks_for_nesting = asks_for_no_filter
            || self.adds_setfcap
            || self.capabilities.has("SYS_ADMIN")
            || self.proc_unmasked
            || self.app_armor.as_deref() == Some("unconfined");
        self.has_own_users = true;
        self.may_nest = allows_nesting && asks_for_nesting;
        // A user namespace does not protect the kernel, so the filter stays unless it is waived.
        self.seccomp_unconfined = asks_for_no_filter && allows_unconfined;
        if self.may_nest {
            // The kernel only mounts a new /proc if no part of the existing one is hidden.
            self.proc_unmasked = true;
            // Users other than root map IDs with the setuid program `newuidmap`.
            self.no_new_privileges &= self.forbids_escalation;
        }
    }

    /// Returns whether the container can use the devices of the machine and write to its `/sys`.
    pub fn controls_machine(&self) -> bool {
        self.privileged && !self.has_own_users
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(own: Value, shared: Value) -> Result<Rights, PodRefusal> {
        let own: SecurityContext = serde_json::from_value(own).unwrap();
        let shared: PodSecurityContext = serde_json::from_value(shared).unwrap();
        Rights::of(Some(&own), Some(&shared))
    }

    #[test]
    fn default_permissions_are_minimal() {
        let rights = Rights::of(None, None).unwrap();
        assert_eq!(rights, Rights::default());
        assert!(rights.no_new_privileges && !rights.privileged && !rights.seccomp_unconfined);
        assert!(!rights.read_only_root && !rights.proc_unmasked && rights.app_armor.is_none());
    }

    #[test]
    fn privilege_escalation_must_be_requested() {
        for (own, forbidden) in [
            (json!({"allowPrivilegeEscalation": true}), false),
            (json!({"allowPrivilegeEscalation": false}), true),
            (json!({"privileged": true}), false),
            (json!({"capabilities": {"add": ["SYS_ADMIN"]}}), false),
            (json!({"capabilities": {"add": ["MKNOD"]}}), true),
        ] {
            let rights = of(own.clone(), json!({})).unwrap();
            assert_eq!(rights.no_new_privileges, forbidden, "{own}");
        }
    }

    #[test]
    fn only_containers_that_ask_for_it_may_nest() {
        for (own, may_nest) in [
            (json!({}), false),
            (json!({"capabilities": {"add": ["MKNOD"]}}), false),
            (json!({"capabilities": {"add": ["CAP_SETFCAP"]}}), true),
            (json!({"capabilities": {"add": ["SYS_ADMIN"]}}), true),
            (json!({"seccompProfile": {"type": "Unconfined"}}), true),
            (json!({"privileged": true}), true),
        ] {
            for allows_nesting in [false, true] {
                let mut rights = of(own.clone(), json!({})).unwrap();
                rights.move_to_user_namespace(allows_nesting, false);
                assert_eq!(rights.may_nest, may_nest && allows_nesting, "{own}");
                assert!(!rights.seccomp_unconfined && !rights.controls_machine(), "{own}");
            }
        }
    }

    #[test]
    fn container_profile_has_priority_over_the_pod() {
        let unconfined = json!({"seccompProfile": {"type": "Unconfined"}});
        assert!(of(json!({}), unconfined.clone()).unwrap().seccomp_unconfined);
        let own = json!({"seccompProfile": {"type": "RuntimeDefault"}});
        assert!(!of(own, unconfined).unwrap().seccomp_unconfined);
        let own = json!({"seccompProfile": {"type": "Localhost", "localhostProfile": "a.json"}});
        assert!(of(own, json!({})).is_err());
        let own = json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": "mine"}});
        assert_eq!(of(own, json!({})).unwrap().app_armor.as_deref(), Some("mine"));
    }
}
