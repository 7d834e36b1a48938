//! Creates the control groups of a container, moves the container into them, and removes them.

use std::fs::{self, File};
use std::io::{self, Write as _};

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
    fs::create_dir_all(&group.path)?;
    let open = |name: &str| File::options().write(true).open(format!("{}/{name}", group.path));
    for (name, value) in &group.settings {
        match open(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            file => file?.write_all(value.as_bytes()).map_err(|error| {
                io::Error::new(error.kind(), format!("cannot set {name} to {value}: {error}"))
            })?,
        }
    }
    // In cgroup v1, `tasks` moves a single thread. This avoids a global lock of the kernel, which
    // takes several milliseconds.
    open(if group.controller.is_empty() { "cgroup.procs" } else { "tasks" })
}
