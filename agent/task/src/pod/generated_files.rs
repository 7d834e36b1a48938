//! Writes the files of volumes whose content comes from ConfigMaps, Secrets or the Pod.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;
use tenon_tekton::budget::{Budget, MAX_SIZE};
use tenon_tekton::k8s::{KeyToPath, Volume, VolumeProjection};
use tenon_tekton::pod::Pod;

use super::build::BuildError;
use super::env::{container_resource_field, pod_field};
use super::volume_errors::{missing, missing_secret, path_error, safe_name};
use super::{Materials, PodDir, PodRefusal};
use crate::directories::make_dir;

/// The memory in bytes that the kernel needs for an empty file or directory.
const INODE_BYTES: usize = 1024;

/// Writes the files of a volume and returns their directory. Returns `None` for other types of
/// volumes, such as claims.
pub(super) fn write_volume(
    dir: &PodDir,
    pod: &Pod,
    materials: &Materials,
    volume: &Volume,
    budget: &Budget,
) -> Result<Option<PathBuf>, BuildError> {
    let name = safe_name(&volume.name)?;
    if let Some(source) = &volume.config_map {
        let mode = source.default_mode;
        let files = match materials.config_maps.get(&source.name) {
            Some(map) => {
                project(&map.files(), &source.items, mode, source.optional, budget, || {
                    format!("configmap references non-existent config key: {}", source.name)
                })?
            }
            None if source.optional == Some(true) => Vec::new(),
            None => {
                return Err(missing(volume, &format!("configmap \"{}\" not found", source.name)));
            }
        };
        let source = dir.volume(name);
        write_files(&source, &files)?;
        return Ok(Some(source));
    }
    if let Some(source) = &volume.secret {
        let mode = source.default_mode;
        let files = match materials.secrets.get(&source.secret_name) {
            Some(secret) => {
                project(&secret.values, &source.items, mode, source.optional, budget, || {
                    format!("references non-existent secret key: {}", source.secret_name)
                })?
            }
            None if source.optional == Some(true) => Vec::new(),
            None => return Err(missing_secret(volume, &source.secret_name)),
        };
        let source = dir.private_volume(name);
        write_files(&source, &files)?;
        return Ok(Some(source));
    }
    if let Some(source) = &volume.projected {
        let mut files = Vec::new();
        for projection in &source.sources {
            files.extend(projected(
                pod,
                materials,
                volume,
                projection,
                source.default_mode,
                budget,
            )?);
        }
        let source = dir.private_volume(name);
        write_files(&source, &files)?;
        return Ok(Some(source));
    }
    if let Some(source) = &volume.downward_api {
        let files = downward(pod, &source.items, source.default_mode, budget)?;
        let source = dir.volume(name);
        write_files(&source, &files)?;
        return Ok(Some(source));
    }
    Ok(None)
}

/// A file of a volume whose content comes from a ConfigMap, a Secret or the Pod.
struct VolumeFile {
    path: String,
    contents: Vec<u8>,
    mode: u32,
}

impl VolumeFile {
    /// Copies the contents if the budget allows it.
    fn new(path: &str, contents: &[u8], mode: u32, budget: &Budget) -> Result<Self, BuildError> {
        charge_path(budget, path)?;
        charge_files(budget, contents.len())?;
        Ok(VolumeFile { path: path.to_owned(), contents: contents.to_vec(), mode })
    }
}

/// Charges the file and the directories that the agent may create for a path.
pub(super) fn charge_path(budget: &Budget, path: &str) -> Result<(), PodRefusal> {
    charge_files(budget, INODE_BYTES * Path::new(path).iter().count())
}

/// Charges the size in bytes of files that the agent creates for a task.
pub(super) fn charge_files(budget: &Budget, bytes: usize) -> Result<(), PodRefusal> {
    budget.charge_size(bytes).map_err(|_| PodRefusal {
        reason: "CreateContainerConfigError",
        message: format!(
            "the files for the task's ConfigMaps, Secrets, Pod fields, mounts and credentials exceed \
             the size limit of {} MiB: use fewer directories and copies of large values, or use \
             a workspace",
            MAX_SIZE >> 20
        ),
    })
}

fn project(
    values: &BTreeMap<String, Vec<u8>>,
    items: &[KeyToPath],
    default_mode: Option<i32>,
    optional: Option<bool>,
    budget: &Budget,
    missing_key: impl Fn() -> String,
) -> Result<Vec<VolumeFile>, BuildError> {
    let mode = |own: Option<i32>| own.or(default_mode).unwrap_or(0o644) as u32 & 0o777;
    if items.is_empty() {
        let file = |(key, contents): (&String, &Vec<u8>)| {
            VolumeFile::new(key, contents, mode(None), budget)
        };
        return values.iter().map(file).collect();
    }
    let mut files = Vec::new();
    for item in items {
        match values.get(&item.key) {
            Some(contents) => {
                files.push(VolumeFile::new(&item.path, contents, mode(item.mode), budget)?);
            }
            None if optional == Some(true) => {}
            None => {
                return Err(BuildError::Refused(PodRefusal {
                    reason: "CreateContainerConfigError",
                    message: format!("{} ({})", missing_key(), item.key),
                }));
            }
        }
    }
    Ok(files)
}

fn projected(
    pod: &Pod,
    materials: &Materials,
    volume: &Volume,
    projection: &VolumeProjection,
    mode: Option<i32>,
    budget: &Budget,
) -> Result<Vec<VolumeFile>, BuildError> {
    if let Some(source) = &projection.secret {
        return match materials.secrets.get(&source.name) {
            Some(secret) => {
                project(&secret.values, &source.items, mode, source.optional, budget, || {
                    format!("references non-existent secret key: {}", source.name)
                })
            }
            None if source.optional == Some(true) => Ok(Vec::new()),
            None => Err(missing_secret(volume, &source.name)),
        };
    }
    if let Some(source) = &projection.config_map {
        return match materials.config_maps.get(&source.name) {
            Some(map) => {
                project(&map.files(), &source.items, mode, source.optional, budget, || {
                    format!("configmap references non-existent config key: {}", source.name)
                })
            }
            None if source.optional == Some(true) => Ok(Vec::new()),
            None => Err(missing(volume, &format!("configmap \"{}\" not found", source.name))),
        };
    }
    if let Some(source) = &projection.downward_api {
        return downward(pod, &source.items, mode, budget);
    }
    // The file stays empty until the agent has received a token from the cluster.
    if let Some(token) = &projection.service_account_token {
        let empty = [(token.path.clone(), Vec::new())].into();
        return project(&empty, &[], mode, None, budget, String::new);
    }
    Err(BuildError::Refused(PodRefusal {
        reason: "CreateContainerConfigError",
        message: format!(
            "volume \"{}\" projects a certificate, which only a Kubernetes cluster can provide",
            volume.name
        ),
    }))
}

fn downward(
    pod: &Pod,
    items: &serde_json::Value,
    default_mode: Option<i32>,
    budget: &Budget,
) -> Result<Vec<VolumeFile>, BuildError> {
    let mut files = Vec::new();
    for item in items.as_array().into_iter().flatten() {
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        let of_container = &item["resourceFieldRef"];
        let contents = if of_container.is_object() {
            let container = text(&of_container["containerName"]);
            let resource = text(&of_container["resource"]);
            container_resource_field(pod, &container, &resource, &of_container["divisor"])
        } else {
            pod_field(pod, &text(&item["fieldRef"]["fieldPath"]))
        };
        let own_mode = item["mode"].as_i64().and_then(|mode| u32::try_from(mode).ok());
        let mode = own_mode.unwrap_or(default_mode.unwrap_or(0o644) as u32) & 0o777;
        files.push(VolumeFile::new(&text(&item["path"]), contents?.as_bytes(), mode, budget)?);
    }
    Ok(files)
}

/// Creates a file for each value of a ConfigMap or Secret. The key is the name of the file.
pub fn write_values(
    root: &Path,
    values: &BTreeMap<String, Vec<u8>>,
    budget: &Budget,
) -> Result<(), BuildError> {
    let files = project(values, &[], None, None, budget, String::new)?;
    write_files(root, &files)
}

fn write_files(root: &Path, files: &[VolumeFile]) -> Result<(), BuildError> {
    make_dir(root, 0o755)?;
    for file in files {
        let path = file_in_volume(root, &file.path)?;
        let (directory, name) = ConfinedDir::containing(&path)?;
        directory.write(name, &file.contents, file.mode)?;
    }
    Ok(())
}

/// Returns the location of a file in the volume at `root`, and creates its parent directories.
pub(super) fn file_in_volume(root: &Path, path: &str) -> Result<PathBuf, BuildError> {
    let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
    let parent = ConfinedDir::open(root)?.find_or_create_shared(parent);
    let parent = parent.map_err(|error| path_error(path, error))?;
    Ok(root.join(parent.path).join(safe_name(name)?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn downward_api_returns_pod_and_container_fields() {
        let limits = json!({"cpu": "1500m", "memory": "64Mi"});
        let step = json!({"name": "s", "computeResources": {"limits": limits}});
        let pod = serde_json::from_value(json!({"name": "p", "steps": [step]})).unwrap();
        let item = |path: &str, container: &str, resource: &str, divisor: &str| {
            json!({"path": path, "mode": 256, "resourceFieldRef":
                {"containerName": container, "resource": resource, "divisor": divisor}})
        };
        let items = json!([
            {"path": "name", "fieldRef": {"fieldPath": "metadata.name"}},
            item("cpu", "step-s", "limits.cpu", "1m"),
            item("memory", "step-s", "limits.memory", "1Mi"),
        ]);
        let files = downward(&pod, &items, None, &Budget::new()).unwrap();
        let files: Vec<(&str, &[u8], u32)> =
            files.iter().map(|file| (&*file.path, &*file.contents, file.mode)).collect();
        assert_eq!(
            files,
            [("name", &b"p"[..], 0o644), ("cpu", b"1500", 0o400), ("memory", b"64", 0o400)]
        );
        let error =
            downward(&pod, &json!([item("x", "step-t", "limits.cpu", "1")]), None, &Budget::new())
                .err();
        assert!(error.unwrap().to_string().contains("container step-t not found"));
    }
}
