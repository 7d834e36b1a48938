//! The container engines that `cargo xtask engines` can start.

/// The program that provides the Docker API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    Docker { has_containerd_store: bool },
    Podman,
}

/// A container engine with its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind {
    /// The name on the command line.
    pub name: &'static str,
    pub program: Program,
    /// Whether the engine and Tenon run as an ordinary user.
    pub is_rootless: bool,
}

const DOCKER_WITH_CONTAINERD: Program = Program::Docker { has_containerd_store: true };
const CLASSIC_DOCKER: Program = Program::Docker { has_containerd_store: false };

pub const KINDS: [Kind; 5] = [
    Kind { name: "containerd", program: DOCKER_WITH_CONTAINERD, is_rootless: false },
    Kind { name: "docker", program: CLASSIC_DOCKER, is_rootless: false },
    Kind { name: "podman", program: Program::Podman, is_rootless: false },
    Kind { name: "rootless-docker", program: DOCKER_WITH_CONTAINERD, is_rootless: true },
    Kind { name: "rootless-podman", program: Program::Podman, is_rootless: true },
];

impl Kind {
    /// Returns the engine with this name.
    pub fn find(name: &str) -> Result<Kind, String> {
        KINDS.into_iter().find(|kind| kind.name == name).ok_or_else(|| {
            let names = KINDS.map(|kind| kind.name).join(", ");
            format!("unknown engine \"{name}\"; the engines are {names}")
        })
    }

    /// Returns the Debian packages of the engine, and a name for this set of packages.
    pub fn packages(self) -> (&'static str, &'static [&'static str]) {
        match (self.program, self.is_rootless) {
            (Program::Docker { .. }, false) => ("docker", &["docker.io", "docker-cli"]),
            (Program::Docker { .. }, true) => (
                "rootless-docker",
                &["docker.io", "docker-cli", "rootlesskit", "slirp4netns", "uidmap"],
            ),
            (Program::Podman, _) => (
                "podman",
                &[
                    "podman",
                    "docker-cli",
                    "runc",
                    "aardvark-dns",
                    "catatonit",
                    "nftables",
                    "passt",
                    "uidmap",
                ],
            ),
        }
    }

    /// Returns the filters for the tests of `tests/tests/` that apply to this engine.
    pub fn default_tests(self) -> Vec<String> {
        // The tests of claims let several users share the engine, and expect files of root.
        let parity = if self.is_rootless { "parity::steps_" } else { "parity::" };
        let network = ["task_isolation::", "host_lists::on_docker"];
        ["conformance::on_docker", parity].into_iter().chain(network).map(str::to_owned).collect()
    }
}
