//! Workspaces: their declarations, bindings and usages.

use crate::k8s::{
    ConfigMapVolumeSource, CsiVolumeSource, EmptyDirVolumeSource, PersistentVolumeClaim,
    PersistentVolumeClaimVolumeSource, ProjectedVolumeSource, SecretVolumeSource,
};
use crate::object::object;

object! {
    /// The declaration of a workspace that a Task uses.
    pub struct WorkspaceDeclaration {
        name: String,
        description: String,
        mount_path: String,
        read_only: bool,
        optional: bool,
    }
}

object! {
    /// A workspace that a run provides, with the source of its files.
    pub struct WorkspaceBinding {
        name: String,
        sub_path: String,
        volume_claim_template: Option<PersistentVolumeClaim>,
        persistent_volume_claim: Option<PersistentVolumeClaimVolumeSource>,
        empty_dir: Option<EmptyDirVolumeSource>,
        config_map: Option<ConfigMapVolumeSource>,
        secret: Option<SecretVolumeSource>,
        projected: Option<ProjectedVolumeSource>,
        csi: Option<CsiVolumeSource>,
    }
}

object! {
    /// The declaration of a workspace that a Pipeline uses.
    pub struct PipelineWorkspaceDeclaration {
        name: String,
        description: String,
        optional: bool,
    }
}

object! {
    /// Binds a Pipeline workspace to the task's workspace `name`. If `workspace` is empty, the
    /// Pipeline workspace with the same name is used.
    pub struct WorkspacePipelineTaskBinding {
        name: String,
        workspace: String,
        sub_path: String,
    }
}

object! {
    /// A workspace requested by a specific step or sidecar. It is then only mounted in containers
    /// that request it.
    pub struct WorkspaceUsage {
        name: String,
        mount_path: String,
    }
}
