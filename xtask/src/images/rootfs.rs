//! Creates the root directory of a container image from unpacked packages.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::Stdio;

use super::recipes::{Recipe, StandardTools, list_packages};
use crate::command::{Result, command, read_output, run};
use crate::debian_packages;

const PASSWD: &str = "\
root:x:0:0:root:/root:/bin/sh
daemon:x:1:1:daemon:/usr/sbin:/usr/sbin/nologin
sshd:x:100:65534::/run/sshd:/usr/sbin/nologin
nonroot:x:1000:1000:nonroot:/home/nonroot:/bin/sh
nobody:x:65534:65534:nobody:/nonexistent:/usr/sbin/nologin
";
const SHADOW: &str =
    "root:!:19000:0:99999:7:::\nsshd:*:19000:0:99999:7:::\nnonroot:*:19000:0:99999:7:::\n";
const GROUP: &str =
    "root:x:0:\ndaemon:x:1:\ntty:x:5:\nshadow:x:42:\nnonroot:x:1000:\nnogroup:x:65534:\n";
/// The path, permissions and content of each file that lists accounts.
const ACCOUNT_FILES: [(&str, u32, &str); 3] =
    [("etc/passwd", 0o644, PASSWD), ("etc/group", 0o644, GROUP), ("etc/shadow", 0o600, SHADOW)];
const NSSWITCH: &str = "passwd: files\ngroup: files\nhosts: files dns\n";
/// The directories that all images have, and their permissions.
const DIRECTORIES: [(&str, u32); 16] = [
    ("usr/bin", 0o755),
    ("usr/sbin", 0o755),
    ("usr/lib", 0o755),
    ("usr/lib64", 0o755),
    ("usr/local/bin", 0o755),
    ("etc/ssh", 0o755),
    ("dev", 0o755),
    ("home/nonroot", 0o755),
    ("proc", 0o555),
    ("root", 0o700),
    ("run", 0o755),
    ("sys", 0o555),
    ("tmp", 0o1777),
    ("var/log", 0o755),
    ("var/tmp", 0o1777),
    ("opt", 0o755),
];

/// The root directory of an image.
///
/// Its files can be hard links to the package cache. Therefore, methods replace files and never
/// change their content.
pub struct RootDirectory {
    path: PathBuf,
}

impl RootDirectory {
    /// Creates a root directory with the packages of an image. Also creates the files that the
    /// installation scripts of the packages would create.
    pub fn create(recipe: &Recipe) -> Result<RootDirectory> {
        let name = recipe.name.replace('/', "-");
        let root = RootDirectory { path: debian_packages::cache_dir().join("roots").join(name) };
        let _ = fs::remove_dir_all(&root.path);
        root.create_standard_directories()?;
        for archive in debian_packages::list_archives(&list_packages(recipe))? {
            let package = archive.split('_').next().unwrap_or_default();
            if !recipe.excluded_packages.contains(&package) {
                let mut source = debian_packages::unpack(&archive)?.into_os_string();
                source.push("/.");
                let mut copy = command("cp", ["--archive", "--link", "--force"]);
                copy.arg(source).arg(&root.path);
                run(copy)?;
            }
        }
        // The packages may have changed the permissions of these directories.
        root.create_standard_directories()?;
        for name in ["bin", "sbin", "lib", "lib64"] {
            root.create_link(&format!("usr/{name}"), name)?;
        }
        for (path, mode, content) in ACCOUNT_FILES {
            root.write_file(path, mode, content)?;
        }
        root.write_file("etc/nsswitch.conf", 0o644, NSSWITCH)?;
        match recipe.tools {
            StandardTools::Busybox => root.link_busybox_tools()?,
            StandardTools::Distribution => {
                root.create_link("dash", "usr/bin/sh")?;
                root.create_link("mawk", "usr/bin/awk")?;
                root.create_link("which.debianutils", "usr/bin/which")?;
            }
        }
        (recipe.finish)(&root)?;
        Ok(root)
    }

    fn create_standard_directories(&self) -> Result {
        DIRECTORIES.iter().try_for_each(|(path, mode)| self.create_directory(path, *mode))
    }

    /// Creates a link to busybox for each of its tools, unless a package contains a program with the
    /// same name.
    fn link_busybox_tools(&self) -> Result {
        let busybox = self.path.join("usr/bin/busybox");
        let tools = read_output(command(&busybox.display().to_string(), ["--list"]))?;
        for tool in tools.lines() {
            let manages_packages = tool.starts_with("dpkg") || tool.starts_with("rpm");
            let exists = ["usr/bin", "usr/sbin"]
                .iter()
                .any(|dir| fs::symlink_metadata(self.path.join(dir).join(tool)).is_ok());
            if !manages_packages && !exists {
                self.create_link("busybox", &format!("usr/bin/{tool}"))?;
            }
        }
        Ok(())
    }

    /// Creates a directory, or changes the permissions of an existing directory.
    pub fn create_directory(&self, path: &str, mode: u32) -> Result {
        let absolute = self.path.join(path);
        fs::create_dir_all(&absolute)
            .and_then(|()| fs::set_permissions(&absolute, fs::Permissions::from_mode(mode)))
            .map_err(|error| format!("cannot create the directory {path}: {error}"))
    }

    /// Creates or replaces a file.
    pub fn write_file(&self, path: &str, mode: u32, content: &str) -> Result {
        let absolute = self.path.join(path);
        let _ = fs::remove_file(&absolute);
        absolute
            .parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::write(&absolute, content))
            .and_then(|()| fs::set_permissions(&absolute, fs::Permissions::from_mode(mode)))
            .map_err(|error| format!("cannot write {path}: {error}"))
    }

    /// Creates a symbolic link at `path`, or replaces a file with it.
    pub fn create_link(&self, target: &str, path: &str) -> Result {
        let _ = fs::remove_file(self.path.join(path));
        symlink(target, self.path.join(path))
            .map_err(|error| format!("cannot create the link {path}: {error}"))
    }

    /// Renames a file.
    pub fn rename_file(&self, from: &str, to: &str) -> Result {
        fs::rename(self.path.join(from), self.path.join(to))
            .map_err(|error| format!("cannot rename {from}: {error}"))
    }

    /// Removes a file if it exists.
    pub fn remove_file(&self, path: &str) -> Result {
        match fs::remove_file(self.path.join(path)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(format!("cannot remove {path}: {error}"))
            }
            _ => Ok(()),
        }
    }

    /// Removes the user and the group `nonroot`, so that the ID 1000 has no name.
    pub fn remove_nonroot_account(&self) -> Result {
        for (path, mode, content) in ACCOUNT_FILES {
            let others = content.split_inclusive('\n').filter(|line| !line.starts_with("nonroot:"));
            self.write_file(path, mode, &others.collect::<String>())?;
        }
        Ok(())
    }

    /// Creates a container image from the directory, and removes the directory. All files belong to
    /// root, except for the home directory of the user `nonroot`.
    pub fn import(&self, config: &[String], tag: &str) -> Result {
        let archive = self.path.with_extension("tar");
        let pack = |mode: &str, owner: &str, paths: &[&str]| {
            let mut tar = command("tar", [mode, "--numeric-owner", "--sort=name", "--mtime=@0"]);
            tar.arg(format!("--owner={owner}")).arg(format!("--group={owner}"));
            tar.arg("--file").arg(&archive).arg("--directory").arg(&self.path).args(paths);
            // Exit code 1 means that a file has changed. This happens if another image creates a hard
            // link to the same file.
            match tar.stderr(Stdio::null()).status() {
                Ok(status) if matches!(status.code(), Some(0 | 1)) => Ok(()),
                Ok(status) => Err(format!("tar failed ({status})")),
                Err(error) => Err(format!("cannot run tar: {error}")),
            }
        };
        pack("--create", "0", &["--exclude=./home/nonroot", "."])?;
        pack("--append", "1000", &["./home/nonroot"])?;
        let input = fs::File::open(&archive)
            .map_err(|error| format!("cannot read {}: {error}", archive.display()))?;
        let mut import = command("docker", ["import"]);
        for instruction in config {
            import.args(["--change", instruction]);
        }
        import.args(["-", tag]).stdin(input).stdout(Stdio::null());
        run(import)?;
        let _ = fs::remove_file(&archive);
        let _ = fs::remove_dir_all(&self.path);
        Ok(())
    }
}
