//! The Kubernetes types for volumes and PersistentVolumeClaims.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{ObjectMeta, Quantity, ResourceRequirements};
use crate::object::object;

object! {
    /// A volume that the containers of a pod can mount. A volume without a source is an empty
    /// directory.
    pub struct Volume {
        name: String,
        host_path: Option<HostPathVolumeSource>,
        empty_dir: Option<EmptyDirVolumeSource>,
        secret: Option<SecretVolumeSource>,
        persistent_volume_claim: Option<PersistentVolumeClaimVolumeSource>,
        config_map: Option<ConfigMapVolumeSource>,
        projected: Option<ProjectedVolumeSource>,
        csi: Option<CsiVolumeSource>,
        downward_api: Option<DownwardApiVolumeSource>,
        ephemeral: Option<Box<EphemeralVolumeSource>>,
        image: Value,
        nfs: Value,
        iscsi: Value,
        fc: Value,
        cephfs: Value,
        rbd: Value,
        flex_volume: Value,
        flocker: Value,
        cinder: Value,
        glusterfs: Value,
        git_repo: Value,
        gce_persistent_disk: Value,
        aws_elastic_block_store: Value,
        azure_disk: Value,
        azure_file: Value,
        vsphere_volume: Value,
        quobyte: Value,
        photon_persistent_disk: Value,
        portworx_volume: Value,
        scale_io: Value,
        storageos: Value,
    }
}

object! {
    /// A volume that contains a file or directory of the machine.
    pub struct HostPathVolumeSource {
        path: String,
        r#type: Option<String>,
    }
}

object! {
    /// A volume that is empty when the TaskRun starts. With `medium: Memory`, its files are in
    /// memory.
    pub struct EmptyDirVolumeSource {
        medium: String,
        size_limit: Option<Quantity>,
    }
}

object! {
    /// A volume that contains a file for each key of a Secret.
    pub struct SecretVolumeSource {
        secret_name: String,
        items: Vec<KeyToPath>,
        default_mode: Option<i32>,
        optional: Option<bool>,
    }
}

object! {
    /// A volume that contains a file for each key of a ConfigMap.
    pub struct ConfigMapVolumeSource {
        name: String,
        items: Vec<KeyToPath>,
        default_mode: Option<i32>,
        optional: Option<bool>,
    }
}

object! {
    /// Maps a key of a Secret or ConfigMap to a file path in a volume.
    pub struct KeyToPath {
        key: String,
        path: String,
        mode: Option<i32>,
    }
}

object! {
    /// A volume whose storage comes from a PersistentVolumeClaim with this name.
    pub struct PersistentVolumeClaimVolumeSource {
        claim_name: String,
        read_only: bool,
    }
}

object! {
    /// A volume that combines the files of several sources, such as Secrets and ConfigMaps, in one
    /// directory.
    pub struct ProjectedVolumeSource {
        sources: Vec<VolumeProjection>,
        default_mode: Option<i32>,
    }
}

object! {
    /// A source of files for a [`ProjectedVolumeSource`].
    pub struct VolumeProjection {
        secret: Option<SecretProjection>,
        config_map: Option<ConfigMapProjection>,
        downward_api: Option<DownwardApiVolumeSource>,
        service_account_token: Option<ServiceAccountTokenProjection>,
        cluster_trust_bundle: Value,
        pod_certificate: Value,
    }
}

object! {
    /// A Secret whose keys become files in a [`ProjectedVolumeSource`].
    pub struct SecretProjection {
        name: String,
        items: Vec<KeyToPath>,
        optional: Option<bool>,
    }
}

object! {
    /// A ConfigMap whose keys become files in a [`ProjectedVolumeSource`].
    pub struct ConfigMapProjection {
        name: String,
        items: Vec<KeyToPath>,
        optional: Option<bool>,
    }
}

object! {
    /// A ServiceAccount token that becomes a file in a [`ProjectedVolumeSource`]. Only Kubernetes
    /// clusters provide such tokens.
    pub struct ServiceAccountTokenProjection {
        audience: String,
        expiration_seconds: Option<i64>,
        path: String,
    }
}

object! {
    /// A volume that contains information about the pod as files, such as its labels.
    pub struct DownwardApiVolumeSource {
        items: Value,
        default_mode: Option<i32>,
    }
}

object! {
    /// A volume that a storage driver (CSI) provides.
    pub struct CsiVolumeSource {
        driver: String,
        read_only: Option<bool>,
        fs_type: Option<String>,
        volume_attributes: BTreeMap<String, String>,
        node_publish_secret_ref: Option<LocalObjectReference>,
    }
}

object! {
    /// A volume whose PersistentVolumeClaim is created for the pod, and deleted together with it.
    pub struct EphemeralVolumeSource {
        volume_claim_template: Option<PersistentVolumeClaim>,
    }
}

object! {
    /// A request for storage that outlives a TaskRun. In Tenon, this storage is a directory that
    /// several tasks can share.
    pub struct PersistentVolumeClaim {
        api_version: String,
        kind: String,
        metadata: ObjectMeta,
        spec: PersistentVolumeClaimSpec,
        status: Value,
    }
}

object! {
    /// The requested properties of the storage. Tenon only uses `resources.requests.storage` and
    /// `dataSource`.
    pub struct PersistentVolumeClaimSpec {
        access_modes: Vec<String>,
        selector: Value,
        resources: ResourceRequirements,
        volume_name: String,
        storage_class_name: Option<String>,
        volume_mode: Option<String>,
        data_source: Value,
        data_source_ref: Value,
        volume_attributes_class_name: Option<String>,
    }
}

impl crate::object::Absent for PersistentVolumeClaimSpec {
    fn is_absent(&self) -> bool {
        *self == PersistentVolumeClaimSpec::default()
    }
}

object! {
    /// A reference by name to an object in the same namespace, such as a Secret.
    pub struct LocalObjectReference {
        name: String,
    }
}
