//! The static entrypoint program, which `build.rs` builds and embeds in this crate.
//!
//! [`place`] writes the program to a directory that containers can mount.

#![expect(clippy::disallowed_methods, reason = "containers mount the program read-only")]

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use flate2::bufread::DeflateDecoder;

use crate::directories::make_dir;

static COMPRESSED: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/tenon-entrypoint.deflate"));
/// A hash that identifies this version of the entrypoint program.
pub const ENTRYPOINT_HASH: &str = env!("TENON_ENTRYPOINT_HASH");

/// Returns the executable file of the entrypoint, the program that runs the command in each
/// container.
pub fn executable() -> io::Result<Vec<u8>> {
    let mut program = Vec::new();
    DeflateDecoder::new(COMPRESSED).read_to_end(&mut program)?;
    Ok(program)
}

/// Returns the subdirectory of `data_dir` that contains the entrypoint program.
pub fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join("bin").join(ENTRYPOINT_HASH)
}

/// Writes the entrypoint program to the agent's directory, unless this version is already there.
/// Returns the directory that containers mount.
pub fn place(data_dir: &Path) -> io::Result<PathBuf> {
    make_dir(data_dir, 0o700)?;
    let data_dir = fs::canonicalize(data_dir)?;
    let dir = directory(&data_dir);
    let program = dir.join("entrypoint");
    if !program.is_file() {
        make_dir(&dir, 0o755)?;
        // The file is renamed after it is complete, so that other agents never see an incomplete
        // one.
        let draft = dir.join(format!("draft-{}", std::process::id()));
        io::copy(&mut DeflateDecoder::new(COMPRESSED), &mut fs::File::create(&draft)?)?;
        fs::set_permissions(&draft, fs::Permissions::from_mode(0o755))?;
        fs::rename(&draft, &program)?;
    }
    Ok(dir)
}

#[cfg(test)]
mod tests {
    #[test]
    fn entrypoint_is_a_small_static_program() {
        let program = super::executable().unwrap();
        assert_eq!(&program[..4], b"\x7fELF");
        let interpreter = b"/lib64/ld-linux";
        assert!(!program.windows(interpreter.len()).any(|window| window == interpreter));
        assert!(program.len() < 3 << 20, "{} bytes", program.len());
    }
}
