//! Collects the files for the image of native steps: the `tenon` program, `git` with its helper
//! programs, their libraries, and the certificates of this machine.
//!
//! The image is small, and is created on the agent's machine. It needs no registry.

#![expect(clippy::disallowed_methods, reason = "programs of the machine")]

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use tar::{Builder, EntryType, Header};
use tenon_tekton::pod::NATIVE_PROGRAM;

/// The helper programs that `git` runs, which must also be included in the image for native steps.
const GIT_HELPERS: [&str; 5] = [
    "git-remote-http",
    "git-remote-https",
    "git-upload-pack",
    "git-receive-pack",
    "git-credential-store",
];
/// Files that the libraries in the image read, for example to find certificates. Files that this
/// machine does not have are ignored.
const OPTIONAL_FILES: [&str; 7] = [
    "/etc/ld.so.cache",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/ssl/cert.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssh/ssh_known_hosts",
    "/etc/services",
];
/// The certificates of a Git with its own installation prefix, such as that of conda-forge.
const PREFIX_FILES: [&str; 2] = ["ssl/cacert.pem", "ssl/cert.pem"];
/// Libraries that older versions of glibc load at run time to resolve host names.
const NAME_SERVICE_LIBRARIES: [&str; 3] =
    ["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];

/// The files of the image in which native steps run. Each entry contains the path in the image, and
/// the path on this machine.
pub struct NativeImageFiles(pub Vec<(PathBuf, PathBuf)>);

impl NativeImageFiles {
    /// Finds the files on this machine from which the image for native steps is created.
    pub fn find() -> NativeImageFiles {
        let mut all = NativeImageFiles(Vec::new());
        // This path also works if the file was replaced. `/proc/self/exe` would refer to the
        // dynamic loader that lists the libraries.
        let own = format!("/proc/{}/exe", std::process::id());
        all.add_program(Path::new(NATIVE_PROGRAM), own.into());
        if let Some(git) = in_path("git") {
            let said = Command::new(&git).arg("--exec-path").output().map(|said| said.stdout);
            let helpers = String::from_utf8(said.unwrap_or_default()).unwrap_or_default();
            let helpers = Path::new(helpers.trim());
            // A script that wraps Git needs files that are not in the image.
            let wrapped = Some(helpers.join("git")).filter(|program| program.is_file());
            let program = wrapped.filter(|_| elf::read(&git).is_err()).unwrap_or(git);
            all.add_program(Path::new("/usr/bin/git"), program);
            if let Some(prefix) = helpers.ancestors().nth(2) {
                PREFIX_FILES.iter().for_each(|file| all.add_optional(&prefix.join(file)));
            }
            for helper in GIT_HELPERS.iter().map(|name| helpers.join(name)) {
                all.add_program(&helper, helper.clone());
            }
            if let Some(lfs) = in_path("git-lfs") {
                all.add_program(Path::new("/usr/bin/git-lfs"), lfs);
            }
            for (name, at) in [("sh", "/bin/sh"), ("ssh", "/usr/bin/ssh")] {
                if let Some(program) = in_path(name) {
                    all.add_program(Path::new(at), program);
                }
            }
        }
        OPTIONAL_FILES.iter().for_each(|path| all.add_optional(Path::new(path)));
        all
    }

    fn add_optional(&mut self, path: &Path) {
        if path.is_file() && File::open(path).is_ok() {
            self.add(path, path.to_owned());
        }
    }

    fn add(&mut self, at: &Path, from: PathBuf) {
        let at = normalize(at);
        let is_known = self.0.iter().any(|(known, _)| *known == at);
        if !is_known && fs::metadata(&from).is_ok_and(|found| found.is_file()) {
            self.0.push((at, from));
        }
    }

    /// Adds a program, and its libraries at the paths where the loader of the image looks for them.
    fn add_program(&mut self, at: &Path, from: PathBuf) {
        // The loader resolves `$ORIGIN` to the directory of the real file.
        let real = fs::canonicalize(&from).unwrap_or_else(|_| from.clone());
        let libraries = libraries(&real);
        let libc = libraries.iter().find(|library| library.ends_with("libc.so.6"));
        for beside in libc
            .iter()
            .flat_map(|libc| NAME_SERVICE_LIBRARIES.map(|name| libc.with_file_name(name)))
        {
            self.add(&beside, beside.clone());
        }
        let search_path = std::env::var_os("LD_LIBRARY_PATH").unwrap_or_default();
        for library in &libraries {
            if let Some(below) = real.parent().and_then(|origin| library.strip_prefix(origin).ok())
            {
                self.add(&at.with_file_name(below), library.clone());
            }
            // Steps do not get this variable, but the loader always searches the directory of libc.
            if std::env::split_paths(&search_path).any(|dir| library.parent() == Some(&dir))
                && let Some((libc, name)) = libc.zip(library.file_name())
            {
                self.add(&libc.with_file_name(name), library.clone());
            }
            self.add(library, library.clone());
        }
        self.add(at, from);
    }

    /// Returns a hash of the paths, sizes and modification times of all files. The image is rebuilt
    /// when this hash changes.
    pub fn key(&self) -> String {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        let mut add = |bytes: &[u8]| {
            for &byte in bytes {
                hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            }
        };
        for (at, from) in &self.0 {
            add(at.as_os_str().as_encoded_bytes());
            if let Ok(found) = fs::metadata(from) {
                add(&found.len().to_le_bytes());
                add(&found.mtime().to_le_bytes());
                add(&found.mtime_nsec().to_le_bytes());
            }
        }
        format!("{hash:016x}")
    }

    /// Writes the image for native steps as a tar archive.
    pub fn write(&self, to: impl Write) -> io::Result<()> {
        let mut archive = Builder::new(to);
        for (path, mode) in [("tmp/", 0o1777), ("workspace/", 0o777), ("root/", 0o700)] {
            let mut header = header(EntryType::Directory, mode);
            archive.append_data(&mut header, path, io::empty())?;
        }
        // `ssh` does not work without an entry for the current user.
        let users = b"root:x:0:0:root:/root:/bin/sh\n";
        let mut own = header(EntryType::Regular, 0o644);
        own.set_size(users.len() as u64);
        archive.append_data(&mut own, "etc/passwd", &users[..])?;
        for (at, from) in &self.0 {
            append_file(&mut archive, at, from).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", from.display()))
            })?;
        }
        archive.finish()
    }
}

fn append_file(archive: &mut Builder<impl Write>, at: &Path, from: &Path) -> io::Result<()> {
    let mut source = File::open(from)?;
    let found = source.metadata()?;
    let mut header = header(EntryType::Regular, found.mode() & 0o777 | 0o444);
    let (size, start) = match elf::read(from) {
        Ok(program) => (program.end.min(found.len()), program.start),
        Err(_) => (found.len(), Vec::new()),
    };
    header.set_size(size);
    io::copy(&mut (&mut source).take(start.len() as u64), &mut io::sink())?;
    let rest = source.take(size - start.len() as u64);
    archive.append_data(&mut header, at.strip_prefix("/").unwrap_or(at), start.chain(rest))
}

/// Removes `.` and `..` from a path in the image, which contains no links.
fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::from("/");
    for part in path.components() {
        match part {
            Component::ParentDir => {
                normal.pop();
            }
            Component::Normal(name) => normal.push(name),
            _ => {}
        }
    }
    normal
}

fn header(kind: EntryType, mode: u32) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(0);
    header
}

pub fn in_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(name)).find(|program| program.is_file())
}

/// Returns the shared libraries that a program needs, and its dynamic loader. The loader itself is
/// asked for the list.
fn libraries(program: &Path) -> Vec<PathBuf> {
    let Some(loader) = elf::read(program).ok().and_then(|program| program.loader) else {
        return Vec::new();
    };
    let said = Command::new(&loader).arg("--list").arg(program).output().map(|said| said.stdout);
    let said = String::from_utf8(said.unwrap_or_default()).unwrap_or_default();
    let paths = said.lines().filter_map(|line| {
        line.split_whitespace().find(|word| word.starts_with('/')).map(PathBuf::from)
    });
    let mut all: Vec<PathBuf> = paths.collect();
    all.push(loader);
    all
}

/// A minimal ELF parser. It finds a program's dynamic loader, and the offset at which the data
/// needed at run time ends. Debug information after that offset can be stripped.
mod elf {
    use std::fs::File;
    use std::io;
    use std::os::unix::fs::FileExt as _;
    use std::path::{Path, PathBuf};

    const LOAD: u32 = 1;
    const INTERPRETER: u32 = 3;

    pub struct Program {
        /// The first bytes of the program, patched to remove references to data beyond `end`.
        pub start: Vec<u8>,
        /// The offset in the program after which no data is needed to run it.
        pub end: u64,
        pub loader: Option<PathBuf>,
    }

    pub fn read(path: &Path) -> io::Result<Program> {
        let other = || io::Error::other("this is not a 64-bit program");
        let file = File::open(path)?;
        let mut start = vec![0; 64];
        file.read_exact_at(&mut start, 0)?;
        // Tenon only supports little-endian machines.
        if start[..6] != *b"\x7fELF\x02\x01" {
            return Err(other());
        }
        let (table, size, count) =
            (number(&start, 0x20, 8), number(&start, 0x36, 2), number(&start, 0x38, 2));
        let (mut end, mut loader) = (0, None);
        for at in 0..count {
            let mut part = vec![0; 56];
            file.read_exact_at(&mut part, table + at * size)?;
            let (offset, length) = (number(&part, 8, 8), number(&part, 32, 8));
            end = end.max(offset.saturating_add(length));
            match u32::try_from(number(&part, 0, 4)) {
                Ok(LOAD) => {}
                Ok(INTERPRETER) if length < 4096 => {
                    let mut name = vec![0; usize::try_from(length).unwrap_or_default()];
                    file.read_exact_at(&mut name, offset)?;
                    let name = String::from_utf8_lossy(&name).trim_end_matches('\0').to_owned();
                    loader = Some(PathBuf::from(name));
                }
                _ => {}
            }
        }
        if end < 64 {
            return Err(other());
        }
        // Remove the reference to the section table: its offset, the size and number of its
        // entries, and the index of the section names.
        start[0x28..0x30].fill(0);
        start[0x3a..0x40].fill(0);
        Ok(Program { start, end, loader })
    }

    fn number(bytes: &[u8], at: usize, length: usize) -> u64 {
        let bytes = bytes.get(at..at + length).unwrap_or_default();
        bytes.iter().rev().fold(0, |number, &byte| number << 8 | u64::from(byte))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn native_image_contains_all_required_files() {
        let programs = NativeImageFiles::find();
        let mut archive = Vec::new();
        programs.write(&mut archive).unwrap();
        let dir = tempfile::tempdir().unwrap();
        tar::Archive::new(&archive[..]).unpack(dir.path()).unwrap();
        // The program must run without the omitted data. It lists its own tests.
        let program = dir.path().join(NATIVE_PROGRAM.trim_start_matches('/'));
        let said =
            Command::new(&program).args(["--list", "native_image_contains"]).output().unwrap();
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
        assert!(String::from_utf8_lossy(&said.stdout).contains("native_image_contains"));
        assert_eq!(programs.key(), NativeImageFiles::find().key());
    }
}
