//! The services and programs that the system tests use, such as Docker and two container registries.

use std::collections::BTreeSet;
use std::ffi::OsString;

use crate::command::Result;
use crate::conda_packages::{GITEA, HELM, SEAWEEDFS};
use crate::debian_packages::unpack_program;
use crate::docker_daemon::{self, DockerDaemon};
use crate::registry::{self, Registries};
use crate::test_selection::Need;
use crate::timings::Step;
use crate::{debian_packages, images, python, test_sandbox, web};

/// The services and programs that the tests use. Services that were started for the tests stop when
/// this value is dropped.
#[derive(Default)]
pub struct TestEnvironment {
    /// The environment variables with the addresses of services and the paths of programs.
    pub variables: Vec<(&'static str, OsString)>,
    _registries: Option<Registries>,
    _daemon: Option<DockerDaemon>,
}

impl TestEnvironment {
    /// Installs and downloads everything that the selected tests need, but starts nothing.
    pub fn install(needs: &BTreeSet<Need>, ask: bool) -> Result<TestEnvironment> {
        let mut environment = TestEnvironment::default();
        let step = Step::start("programs for the system tests");
        debian_packages::install_missing(ask, &[("ip", "iproute2")])?;
        if needs.contains(&Need::Docker) {
            docker_daemon::install(ask)?;
            images::download_packages()?;
        }
        if needs.contains(&Need::Packages) {
            install_packages(ask)?;
        }
        if needs.contains(&Need::Servers) {
            environment.download_servers(ask)?;
        }
        if needs.contains(&Need::Python) {
            python::prepare_interpreter(ask)?;
        }
        if needs.contains(&Need::Browser) {
            web::install_test_tools(ask)?;
        }
        step.finish();
        Ok(environment)
    }

    /// Moves the calling thread to the sandbox of the tests, and starts their services there.
    pub fn start(&mut self, needs: &BTreeSet<Need>) -> Result {
        test_sandbox::enter()?;
        if needs.contains(&Need::Docker) {
            self._daemon = Some(docker_daemon::start_in_sandbox()?);
            images::build(false)?;
        }
        if needs.contains(&Need::Servers) {
            let registries = self._registries.insert(Registries::start()?);
            self.variables.extend(registries.variables().map(|(name, value)| (name, value.into())));
        }
        Ok(())
    }

    fn download_servers(&mut self, ask: bool) -> Result {
        registry::find_program()?;
        let programs = [
            (GITEA.variable, GITEA.prepare_program(ask)?),
            (HELM.variable, HELM.prepare_program(ask)?),
            (SEAWEEDFS.variable, SEAWEEDFS.prepare_program(ask)?),
            ("TENON_NGINX", unpack_program("nginx", "usr/sbin/nginx")?),
            ("TENON_PROMETHEUS", unpack_program("prometheus", "usr/bin")?),
            // The tests use this old version in addition to the installed one.
            ("TENON_KUBECTL", unpack_program("kubernetes-client", "usr/bin/kubectl")?),
            ("TENON_PYTHON", python::prepare_interpreter(ask)?),
        ];
        self.variables.extend(programs.map(|(name, path)| (name, path.into())));
        Ok(())
    }
}

fn install_packages(ask: bool) -> Result {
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
            ("kubectl", "kubernetes-client"),
            // Agents and commands behind an HTTP proxy.
            ("tinyproxy", "tinyproxy-bin"),
            // Coordinators with clocks that jump.
            ("faketime", "faketime"),
            // A file system with reflinks.
            ("mkfs.xfs", "xfsprogs"),
            // Checkouts with large files.
            ("git-lfs", "git-lfs"),
            // Disks that fill up or lose power, and signals for their writers.
            ("mkfs.ext4", "e2fsprogs"),
            ("kill", "procps"),
            // Scripts that `tenon init` generates.
            ("node", "nodejs"),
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
    Ok(())
}
