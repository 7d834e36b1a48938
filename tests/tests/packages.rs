//! Tests of the packages, from building them to running a pipeline outside of the repository.

use std::fs;
use std::io::Write as _;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;
use tenon_tests::{LIMIT, binary, finish};

/// Runs a command, and returns its output.
fn run(command: &mut Command) -> String {
    let said = command.stdin(Stdio::null()).output().unwrap();
    let stdout = String::from_utf8_lossy(&said.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&said.stderr);
    assert!(said.status.success(), "{command:?} failed:\n{stdout}\n{stderr}");
    stdout
}

/// Returns the only file in a directory whose name has this suffix.
fn only(dir: &Path, end: &str) -> PathBuf {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let found: Vec<PathBuf> =
        entries.filter(|path| path.to_string_lossy().ends_with(end)).collect();
    assert_eq!(found.len(), 1, "{found:?}");
    found[0].clone()
}

/// Asserts that the installation in `prefix` is complete, and can run the first example.
fn works(prefix: &Path, zsh: &str) {
    for file in [
        "lib/systemd/system/tenon-coordinator.service",
        "lib/systemd/system/tenon-agent.service",
        "share/tenon/apparmor/tenon",
        "share/tenon/proxy/nginx.conf",
        "share/man/man1/tenon.1.gz",
        "share/man/man1/tenon-runs-list.1.gz",
        "share/bash-completion/completions/tenon",
        "share/fish/vendor_completions.d/tenon.fish",
        zsh,
    ] {
        assert!(fs::metadata(prefix.join(file)).unwrap().len() > 100, "{file}");
    }
    let home = TempDir::new().unwrap();
    let mut hello = Command::new(prefix.join("bin/tenon"));
    hello.args(["run", "--backend", "host", "-f", "share/doc/tenon/examples/hello.yaml"]);
    hello.current_dir(prefix).env_clear().env("HOME", home.path()).env("PATH", "/usr/bin:/bin");
    let said = run(&mut hello);
    assert!(said.contains("HELLO, WORLD!"), "{said}");
}

/// Converts a systemd unit to a shell script with the same directories, environment and commands.
fn script_of(unit: &Path) -> String {
    let text = fs::read_to_string(unit).unwrap().replace("\\\n", " ").replace("$$", "$");
    let (mut script, mut files) = (String::new(), String::new());
    for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
        // systemd ignores the failure of a command that starts with a dash.
        let (optional, value) = value.strip_prefix('-').map_or((false, value), |rest| (true, rest));
        match key {
            "Environment" => script.push_str(&format!("export {value}\n")),
            "EnvironmentFile" => {
                assert!(optional, "{value} has to exist");
                files.push_str(&format!("set -a; if [ -e {value} ]; then . {value}; fi; set +a\n"));
            }
            "StateDirectory" => script.insert_str(0, &format!("mkdir -p /var/lib/{value}\n")),
            "RuntimeDirectory" => script.insert_str(0, &format!("mkdir -p /run/{value}\n")),
            "ExecStartPre" => {
                let unless = if optional { " || true" } else { "" };
                script.push_str(&format!("{files}{value}{unless}\n"));
            }
            "ExecStart" => script.push_str(&format!("{files}exec {value}\n")),
            _ => {}
        }
    }
    script
}

/// Asserts that both services form a cluster and run a pipeline. The only setting makes steps run on
/// the host, because the machine has no network to pull images from.
fn services_work(prefix: &Path) {
    let dir = TempDir::new().unwrap();
    let socket = dir.path().join("notify");
    let notified = UnixDatagram::bind(&socket).unwrap();
    notified.set_read_timeout(Some(LIMIT)).unwrap();
    let unit = |name: &str| script_of(&prefix.join("lib/systemd/system").join(name));
    let script = format!(
        "ip link set lo up; mount -t tmpfs state /var/lib; mount -t tmpfs run /run\n\
         (\n{}) &\nread ready; unset NOTIFY_SOCKET\n(\n{}) &\n\
         export TENON_SERVER=https://127.0.0.1:7070 TENON_TOKEN=$(cat /var/lib/tenon/admin.token)\n\
         tenon run -f {}/share/doc/tenon/examples/hello.yaml",
        unit("tenon-coordinator.service"),
        unit("tenon-agent.service"),
        prefix.display()
    );
    // New mount, network and PID namespaces act as a separate machine.
    let mut machine = Command::new("unshare")
        .args(["--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"])
        .args(["sh", "-ec", &script])
        .env_clear()
        .env("PATH", format!("{}/bin:/usr/sbin:/usr/bin:/sbin:/bin", prefix.display()))
        .env("NOTIFY_SOCKET", &socket)
        .env("TENON_AGENT_BACKEND", "host")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut message = [0; 64];
    let ready = notified.recv(&mut message).map(|length| message[..length].to_vec());
    // Let the script finish in any case, so that it prints its errors.
    machine.stdin.take().unwrap().write_all(b"ready\n").unwrap();
    let said = finish(machine).expect(0);
    assert_eq!(ready.unwrap(), b"READY=1", "{said:?}");
    assert!(said.stdout.contains("HELLO, WORLD!"), "{said:?}");
}

#[test]
fn what_is_installed_from_the_archive_or_the_package_runs_a_pipeline() {
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name);
    let mut package = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    package.args(["run", "--quiet", "--locked", "--package", "xtask", "--", "package", "--binary"]);
    package.arg(binary()).arg("--to").arg(path("made"));
    run(package.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")));

    let local = path("local");
    fs::create_dir(&local).unwrap();
    let mut unpack = Command::new("tar");
    unpack.arg("-xzf").arg(only(&path("made"), ".tar.gz")).arg("-C").arg(&local);
    run(unpack.arg("--strip-components=1"));
    works(&local, "share/zsh/site-functions/_tenon");
    services_work(&local);

    // Install into an empty system that lacks even the dependencies of the package.
    let root = path("root");
    fs::create_dir_all(root.join("var/lib/dpkg/updates")).unwrap();
    fs::write(root.join("var/lib/dpkg/status"), "").unwrap();
    let dpkg = |args: &[&str]| {
        let mut dpkg = Command::new("dpkg");
        dpkg.arg(format!("--root={}", root.display()));
        run(dpkg.args(["--force-depends", "--force-script-chrootless"]).args(args))
    };
    let package = only(&path("made"), ".deb").display().to_string();
    fs::create_dir_all(root.join("etc/apparmor.d/abi")).unwrap();
    fs::write(root.join("etc/apparmor.d/abi/4.0"), "").unwrap();
    let profile = root.join("etc/apparmor.d/tenon");
    dpkg(&["--install", &package]);
    assert_eq!(fs::read_link(&profile).unwrap(), Path::new("/usr/share/tenon/apparmor/tenon"));
    works(&root.join("usr"), "share/zsh/vendor-completions/_tenon");

    let settings = root.join("etc/tenon/agent.env");
    let data = root.join("var/lib/tenon/node.json");
    fs::write(&settings, "TENON_AGENT_SLOTS=3\n").unwrap();
    fs::create_dir_all(data.parent().unwrap()).unwrap();
    fs::write(&data, "{}").unwrap();
    // An upgrade and a removal keep the data of the user. A purge deletes it.
    dpkg(&["--install", &package]);
    dpkg(&["--remove", "tenon"]);
    assert_eq!(fs::read_to_string(&settings).unwrap(), "TENON_AGENT_SLOTS=3\n");
    assert!(data.exists() && !root.join("usr/bin/tenon").exists() && !profile.is_symlink());
    dpkg(&["--purge", "tenon"]);
    assert!(!settings.exists() && !data.exists());
}
