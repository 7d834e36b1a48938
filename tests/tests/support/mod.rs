//! Helpers that several tests share.

pub mod secured;
pub mod tls;

/// A shell script that starts sshd with its arguments. sshd needs the directory `/run/sshd`, which
/// only its system service creates, so the script gives it a private `/run`. Requires root.
pub const START_SSHD: &str = r#"exec unshare --mount sh -ec '
    mount -t tmpfs -o mode=755 run /run; mkdir /run/sshd; exec /usr/sbin/sshd "$@"' sshd "$@""#;
