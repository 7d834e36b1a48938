//! Converts errors of the Docker daemon to failures of an attempt.

use bollard::errors::Error;
use tenon_task::error::BackendError;
use tenon_task::failure::Failure;

use crate::codes;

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
            return Failure::docker_unavailable(error);
        }
        let text = error_message(error);
        if is_disk_full(&text) {
            return disk_full(&text);
        }
        match error {
            // The image was deleted after it was found. A new attempt pulls it again.
            _ if is_image_gone(&text) => Failure::Infra {
                reason: codes::INFRA_IMAGE_GONE,
                message: format!("{what}: {text}"),
            },
            Error::DockerResponseServerError { status_code, .. } if *status_code < 500 => {
                Failure::Refused {
                    reason: "CreateContainerConfigError".to_owned(),
                    message: format!("{what}: {text}"),
                }
            }
            // Errors of the OCI runtime, for example about a mount, have status 500, although the
            // TaskRun is at fault.
            _ if text.contains("OCI runtime") || text.contains("runc") => Failure::Refused {
                reason: "CreateContainerError".to_owned(),
                message: format!("{what}: {text}"),
            },
            _ => Failure::Infra {
                reason: codes::INFRA_DOCKER_ERROR,
                message: format!("{what}: {text}"),
            },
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
