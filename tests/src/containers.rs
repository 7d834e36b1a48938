//! Runs `tenon` with the backend `containers`: as root, or as an ordinary user with or without
//! subordinate IDs.

use std::fs;
use std::os::unix::fs::chown;
use std::process::Command;
use std::sync::LazyLock;

use crate::{Tenon, binary};

/// The ID of the ordinary user in the tests. No account of the machine has it.
pub const USER: u32 = 54_321;

/// A shell script that gives [`USER`] an account, subordinate IDs and the device for pasta, and then
/// runs its arguments. It runs in a private mount namespace, so the machine does not change.
const SET_UP_USER: &str = r#"set -e
for file in passwd subuid subgid; do mount --bind "$0/$file" "/etc/$file"; done
mount -t tmpfs tmpfs /dev/net
mknod -m 666 /dev/net/tun c 10 200
exec "$@""#;

/// The kind of user who runs `tenon`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Root,
    /// An ordinary user with entries in `/etc/subuid` and `/etc/subgid`.
    SubordinateIds,
    /// An ordinary user without subordinate IDs.
    SingleId,
}

impl Mode {
    /// All kinds of users.
    pub const ALL: [Mode; 3] = [Mode::Root, Mode::SubordinateIds, Mode::SingleId];
}

/// Stops the test unless Docker has the images of the tests. Tenon would otherwise look for them
/// in a public registry.
fn require_test_images() {
    static HAS_IMAGES: LazyLock<bool> = LazyLock::new(|| {
        let found =
            Command::new("docker").args(["image", "inspect", "tenon-test/busybox"]).output();
        found.is_ok_and(|output| output.status.success())
    });
    assert!(
        *HAS_IMAGES,
        "Docker is not running, or does not have the images of the tests; use `cargo xtask test --system`"
    );
}

impl Tenon {
    /// Creates an instance that runs steps in Tenon's own containers, as root.
    pub fn containers() -> Tenon {
        Tenon::containers_as(Mode::Root)
    }

    /// Creates an instance that runs steps in Tenon's own containers, as the given kind of user.
    /// All tests of a mode share one image store, which imports missing images from Docker.
    pub fn containers_as(mode: Mode) -> Tenon {
        require_test_images();
        let store = binary().with_file_name(format!("test-images-{mode:?}"));
        fs::create_dir_all(&store).unwrap();
        let tenon = Tenon::with_backend("containers");
        let tenon = tenon.with_env("TENON_IMAGES_DIR", store.to_str().unwrap());
        if mode == Mode::Root {
            return tenon;
        }
        chown(&store, Some(USER), Some(USER)).unwrap();
        let tenon = tenon.of_user(USER);
        let accounts = tenon.dir().join("accounts");
        fs::create_dir(&accounts).unwrap();
        let passwd = fs::read_to_string("/etc/passwd").unwrap();
        let passwd = format!("{passwd}tester:x:{USER}:{USER}::/:/bin/sh\n");
        let range = if mode == Mode::SubordinateIds { "tester:3000000:65536\n" } else { "" };
        for (name, content) in [("passwd", passwd.as_str()), ("subuid", range), ("subgid", range)] {
            fs::write(accounts.join(name), content).unwrap();
        }
        let wrapper = ["unshare", "--mount", "sh", "-c", SET_UP_USER, accounts.to_str().unwrap()];
        tenon.wrapped_in(&wrapper)
    }

    /// Starts all commands through another command, which runs as root and receives them as its
    /// last arguments.
    pub fn wrapped_in(mut self, wrapper: &[&str]) -> Tenon {
        self.wrapper.splice(0..0, wrapper.iter().map(|&word| word.to_owned()));
        self
    }

    /// Removes the other user from the group that can use Docker.
    pub fn without_docker_access(mut self) -> Tenon {
        self.has_docker_access = false;
        self
    }
}
