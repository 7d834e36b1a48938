//! The errors for volumes and paths that a task cannot use.

use std::io;

use tenon_tekton::k8s::Volume;

use super::PodRefusal;
use super::build::BuildError;
use crate::directories::is_file_name;

/// Checks that `name` is safe to use as a file name, for example that it has no slash. Valid
/// Kubernetes names always pass.
pub(super) fn safe_name(name: &str) -> Result<&str, BuildError> {
    if !is_file_name(name) {
        return Err(BuildError::Refused(PodRefusal {
            reason: "CreateContainerConfigError",
            message: format!("\"{name}\" is not a valid name of a volume, claim or Secret"),
        }));
    }
    Ok(name)
}

pub(super) fn missing(volume: &Volume, message: &str) -> BuildError {
    mount_refusal(volume, message).into()
}

pub(super) fn missing_secret(volume: &Volume, name: &str) -> BuildError {
    let refusal = mount_refusal(volume, &format!("secret \"{name}\" not found"));
    BuildError::MissingSecret(name.to_owned(), refusal)
}

fn mount_refusal(volume: &Volume, message: &str) -> PodRefusal {
    PodRefusal {
        reason: "CreateContainerConfigError",
        message: format!("MountVolume.SetUp failed for volume \"{}\" : {message}", volume.name),
    }
}

/// Converts an I/O error on a Task-specified path to a `BuildError`. An invalid path is reported as
/// an error in the TaskRun; anything else is reported as a machine error.
pub fn path_error(path: &str, error: io::Error) -> BuildError {
    match error.kind() {
        io::ErrorKind::InvalidInput
        | io::ErrorKind::InvalidFilename
        | io::ErrorKind::NotADirectory
        | io::ErrorKind::NotFound => BuildError::Refused(PodRefusal {
            reason: "CreateContainerConfigError",
            message: format!("cannot use the path \"{path}\" in a volume: {error}"),
        }),
        _ => BuildError::Io(error),
    }
}
