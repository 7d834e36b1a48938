//! Checks whether this machine meets the requirements of the agent, and suggests fixes for
//! problems.

use std::fs;
use std::path::Path;

use rustix::fs::inotify;
use tenon_docker_backend::DockerBackend;
use tenon_docker_backend::doctor::check_daemon;
use tenon_linux_backend::{HostBackend, check_containers, probe};
use tenon_task::backend::{Backend, BackendOptions};
use tenon_task::cancel::Cancel;
use tenon_task::doctor::{Check, hint, name_resolution};
use tenon_task::error::BackendError;
use tenon_task::self_check::{self, Verdict};

/// The results of all checks of this machine.
pub struct Diagnosis {
    pub checks: Vec<Check>,
    /// Whether steps can run on the backend that `tenon run` selects by default.
    pub works: bool,
}

/// Checks whether this machine meets the requirements of the agent, and runs a step on each
/// available backend. `host` is the name that containers must resolve.
pub async fn diagnose(options: &BackendOptions, host: &str) -> Diagnosis {
    let (data_dir, mut checks) = (&options.data_dir, Vec::new());
    let passes = |checks: &[Check]| checks.iter().all(|check| check.ok || !check.required);
    // For each available backend in the order of preference: whether its step has run.
    let mut verdicts = Vec::new();

    let mut docker = check_daemon(data_dir).await;
    if passes(&docker) {
        let backend = DockerBackend::connect(options.clone()).await;
        docker.extend(check_step("docker step", &backend).await);
        if let (Ok(backend), true) = (&backend, passes(&docker)) {
            let resolved = self_check::resolve_name(backend, host).await;
            docker.push(name_resolution("docker DNS", host, resolved));
        }
        verdicts.push(passes(&docker));
    } else if tenon_docker_backend::endpoint::selected_daemon().is_some() {
        // A run does not fall back to another backend if the user has selected a daemon.
        verdicts.push(false);
    }
    checks.extend(docker);
    checks.push(check_data_directory(data_dir));
    checks.push(check_memory_file_system(data_dir));
    checks.push(check_file_events());

    let mut containers = check_containers(data_dir, host);
    if passes(&containers) {
        let backend = HostBackend::with_images(options.clone());
        containers.extend(check_step("container step", &backend).await);
        verdicts.push(passes(&containers));
    }
    checks.extend(containers);

    let backend = probe(data_dir).and_then(|()| HostBackend::new(options.clone()));
    let mut on_host = check_step("host", &backend).await;
    for check in on_host.iter_mut().filter(|check| check.required) {
        check.hint = hint(check.ok, "only needed for `--backend host`");
    }
    checks.extend(on_host);

    // All backends use the same Git, so its problem is only shown once.
    let mut has_git_check = false;
    checks.retain(|check| check.name != GIT_CHECK || !std::mem::replace(&mut has_git_check, true));
    Diagnosis { checks, works: verdicts.first() == Some(&true) }
}

/// The name of the check that fails if native steps cannot use Git.
const GIT_CHECK: &str = "git";

/// Runs the self-check on a backend. Returns the check called `name`, and one for Git if it fails.
async fn check_step(
    name: &'static str,
    backend: &Result<impl Backend, BackendError>,
) -> Vec<Check> {
    let verdict = match backend {
        Ok(backend) => self_check::run(backend, &Cancel::default()).await,
        Err(error) => Verdict::Broken(error.to_string()),
    };
    let step = |ok, detail| {
        let hint = hint(ok, "solve this problem, or select another backend with --backend");
        Check { name, ok, required: true, detail, hint }
    };
    let passed = step(true, "a test step ran with its mounts and restrictions".to_owned());
    match verdict {
        Verdict::Works => vec![passed],
        Verdict::NoGit(detail) => {
            let hint = "only needed for checkouts and other native Git steps".to_owned();
            vec![passed, Check { name: GIT_CHECK, ok: false, required: false, detail, hint }]
        }
        Verdict::NoNativeSteps(why) => vec![step(false, format!("native steps fail: {why}"))],
        Verdict::Broken(why) => vec![step(false, why)],
    }
}

fn check_data_directory(data_dir: &Path) -> Check {
    let probe = data_dir.join(".probe");
    let written =
        tenon_task::directories::make_dir(data_dir, 0o700).and_then(|()| fs::write(&probe, b"x"));
    let _ = fs::remove_file(&probe);
    Check {
        name: "agent directory",
        ok: written.is_ok(),
        required: true,
        detail: match &written {
            Ok(()) => format!("{} is writable", data_dir.display()),
            Err(error) => format!("{} is not writable: {error}", data_dir.display()),
        },
        hint: hint(written.is_ok(), "set TENON_STATE_DIR to a directory that you can write to"),
    }
}

fn check_memory_file_system(data_dir: &Path) -> Check {
    /// The magic numbers of tmpfs and ramfs.
    const MEMORY_FILE_SYSTEMS: [i128; 2] = [0x0102_1994, 0x8584_58f6];
    let (directory, is_separate) = tenon_task::directories::private_base(data_dir);
    let file_system = rustix::fs::statfs(&directory).map(|found| i128::from(found.f_type));
    let ok = is_separate && file_system.is_ok_and(|kind| MEMORY_FILE_SYSTEMS.contains(&kind));
    let place = if ok { "in memory" } else { "on the disk" };
    Check {
        name: "secrets in memory",
        ok,
        required: false,
        detail: format!("values of Secrets are stored {place}, in {}", directory.display()),
        hint: hint(ok, "mount a writable tmpfs at /dev/shm"),
    }
}

fn check_file_events() -> Check {
    let path = "/proc/sys/fs/inotify/max_user_instances";
    let limit = fs::read_to_string(path).ok().and_then(|text| text.trim().parse::<u64>().ok());
    let (ok, detail) = match (inotify::init(inotify::CreateFlags::CLOEXEC), limit) {
        (Err(error), _) => (false, format!("cannot create an inotify instance: {error}")),
        (Ok(_), Some(limit)) => (limit >= 128, format!("{limit} inotify instances per user")),
        (Ok(_), None) => (true, "inotify works".to_owned()),
    };
    let hint = hint(ok, "run `sysctl fs.inotify.max_user_instances=512`");
    Check { name: "file events", ok, required: false, detail, hint }
}
