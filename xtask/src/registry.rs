//! Container registries for the tests. They listen on the loopback interface, on free ports.
//!
//! One registry is open to everyone, the other one requires a password. Both contain the image
//! `tenon/busybox:1`. The program comes from the package `docker-registry`, which is only unpacked.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use crate::command::{Result, command, read_output};
use crate::files::write_file;
use crate::timings::Step;
use crate::{debian_packages, docker_daemon, images};

/// How long to wait for a newly started container registry to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The user name for the test registry that requires a password.
const USER: &str = "tenon";
/// The password of [`USER`]. It only protects a registry for tests.
const PASSWORD: &str = "standin-password";
/// The user name and the password in base64, as the configuration of the Docker client requires
/// them.
const BASIC_AUTH: &str = "dGVub246c3RhbmRpbi1wYXNzd29yZA==";
/// The user name and a hash of the password, as the configuration of the registry requires them.
const HTPASSWD: &str = "tenon:$2y$05$abcdefghijklmnopqrstuuQar9ZpVlyD/Q4v97TTkfjCrIDRnZk2e\n";

/// A running container registry for tests. It stops when this value is dropped.
pub struct Registry {
    /// The host and port on which the registry listens.
    pub address: String,
    child: Child,
    dir: PathBuf,
}

/// The settings of a [`Registry`]. By default, it is empty, uses HTTP and needs no password.
#[derive(Default)]
pub struct RegistryOptions<'a> {
    /// The directory with the images of the registry.
    pub storage: Option<&'a Path>,
    /// The files with the certificate and the private key for HTTPS.
    pub tls: Option<(&'a Path, &'a Path)>,
    pub requires_password: bool,
}

/// The two container registries that the tests use.
pub struct Registries {
    open: Registry,
    /// The registry that requires [`USER`] and [`PASSWORD`].
    protected: Registry,
    /// The path of `docker-registry`, for tests that start their own registry.
    program: String,
}

impl Registries {
    /// Starts both registries, and pushes the test image to them.
    pub fn start() -> Result<Registries> {
        let step = Step::start("registries");
        let start = |name: &str, requires_password: bool| {
            let name = format!("registry-{name}-{}", std::process::id());
            let options = RegistryOptions { requires_password, ..RegistryOptions::default() };
            Registry::start(debian_packages::cache_dir().join(name), &options)
        };
        let open = start("open", false)?;
        let protected = start("guarded", true)?;
        let program = find_program()?.display().to_string();
        let registries = Registries { open, protected, program };
        registries.push_images()?;
        step.report(&format!(
            "{} without a password, {} with a password",
            registries.open.address, registries.protected.address
        ));
        Ok(registries)
    }

    fn push_images(&self) -> Result {
        let config = self.protected.dir.join("client");
        let credentials = format_client_config(&[&self.protected.address]);
        write_file(&config.join("config.json"), &credentials)?;
        for registry in [&self.open, &self.protected] {
            let image = format!("{}/tenon/busybox:1", registry.address);
            read_output(command("docker", ["tag", "tenon-test/busybox", &image]))?;
            let mut push = command("docker", ["--config"]);
            push.arg(&config).args(["push", "--quiet", &image]);
            let pushed = read_output(push);
            // The local copy is removed, so that tests must pull the image from the registry.
            read_output(command("docker", ["image", "rm", &image]))?;
            pushed?;
        }
        Ok(())
    }

    /// Returns the environment variables from which the tests read the addresses and the password
    /// of the registries.
    pub fn variables(&self) -> [(&'static str, String); 5] {
        [
            ("TENON_TEST_REGISTRY", self.open.address.clone()),
            ("TENON_TEST_REGISTRY_GUARDED", self.protected.address.clone()),
            ("TENON_TEST_REGISTRY_PROGRAM", self.program.clone()),
            ("TENON_TEST_REGISTRY_USER", USER.to_owned()),
            ("TENON_TEST_REGISTRY_PASSWORD", PASSWORD.to_owned()),
        ]
    }
}

/// Returns a configuration file of the Docker client with the login for these registries.
pub fn format_client_config(addresses: &[&str]) -> String {
    let login = |address: &&str| format!("\"{address}\":{{\"auth\":\"{BASIC_AUTH}\"}}");
    format!("{{\"auths\":{{{}}}}}", addresses.iter().map(login).collect::<Vec<_>>().join(","))
}

/// Returns the path of the registry's program, and downloads it if necessary.
pub fn find_program() -> Result<PathBuf> {
    debian_packages::unpack_program("docker-registry", "usr/bin/docker-registry")
}

impl Registry {
    /// Starts a registry on a free port. The registry removes the directory `dir` when it stops.
    pub fn start(dir: PathBuf, options: &RegistryOptions<'_>) -> Result<Registry> {
        let program = find_program()?;
        let storage = options.storage.map_or_else(|| dir.join("data"), Path::to_owned);
        let mut config = format!(
            "version: 0.1\nlog: {{level: info}}\nstorage: {{filesystem: {{rootdirectory: {storage:?}}}}}\nhttp:\n  addr: 127.0.0.1:0\n"
        );
        if let Some((certificate, key)) = options.tls {
            config += &format!("  tls: {{certificate: {certificate:?}, key: {key:?}}}\n");
        }
        if options.requires_password {
            let htpasswd = dir.join("htpasswd");
            write_file(&htpasswd, HTPASSWD)?;
            config += &format!("auth: {{htpasswd: {{realm: tenon, path: {htpasswd:?}}}}}\n");
        }
        write_file(&dir.join("config.yml"), &config)?;
        let mut serve = command(&program.display().to_string(), ["serve"]);
        serve.arg(dir.join("config.yml"));
        serve.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child =
            serve.spawn().map_err(|error| format!("cannot run {}: {error}", program.display()))?;
        let stderr = child.stderr.take();
        let mut registry = Registry { address: String::new(), child, dir };
        let (sender, receiver) = mpsc::channel();
        // The thread reads until the registry ends, so that the registry can always write its log.
        std::thread::spawn(move || {
            let lines = stderr.into_iter().flat_map(|stderr| BufReader::new(stderr).lines());
            for line in lines.map_while(std::io::Result::ok) {
                if let Some(address) = parse_address(&line) {
                    let _ = sender.send(address.to_owned());
                }
            }
        });
        registry.address = receiver
            .recv_timeout(START_TIMEOUT)
            .map_err(|_| format!("the registry does not listen after {START_TIMEOUT:?}"))?;
        Ok(registry)
    }
}

/// Extracts the listen address from a registry's startup log line. Returns `None` for other lines.
fn parse_address(line: &str) -> Option<&str> {
    line.split_once("listening on ")?.1.split(['"', ' ', ',']).next()
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Runs both registries for manual tests, until the standard input ends (`cargo xtask registry`).
pub fn serve(ask: bool) -> Result {
    let _daemon = docker_daemon::ensure_running(ask)?;
    images::build(false)?;
    let registries = Registries::start()?;
    for (name, value) in registries.variables() {
        println!("{name}={value}");
    }
    println!("The registries run until standard input ends (Ctrl-D).");
    let _ = std::io::stdout().flush();
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
    Ok(())
}
