//! Tests of `deploy/install.sh` with small archives. `pipeline.rs` installs the real program.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};

use tempfile::TempDir;
use tenon_tests::{CommandOutput, Tenon};

use super::github::{GitHub, RELEASES_PATH};
use super::{read_output, repository, run_with_input, sha256};
use crate::resolvers::server::Server;

/// The ID of the user who installs Tenon. This user is not root.
const USER: u32 = 4711;

/// A user with an empty home directory, and a server with releases.
struct Machine {
    home: Tenon,
    github: Arc<Mutex<GitHub>>,
    server: Server,
    /// The value of the user's variable `PATH`.
    path: String,
}

impl Machine {
    fn new() -> Machine {
        let home = Tenon::host().of_user(USER);
        let github = Arc::new(Mutex::new(GitHub::default()));
        let shared = Arc::clone(&github);
        let server = Server::start(move |request| shared.lock().unwrap().respond(request));
        let path = format!("{0}/tools:{0}/.local/bin:/usr/bin:/bin", home.dir().display());
        Machine { home, github, server, path }
    }

    /// Publishes a version whose program only prints this version.
    fn publish(&self, version: &str) {
        self.publish_with(version, version_script(version).as_bytes(), |_| {});
    }

    /// Publishes a program. `damage` changes the archive after its checksum was computed.
    fn publish_with(&self, version: &str, program: &[u8], damage: fn(&mut Vec<u8>)) {
        let dir = TempDir::new().unwrap();
        let name = format!("tenon-{version}-linux-{}", std::env::consts::ARCH);
        for (file, content) in [("bin/tenon", program), ("share/doc/tenon/v", version.as_bytes())] {
            let path = dir.path().join(&name).join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        read_output(Command::new("tar").args(["-czf", "archive", &name]).current_dir(&dir));
        let mut archive = fs::read(dir.path().join("archive")).unwrap();
        let checksums = format!("{}  {name}.tar.gz\n", sha256(&archive));
        damage(&mut archive);
        let files =
            vec![(format!("{name}.tar.gz"), archive), ("SHA256SUMS".into(), checksums.into())];
        self.github.lock().unwrap().add_release(&format!("v{version}"), false, files);
    }

    /// Runs the install script in a shell that reads it from stdin.
    fn install(&self, args: &[&str]) -> CommandOutput {
        self.run_script(&fs::read(repository().join("deploy/install.sh")).unwrap(), args)
    }

    fn run_script(&self, script: &[u8], args: &[&str]) -> CommandOutput {
        let mut shell = self.home.program("/usr/bin/env");
        shell.arg(format!("PATH={}", self.path)).args(["/bin/sh", "-s", "--", "--url"]);
        shell.arg(format!("{}{RELEASES_PATH}", self.server.url)).args(args);
        shell.env("HOME", self.home.dir()).env("TMPDIR", self.home.dir());
        run_with_input(shell.current_dir(self.home.dir()), script)
    }

    /// Checks that an installation fails with this error code and changes no file.
    #[track_caller]
    fn assert_refuses(&self, args: &[&str], code: &str) -> String {
        let before = self.list_files();
        let stderr = self.install(args).expect(if code == "usage" { 2 } else { 1 }).stderr;
        assert!(stderr.starts_with(&format!("error[install/{code}]: ")), "{stderr}");
        assert!(stderr.contains("\n  hint: "), "{stderr}");
        assert_eq!(self.list_files(), before);
        stderr
    }

    /// Returns the path and the checksum of each file in the home directory.
    fn list_files(&self) -> String {
        let script = "find . -type f -exec sha256sum {} + | sort";
        read_output(Command::new("sh").args(["-c", script]).current_dir(self.home.dir()))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.home.dir().join(name)
    }

    fn installed_version(&self, prefix: &str) -> String {
        read_output(&mut Command::new(self.file(prefix).join("bin/tenon"))).trim().to_owned()
    }

    /// Adds a script to the first directory in the user's `PATH`.
    fn add_tool(&self, name: &str, script: &str) {
        let path = self.home.file(&format!("tools/{name}"), script);
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
}

fn version_script(version: &str) -> String {
    format!("#!/bin/sh\necho tenon {version}\n")
}

#[test]
fn a_user_installs_upgrades_and_downgrades_without_root() {
    let machine = Machine::new();
    machine.publish("1.0.0");
    let first = machine.install(&[]).expect(0);
    assert_eq!(first.stderr, "");
    assert!(first.stdout.contains("\n  tenon run -f "), "{first:?}");
    assert_eq!(machine.installed_version(".local"), "tenon 1.0.0");

    // An upgrade replaces the file. It does not write to the file that running processes use.
    fs::hard_link(machine.file(".local/bin/tenon"), machine.file("running")).unwrap();
    machine.publish("1.1.0");
    let upgrade = machine.install(&[]).expect(0);
    assert!(upgrade.stdout.contains("(replaces tenon 1.0.0)"), "{upgrade:?}");
    assert_eq!(machine.installed_version(".local"), "tenon 1.1.0");
    assert_eq!(fs::read_to_string(machine.file(".local/share/doc/tenon/v")).unwrap(), "1.1.0");
    assert_eq!(fs::read_to_string(machine.file("running")).unwrap(), version_script("1.0.0"));

    machine.install(&["--version", "v1.0.0"]).expect(0);
    assert_eq!(machine.installed_version(".local"), "tenon 1.0.0");
    assert_eq!(machine.list_files().lines().count(), 3, "temporary files remain");
}

#[test]
fn the_script_warns_if_the_command_does_not_start_the_new_program() {
    let machine = Machine::new();
    machine.publish("1.0.0");
    let outside = machine.install(&["--prefix=~/my tools/"]).expect(0);
    assert_eq!(machine.installed_version("my tools"), "tenon 1.0.0");
    assert!(outside.stderr.contains("/my tools/bin is not in your PATH"), "{outside:?}");
    assert!(outside.stdout.contains("/my tools/bin/tenon' run -f '"), "{outside:?}");

    machine.add_tool("tenon", &version_script("0.9.0"));
    let hidden = machine.install(&[]).expect(0);
    assert!(hidden.stderr.contains("still starts another installation"), "{hidden:?}");
}

#[test]
fn a_damaged_download_keeps_the_installed_version() {
    let machine = Machine::new();
    machine.publish("1.0.0");
    machine.install(&[]).expect(0);
    machine.publish_with("1.1.0", b"modified", |archive| archive[20] ^= 1);
    machine.assert_refuses(&[], "checksum");
    machine.publish_with("1.2.0", b"truncated", |archive| archive.truncate(50));
    machine.assert_refuses(&[], "checksum");
}

#[test]
fn a_program_that_needs_a_newer_c_library_is_not_installed() {
    let machine = Machine::new();
    machine.publish("1.0.0");
    machine.install(&[]).expect(0);
    // The dynamic loader refuses this program, because it needs symbols of glibc 9.
    let mut program = fs::read("/bin/true").unwrap();
    let position = program.windows(8).position(|bytes| bytes == b"GLIBC_2.").unwrap();
    program[position + 6] = b'9';
    machine.publish_with("2.0.0", &program, |_| {});
    let error = machine.assert_refuses(&[], "old-c-library");
    assert!(error.contains("glibc 9.") && error.contains("machine has glibc 2."), "{error}");
}

#[test]
fn invalid_options_and_unsupported_machines_change_nothing() {
    let machine = Machine::new();
    machine.assert_refuses(&[], "no-release");
    machine.publish("1.0.0");
    machine.assert_refuses(&["--version", "7.0.0"], "unknown-version");
    for args in [&["--version", "../1"][..], &["--prefix"], &["--prefix", "--version"], &["-x"]] {
        machine.assert_refuses(args, "usage");
    }
    let read_only = TempDir::new().unwrap();
    machine.assert_refuses(&["--prefix", read_only.path().to_str().unwrap()], "not-writable");

    let other = if cfg!(target_arch = "x86_64") { "aarch64" } else { "x86_64" };
    for (system, architecture, code) in [
        ("Linux", "riscv64", "unsupported-architecture"),
        ("Linux", other, "no-archive"),
        ("Darwin", "arm64", "unsupported-system"),
    ] {
        let script = format!("#!/bin/sh\n[ $1 = -s ] && echo {system} || echo {architecture}\n");
        machine.add_tool("uname", &script);
        machine.assert_refuses(&[], code);
    }
}

#[test]
fn an_incomplete_script_does_nothing() {
    let machine = Machine::new();
    machine.publish("1.0.0");
    let script = fs::read(repository().join("deploy/install.sh")).unwrap();
    machine.run_script(&script[..script.len() - "print_next_steps\n}\n".len()], &[]).expect(2);
    assert!(machine.server.asked().is_empty());
}

#[test]
fn the_script_works_with_only_the_tools_of_busybox() {
    let mut machine = Machine::new();
    let busybox = read_output(Command::new("sh").args(["-c", "command -v busybox"]));
    fs::create_dir(machine.file("tools")).unwrap();
    for tool in read_output(Command::new("busybox").arg("--list")).lines() {
        symlink(busybox.trim(), machine.file("tools").join(tool)).unwrap();
    }
    machine.path = machine.file("tools").display().to_string();
    machine.publish("1.0.0");
    machine.assert_refuses(&["--version", "7.0.0"], "unknown-version");
    machine.install(&[]).expect(0);
    assert_eq!(machine.installed_version(".local"), "tenon 1.0.0");
}
