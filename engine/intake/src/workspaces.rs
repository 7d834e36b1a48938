//! Parses the sources of workspaces, for example `emptyDir` or `claim:NAME`.
//!
//! A local directory is represented by a volume with the CSI driver `directory.tenon.dev`. This is
//! valid for Tekton's API, and agents know how to mount it. A directory that was uploaded to a
//! cluster is represented by a claim whose content comes from a snapshot.

use std::path::Path;

use tenon_engine::command::RunObject;
use tenon_tekton::k8s::{
    ConfigMapVolumeSource, CsiVolumeSource, EmptyDirVolumeSource, PersistentVolumeClaim,
    PersistentVolumeClaimSpec, PersistentVolumeClaimVolumeSource, Quantity, ResourceRequirements,
    SecretVolumeSource,
};
use tenon_tekton::load::Bundle;
use tenon_tekton::names::is_subdomain;
use tenon_tekton::pod::DIRECTORY_DRIVER;
use tenon_tekton::snapshots::directory_claim;
use tenon_tekton::v1::WorkspaceBinding;

use super::error::{Error, Result};
use super::{RequestOrigin, RunRequest};
use crate::codes;

/// Maximum number of workspaces in one request. Each name is searched in the whole run.
const MAX_WORKSPACES: usize = 1_000;
const EMPTY_DIR: &str = "emptyDir";
pub(super) const CONFIG_MAP: &str = "configmap:";
pub(super) const SECRET: &str = "secret:";
/// The prefix of a workspace source that names an existing PersistentVolumeClaim, as in
/// `claim:data`.
const CLAIM: &str = "claim:";
/// The workspace source that requests a new PersistentVolumeClaim. The claim lives until the run
/// ends.
const NEW_CLAIM: &str = "claim";
/// The size of a new PersistentVolumeClaim. Kubernetes requires one.
const NEW_CLAIM_SIZE: &str = "1Gi";
/// The suffix of a workspace source that requests a copy of the directory, so that steps cannot
/// modify the original.
const COPY_SUFFIX: &str = ":copy";
/// The name of the volume attribute that makes steps use a copy of a directory instead of the
/// original.
pub const COPIED: &str = "copy";
/// The prefix of a workspace source that refers to a directory uploaded to the cluster. It is
/// followed by the snapshot ID.
const SNAPSHOT: &str = "snapshot:";

/// Returns the workspace source string for a directory that was uploaded to the cluster as
/// `snapshot`.
pub fn sent(snapshot: &str) -> String {
    format!("{SNAPSHOT}{snapshot}")
}

/// Adds the workspaces of the request to a run. They replace workspaces with the same name.
pub(super) fn apply(
    request: &RunRequest,
    bundle: &Bundle,
    workspaces: &mut Vec<WorkspaceBinding>,
) -> Result<()> {
    if request.workspaces.len() > MAX_WORKSPACES {
        let message = format!("the request exceeds the limit of {MAX_WORKSPACES} workspaces");
        return Err(Error::request("workspaces", codes::INVALID_WORKSPACE, message));
    }
    if request.front == RequestOrigin::CommandLine {
        check_directories_in_files(request, workspaces)?;
    }
    for (name, source) in &request.workspaces {
        let binding = parse(request.front, name, source, bundle)?;
        match workspaces.iter_mut().find(|existing| existing.name == binding.name) {
            Some(existing) => *existing = binding,
            None => workspaces.push(binding),
        }
    }
    if request.front == RequestOrigin::Api {
        check_no_directories(workspaces)?;
    }
    Ok(())
}

/// Rebinds a run's workspaces to different directories or PersistentVolumeClaims for a rerun.
pub fn rebind(
    front: RequestOrigin,
    changes: &[(String, String)],
    run: &mut RunObject,
) -> Result<()> {
    let workspaces = match run {
        RunObject::PipelineRun(run) => &mut run.spec.workspaces,
        RunObject::TaskRun(run) => &mut run.spec.workspaces,
    };
    for (name, source) in changes {
        let binding = parse(front, name, source, &Bundle::default())?;
        let names: Vec<_> = workspaces.iter().map(|existing| existing.name.clone()).collect();
        let existing =
            workspaces.iter_mut().find(|existing| existing.name == *name).ok_or_else(|| {
                let message =
                    format!("{}: the run has no such workspace", front.workspace(name, source));
                Error::request("workspaces", codes::INVALID_WORKSPACE, message)
                    .hint(format!("available workspaces: {}", names.join(", ")))
            })?;
        *existing = binding;
    }
    Ok(())
}

/// Makes the steps of a run use copies of the directories in its workspaces. On a Kubernetes
/// cluster, steps cannot access the original directories.
pub fn copy_directories(run: &mut RunObject) {
    let bindings = match run {
        RunObject::PipelineRun(run) => &mut run.spec.workspaces,
        RunObject::TaskRun(run) => &mut run.spec.workspaces,
    };
    let directories = bindings.iter_mut().filter_map(|binding| binding.csi.as_mut());
    for csi in directories.filter(|csi| csi.driver == DIRECTORY_DRIVER) {
        csi.volume_attributes.insert(COPIED.to_owned(), "true".to_owned());
    }
}

/// Returns the paths of the local directories that a run uses as workspaces.
pub fn local_directories(run: &RunObject) -> Vec<String> {
    let bindings = match run {
        RunObject::PipelineRun(run) => &run.spec.workspaces,
        RunObject::TaskRun(run) => &run.spec.workspaces,
    };
    let directories = bindings.iter().filter_map(directory_of);
    directories.filter_map(|csi| csi.volume_attributes.get("path").cloned()).collect()
}

/// Returns the volume of a workspace if it is a local directory, or can become one when the
/// variables in the name of its driver are replaced.
fn directory_of(binding: &WorkspaceBinding) -> Option<&CsiVolumeSource> {
    binding.csi.as_ref().filter(|csi| {
        csi.driver == DIRECTORY_DRIVER
            || csi.driver.contains("$(") && csi.volume_attributes.contains_key("path")
    })
}

/// Rejects local directories that the files of a run select. Only the user may choose them, because
/// the files can come from a cloned repository.
fn check_directories_in_files(request: &RunRequest, workspaces: &[WorkspaceBinding]) -> Result<()> {
    for binding in workspaces {
        let Some(csi) = directory_of(binding) else { continue };
        let path = csi.volume_attributes.get("path");
        let is_inherited = path.is_some_and(|path| request.inherited_directories.contains(path));
        let is_replaced = request.workspaces.iter().any(|(name, _)| *name == binding.name);
        if !is_inherited && !is_replaced {
            let message =
                format!("workspace {:?}: a file cannot select a local directory", binding.name);
            return Err(Error::request("workspaces", codes::INVALID_WORKSPACE, message)
                .hint("bind the directory with -w NAME=DIR"));
        }
    }
    Ok(())
}

/// Rejects workspaces that are bound to a local directory. Such bindings would let anyone who can
/// submit runs read the agents' disks.
fn check_no_directories(workspaces: &[WorkspaceBinding]) -> Result<()> {
    match workspaces.iter().find(|binding| directory_of(binding).is_some()) {
        Some(binding) => Err(directory_error(RequestOrigin::Api, &binding.name, "")),
        None => Ok(()),
    }
}

/// Returns whether a workspace source is a directory path, rather than a special value such as
/// `emptyDir`.
pub fn is_directory(source: &str) -> bool {
    source != EMPTY_DIR
        && !source.starts_with(CONFIG_MAP)
        && !source.starts_with(SECRET)
        && claim(source).is_none()
        && source != NEW_CLAIM
}

/// Creates the template for a PersistentVolumeClaim with an empty directory that all tasks of a run
/// share.
fn new_claim() -> PersistentVolumeClaim {
    PersistentVolumeClaim {
        spec: PersistentVolumeClaimSpec {
            access_modes: vec!["ReadWriteOnce".to_owned()],
            resources: ResourceRequirements {
                requests: [("storage".to_owned(), Quantity(NEW_CLAIM_SIZE.to_owned()))].into(),
                ..ResourceRequirements::default()
            },
            ..PersistentVolumeClaimSpec::default()
        },
        ..PersistentVolumeClaim::default()
    }
}

/// Extracts the claim name from a workspace source of the form `claim:NAME`. Returns `None` for
/// other sources.
pub fn claim(source: &str) -> Option<&str> {
    source.strip_prefix(CLAIM)
}

/// Parses a workspace source into a directory path and whether steps use a copy of it. The suffix
/// `:copy` requests a copy. Names on the disk never change this, because a clone can choose them.
pub fn directory(source: &str) -> (&str, bool) {
    match source.strip_suffix(COPY_SUFFIX) {
        Some(path) if !path.is_empty() => (path, true),
        _ => (source, false),
    }
}

fn directory_error(front: RequestOrigin, name: &str, source: &str) -> Error {
    let message = format!(
        "{}: runs of a cluster cannot use a local directory",
        front.workspace(name, source)
    );
    Error::request("workspaces", codes::INVALID_WORKSPACE, message)
        .hint(
            "use emptyDir, claim, claim:NAME, configmap:NAME, secret:NAME or a volumeClaimTemplate; to upload a directory, use \
             `tenon run --server URL -w NAME=DIR`",
        )
}

fn parse(
    front: RequestOrigin,
    name: &str,
    source: &str,
    bundle: &Bundle,
) -> Result<WorkspaceBinding> {
    let option = front.workspace(name, source);
    let workspace_error = |message: String| {
        Error::request("workspaces", codes::INVALID_WORKSPACE, format!("{option}: {message}"))
    };
    if name.is_empty() || source.is_empty() {
        return Err(workspace_error("a workspace needs a name and a source".to_owned()));
    }
    let mut binding = WorkspaceBinding { name: name.to_owned(), ..WorkspaceBinding::default() };
    let check_exists = |kind: &str, object: &str| match bundle.find(kind, object) {
        Some(_) => Ok(object.to_owned()),
        None => Err(workspace_error(format!("no {kind} \"{object}\" in the files"))),
    };
    if source == EMPTY_DIR {
        binding.empty_dir = Some(EmptyDirVolumeSource::default());
    } else if let Some(object) = source.strip_prefix(CONFIG_MAP) {
        binding.config_map = Some(ConfigMapVolumeSource {
            name: check_exists("ConfigMap", object)?,
            ..ConfigMapVolumeSource::default()
        });
    } else if let Some(object) = source.strip_prefix(SECRET) {
        binding.secret = Some(SecretVolumeSource {
            secret_name: check_exists("Secret", object)?,
            ..SecretVolumeSource::default()
        });
    } else if source == NEW_CLAIM {
        binding.volume_claim_template = Some(new_claim());
    } else if let Some(name) = claim(source) {
        if !is_subdomain(name) {
            return Err(workspace_error(format!("{name:?} is not a valid name for a claim")));
        }
        binding.persistent_volume_claim = Some(PersistentVolumeClaimVolumeSource {
            claim_name: name.to_owned(),
            ..PersistentVolumeClaimVolumeSource::default()
        });
    } else if front == RequestOrigin::Api
        && let Some(snapshot) = source.strip_prefix(SNAPSHOT)
    {
        binding.volume_claim_template = Some(directory_claim(snapshot));
    } else if front == RequestOrigin::Api {
        return Err(directory_error(front, name, source));
    } else {
        // The copy of a directory is stored under the name of its workspace.
        if Path::new(name).file_name() != Some(name.as_ref()) {
            return Err(workspace_error(format!("{name:?} is not a valid name for a workspace")));
        }
        let (source, is_copied) = directory(source);
        let path = Path::new(source)
            .canonicalize()
            .map_err(|error| workspace_error(format!("cannot use {source}: {error}")))?;
        if !path.is_dir() {
            return Err(workspace_error(format!("{source} is not a directory")));
        }
        let Some(path) = path.to_str() else {
            return Err(workspace_error("the path is not valid UTF-8".to_owned()));
        };
        binding.csi = Some(CsiVolumeSource {
            driver: DIRECTORY_DRIVER.to_owned(),
            volume_attributes: [("path", path)]
                .into_iter()
                .chain(is_copied.then_some((COPIED, "true")))
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            ..CsiVolumeSource::default()
        });
    }
    Ok(binding)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_sources_are_parsed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().canonicalize().unwrap();
        let path = path.to_str().unwrap();
        let bundle = Bundle::default();
        let parse =
            |name: &str, source: &str| parse(RequestOrigin::CommandLine, name, source, &bundle);
        assert_eq!(parse("src", path).unwrap().csi.unwrap().volume_attributes["path"], path);
        let copied = parse("src", &format!("{path}:copy")).unwrap().csi.unwrap().volume_attributes;
        assert_eq!((copied["path"].as_str(), copied[COPIED].as_str()), (path, "true"));
        let strange = format!("{path}/x:copy");
        std::fs::create_dir(&strange).unwrap();
        let itself = parse("src", &format!("{strange}/")).unwrap().csi.unwrap().volume_attributes;
        assert_eq!((itself["path"].as_str(), itself.len()), (strange.as_str(), 1));
        assert!(parse("scratch", "emptyDir").unwrap().empty_dir.is_some());
        let claim = parse("cache", "claim:maven").unwrap().persistent_volume_claim.unwrap();
        assert_eq!(claim.claim_name, "maven");
        let claim = parse("source", "claim").unwrap().volume_claim_template.unwrap();
        assert_eq!(claim.spec.access_modes, ["ReadWriteOnce"]);
        for (name, source) in [
            ("src", ""),
            ("", "x"),
            ("src", "/no/such/dir"),
            ("c", "configmap:none"),
            ("s", "secret:none"),
            ("c", "claim:"),
            ("c", "claim:../other"),
        ] {
            assert_eq!(parse(name, source).unwrap_err().code(), "invalid/workspace", "{source}");
        }
    }

    #[test]
    fn an_uploaded_directory_becomes_a_claim() {
        let parse = |front| parse(front, "src", &sent("abc"), &Bundle::default());
        let claim = parse(RequestOrigin::Api).unwrap().volume_claim_template.unwrap();
        assert_eq!(tenon_tekton::snapshots::snapshot_of(&claim), Some("abc"));
        // For `tenon run`, this would be a directory with an unusual name.
        assert!(parse(RequestOrigin::CommandLine).is_err());
        assert!(is_directory(".") && is_directory("./emptyDir"));
        let others = ["emptyDir", "configmap:a", "secret:a", "claim:a", "claim"];
        assert!(!others.into_iter().any(is_directory));
    }

    #[test]
    fn requests_to_a_cluster_cannot_use_directories() {
        let error = parse(RequestOrigin::Api, "src", "/tmp", &Bundle::default()).unwrap_err();
        assert!(error.to_string().contains("workspace src: runs of a cluster"), "{error}");
        let mut binding = WorkspaceBinding { name: "src".to_owned(), ..Default::default() };
        binding.csi =
            Some(CsiVolumeSource { driver: DIRECTORY_DRIVER.to_owned(), ..Default::default() });
        assert!(check_no_directories(&[binding]).is_err());
    }
}
