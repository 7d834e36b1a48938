//! Recognises step failures that the user can fix by changing a setting of the machine.

/// Lower-case parts of the errors that common programs print if a server certificate is from an
/// unknown CA.
const UNKNOWN_CA_MESSAGES: [&str; 12] = [
    // OpenSSL, in curl, Git, Python, Ruby, Node.js and Cargo
    "certificate verify failed",
    "unable to get local issuer certificate",
    ": self-signed certificate",
    ": self signed certificate",
    "self_signed_cert",
    "unable to verify the first certificate",
    "ssl peer certificate or ssh remote key was not ok",
    // GnuTLS, in Git and apt
    "certificate verification failed",
    "certificate signer not trusted",
    // Go, Java and rustls
    "certificate signed by unknown authority",
    "pkix path building failed",
    "invalid peer certificate: unknownissuer",
];
const UNKNOWN_CA_HINT: &str = "the step does not trust a server's certificate; to add a private \
    CA, set SSL_CERT_FILE for `tenon run` or the agent (for Java, see docs/operate/proxies.md)";
/// Lower-case parts of the errors that shells and Docker's client print if a step has no Docker.
const NO_DOCKER_MESSAGES: [&str; 4] = [
    "docker: not found",
    "docker: command not found",
    "docker: no such file or directory",
    "cannot connect to the docker daemon",
];
const NO_DOCKER_HINT: &str =
    "steps have no Docker daemon; to build images, see docs/pipelines/building-images.md";

/// Returns advice for a failed step that has printed this line.
pub fn find_hint(line: &str) -> Option<&'static str> {
    let line = line.to_ascii_lowercase();
    let has_any = |messages: &[&str]| messages.iter().any(|message| line.contains(message));
    if has_any(&UNKNOWN_CA_MESSAGES) {
        return Some(UNKNOWN_CA_HINT);
    }
    has_any(&NO_DOCKER_MESSAGES).then_some(NO_DOCKER_HINT)
}

/// The advice for a task with a list of hosts in which a program has tried to connect directly.
pub const PROXY_HINT: &str = "this task has no DNS, and connects only through HTTPS_PROXY; for a \
    program that ignores this variable, add NAME:PORT to tenon.dev/allowed-hosts";

/// Returns whether a line is the error of a program that has found no DNS server or no route.
pub fn shows_missing_network(line: &str) -> bool {
    const SIGNS: [&str; 8] = [
        "bad address",
        "could not resolve",
        "eai_again",
        "enetunreach",
        "failure in name resolution",
        "network is unreachable",
        "unknown host",
        "unknownhostexception",
    ];
    let line = line.to_ascii_lowercase();
    SIGNS.iter().any(|sign| line.contains(sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_without_docker_gets_a_hint() {
        assert_eq!(find_hint("/bin/sh: 1: docker: not found"), Some(NO_DOCKER_HINT));
    }

    #[test]
    fn only_messages_about_an_unknown_ca_get_the_hint() {
        for (line, expected) in [
            ("curl: (60) SSL certificate problem: unable to get local issuer certificate", true),
            ("npm error code SELF_SIGNED_CERT_IN_CHAIN", true),
            ("  Certificate verification failed: The certificate is NOT trusted.", true),
            ("tls: failed to verify: x509: certificate signed by unknown authority", true),
            ("generating a self-signed certificate", false),
            ("Setting up ca-certificates (20230311) ...", false),
        ] {
            assert_eq!(find_hint(line).is_some(), expected, "{line}");
        }
    }
}
