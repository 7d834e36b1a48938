//! The services and programs that the tests use, such as Docker and two container registries.

use std::ffi::OsString;
use std::path::PathBuf;

use crate::command::Result;
use crate::docker_daemon::{self, DockerDaemon};
use crate::registry::Registries;
use crate::test_results::TestResults;
use crate::timings::Step;
use crate::{chaos, debian_packages, gitea, images, python, scripts, web};

/// The services and programs that the tests use. Services that were started for the tests stop when
/// this value is dropped.
pub struct TestEnvironment {
    registries: Registries,
    prometheus: PathBuf,
    gitea: PathBuf,
    nginx: PathBuf,
    /// The path of an old version of kubectl. The tests use it in addition to the installed
    /// version.
    kubectl: PathBuf,
    /// The path of a Python interpreter that can import Tenon's package for executors.
    python: PathBuf,
    /// The Docker daemon, or `None` if one was already running.
    _daemon: Option<DockerDaemon>,
}

impl TestEnvironment {
    /// Prepares everything that the tests need: installs missing packages, builds the container
    /// images and starts the services.
    pub fn prepare(results: &mut TestResults, runs_all: bool, ask: bool) -> Result<Self> {
        let step = Step::start("test environment");
        let daemon = docker_daemon::ensure_running(ask)?;
        images::build(false)?;
        chaos::install_network_tools(ask)?;
        debian_packages::install_missing(
            ask,
            &[
                // Images for the tests of the agent.
                ("busybox", "busybox-static"),
                // Docker daemons that are reached through SSH and TLS, and Podman.
                ("sshd", "openssh-server"),
                ("ssh", "openssh-client"),
                ("openssl", "openssl"),
                ("podman", "podman"),
                // Rootless Docker and Podman.
                ("rootlesskit", "rootlesskit"),
                ("slirp4netns", "slirp4netns"),
                ("promtool", "prometheus"),
                ("kubectl", "kubernetes-client"),
                // Agents and commands behind an HTTP proxy.
                ("tinyproxy", "tinyproxy-bin"),
                // Coordinators with clocks that jump.
                ("faketime", "faketime"),
                // A file system with reflinks.
                ("mkfs.xfs", "xfsprogs"),
                // Examples in the manual.
                ("jq", "jq"),
                // Users with subordinate IDs.
                ("newuidmap", "uidmap"),
                // The networks of tasks on the containers backend.
                ("pasta", "passt"),
                ("ip", "iproute2"),
                ("iptables", "iptables"),
                // The release pipeline and the install script.
                ("skopeo", "skopeo"),
                ("curl", "curl"),
                ("python3", "python3"),
            ],
        )?;
        // An independent library that verifies ID tokens.
        let packages = std::path::Path::new("/usr/lib/python3/dist-packages");
        if !packages.join("jwt").exists() || !packages.join("cryptography").exists() {
            debian_packages::install(ask, &["python3-jwt", "python3-cryptography"])?;
        }
        let registries = Registries::start()?;
        let prometheus = debian_packages::unpack_program("prometheus", "usr/bin")?;
        let kubectl = debian_packages::unpack_program("kubernetes-client", "usr/bin/kubectl")?;
        let gitea = gitea::prepare_program(ask)?;
        // Installing the package would start a system-wide service.
        let nginx = debian_packages::unpack_program("nginx", "usr/sbin/nginx")?;
        let python = python::prepare_interpreter(ask)?;
        if runs_all {
            results.run_check("Python package", python::check);
            web::install_test_tools(ask)?;
            results.run_check("scripts", || scripts::check(|_| true, ask));
        }
        step.finish();
        Ok(TestEnvironment {
            registries,
            prometheus,
            gitea,
            nginx,
            kubectl,
            python,
            _daemon: daemon,
        })
    }

    /// Returns the environment variables from which the tests read the addresses of services and
    /// the paths of programs.
    pub fn variables(&self) -> Vec<(&'static str, OsString)> {
        let registries = self.registries.variables().map(|(name, value)| (name, value.into()));
        let programs = [
            ("TENON_PROMETHEUS", &self.prometheus),
            ("TENON_GITEA", &self.gitea),
            ("TENON_NGINX", &self.nginx),
            ("TENON_KUBECTL", &self.kubectl),
            ("TENON_PYTHON", &self.python),
        ];
        registries.into_iter().chain(programs.map(|(name, path)| (name, path.into()))).collect()
    }
}
