//! The surroundings of the journeys: a private registry, and the settings with which root or an
//! ordinary user runs Tenon against it.
//!
//! Nothing changes the configuration of the machine. The ordinary user is `nobody`, who gets
//! subordinate IDs in a private mount namespace.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::cases::{Account, Backend};
use super::images;
use super::toolchain::{commit_all, git};
use crate::command::{
    Result, cargo, command, list_files, read_output, repository, run, target_dir,
};
use crate::debian_packages;
use crate::files::{create_dir, read_file, write_file};
use crate::registry::{Registry, RegistryOptions, format_client_config};

pub const PIPELINE_FILE: &str = ".tekton/pipeline.yaml";
/// The name under which steps reach the loopback interface of the machine.
pub const HOST_NAME_IN_STEPS: &str = "host.tenon.internal";
/// The user ID and the group ID of `nobody`.
const USER_ID: &str = "65534";
const SUBORDINATE_IDS: &str = "nobody:1000000:65536\n";
/// The environment variables that Tenon inherits. Others are removed, because they could change the
/// result of a journey.
const INHERITED_VARIABLES: [&str; 8] = [
    "PATH",
    "DOCKER_HOST",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];
/// Prepares the mount namespace of the ordinary user. The image store is bind-mounted, because that
/// user may have no access to the cache directory. Arguments: the file with the subordinate IDs,
/// the image store, its mount point, and a command.
const MOUNT_SCRIPT: &str = r#"set -e
mount --bind "$1" /etc/subuid; mount --bind "$1" /etc/subgid; mount --bind "$2" "$3"
shift 3; exec "$@""#;

/// Returns the directory that keeps images and logs between runs of the journeys.
pub fn cache_dir() -> Result<PathBuf> {
    let selected = std::env::var_os("TENON_JOURNEYS_CACHE").map(PathBuf::from);
    std::path::absolute(selected.unwrap_or_else(|| target_dir().join("journeys")))
        .map_err(|error| format!("invalid TENON_JOURNEYS_CACHE: {error}"))
}

/// Returns the path of the `tenon` executable from the environment variable `TENON`. If the variable
/// is not set, builds the executable with the Cargo profile `profile`.
pub fn find_or_build_tenon(profile: &str) -> Result<PathBuf> {
    if let Some(program) = std::env::var_os("TENON") {
        return fs::canonicalize(&program)
            .map_err(|error| format!("cannot use TENON={}: {error}", program.display()));
    }
    run(cargo(&["build", "--profile", profile, "--package", "tenon"]))?;
    Ok(target_dir().join(if profile == "dev" { "debug" } else { profile }).join("tenon"))
}

/// A directory that is removed when this value is dropped.
struct TemporaryDirectory(PathBuf);

impl TemporaryDirectory {
    fn create(parent: &Path) -> Result<TemporaryDirectory> {
        let path = parent.join(format!("tenon-journeys-{}", std::process::id()));
        // `create_dir` fails if the directory exists. That is intended, because an existing
        // directory could belong to another user.
        fs::create_dir(&path)
            .map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        Ok(TemporaryDirectory(path))
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}

/// A running registry with the toolchain images, and the files that Tenon needs to use it.
pub struct Testbed {
    /// The registry with TLS and a password. It stops before the directories are removed.
    registry: Registry,
    /// The registry's own copy of the images, so that pushes do not change the cache.
    storage: TemporaryDirectory,
    /// Settings, projects and state directories. Every user can enter this directory.
    dir: TemporaryDirectory,
    cache: PathBuf,
}

impl Testbed {
    /// Builds the images of these stages of the Dockerfile if necessary, and starts the registry.
    pub fn start(cache: &Path, stages: &[&str], ask: bool) -> Result<Testbed> {
        if !rustix::process::geteuid().is_root() {
            return Err("this task requires root".to_owned());
        }
        let programs = [("openssl", "openssl"), ("pasta", "passt"), ("newuidmap", "uidmap")];
        debian_packages::install_missing(ask, &programs)?;
        // The ordinary user must be able to read the files of the testbed.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        let images = images::prepare(cache, stages, ask)?;
        let storage = TemporaryDirectory::create(cache)?;
        copy_storage(&images, &storage.0)?;
        let dir = TemporaryDirectory::create(&std::env::temp_dir())?;
        create_certificates(&dir.0)?;
        let registry = start_registry(&dir.0, &storage.0, true)?;
        let testbed = Testbed { registry, storage, dir, cache: cache.to_owned() };
        testbed.write_settings()?;
        Ok(testbed)
    }

    /// Starts a second registry with the same images, which needs no password.
    pub fn start_mirror(&self) -> Result<Registry> {
        start_registry(&self.dir.0, &self.storage.0, false)
    }

    fn write_settings(&self) -> Result {
        let own_images = format!("{HOST_NAME_IN_STEPS}:* {HOST_NAME_IN_STEPS}:*\n");
        let own_images = own_images + "127.0.0.1:* 127.0.0.1:*\n";
        let public_images = images::format_image_map(&self.registry.address);
        write_file(&self.path("image-map"), &(own_images + &public_images))?;
        let localhost = format!("localhost:{}", port(&self.registry));
        let addresses = [&self.registry.address, &localhost, &address_in_steps(&self.registry)];
        write_file(&self.login_file(), &format_client_config(&addresses.map(String::as_str)))?;
        let mut certificates = read_file(&self.path("ca.crt"))?;
        if let Some(file) = std::env::var_os("SSL_CERT_FILE") {
            certificates += &read_file(Path::new(&file))?;
        }
        write_file(&self.certificates_file(), &certificates)?;
        write_file(&self.path("subordinate-ids"), SUBORDINATE_IDS)
    }

    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Returns the path of a temporary file.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.0.join(name)
    }

    /// Returns the configuration file of the Docker client with the registry's password.
    pub fn login_file(&self) -> PathBuf {
        self.path("docker/config.json")
    }

    /// Returns the file with the CA certificates of the registry and of `SSL_CERT_FILE`.
    pub fn certificates_file(&self) -> PathBuf {
        self.path("certificates.pem")
    }

    /// Returns the file for the output of a journey or a cluster. It outlives the testbed.
    pub fn log_file(&self, name: &str) -> PathBuf {
        self.cache.join("logs").join(format!("{}.log", name.replace('/', "-")))
    }

    /// Returns the variables with which Tenon pulls all images from the registry.
    pub fn variables(&self) -> [(&'static str, OsString); 5] {
        [
            ("SSL_CERT_FILE", self.certificates_file().into()),
            ("DOCKER_CONFIG", self.path("docker").into()),
            ("TENON_IMAGE_MAP", self.path("image-map").into()),
            ("TENON_AGENT_IMAGE_MAP", self.path("image-map").into()),
            ("TENON_IMAGE_ENGINES", "none".into()),
        ]
    }

    /// Returns the directory in which the backend `containers` keeps the images of an account.
    pub fn image_store(&self, account: Account) -> PathBuf {
        self.cache.join(format!("images-{}", account.name()))
    }

    pub fn home(&self, account: Account) -> PathBuf {
        self.path(account.name())
    }

    /// Copies the program to a place where every user can run it, and creates the home directories.
    pub fn install(&self, tenon: &Path) -> Result {
        let installed = self.path("tenon");
        fs::copy(tenon, &installed)
            .map_err(|error| format!("cannot copy {}: {error}", tenon.display()))?;
        let mut chmod = command("chmod", ["755"]);
        chmod.arg(installed);
        read_output(chmod)?;
        for account in Account::ALL {
            create_dir(&self.home(account).join("images"))?;
            change_owner(&self.home(account), account)?;
            // Files in an existing store belong to many users and must keep their owners, so the
            // owner is only set for a new store.
            if !self.image_store(account).exists() {
                create_dir(&self.image_store(account))?;
                change_owner(&self.image_store(account), account)?;
            }
        }
        Ok(())
    }

    /// Copies a project from `examples/` to the directory `name` in the home of an account.
    pub fn copy_example(&self, example: &str, account: Account, name: &str) -> Result<PathBuf> {
        let source = Path::new("examples").join(example);
        let project = self.home(account).join(name.replace('/', "-"));
        for file in list_files()? {
            if let Ok(relative) = file.strip_prefix(&source) {
                write_file(&project.join(relative), &read_file(&repository().join(&file))?)?;
            }
        }
        change_owner(&project, account)?;
        Ok(project)
    }

    /// Commits the files in `dir` to a new repository, runs `tenon init`, and returns the pipeline.
    pub fn generate_pipeline(&self, dir: &Path) -> Result<String> {
        git(dir, &["init", "--quiet", "--initial-branch=main"])?;
        commit_all(dir, "Create the project")?;
        let mut init = self.tenon(Account::Root, Backend::Containers);
        init.current_dir(dir).arg("init");
        read_output(init)?;
        read_file(&dir.join(PIPELINE_FILE))
    }

    /// Creates a command that runs the installed Tenon. The process ends if this program is killed.
    pub fn tenon(&self, account: Account, backend: Backend) -> Command {
        self.command_as(account, backend, &self.path("tenon"))
    }

    /// Creates a command that runs a program with the rights and the settings of an account.
    pub fn command_as(&self, account: Account, backend: Backend, program: &Path) -> Command {
        let home = self.home(account);
        let (mut command, image_store) = match account {
            Account::Root => (Command::new("setpriv"), self.image_store(account)),
            Account::User => {
                let mount_point = home.join("images");
                let mut command = Command::new("unshare");
                command.args(["--mount", "sh", "-c", MOUNT_SCRIPT, "sh"]);
                command.arg(self.path("subordinate-ids")).arg(self.image_store(account));
                command.arg(&mount_point).args(["setpriv", "--reuid", USER_ID, "--regid", USER_ID]);
                match find_docker_group().filter(|_| backend == Backend::Docker) {
                    Some(group) => command.arg(format!("--groups={group}")),
                    None => command.arg("--clear-groups"),
                };
                (command, mount_point)
            }
        };
        command.args(["--pdeathsig", "TERM"]).arg(program).current_dir(&home).env_clear();
        let inherited = INHERITED_VARIABLES.iter();
        command.envs(inherited.filter_map(|name| Some((name, std::env::var_os(name)?))));
        command.envs(self.variables()).env("TENON_IMAGES_DIR", image_store);
        command.env("TENON_STATE_DIR", home.join(format!("state-{}", backend.name())));
        command.env("HOME", home);
        command
    }
}

impl Drop for Testbed {
    /// Removes the tags that pulls have added to Docker. The tags contain the registry's random
    /// port, so later runs cannot reuse them.
    fn drop(&mut self) {
        let list = command("docker", ["images", "--format", "{{.Repository}}:{{.Tag}}"]);
        // Without a Docker daemon, there is nothing to remove.
        let Ok(tags) = read_output(list) else { return };
        let prefix = format!("{}/", self.registry.address);
        for tag in tags.lines().filter(|tag| tag.starts_with(&prefix)) {
            if let Err(error) = read_output(command("docker", ["image", "rm", tag])) {
                eprintln!("{error}");
            }
        }
    }
}

pub fn port(registry: &Registry) -> &str {
    registry.address.rsplit_once(':').map_or("", |(_, port)| port)
}

/// Returns the host and the port at which steps reach a registry, with `--allow-host-port`.
pub fn address_in_steps(registry: &Registry) -> String {
    format!("{HOST_NAME_IN_STEPS}:{}", port(registry))
}

/// Returns the ID of the group that may use the Docker daemon.
fn find_docker_group() -> Option<u32> {
    let host = std::env::var("DOCKER_HOST").ok();
    let socket = host.as_deref().and_then(|host| host.strip_prefix("unix://"));
    Some(fs::metadata(socket.unwrap_or("/var/run/docker.sock")).ok()?.gid())
}

fn change_owner(directory: &Path, account: Account) -> Result {
    if account == Account::User {
        let mut chown = command("chown", ["--recursive", &format!("{USER_ID}:{USER_ID}")]);
        chown.arg(directory);
        read_output(chown)?;
    }
    Ok(())
}

/// Copies the storage of a registry. Blobs never change, so they become hard links.
fn copy_storage(source: &Path, target: &Path) -> Result {
    const ROOT: &str = "docker/registry/v2";
    create_dir(&target.join(ROOT))?;
    for (name, options) in [("blobs", "-al"), ("repositories", "-a")] {
        let mut copy = command("cp", [options]);
        copy.arg(source.join(ROOT).join(name)).arg(target.join(ROOT));
        read_output(copy)?;
    }
    Ok(())
}

/// Creates a certificate authority in `dir`, and a certificate for the registry.
fn create_certificates(dir: &Path) -> Result {
    let create = |name: &str, options: &[&str]| {
        let mut openssl = command("openssl", ["req", "-x509", "-nodes", "-days", "30"]);
        openssl.args(["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]).args(options);
        openssl.args(["-subj", &format!("/CN=Tenon journeys {name}")]).current_dir(dir);
        openssl.args(["-keyout", &format!("{name}.key"), "-out", &format!("{name}.crt")]);
        read_output(openssl).map(drop)
    };
    create("ca", &["-addext", "keyUsage=critical,keyCertSign"])?;
    let names = format!("subjectAltName=IP:127.0.0.1,DNS:localhost,DNS:{HOST_NAME_IN_STEPS}");
    let not_a_ca = "basicConstraints=critical,CA:FALSE";
    create(
        "registry",
        &["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", &names, "-addext", not_a_ca],
    )
}

fn start_registry(dir: &Path, storage: &Path, requires_password: bool) -> Result<Registry> {
    let certificate = dir.join("registry.crt");
    let key = dir.join("registry.key");
    let tls = Some((certificate.as_path(), key.as_path()));
    let options = RegistryOptions { storage: Some(storage), tls, requires_password };
    Registry::start(dir.join(if requires_password { "registry" } else { "mirror" }), &options)
}
