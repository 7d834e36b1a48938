//! Warns about volumes that behave differently than in a Kubernetes cluster.

use std::collections::BTreeMap;

use tenon_tekton::k8s::Volume;

use super::volumes::VolumeLocation;

/// Returns the warnings about the volumes of a Pod. `locations` contains the created volumes by
/// name.
pub fn find(volumes: &[Volume], locations: &BTreeMap<String, VolumeLocation>) -> Vec<String> {
    let warning = |volume: &Volume| {
        let name = &volume.name;
        let empty_dir = volume.empty_dir.as_ref().filter(|dir| dir.medium == "Memory")?;
        let is_ignored =
            empty_dir.size_limit.is_some() && locations.get(name)?.size_limit.is_none();
        is_ignored.then(|| {
            format!(
                "the sizeLimit of the volume \"{name}\" has no effect; it must be greater than 0, \
                 and the task must not use subPath, breakpoints or test reports"
            )
        })
    };
    volumes.iter().filter_map(warning).collect()
}
