//! Enforces `recursiveReadOnly`, which also protects the file systems that are mounted in a volume.
//!
//! Docker 25 and later can do this itself. For other engines, each of these file systems gets a
//! read-only mount of its own.

use std::borrow::Cow;
use std::path::Path;

use bollard::ClientVersion;
use bollard::models::MountBindOptions;
use tenon_task::pod::{Bind, PodPlan, PodRefusal, RecursiveReadOnly, VisibleFiles, mounts_below};

use crate::DockerBackend;
use crate::user_mapping::UserMapping;

/// The API of Docker 25.
const RECURSIVE_VERSION: ClientVersion = ClientVersion { major_version: 1, minor_version: 44 };
/// The maximum number of additional mounts for one mount of a container.
const MAX_INNER_MOUNTS: usize = 64;

impl DockerBackend {
    fn has_recursive_read_only(&self) -> bool {
        !self.is_podman && self.docker.client_version() >= RECURSIVE_VERSION
    }

    /// Returns whether the agent knows the file systems below the source of a mount.
    fn sees_mounts_below(&self, bind: &Bind) -> bool {
        match self.visible_files() {
            VisibleFiles::Everything => true,
            VisibleFiles::Mapped => !bind.on_host,
            VisibleFiles::Copies => false,
        }
    }

    /// Returns the plan with the additional mounts, or fails if a required one is impossible.
    pub(crate) fn add_inner_mounts<'a>(
        &self,
        plan: &'a PodPlan,
    ) -> Result<Cow<'a, PodPlan>, PodRefusal> {
        let mut binds = plan.containers().flat_map(|container| &container.binds);
        if self.has_recursive_read_only() || binds.all(|bind| bind.recursive_read_only.is_none()) {
            return Ok(Cow::Borrowed(plan));
        }
        let mut plan = plan.clone();
        for container in plan.steps.iter_mut().chain(&mut plan.sidecars) {
            let planned = container.binds.clone();
            for (index, bind) in planned.iter().enumerate() {
                let Some(mode) = bind.recursive_read_only else { continue };
                match (self.find_inner_mounts(bind, &planned), mode) {
                    (Ok(inner), _) => container.binds.extend(inner),
                    (Err(_), RecursiveReadOnly::IfPossible) => {
                        container.binds[index].recursive_read_only = None;
                    }
                    (Err(why), RecursiveReadOnly::Enabled) => {
                        let why = format!("{why}; use Docker 25 or later");
                        return Err(RecursiveReadOnly::refusal(&container.container, bind, &why));
                    }
                }
            }
            container.binds.sort_by(|one, other| one.target.cmp(&other.target));
        }
        Ok(Cow::Owned(plan))
    }

    /// Returns a mount for each file system below `outer` that no other of the `planned` mounts hides.
    fn find_inner_mounts(&self, outer: &Bind, planned: &[Bind]) -> Result<Vec<Bind>, String> {
        if !self.sees_mounts_below(outer) {
            let why = "the agent cannot see the mounts of the engine's machine";
            return if outer.on_host { Err(why.to_owned()) } else { Ok(Vec::new()) };
        }
        let paths =
            mounts_below(&outer.source).map_err(|it| format!("cannot list mounts: {it}"))?;
        if paths.len() > MAX_INNER_MOUNTS {
            return Err(format!("the volume contains more than {MAX_INNER_MOUNTS} mounts"));
        }
        let (root, rest) = outer.split_source();
        let mut inner = Vec::new();
        for path in paths {
            let target = Path::new(&outer.target).join(&path);
            let hides = |other: &Bind| {
                other.target.len() > outer.target.len() && target.starts_with(&other.target)
            };
            if planned.iter().any(hides) {
                continue;
            }
            let target = target.to_string_lossy().into_owned();
            // Tasks may be able to replace the parents of the mount point, so it is confined.
            let mut bind = Bind { target, is_immutable: true, ..outer.clone() };
            match bind.confine(root, &rest.join(&path)) {
                Ok(()) => inner.push(bind),
                // A later mount has hidden this one.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(format!("cannot open {}: {error}", bind.target)),
            }
        }
        Ok(inner)
    }

    /// Returns the options for a mount of a plan from [`DockerBackend::add_inner_mounts`].
    pub(crate) fn read_only_options(&self, bind: &Bind) -> Option<MountBindOptions> {
        let mode = bind.recursive_read_only?;
        let mut options = MountBindOptions::default();
        if self.has_recursive_read_only() {
            // By default, the daemon makes all mounts read-only if the kernel can.
            options.read_only_force_recursive = Some(mode == RecursiveReadOnly::Enabled);
        } else {
            // This omits the mounts that the agent does not know. A user namespace must not uncover
            // mount points, so there the additional mounts cover the writable ones.
            let must_keep_mounts = self.user_mapping != UserMapping::Identical
                && self.sees_mounts_below(bind)
                && mounts_below(&bind.source).is_ok_and(|paths| !paths.is_empty());
            options.non_recursive = Some(!must_keep_mounts);
        }
        Some(options)
    }
}
