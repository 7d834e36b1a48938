//! Creates the control groups of a container, moves the container into them, and removes them.

use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;

use tenon_entrypoint::{ControlGroup, ImageLaunch};

/// The control groups of a container. They are removed when the value is dropped.
pub struct ControlGroups<'a> {
    image: &'a ImageLaunch,
    /// One open file per control group. A process joins the group by writing to this file.
    member_files: Vec<File>,
}

impl<'a> ControlGroups<'a> {
    /// Creates the control groups of a container, and sets their limits.
    pub fn create(image: &'a ImageLaunch) -> Result<Self, String> {
        let mut groups = Self { image, member_files: Vec::new() };
        for group in &image.control_groups {
            let file = create_group(group)
                .map_err(|e| format!("cannot create the control group {}: {e}", group.path))?;
            groups.member_files.push(file);
        }
        Ok(groups)
    }

    /// Moves the current process into the control groups.
    pub fn join(&self) -> Result<(), String> {
        for mut file in &self.member_files {
            file.write_all(b"0").map_err(|e| format!("cannot join a control group: {e}"))?;
        }
        Ok(())
    }
}

impl Drop for ControlGroups<'_> {
    fn drop(&mut self) {
        for group in &self.image.control_groups {
            // The file is created first, so that the agent always finds either the group or the
            // file. If one of the calls fails, the agent removes the group later.
            if ControlGroup::has_oom_kill(&group.path) {
                let _ = File::create(&self.image.oom_file);
            }
            let _ = fs::remove_dir(&group.path);
        }
    }
}

fn create_group(group: &ControlGroup) -> io::Result<File> {
    match fs::create_dir(&group.path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    // Runtimes such as Java read their limits from the group, whatever the umask of the agent is.
    fs::set_permissions(&group.path, fs::Permissions::from_mode(0o755))?;
    let open = |name: &str| File::options().write(true).open(format!("{}/{name}", group.path));
    for (name, value) in &group.settings {
        match open(name).and_then(|mut file| file.write_all(value.as_bytes())) {
            Ok(()) => {}
            Err(error)
                if error.kind() == io::ErrorKind::NotFound
                    && ControlGroup::is_optional_setting(name) => {}
            Err(error) => {
                let message = format!("cannot set {name} to {value}: {error}");
                return Err(io::Error::new(error.kind(), message));
            }
        }
    }
    if group.controller.is_empty() {
        save_settings(group)?;
    }
    // In cgroup v1, `tasks` moves a single thread. This avoids a global lock of the kernel, which
    // takes several milliseconds.
    open(if group.controller.is_empty() { "cgroup.procs" } else { "tasks" })
}

/// Stores the settings of a group in its extended attribute, where a restarted agent finds them.
fn save_settings(group: &ControlGroup) -> io::Result<()> {
    let lines: Vec<String> =
        group.settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let text = lines.join("\n");
    let path = CString::new(group.path.as_str())?;
    let name = CString::new(ControlGroup::SETTINGS_ATTRIBUTE)?;
    // The result is ignored, because the limits also work on kernels that lack such attributes.
    // SAFETY: both strings end with a null byte, and `text` has the given length.
    unsafe { libc::setxattr(path.as_ptr(), name.as_ptr(), text.as_ptr().cast(), text.len(), 0) };
    Ok(())
}
