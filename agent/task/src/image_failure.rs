//! Decides for all backends whether an unavailable image is the fault of the task.
//!
//! A wrong name or tag, and missing credentials, fail the task. Problems of the registry, the
//! network or the machine are failures of the infrastructure.

use tenon_images::ErrorKind;

use crate::codes;
use crate::failure::Failure;
use crate::image_check::ImageUnavailable;
use crate::image_map::full_name;
use crate::pod::ContainerPlan;
use crate::runner::images::pull_refusal;
use crate::running_attempt::Attempt;

/// Parts of the messages with which resolvers say that a host does not exist.
const UNKNOWN_HOST_SIGNS: &[&str] =
    &["no such host", "name or service not known", "name does not resolve"];
/// Parts of the messages of Docker and Podman, with their causes. The first match counts.
const ENGINE_SIGNS: &[(PullCause, &[&str])] = &[
    (PullCause::DiskFull, &["no space left on device", "disk quota exceeded"]),
    (
        PullCause::Store,
        &[
            "input/output error",
            "read-only file system",
            "structure needs cleaning",
            "no such file or directory",
            "layer does not exist",
            "layer not known",
            "parent snapshot",
        ],
    ),
    (
        PullCause::Temporary,
        &[
            "timeout",
            "timed out",
            "deadline exceeded",
            "temporary failure",
            "connection reset",
            "unexpected eof",
            "too many requests",
            "toomanyrequests",
            "service unavailable",
        ],
    ),
    // These messages can also contain a sign of the next group.
    (
        PullCause::Other,
        &[
            "dial tcp",
            "x509:",
            "permission denied",
            "content digest",
            "content descriptor",
            "proxy authentication",
            "failed to do request",
            "pinging container registry",
            "http 403 response body",
            "http 451 response body",
        ],
    ),
    (
        PullCause::Image,
        &[
            "not found",
            "manifest unknown",
            "name unknown",
            "repository name",
            "denied",
            "unauthorized",
            "forbidden",
            "authentication required",
            "authorization failed",
            "no basic auth credentials",
            "invalid username",
            "incorrect username",
            "invalid reference",
            "invalid tag",
            "invalid checksum digest",
            "short-name",
            "no matching manifest",
            "no match for platform",
            "no image found in",
            "cannot be used on this platform",
            "unsupported media type",
            "unsupported manifest",
            "unsupported image-specific operation",
            "max depth exceeded",
        ],
    ),
];

/// The reason why a pull has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullCause {
    /// The task names an image that does not exist, that it may not use, or that cannot run.
    Image,
    /// The registry is overloaded or has timed out, so that an immediate retry can succeed.
    Temporary,
    /// The registry has refused access, and a credential helper of the machine has failed.
    CredentialHelper,
    /// The disk with the images is full.
    DiskFull,
    /// The machine's image store is broken.
    Store,
    /// Any other problem, such as a registry that is unreachable or has an unknown certificate.
    Other,
}

impl PullCause {
    /// Returns the cause of an error from Tenon's image store.
    pub fn of_store_error(reference: &str, error: &tenon_images::Error) -> PullCause {
        match error.kind {
            ErrorKind::InvalidName
            | ErrorKind::NotFound
            | ErrorKind::NotPresent
            | ErrorKind::Denied
            | ErrorKind::Platform
            | ErrorKind::Invalid
            | ErrorKind::TooLarge => PullCause::Image,
            ErrorKind::Unavailable if has_wrong_host(reference, &error.message) => PullCause::Image,
            ErrorKind::Unavailable | ErrorKind::Blocked => PullCause::Other,
            ErrorKind::DiskFull => PullCause::DiskFull,
            ErrorKind::InUse
            | ErrorKind::UserNamespace
            | ErrorKind::Settings
            | ErrorKind::Store => PullCause::Store,
        }
    }

    /// Returns the cause of an error from Docker or Podman, which report only a text.
    pub fn of_engine_message(reference: &str, message: &str) -> PullCause {
        if has_wrong_host(reference, message) {
            return PullCause::Image;
        }
        let text = without_names(reference, message);
        // A proxy's refusal of a tunnel follows the quoted URL. Docker Hub itself refuses with 401.
        if message.contains("\": Forbidden")
            || text.contains("403 forbidden") && full_name(reference).starts_with("docker.io/")
        {
            return PullCause::Other;
        }
        let words = text.split([' ', ':', ',', '(', ')']).filter(|word| word.len() == 3);
        let by_status =
            words.filter_map(|word| word.parse().ok()).find_map(|status| match status {
                408 | 429 | 500..=599_u16 => Some(PullCause::Temporary),
                401..=404 | 410 | 412 | 451 => Some(PullCause::Image),
                _ => None,
            });
        let is_found = |signs: &[&str]| signs.iter().any(|sign| text.contains(sign));
        let by_sign =
            ENGINE_SIGNS.iter().find(|(_, signs)| is_found(signs)).map(|(cause, _)| *cause);
        match by_sign {
            None | Some(PullCause::Image) => by_status.or(by_sign).unwrap_or(PullCause::Other),
            Some(cause) => cause,
        }
    }

    /// Returns whether the pull has not shown which image the registry has, although the task and
    /// the machine's image store are in order.
    pub fn is_inconclusive(self) -> bool {
        matches!(self, PullCause::Temporary | PullCause::CredentialHelper | PullCause::Other)
    }

    /// Returns the code of the infrastructure failure, or `None` if the task is at fault.
    fn infra_code(self) -> Option<&'static str> {
        match self {
            PullCause::Image => None,
            PullCause::Temporary | PullCause::CredentialHelper | PullCause::Other => {
                Some(codes::INFRA_IMAGE_PULL)
            }
            PullCause::DiskFull => Some(codes::INFRA_DISK_FULL),
            PullCause::Store => Some(codes::INFRA_IMAGE_STORE),
        }
    }
}

/// Returns whether an image name has a registry that does not exist. An unknown proxy, mirror or
/// server of Docker Hub does not count, because the task has not chosen its name.
fn has_wrong_host(reference: &str, message: &str) -> bool {
    let (name, message) = (full_name(reference).to_lowercase(), message.to_lowercase());
    let host = name.split(['/', ':']).next().unwrap_or_default();
    let is_about_host = |part: &str| {
        let texts =
            [format!("lookup {host} "), format!("lookup {host}:"), format!("reach {host}:")];
        texts.iter().any(|text| part.contains(text)) && !part.contains("through the proxy")
    };
    let is_unknown = |part: &str| UNKNOWN_HOST_SIGNS.iter().any(|sign| part.contains(sign));
    // The domain `invalid` is reserved for hosts that do not exist, so it needs no name server.
    host.rsplit('.').next() == Some("invalid")
        || message.split(';').any(|part| is_about_host(part) && is_unknown(part))
}

/// Returns a message in lower case, without the words that contain the image's name. Otherwise, an
/// image such as `tools/timeout` would look like an error.
fn without_names(reference: &str, message: &str) -> String {
    let (reference, message) = (reference.to_lowercase(), message.to_lowercase());
    let last_part = reference.split('@').next().and_then(|name| name.rsplit('/').next());
    let mut parts = last_part.unwrap_or_default().split(':');
    let (repository, tag) = (parts.next().unwrap_or_default(), parts.next());
    let is_name = |word: &str| {
        let word = word.trim_matches(['"', ',', ':']);
        Some(word) == tag || word.split(['/', ':', '@']).any(|part| part == repository)
    };
    message.split_whitespace().filter(|word| !is_name(word)).collect::<Vec<_>>().join(" ")
}

/// The reason why an image is not available for a container.
#[derive(Debug)]
pub enum ImageError {
    /// The image is not on this machine, and cannot be pulled.
    Pull {
        cause: PullCause,
        /// The error message, as the kubelet would write it.
        message: String,
    },
    /// The backend has failed for a reason that is unrelated to the image.
    Backend(Failure),
}

impl ImageError {
    /// Returns the error for an image that the task cannot use.
    pub fn refused(message: String) -> ImageError {
        ImageError::Pull { cause: PullCause::Image, message }
    }

    /// Converts an error of Tenon's image store about the image `reference`.
    pub fn from_store(reference: &str, error: &tenon_images::Error) -> ImageError {
        let cause = PullCause::of_store_error(reference, error);
        ImageError::Pull { cause, message: describe_store_error(error) }
    }

    /// Returns the failure of an attempt in which `container` needs the image.
    pub fn into_failure(self, attempt: &Attempt<'_>, container: &ContainerPlan) -> Failure {
        let (cause, message) = match self {
            ImageError::Pull { cause, message } => (cause, message),
            ImageError::Backend(failure) => return failure,
        };
        let Some(reason) = cause.infra_code() else {
            return pull_refusal(attempt, container, &message);
        };
        let kind = if container.is_sidecar() { "sidecar" } else { "step" };
        let (name, image) = (&container.name, &container.image);
        let why = message.strip_prefix(&format!("failed to pull image {image:?}: "));
        let why = why.unwrap_or(&message);
        let message = format!("{kind} {name} failed to pull the image {image:?}: {why}");
        Failure::Infra { reason, message }
    }

    /// Returns the result of a pull that belongs to no attempt. A failure of this machine is no
    /// error here, because the first attempt reports it.
    pub fn into_availability(self) -> Result<(), ImageUnavailable> {
        match self {
            ImageError::Pull { cause: PullCause::DiskFull | PullCause::Store, .. }
            | ImageError::Backend(_) => Ok(()),
            ImageError::Pull { cause: PullCause::Image | PullCause::CredentialHelper, .. } => {
                Err(ImageUnavailable::Refused)
            }
            ImageError::Pull { cause: PullCause::Temporary | PullCause::Other, message } => {
                Err(ImageUnavailable::Unreachable(message))
            }
        }
    }
}

/// Returns the message of an error from the image store, followed by its suggestion.
pub fn describe_store_error(error: &tenon_images::Error) -> String {
    match &error.help {
        Some(help) => format!("{}; {help}", error.message),
        None => error.message.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILED: Option<&str> = None;
    const PULL: Option<&str> = Some(codes::INFRA_IMAGE_PULL);
    const FULL: Option<&str> = Some(codes::INFRA_DISK_FULL);
    const STORE: Option<&str> = Some(codes::INFRA_IMAGE_STORE);
    const APP: &str = "r.test/app:1";

    #[test]
    fn with_docker_and_podman_only_a_wrong_image_fails_the_task() {
        for (expected, image, message) in [
            (FAILED, APP, "manifest for r.test/app:1 not found: manifest unknown"),
            (FAILED, APP, "failed to resolve reference \"r.test/app:1\": r.test/app:1: not found"),
            (FAILED, APP, "Head \"https://r.test/v2/app/manifests/1\": no basic auth credentials"),
            (FAILED, APP, "unexpected status from HEAD request: 401 Unauthorized"),
            (FAILED, APP, "error parsing HTTP 404 response body: invalid character '<'"),
            (FAILED, APP, "no matching manifest for linux/amd64 in the manifest list entries"),
            (FAILED, APP, "dial tcp: lookup r.test on 10.0.0.1:53: no such host"),
            (FAILED, "timeout", "pull access denied for timeout, repository does not exist"),
            (FAILED, "r.test/a:503", "reading manifest 503 in r.test/a: manifest unknown"),
            (FAILED, "a.invalid/b", "lookup a.invalid on 10.0.0.1:53: network is unreachable"),
            (PULL, APP, "lookup r.test on 10.0.0.1:53: server misbehaving"),
            (PULL, APP, "proxyconnect tcp: dial tcp: lookup proxy.test: no such host"),
            (PULL, "alpine", "dial tcp: lookup registry-1.docker.io: no such host"),
            (PULL, APP, "dial tcp 10.0.0.2:443: connect: connection refused"),
            (PULL, APP, "dial tcp 10.0.0.2:443: connect: permission denied"),
            (PULL, APP, "connection refused"),
            (PULL, APP, "Get \"https://r.test/v2/\": Proxy Authentication Required"),
            (PULL, APP, "Get \"https://r.test/v2/\": Forbidden"),
            (PULL, APP, "failed to do request: Head \"https://r.test/v2/app/x\": Forbidden"),
            (PULL, APP, "error parsing HTTP 403 response body: invalid character '<'"),
            (PULL, "alpine", "unexpected status from HEAD request: 403 Forbidden"),
            (FAILED, APP, "unexpected status from GET request: 403 Forbidden"),
            (PULL, APP, "could not fetch content descriptor sha256:0a from remote: not found"),
            (PULL, APP, "net/http: TLS handshake timeout"),
            (PULL, APP, "x509: certificate signed by unknown authority"),
            (PULL, APP, "toomanyrequests: You have reached your pull rate limit"),
            (PULL, APP, "received unexpected HTTP status: 502 upstream not found"),
            (PULL, "r.test/denied:1", "Get \"https://r.test/v2/denied/manifests/1\": EOF"),
            (PULL, APP, "a message of a future release"),
            (FULL, APP, "write /var/lib/docker/tmp/blob: no space left on device"),
            (STORE, APP, "failed to register layer: mkdir /var/lib/docker/x: input/output error"),
            (STORE, APP, "parent snapshot sha256:0a does not exist: not found"),
        ] {
            let cause = PullCause::of_engine_message(image, message);
            assert_eq!(cause.infra_code(), expected, "{message}");
        }
    }

    #[test]
    fn with_own_containers_only_a_wrong_image_fails_the_task() {
        let unknown = |host: &str| format!("cannot reach {host}: Name or service not known");
        for (expected, image, kind, message) in [
            (FAILED, APP, ErrorKind::NotFound, String::new()),
            (FAILED, APP, ErrorKind::Denied, String::new()),
            (FAILED, APP, ErrorKind::Platform, String::new()),
            (FAILED, APP, ErrorKind::Unavailable, unknown("r.test")),
            (FAILED, "a.invalid/b", ErrorKind::Unavailable, String::new()),
            (PULL, "alpine", ErrorKind::Unavailable, unknown("registry-1.docker.io")),
            (PULL, APP, ErrorKind::Unavailable, "r.test responded with the status 503".to_owned()),
            (PULL, APP, ErrorKind::Unavailable, unknown("r.test") + " (through the proxy p.test)"),
            (PULL, APP, ErrorKind::Blocked, String::new()),
            (FULL, APP, ErrorKind::DiskFull, String::new()),
            (STORE, APP, ErrorKind::Store, String::new()),
        ] {
            let error = tenon_images::Error { kind, message, help: None };
            assert_eq!(
                PullCause::of_store_error(image, &error).infra_code(),
                expected,
                "{error:?}"
            );
        }
    }

    #[test]
    fn only_an_overloaded_or_slow_registry_is_asked_again_at_once() {
        for (message, is_temporary) in [
            ("net/http: TLS handshake timeout", true),
            ("received unexpected HTTP status: 504 Gateway", true),
            ("error parsing HTTP 429 response body", true),
            ("dial tcp 127.0.0.1:500: connect: connection refused", false),
        ] {
            let cause = PullCause::of_engine_message(APP, message);
            assert_eq!(cause == PullCause::Temporary, is_temporary, "{message}");
        }
    }
}
