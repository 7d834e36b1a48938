//! Decides whether a task runs in a user namespace of its own, and what its containers may do in
//! it.
//!
//! A task gets such a namespace if it sets `hostUsers: false`. With the permission
//! [`HostPermission::UserNamespaces`], it also gets one for rights that it would be refused on the
//! machine itself, and may then create namespaces and mounts.

use tenon_tekton::pod::{HostPermission, Pod};

use super::{Policy, REJECTION_REASON};
use crate::pod::{PodPlan, PodRefusal};

/// The ways in which a backend can separate the users of a task from those of the machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UserIsolation {
    /// Containers have no user namespace that protects the machine.
    #[default]
    None,
    /// Containers run in a user namespace, unless they are privileged or use the machine's network.
    OrdinaryContainers,
    /// The backend can create a user namespace for any task.
    PerTask,
}

impl Policy {
    /// Records in the rights of a Pod's containers whether they run in a user namespace of their
    /// own. Fails if the Pod needs stronger isolation than the backend provides. The Pod must have
    /// passed [`Policy::check`].
    pub fn isolate(
        &self,
        pod: &Pod,
        plan: &mut PodPlan,
        backend: UserIsolation,
    ) -> Result<(), PodRefusal> {
        let refuse = |message: String| Err(PodRefusal { reason: REJECTION_REASON, message });
        if !pod.runtime_class_name.is_empty() {
            return refuse(format!(
                "the podTemplate asks for the runtimeClassName {:?}, which only Kubernetes can \
                 provide; remove the field, or use `--backend cluster`",
                pod.runtime_class_name
            ));
        }
        let allows_nesting = self.grants.contains(&HostPermission::UserNamespaces);
        let demands = pod.required_permissions();
        let lacks_rights = demands.iter().any(|demand| !self.grants_on_machine(demand));
        // Rights that the machine's owner has granted would lose their effect in a user namespace.
        let uses_machine = demands.iter().any(|demand| {
            matches!(demand, HostPermission::Privileged | HostPermission::Capability(_))
        });
        let builds_images = !uses_machine && plan.containers().any(|one| one.rights.adds_setfcap);
        if !(pod.own_users || lacks_rights || allows_nesting && builds_images) {
            if builds_images {
                plan.warnings.push(format!(
                    "a step adds the capability SETFCAP; if it runs a builder such as buildah, it \
                     also needs `{} --backend containers --allow-user-namespaces`",
                    self.command
                ));
            }
            return Ok(());
        }
        match backend {
            UserIsolation::PerTask => {
                let allows_unconfined = self.grants_on_machine(&HostPermission::Unconfined);
                for container in plan.steps.iter_mut().chain(&mut plan.sidecars) {
                    container.rights.move_to_user_namespace(allows_nesting, allows_unconfined);
                }
                Ok(())
            }
            UserIsolation::OrdinaryContainers if !lacks_rights && !plan.needs_host_users() => {
                Ok(())
            }
            _ => refuse(
                "the task needs a user namespace (hostUsers: false); use `--backend containers`, \
                 `--backend cluster`, or a Docker daemon with userns-remap and a task without \
                 privileged containers and hostNetwork"
                    .to_owned(),
            ),
        }
    }

    /// Returns whether Pods have a permission even without a user namespace.
    pub fn grants_on_machine(&self, demand: &HostPermission) -> bool {
        let grants = self.grants.iter();
        demand.is_granted(grants.filter(|grant| **grant != HostPermission::UserNamespaces))
    }
}
