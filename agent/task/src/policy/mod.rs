//! The security policy of this machine: the permissions that Pods can have.
//!
//! [`Policy::check`] compares a Pod with the policy, and [`Rights`] contains the resulting
//! permissions of a container. By default, containers cannot gain new privileges, have few
//! capabilities and a limited number of processes, and use the seccomp profile of the container
//! engine. A Pod can request everything that Kubernetes' baseline standard allows. Everything else
//! requires the permission of the machine's owner.

mod capabilities;
mod isolation;
mod rights;

use std::path::{Path, PathBuf};

use tenon_tekton::pod::{HostPermission, Pod, image_is_allowed, path_demands};

pub use capabilities::{Capabilities, is_capability};
pub use isolation::UserIsolation;
pub use rights::Rights;
pub use tenon_proxy::{AddressRange, MACHINE_HOST as HOST_NAME};

use crate::pod::PodRefusal;

/// The reason code that Tekton reports if a Pod is not allowed to run.
pub const REJECTION_REASON: &str = "PodAdmissionFailed";
/// The default limit for the number of processes and threads in a container.
pub const DEFAULT_PIDS_LIMIT: u32 = 4096;

/// The permissions that the owner of this machine grants to Pods.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The command, such as `tenon agent`, that error messages suggest for granting more
    /// permissions.
    pub command: &'static str,
    /// The permissions that Pods can have in addition to Kubernetes' baseline standard.
    pub grants: Vec<HostPermission>,
    /// Patterns of the images that Pods can use, with `*` as wildcard. If empty, all images are
    /// allowed.
    pub images: Vec<String>,
    /// The maximum number of processes and threads in a container. 0 disables the limit.
    pub pids_limit: u32,
    /// The maximum memory of each step and sidecar in bytes. 0 disables the limit. With `None`, the
    /// limit leaves enough memory for the agent.
    pub step_memory: Option<u64>,
    /// The memory in bytes that the owner offers to all tasks together. It caps the default of
    /// `step_memory`.
    pub total_memory: Option<u64>,
    /// The path of the container engine's socket, if it is not a default path. Pods need a special
    /// permission to access it.
    pub socket: Option<PathBuf>,
    /// The TCP ports of the machine's loopback interface that steps can reach at [`HOST_NAME`].
    pub host_ports: Vec<u16>,
    /// The private addresses at which tasks with a list of hosts can reach the listed hosts.
    pub private_addresses: Vec<AddressRange>,
    /// The directories that Pods may mount because the user has bound them to workspaces. Unlike
    /// other allowed paths, these are paths of the agent, which a Docker daemon may not share. They
    /// had no symbolic links when they were bound.
    pub workspace_directories: Vec<PathBuf>,
    /// The real paths of the projects that contain the workspace directories. Pods may not mount them,
    /// but those of other runs can.
    pub project_directories: Vec<PathBuf>,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            command: "tenon agent",
            grants: Vec::new(),
            images: Vec::new(),
            pids_limit: DEFAULT_PIDS_LIMIT,
            step_memory: None,
            total_memory: None,
            socket: None,
            host_ports: Vec::new(),
            private_addresses: Vec::new(),
            workspace_directories: Vec::new(),
            project_directories: Vec::new(),
        }
    }
}

impl Policy {
    /// Checks whether this machine allows everything that a Pod requires. The error names the
    /// missing permission, the field that requires it, and the option that grants it.
    pub fn check(&self, pod: &Pod) -> Result<(), PodRefusal> {
        let steps = pod.steps.iter().map(|step| ("step", &step.name, &step.image));
        let sidecars = pod.sidecars.iter().map(|it| ("sidecar", &it.name, &it.image));
        for (kind, name, image) in steps.chain(sidecars) {
            if !image_is_allowed(&self.images, image) {
                let asks = format!("the {kind} \"{name}\" asks for the image \"{image}\"");
                return Err(self.refusal(&asks, "", &format!("image={image}")));
            }
        }
        match pod
            .permission_requests()
            .into_iter()
            .find(|asked| !asked.demand.is_granted(&self.grants))
        {
            Some(asked) => {
                let (who, field) = (asked.who, asked.field);
                let asks = format!("{who} asks for {} ({field})", describe_demand(&asked.demand));
                let alternative = if HostPermission::UserNamespaces.covers(&asked.demand) {
                    format!(
                        "run it in a user namespace with `{} --backend containers \
                         --allow-user-namespaces`, or ",
                        self.command
                    )
                } else {
                    String::new()
                };
                Err(self.refusal(&asks, &alternative, &asked.demand.to_string()))
            }
            None => Ok(()),
        }
    }

    /// Returns the name under which the agent pulls an image that a step has pushed to an allowed
    /// port of [`HOST_NAME`], or `None` for any other image.
    pub fn image_on_machine(&self, image: &str) -> Option<String> {
        let address = image.strip_prefix(HOST_NAME)?.strip_prefix(':')?;
        let port = address.split_once('/')?.0.parse().ok()?;
        self.host_ports.contains(&port).then(|| format!("localhost:{address}"))
    }

    /// Checks whether a Pod may access a host path. `path` must have its symbolic links resolved;
    /// the policy's own paths need not.
    #[expect(clippy::disallowed_methods, reason = "only examines paths, and opens nothing")]
    pub fn check_path(&self, who: &str, path: &Path) -> Result<(), PodRefusal> {
        let grants = self.grants_with_real_paths();
        let mut demands = path_demands(&path.to_string_lossy());
        let socket = self.socket.as_deref().and_then(|socket| socket.canonicalize().ok());
        if socket.is_some_and(|socket| socket.starts_with(path)) {
            demands.push(HostPermission::ContainerSocket);
            // The permission for the socket includes the permission for its path.
            demands.retain(|demand| path.is_dir() || *demand == HostPermission::ContainerSocket);
        }
        match demands.into_iter().find(|demand| !demand.is_granted(&grants)) {
            Some(demand) => {
                let asks = format!("{who} leads to {}", describe_demand(&demand));
                Err(self.refusal(&asks, "", &demand.to_string()))
            }
            None => Ok(()),
        }
    }

    /// Returns the outermost directory above a host path that Pods may mount. Through it, they can
    /// replace the path with a link. `path` must have its symbolic links resolved.
    ///
    /// Also returns `None` if Pods may access the whole machine, so that a link gains them nothing.
    pub fn outermost_parent(&self, path: &Path) -> Option<PathBuf> {
        let grants = self.grants_with_real_paths();
        outermost_parent(&grants, path).filter(|_| !allows_everything(&grants)).map(Path::to_owned)
    }

    /// Returns the outermost workspace directory that is or contains a path. Also returns `None` if
    /// Pods may access the whole machine.
    pub fn enclosing_workspace(&self, path: &Path) -> Option<&Path> {
        let directories = self.workspace_directories.iter().map(PathBuf::as_path);
        let enclosing = directories.filter(|directory| path.starts_with(directory));
        let outermost = enclosing.min_by_key(|directory| directory.components().count());
        outermost.filter(|_| !allows_everything(&self.grants))
    }

    /// Returns the permissions, and each allowed path also with its symbolic links resolved. A link
    /// inside of another allowed path, or in the path of a workspace, is not resolved, because a Pod
    /// may have created it.
    #[expect(clippy::disallowed_methods, reason = "paths that only the machine's owner controls")]
    fn grants_with_real_paths(&self) -> Vec<HostPermission> {
        let outermost = host_paths(&self.grants).map(|path| {
            let parent = outermost_parent(&self.grants, path).unwrap_or(path);
            if self.workspace_directories.iter().any(|workspace| workspace == parent) {
                return None;
            }
            Some(parent.canonicalize().ok()?.join(path.strip_prefix(parent).ok()?))
        });
        let real = outermost.flatten().map(|path| path.components().collect::<PathBuf>());
        let real = real.map(|path| HostPermission::HostPath(path.to_string_lossy().into_owned()));
        self.grants.iter().cloned().chain(real).collect()
    }

    fn refusal(&self, asks: &str, alternative: &str, flag: &str) -> PodRefusal {
        let machine = match self.command {
            "tenon agent" => "this agent does not allow",
            _ => "is not allowed here",
        };
        PodRefusal {
            reason: REJECTION_REASON,
            message: format!(
                "{asks}, which {machine}; {alternative}allow it with `{} --allow-{flag}`",
                self.command
            ),
        }
    }
}

fn allows_everything(grants: &[HostPermission]) -> bool {
    let everything = [
        HostPermission::Privileged,
        HostPermission::ContainerSocket,
        HostPermission::HostPath("/".to_owned()),
    ];
    everything.iter().any(|grant| grants.contains(grant))
}

fn host_paths(grants: &[HostPermission]) -> impl Iterator<Item = &Path> {
    grants.iter().filter_map(|grant| match grant {
        HostPermission::HostPath(path) => Some(Path::new(path)),
        _ => None,
    })
}

fn outermost_parent<'a>(grants: &'a [HostPermission], path: &Path) -> Option<&'a Path> {
    let parents = host_paths(grants).filter(|parent| path.starts_with(parent) && path != *parent);
    parents.min_by_key(|parent| parent.components().count())
}

fn describe_demand(demand: &HostPermission) -> String {
    match demand {
        HostPermission::Privileged => "a privileged container".to_owned(),
        HostPermission::Unconfined => {
            "a container without the default security profiles".to_owned()
        }
        HostPermission::HostNetwork => "the machine's network".to_owned(),
        HostPermission::ContainerSocket => "the container engine's socket".to_owned(),
        HostPermission::UserNamespaces => "nested user namespaces".to_owned(),
        HostPermission::Capability(name) => format!("the capability {name}"),
        HostPermission::HostPath(path) => format!("\"{path}\" of the machine"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(policy: &Policy, pod: Value) -> Result<(), String> {
        let pod: Pod = serde_json::from_value(pod).unwrap();
        policy.check(&pod).map_err(|refusal| {
            assert_eq!(refusal.reason, REJECTION_REASON);
            refusal.message
        })
    }

    #[test]
    fn rejection_names_the_permission_and_its_flag() {
        let nothing = Policy::default();
        let pod = json!({"sidecars": [{
            "name": "dind", "securityContext": {"privileged": true},
        }]});
        let message = check(&nothing, pod.clone()).unwrap_err();
        assert_eq!(
            message,
            "the sidecar \"dind\" asks for a privileged container (securityContext.privileged), \
             which this agent does not allow; run it in a user namespace with `tenon agent \
             --backend containers --allow-user-namespaces`, or allow it with `tenon agent \
             --allow-privileged`"
        );
        let run = Policy { command: "tenon run", ..Policy::default() };
        let net = json!({"hostNetwork": true});
        assert_eq!(
            check(&run, net).unwrap_err(),
            "the pod asks for the machine's network (podTemplate.hostNetwork), which is not \
             allowed here; allow it with `tenon run --allow-host-network`"
        );
        let allowed = Policy { grants: vec![HostPermission::Privileged], ..Policy::default() };
        assert_eq!(check(&allowed, pod), Ok(()));
    }

    #[test]
    fn images_at_an_allowed_port_are_pulled_from_localhost() {
        let policy = Policy { host_ports: vec![5000], ..Policy::default() };
        let find = |image| policy.image_on_machine(image);
        assert_eq!(find("host.tenon.internal:5000/app:1").unwrap(), "localhost:5000/app:1");
        assert_eq!(find("host.tenon.internal:5001/app"), None);
        assert_eq!(find("host.tenon.internal.example:5000/app"), None);
    }

    #[test]
    fn unlisted_images_are_rejected() {
        let policy = Policy { images: vec!["registry.example/*".to_owned()], ..Policy::default() };
        let pod = |image: &str| json!({"steps": [{"name": "a", "image": image}]});
        assert_eq!(check(&policy, pod("registry.example/app:1")), Ok(()));
        let message = check(&policy, pod("busybox")).unwrap_err();
        assert!(message.ends_with("`tenon agent --allow-image=busybox`"), "{message}");
    }

    #[test]
    fn symbolic_links_are_resolved_before_the_check() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        let (real, link) = (dir.join("real"), dir.join("link"));
        std::fs::create_dir(&real).unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let grant = |path: &Path| vec![HostPermission::HostPath(path.display().to_string())];
        let policy = Policy { grants: grant(&link), ..Policy::default() };
        assert_eq!(policy.check_path("it", &real.join("below")), Ok(()));
        assert!(policy.check_path("it", &dir).is_err());
        let replaced = Policy { workspace_directories: vec![link], ..policy.clone() };
        assert!(replaced.check_path("it", &real).is_err(), "a link has replaced the workspace");
        let socket = real.join("engine.sock");
        std::fs::write(&socket, "").unwrap();
        let policy = Policy { socket: Some(socket.clone()), ..policy };
        let message = policy.check_path("it", &real).unwrap_err().message;
        assert!(message.ends_with("--allow-docker-socket`"), "{message}");
        let grants = vec![HostPermission::ContainerSocket];
        let policy = Policy { grants, ..policy };
        assert_eq!(policy.check_path("it", &socket), Ok(()));
        assert!(policy.check_path("it", &real).is_err());
    }
}
