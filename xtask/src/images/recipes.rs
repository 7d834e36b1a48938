//! The content of each container image of the tests.
//!
//! An image has the same shells, entrypoint, user and tools as the original image with this name, as
//! far as Tenon's tests and Tekton's examples depend on them.

use super::rootfs::RootDirectory;
use crate::command::Result;

/// The source of standard tools such as `sh` and `ls`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StandardTools {
    /// The tools of busybox, with ash as `sh`.
    Busybox,
    /// The packages of the distribution, with dash as `sh`.
    Distribution,
}

/// The description of an image.
pub struct Recipe {
    /// The name of the image, without registry and tag.
    pub name: &'static str,
    /// Packages to unpack, in addition to the standard tools. Their dependencies are included.
    pub packages: &'static [&'static str],
    /// Dependencies to leave out.
    pub excluded_packages: &'static [&'static str],
    pub tools: StandardTools,
    /// Dockerfile instructions that configure the image.
    pub config: &'static [&'static str],
    /// A hook that makes final adjustments to the image's root file system.
    pub finish: fn(&RootDirectory) -> Result,
}

const PATH: &str = "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Dependencies that images with busybox do not need.
const REPLACED_BY_BUSYBOX: &[&str] = &[
    "base-files",
    "debianutils",
    "libdb5.3",
    "libgdbm-compat4",
    "libgdbm6",
    "libncursesw6",
    "libperl5.36",
    "libproc2-0",
    "mawk",
    "perl",
    "perl-base",
    "perl-modules-5.36",
    "procps",
    "sysvinit-utils",
    "tar",
];
/// The packages with the standard tools of the distribution.
const DISTRIBUTION_TOOLS: &[&str] = &[
    "base-files",
    "bash",
    "coreutils",
    "dash",
    "debianutils",
    "diffutils",
    "findutils",
    "grep",
    "gzip",
    "hostname",
    "mawk",
    "ncurses-base",
    "ncurses-bin",
    "procps",
    "sed",
    "tar",
    "util-linux",
];

/// The recipes for all test images.
pub const RECIPES: [Recipe; 10] = [
    Recipe {
        name: "busybox",
        packages: &[],
        excluded_packages: &[],
        tools: StandardTools::Busybox,
        config: &[PATH, "CMD [\"sh\"]"],
        finish: RootDirectory::remove_nonroot_account,
    },
    Recipe {
        name: "alpine",
        packages: &[],
        excluded_packages: &[],
        tools: StandardTools::Busybox,
        config: &[PATH, "CMD [\"/bin/sh\"]"],
        finish: |_| Ok(()),
    },
    Recipe {
        name: "bash",
        packages: &["bash"],
        excluded_packages: REPLACED_BY_BUSYBOX,
        tools: StandardTools::Busybox,
        config: &[PATH, "ENTRYPOINT [\"docker-entrypoint.sh\"]", "CMD [\"bash\"]"],
        // In the original image, bash is in /usr/local/bin, and `sh` belongs to busybox.
        finish: |root| {
            root.rename_file("usr/bin/bash", "usr/local/bin/bash")?;
            root.remove_file("usr/bin/rbash")?;
            root.write_file(
                "usr/local/bin/docker-entrypoint.sh",
                0o755,
                include_str!("files/bash-entrypoint.sh"),
            )
        },
    },
    Recipe {
        name: "ubuntu",
        packages: &[],
        excluded_packages: &[],
        tools: StandardTools::Distribution,
        config: &[PATH, "CMD [\"/bin/bash\"]"],
        finish: |_| Ok(()),
    },
    Recipe {
        name: "python",
        packages: &["python3"],
        excluded_packages: &[],
        tools: StandardTools::Distribution,
        config: &[PATH, "CMD [\"python3\"]"],
        finish: |root| {
            root.create_link("/usr/bin/python3", "usr/local/bin/python3")?;
            root.create_link("/usr/bin/python3", "usr/local/bin/python")
        },
    },
    Recipe {
        name: "node",
        packages: &["nodejs"],
        excluded_packages: REPLACED_BY_BUSYBOX,
        tools: StandardTools::Busybox,
        config: &[PATH, "ENTRYPOINT [\"docker-entrypoint.sh\"]", "CMD [\"node\"]"],
        finish: |root| {
            root.write_file(
                "usr/local/bin/docker-entrypoint.sh",
                0o755,
                include_str!("files/node-entrypoint.sh"),
            )
        },
    },
    Recipe {
        name: "perl",
        packages: &["perl"],
        excluded_packages: &[],
        tools: StandardTools::Distribution,
        config: &[PATH, "WORKDIR /usr/src/app", "CMD [\"perl\", \"-de0\"]"],
        finish: |root| root.create_directory("usr/src/app", 0o755),
    },
    Recipe {
        name: "alpine/git",
        packages: &["git", "openssh-client", "openssh-server"],
        excluded_packages: REPLACED_BY_BUSYBOX,
        tools: StandardTools::Busybox,
        config: &[PATH, "WORKDIR /git", "ENTRYPOINT [\"git\"]", "CMD [\"--help\"]"],
        finish: add_git_files,
    },
    Recipe {
        name: "alpine/git-nonroot",
        packages: &["git", "openssh-client", "openssh-server"],
        excluded_packages: REPLACED_BY_BUSYBOX,
        tools: StandardTools::Busybox,
        config: &[
            PATH,
            "ENV HOME=/home/nonroot",
            "USER 1000",
            "WORKDIR /home/nonroot",
            "ENTRYPOINT [\"git\"]",
            "CMD [\"--help\"]",
        ],
        finish: add_git_files,
    },
    Recipe {
        name: "crane",
        packages: &[],
        excluded_packages: &[],
        tools: StandardTools::Busybox,
        config: &[PATH, "ENTRYPOINT [\"/ko-app/crane\"]"],
        finish: |root| {
            root.create_directory("ko-app", 0o755)?;
            root.write_file("ko-app/crane", 0o755, include_str!("files/crane.sh"))
        },
    },
];

fn add_git_files(root: &RootDirectory) -> Result {
    root.create_directory("git", 0o755)?;
    root.create_directory("run/sshd", 0o755)?;
    root.write_file("etc/ssh/sshd_config", 0o644, include_str!("files/sshd_config"))
}

/// The packages of an image, including its standard tools.
pub fn list_packages(recipe: &Recipe) -> Vec<&'static str> {
    let tools = match recipe.tools {
        StandardTools::Busybox => &["busybox-static"][..],
        StandardTools::Distribution => DISTRIBUTION_TOOLS,
    };
    [tools, recipe.packages].concat()
}
