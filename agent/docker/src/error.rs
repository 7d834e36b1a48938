//! Converts errors of the Docker daemon to failures of an attempt.

use bollard::errors::Error;
use tenon_task::error::BackendError;
use tenon_task::failure::Failure;

use crate::codes;

/// Parts of the errors that a task causes with its user, working directory, memory limit or image.
const TASK_ERRORS: [&str; 14] = [
    "unable to find user",
    "unable to find group",
    "no matching entries in",
    "unmapped uid",
    "unmapped gid",
    "chdir",
    "cannot mkdir",
    "not a directory",
    "workdir \"",
    "oom-killed",
    "unable to set memory limit",
    "invalid environment variable",
    "is inside /proc",
    "invalid reference format",
];
/// Parts of the OCI runtime's errors for a mount point or an ID that does not fit the image.
const TASK_RUNTIME_ERRORS: [&str; 8] = [
    "is a directory",
    "file exists",
    "file name too long",
    "too many levels of symbolic links",
    "read-only file system",
    "setgroups: invalid argument",
    "setuid: invalid argument",
    "setgid: invalid argument",
];
/// The parts of the machine about which the OCI runtime reports the same errors.
const MACHINE_PARTS: [&str; 4] = ["cgroup", "/proc/sys", "/run/docker", "/run/containerd"];
/// Parts of the errors with status 400 that are caused by the daemon's version or configuration.
const DAEMON_ERRORS: [&str; 6] =
    ["client version", "runtime name", "unknown runtime", "kernel", "log opt", "logger"];

/// The constructors of [`Failure`] for errors of Docker.
pub(crate) trait DockerFailure {
    /// Returns the failure of an attempt whose Docker daemon has become unavailable.
    fn docker_unavailable(detail: &dyn std::fmt::Display) -> Failure;

    /// Converts an error of the Docker daemon to the failure of an attempt. `what` describes the
    /// failed operation, such as "cannot create step-build".
    fn from_docker(what: &str, error: &Error) -> Failure;

    /// Converts an error of the file relay on a remote Docker host into a failure of the attempt.
    fn from_relay(error: BackendError) -> Failure;
}

impl DockerFailure for Failure {
    fn docker_unavailable(detail: &dyn std::fmt::Display) -> Failure {
        Failure::Infra {
            reason: codes::INFRA_DOCKER_GONE,
            message: format!(
                "the connection to the Docker daemon was lost ({detail}); the output so far is \
                 kept. Check that the daemon is running (`systemctl status docker`)"
            ),
        }
    }

    fn from_docker(what: &str, error: &Error) -> Failure {
        if is_unreachable(error) {
            return Failure::docker_unavailable(&root_cause(error));
        }
        let text = error_message(error);
        if is_disk_full(&text) {
            return disk_full(&text);
        }
        let (message, lowercase) = (format!("{what}: {text}"), text.to_lowercase());
        let mentions = |parts: &[&str]| parts.iter().any(|part| lowercase.contains(part));
        let is_of_runtime = mentions(&["oci runtime", "runc:", "runc create", "crun:"]);
        let is_invalid = http_status(error) == Some(400) && !is_of_runtime;
        // The status does not show who is at fault, so only known causes blame the task.
        let is_of_task = mentions(&TASK_ERRORS)
            || is_of_runtime && mentions(&TASK_RUNTIME_ERRORS) && !mentions(&MACHINE_PARTS)
            || is_invalid && !mentions(&DAEMON_ERRORS);
        if is_image_gone(&text) {
            // The image was deleted after it was found. A new attempt pulls it again.
            Failure::Infra { reason: codes::INFRA_IMAGE_GONE, message }
        } else if is_of_task {
            let is_config = http_status(error).is_some_and(|status| status < 500);
            let reason =
                if is_config { "CreateContainerConfigError" } else { "CreateContainerError" };
            Failure::Refused { reason: reason.to_owned(), message }
        } else if is_of_runtime {
            Failure::Infra { reason: codes::INFRA_CONTAINER_START, message }
        } else {
            Failure::Infra { reason: codes::INFRA_DOCKER_ERROR, message }
        }
    }

    fn from_relay(error: BackendError) -> Failure {
        if error.code == codes::DOCKER_PATH_REFUSED {
            let reason = "CreateContainerConfigError".to_owned();
            return Failure::Refused { reason, message: error.message };
        }
        Failure::Infra { reason: codes::INFRA_DOCKER_RELAY, message: error.message }
    }
}

/// Returns whether an error message means that an image no longer exists. Handles the wording of
/// both Docker and Podman. Errors about invalid image names do not count, although Docker uses the
/// same text for them.
fn is_image_gone(text: &str) -> bool {
    text.to_lowercase().contains("no such image") && !text.contains("invalid reference format")
}

fn disk_full(detail: &str) -> Failure {
    Failure::Infra {
        reason: codes::INFRA_DISK_FULL,
        message: format!(
            "the disk is full ({detail}); free some space, for example with `docker system prune`"
        ),
    }
}

/// Returns whether an error message of the Docker daemon says that the disk is full.
pub fn is_disk_full(text: &str) -> bool {
    text.contains("no space left on device")
}

/// Returns the original error message of the Docker daemon.
pub fn error_message(error: &Error) -> String {
    match error {
        Error::DockerResponseServerError { message, .. } => message.clone(),
        Error::DockerStreamError { error } => error.clone(),
        other => other.to_string(),
    }
}

/// Returns the message of the innermost cause of an error, which usually comes from the operating
/// system.
pub fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

/// Returns the HTTP status of the Docker daemon's response, or `None` if there was no response.
pub fn http_status(error: &Error) -> Option<u16> {
    match error {
        Error::DockerResponseServerError { status_code, .. } => Some(*status_code),
        _ => None,
    }
}

/// Returns whether an error means that the Docker daemon did not respond at all.
pub fn is_unreachable(error: &Error) -> bool {
    matches!(
        error,
        Error::IOError { .. }
            | Error::HyperResponseError { .. }
            | Error::HyperLegacyError { .. }
            | Error::SocketNotFoundError(_)
            | Error::RequestTimeoutError
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mistakes_of_the_task_are_refused() {
        for (status_code, message, is_refused) in [
            (400, "Minimum memory limit allowed is 6MB", true),
            (500, "unable to find user ci: no matching entries in passwd file", true),
            (400, "OCI runtime create failed: chdir to cwd (\"/a\"): permission denied", true),
            (400, "OCI runtime create failed: error mounting \"/a\": not a directory", true),
            (500, "workdir \"/a\" exists on container c, but is not a directory", true),
            (500, "OCI runtime create failed: container init was OOM-killed", true),
            (400, "OCI runtime create failed: exec: \"entrypoint\": permission denied", false),
            (500, "OCI runtime create failed: unable to apply cgroup configuration", false),
            (500, "OCI runtime create failed: error mounting \"proc\": not permitted", false),
            (500, "exec: \"runc\": executable file not found in $PATH", false),
            (
                400,
                "OCI runtime create failed: mkdir /sys/fs/cgroup/a: read-only file system",
                false,
            ),
            (400, "client version 1.41 is too old", false),
            (403, "authorization denied by plugin", false),
            (404, "No such container: step-a", false),
            (404, "network bridge not found", false),
            (409, "container is marked for removal and cannot be started", false),
            (409, "cannot join network of a non running container", false),
        ] {
            let error = Error::DockerResponseServerError { status_code, message: message.into() };
            let failure = Failure::from_docker("cannot start x", &error);
            assert_eq!(matches!(failure, Failure::Refused { .. }), is_refused, "{failure:?}");
        }
    }

    #[test]
    fn deleted_image_is_an_infrastructure_error() {
        // The messages of Docker and Podman.
        for message in ["No such image: x:1", "no such image: x:1: image not known"] {
            let error =
                Error::DockerResponseServerError { status_code: 404, message: message.to_owned() };
            let failure = Failure::from_docker("cannot create x", &error);
            assert!(
                matches!(failure, Failure::Infra { reason: "infra/image-gone", .. }),
                "{failure:?}"
            );
        }
        let message = "no such image: X Y: invalid reference format".to_owned();
        let error = Error::DockerResponseServerError { status_code: 400, message };
        let failure = Failure::from_docker("cannot create x", &error);
        assert!(matches!(failure, Failure::Refused { .. }), "{failure:?}");
    }
}
