//! The spec file, which contains the command, arguments and environment of a container. Because
//! these can contain secrets, the command line of the container only contains the path of this
//! file.
//!
//! The entrypoint deletes the file after reading it. The file begins with a version. The agent and
//! the entrypoint always have the same version, so no compatibility is needed. The version only
//! serves to detect errors.

use std::net::Ipv4Addr;

use crate::wire::{DecodeError, Decoder, Encoder};

const MAGIC: &[u8; 8] = b"TENSPEC7";

/// The configuration that tells the entrypoint what to run in a container. The default value
/// describes a step that has no command and accesses no files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spec {
    pub mode: Mode,
    /// The command and its arguments. If `argv[0]` contains no slash, it is looked up in `PATH`. If
    /// the list is empty, the step succeeds without running anything.
    ///
    /// All variables are already substituted, except `$(steps.S.results.R)`, whose values are not
    /// known in advance.
    pub argv: Vec<String>,
    /// The environment variables, which are added to those of the image. If a name occurs twice,
    /// the last value is used.
    pub env: Vec<(String, String)>,
    /// The working directory of the command. It is created with the mode 0755 if it does not exist.
    /// `None` keeps the current directory.
    pub cwd: Option<String>,
    /// The path of the file in which the entrypoint records the output and the result of the
    /// command (see [`crate::frame`]). It is created if it does not exist.
    pub record: String,
    /// The files that must exist before the step starts.
    pub wait_files: Vec<WaitFile>,
    /// The file that the step creates when it ends, so that the next step can start. If the step
    /// failed, the suffix `.err` is added to the file's name.
    pub post_file: Option<String>,
    /// The directory for the exit code, the results and the artifacts of the step
    /// (`/tekton/run/<i>/status`).
    pub metadata_dir: Option<String>,
    /// The directory in which the command creates the task results (`/tekton/results`).
    pub results_dir: String,
    /// The names of the task results that are read after the command has ended.
    pub results: Vec<String>,
    /// The names of the step results that are read from `<metadata_dir>/results` after the command
    /// has ended.
    pub step_results: Vec<String>,
    /// Maximum size of a single result in bytes. 0 means that only the total size of all results is
    /// limited.
    pub max_result_size: u32,
    /// The directory in which the artifacts of the TaskRun are described (`/tekton/artifacts`).
    pub artifacts_dir: String,
    /// Whether `argv[0]` is a script in which references to the artifacts of earlier steps must be
    /// replaced.
    pub script_has_artifacts: bool,
    /// The directory with the results of earlier steps (`/tekton/steps`). They replace the
    /// variables `$(steps.S.results.R)`.
    pub steps_dir: String,
    /// The timeout of the command in nanoseconds. 0 stands for no timeout. If it is negative, the
    /// step fails, as in Tekton.
    pub timeout_nanos: i64,
    /// Whether the following steps run if the exit code of the command is not 0.
    pub on_error: OnError,
    /// The `when` expressions of the step. If one of them is false, the step is skipped.
    pub when: Vec<When>,
    /// Maximum size of the termination message, in which Tekton stores the results of a step, in
    /// bytes. 0 stands for no limit.
    pub max_message_size: u32,
    /// Whether the files in `/sys/fs/cgroup` describe only this container, so that its resource
    /// usage can be read there.
    pub own_cgroup: bool,
    /// Whether workspace files may be owned by a different user than the one running the command.
    /// If so, Git is configured to trust such repositories, unless the environment already
    /// configures Git.
    pub others_files: bool,
    /// Whether this is a native step. Results are then not read through links that leave their volume.
    /// Other steps follow such links inside of their container, as in Tekton.
    pub is_native: bool,
    /// Whether the command runs in a new network namespace without any connection.
    pub no_network: bool,
    /// The directory with the credential files (`/tekton/creds`). They are also copied to `$HOME`.
    pub credentials_dir: String,
    /// The credential files, for example `.gitconfig`, `.git-credentials`, and files in `.ssh/` and
    /// `.docker/`.
    pub credentials: Vec<CredentialFile>,
    /// A file to which the standard output is copied (`stdoutConfig.path`).
    pub stdout_path: Option<String>,
    /// A file to which the standard error output is copied (`stderrConfig.path`). It can be the
    /// same as `stdout_path`.
    pub stderr_path: Option<String>,
    /// The file that cancels the step: when it exists and is not empty, the command is killed.
    pub cancel_file: Option<String>,
    /// The signal to send to the command instead of SIGTERM, from the image's `STOPSIGNAL`. 0 if
    /// the image does not set one.
    pub stop_signal: i32,
    /// Whether the step waits for the user before it runs its command (see [`crate::breakpoint`]).
    pub breaks_before: bool,
    /// Whether the step pauses at a breakpoint if its command fails. With this set, the command
    /// runs even if an earlier step has failed.
    pub breaks_on_failure: bool,
    /// Whether the command must not run as root (`runAsNonRoot`). Only the entrypoint knows the
    /// user for certain, because an image can give the ID 0 any name.
    pub non_root: bool,
    /// The private CAs of the agent's machine, or `None` if it has none.
    pub certificates: Option<Certificates>,
    /// The agent's endpoint for the spans of the command, if it has one.
    pub span_endpoint: Option<SpanEndpoint>,
    /// The agent's proxy, if the task has a list of hosts instead of a network.
    pub proxy: Option<ProxyEndpoint>,
    /// Whether the command also runs if an earlier step has failed. Later steps still see that
    /// failure.
    pub runs_after_failure: bool,
    /// The file that a successful command creates to be reported as skipped.
    pub skip_file: Option<String>,
    /// The steps that run in this container before this step, in order.
    pub earlier_steps: Vec<Spec>,
}

/// An endpoint at which the agent accepts spans with OTLP over HTTP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpanEndpoint {
    /// The path of the Unix socket in the container.
    pub socket: String,
    /// The secret that the path of each request must begin with.
    pub token: String,
}

/// The HTTP proxy of the agent, through which a command reaches the allowed hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyEndpoint {
    /// The path of the Unix socket in the container.
    pub socket: String,
    /// The value of the variable `NO_PROXY`.
    pub no_proxy: String,
    pub named_ports: Vec<NamedPort>,
}

/// A port of a loopback address whose connections go to the same port of another host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPort {
    pub address: Ipv4Addr,
    pub port: u16,
    pub host: String,
}

/// The CA certificates that the command trusts in addition to those of its image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificates {
    /// The additional certificates, each in PEM format.
    pub added: Vec<String>,
    /// The store of the machine in PEM format, for an image that has no store.
    pub fallback: String,
    /// A writable directory that belongs only to this container.
    pub directory: String,
    /// Whether the root directory is a private copy of an image, whose store may be changed.
    pub may_change_image: bool,
}

/// The kind of container, which determines what the entrypoint does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// A step, which waits for earlier steps, and has results and a timeout.
    #[default]
    Step,
    /// A sidecar. The entrypoint only records its output and forwards signals. All fields for
    /// waiting, results and timeouts are ignored.
    Sidecar,
}

/// The field `onError` of a step, which determines what happens if its command fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnError {
    /// The step fails, and the following steps are skipped.
    #[default]
    StopAndFail,
    /// The exit code is recorded, and the following steps run nevertheless.
    Continue,
}

/// A file that must exist before a step starts. If a file with the same name and the suffix `.err`
/// exists instead, the step is skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitFile {
    pub path: String,
    /// Whether the step also waits until the file has content.
    pub with_content: bool,
}

/// A `when` expression of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct When {
    /// The text that is compared with the values of the expression.
    pub input: String,
    pub operator: WhenOperator,
    pub values: Vec<String>,
    /// An expression in the Common Expression Language (CEL), which is used instead of the other
    /// fields. Empty if there is none.
    pub cel: String,
}

/// The operator of a `when` expression, which compares an input with a list of values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenOperator {
    /// The input must be one of the values.
    #[default]
    In,
    /// The input must not be one of the values.
    NotIn,
}

/// A file with credentials that is created in the container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CredentialFile {
    /// The path relative to the directory for credentials, for example `.ssh/config`. It must not
    /// contain `..`.
    pub path: String,
    pub contents: Vec<u8>,
}

impl Spec {
    /// Encodes the instructions in the format of the spec file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::default();
        e.bytes.extend_from_slice(MAGIC);
        e.u8(match self.mode {
            Mode::Step => 0,
            Mode::Sidecar => 1,
        });
        e.strings(&self.argv);
        e.pairs(&self.env);
        e.option(self.cwd.as_deref(), Encoder::str);
        e.str(&self.record);
        e.list(&self.wait_files, |e, w| {
            e.str(&w.path);
            e.bool(w.with_content);
        });
        e.option(self.post_file.as_deref(), Encoder::str);
        e.option(self.metadata_dir.as_deref(), Encoder::str);
        e.str(&self.results_dir);
        e.strings(&self.results);
        e.strings(&self.step_results);
        e.u32(self.max_result_size);
        e.str(&self.artifacts_dir);
        e.bool(self.script_has_artifacts);
        e.str(&self.steps_dir);
        e.i64(self.timeout_nanos);
        e.bool(self.on_error == OnError::Continue);
        e.list(&self.when, |e, w| {
            e.str(&w.input);
            e.bool(w.operator == WhenOperator::NotIn);
            e.strings(&w.values);
            e.str(&w.cel);
        });
        e.u32(self.max_message_size);
        e.bool(self.own_cgroup);
        e.bool(self.others_files);
        e.bool(self.is_native);
        e.bool(self.no_network);
        e.str(&self.credentials_dir);
        e.list(&self.credentials, |e, c| {
            e.str(&c.path);
            e.bytes(&c.contents);
        });
        e.option(self.stdout_path.as_deref(), Encoder::str);
        e.option(self.stderr_path.as_deref(), Encoder::str);
        e.option(self.cancel_file.as_deref(), Encoder::str);
        e.i32(self.stop_signal);
        e.bool(self.breaks_before);
        e.bool(self.breaks_on_failure);
        e.bool(self.non_root);
        e.option(self.certificates.as_ref(), |e, c| {
            e.strings(&c.added);
            e.str(&c.fallback);
            e.str(&c.directory);
            e.bool(c.may_change_image);
        });
        e.option(self.span_endpoint.as_ref(), |e, endpoint| {
            e.str(&endpoint.socket);
            e.str(&endpoint.token);
        });
        e.option(self.proxy.as_ref(), |e, proxy| {
            e.str(&proxy.socket);
            e.str(&proxy.no_proxy);
            e.list(&proxy.named_ports, |e, named| {
                e.u32(named.address.into());
                e.u32(named.port.into());
                e.str(&named.host);
            });
        });
        e.bool(self.runs_after_failure);
        e.option(self.skip_file.as_deref(), Encoder::str);
        e.list(&self.earlier_steps, |e, step| e.bytes(&step.encode()));
        e.bytes
    }

    /// Decodes the instructions from the content of a spec file.
    ///
    /// # Errors
    /// Fails if the bytes are incomplete, damaged, or from another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(bytes);
        if d.take(MAGIC.len())? != MAGIC {
            return Err(DecodeError("the step specification has an unsupported version"));
        }
        let spec = Self {
            mode: match d.u8()? {
                0 => Mode::Step,
                1 => Mode::Sidecar,
                _ => return Err(DecodeError("unknown mode")),
            },
            argv: d.strings()?,
            env: d.pairs()?,
            cwd: d.option(Decoder::str)?,
            record: d.str()?,
            wait_files: d.list(|d| Ok(WaitFile { path: d.str()?, with_content: d.bool()? }))?,
            post_file: d.option(Decoder::str)?,
            metadata_dir: d.option(Decoder::str)?,
            results_dir: d.str()?,
            results: d.strings()?,
            step_results: d.strings()?,
            max_result_size: d.u32()?,
            artifacts_dir: d.str()?,
            script_has_artifacts: d.bool()?,
            steps_dir: d.str()?,
            timeout_nanos: d.i64()?,
            on_error: if d.bool()? { OnError::Continue } else { OnError::StopAndFail },
            when: d.list(|d| {
                Ok(When {
                    input: d.str()?,
                    operator: if d.bool()? { WhenOperator::NotIn } else { WhenOperator::In },
                    values: d.strings()?,
                    cel: d.str()?,
                })
            })?,
            max_message_size: d.u32()?,
            own_cgroup: d.bool()?,
            others_files: d.bool()?,
            is_native: d.bool()?,
            no_network: d.bool()?,
            credentials_dir: d.str()?,
            credentials: d
                .list(|d| Ok(CredentialFile { path: d.str()?, contents: d.bytes()?.to_vec() }))?,
            stdout_path: d.option(Decoder::str)?,
            stderr_path: d.option(Decoder::str)?,
            cancel_file: d.option(Decoder::str)?,
            stop_signal: d.i32()?,
            breaks_before: d.bool()?,
            breaks_on_failure: d.bool()?,
            non_root: d.bool()?,
            certificates: d.option(|d| {
                Ok(Certificates {
                    added: d.strings()?,
                    fallback: d.str()?,
                    directory: d.str()?,
                    may_change_image: d.bool()?,
                })
            })?,
            span_endpoint: d.option(|d| Ok(SpanEndpoint { socket: d.str()?, token: d.str()? }))?,
            proxy: d.option(|d| {
                let (socket, no_proxy) = (d.str()?, d.str()?);
                let named_ports = d.list(|d| {
                    let address = d.u32()?.into();
                    let port = d.u32()?.try_into().map_err(|_| DecodeError("invalid port"))?;
                    Ok(NamedPort { address, port, host: d.str()? })
                })?;
                Ok(ProxyEndpoint { socket, no_proxy, named_ports })
            })?,
            runs_after_failure: d.bool()?,
            skip_file: d.option(Decoder::str)?,
            earlier_steps: d.list(|d| Self::decode(d.bytes()?))?,
        };
        d.end()?;
        Ok(spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full() -> Spec {
        Spec {
            mode: Mode::Sidecar,
            argv: vec!["sh".into(), "-c".into(), "echo \"ä\"\n".into()],
            env: vec![("A".into(), "1".into()), ("B".into(), String::new())],
            cwd: Some("/workspace/src".into()),
            record: "/tekton/record".into(),
            wait_files: vec![WaitFile { path: "/tekton/run/0/out".into(), with_content: true }],
            post_file: Some("/tekton/run/1/out".into()),
            metadata_dir: Some("/tekton/run/1/status".into()),
            results_dir: "/tekton/results".into(),
            results: vec!["sum".into()],
            step_results: vec!["len".into()],
            max_result_size: 100,
            artifacts_dir: "/tekton/artifacts".into(),
            script_has_artifacts: true,
            steps_dir: "/tekton/steps".into(),
            timeout_nanos: -1,
            on_error: OnError::Continue,
            when: vec![When {
                input: "a".into(),
                operator: WhenOperator::NotIn,
                values: vec!["b".into()],
                cel: "true".into(),
            }],
            max_message_size: 4096,
            own_cgroup: true,
            others_files: true,
            is_native: true,
            no_network: true,
            proxy: Some(ProxyEndpoint {
                socket: "/tekton/.spec/proxy".into(),
                no_proxy: "localhost".into(),
                named_ports: vec![NamedPort {
                    address: Ipv4Addr::new(127, 3, 0, 1),
                    port: 22,
                    host: "git.test".into(),
                }],
            }),
            credentials_dir: "/tekton/creds".into(),
            credentials: vec![CredentialFile { path: ".ssh/id_x".into(), contents: vec![0, 255] }],
            stdout_path: Some("/workspace/out".into()),
            stderr_path: Some("/workspace/err".into()),
            cancel_file: Some("/tekton/downward/cancel".into()),
            stop_signal: 3,
            breaks_before: true,
            breaks_on_failure: true,
            non_root: true,
            certificates: Some(Certificates {
                added: vec!["added".into()],
                fallback: "fallback".into(),
                directory: "/tekton/.spec".into(),
                may_change_image: true,
            }),
            span_endpoint: Some(SpanEndpoint { socket: "/otlp".into(), token: "t".into() }),
            runs_after_failure: true,
            skip_file: Some("/tekton/job/skipped".into()),
            earlier_steps: vec![Spec::default()],
        }
    }

    #[test]
    fn an_encoded_spec_can_be_decoded() {
        for spec in [Spec::default(), full()] {
            assert_eq!(Spec::decode(&spec.encode()), Ok(spec));
        }
    }

    #[test]
    fn files_with_a_wrong_length_are_rejected() {
        let bytes = full().encode();
        for length in 0..bytes.len() {
            assert!(Spec::decode(&bytes[..length]).is_err(), "cut at {length}");
        }
        let mut longer = bytes;
        longer.push(0);
        assert!(Spec::decode(&longer).is_err());
        assert_eq!(
            Spec::decode(b"#!/bin/sh"),
            Err(DecodeError("the step specification has an unsupported version"))
        );
    }
}
