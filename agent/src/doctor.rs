//! Checks whether this machine meets the requirements of the agent, and suggests fixes for
//! problems.

use std::fs;
use std::path::Path;

use rustix::fs::inotify;
use tenon_docker_backend::doctor::check_daemon;
use tenon_task::doctor::{Check, hint};

/// Checks whether this machine meets the requirements of the agent. `data_dir` is the directory of
/// the agent.
pub async fn checks(data_dir: &Path, host: &str) -> Vec<Check> {
    let mut checks = check_daemon(data_dir, host).await;
    checks.push(check_data_directory(data_dir));
    checks.push(check_memory_file_system(data_dir));
    checks.push(check_file_events());
    checks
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
