//! Detects directories whose files a build tool or package manager can create again.
//!
//! These directories are often much larger than the rest of a project, so they are not saved before
//! a run.

use std::io::Read;
use std::path::Path;

use tenon_input::ProjectDirectory;

/// The first bytes of a file `CACHEDIR.TAG`, with which programs mark their cache directories
/// (https://bford.info/cachedir/).
const CACHE_TAG_SIGNATURE: &[u8] = b"Signature: 8a477f597d28d172789f06886806bc55";

/// Directory names that indicate build output, but only if Git ignores the directory. Otherwise, it
/// may contain source files.
const IGNORED_OUTPUT_NAMES: [&str; 33] = [
    ".angular",
    ".build",
    ".cache",
    ".dart_tool",
    ".eggs",
    ".gradle",
    ".next",
    ".nox",
    ".nuxt",
    ".nyc_output",
    ".output",
    ".parcel-cache",
    ".stack-work",
    ".svelte-kit",
    ".terraform",
    ".tox",
    ".turbo",
    ".zig-cache",
    "CMakeFiles",
    "DerivedData",
    "Pods",
    "_build",
    "bazel-out",
    "build",
    "coverage",
    "dist",
    "dist-newstyle",
    "elm-stuff",
    "htmlcov",
    "obj",
    "out",
    "target",
    "zig-out",
];

/// Build files that mark a sibling `target` directory as build output, even if Git does not ignore
/// it.
const TARGET_SIBLINGS: [&str; 3] = ["Cargo.toml", "pom.xml", "build.sbt"];

/// Returns whether a directory contains only build output that can be regenerated. `is_ignored` is
/// whether Git ignores the directory.
pub fn is_build_output(directory: &Path, is_ignored: bool) -> bool {
    let has = |name: &str| directory.join(name).exists();
    let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let is_known = match name {
        "node_modules" | "__pycache__" => true,
        // The `.gradle` directory in a home directory also contains settings.
        ".gradle" => !has("gradle.properties"),
        "target" => {
            is_ignored || TARGET_SIBLINGS.iter().any(|file| directory.with_file_name(file).exists())
        }
        _ => {
            is_ignored && (IGNORED_OUTPUT_NAMES.contains(&name) || name.starts_with("cmake-build-"))
        }
    };
    // A directory with a Git repository contains commits, so it is never build output. For example,
    // `dist` is often a worktree with the pages of a website.
    (is_known || has("pyvenv.cfg") || is_cache(directory)) && !has(".git")
}

fn is_cache(directory: &Path) -> bool {
    let mut start = [0; CACHE_TAG_SIGNATURE.len()];
    ProjectDirectory::open(directory)
        .and_then(|directory| directory.open_without_links(Path::new("CACHEDIR.TAG")))
        .and_then(|mut tag| tag.read_exact(&mut start))
        .is_ok_and(|()| start == CACHE_TAG_SIGNATURE)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn build_output_is_detected_by_name_content_or_neighbouring_files() {
        let dir = tempfile::tempdir().unwrap();
        let output = |path: &str, is_ignored| is_build_output(&dir.path().join(path), is_ignored);
        for file in [
            "java/pom.xml",
            "java/target/app.jar",
            "target/notes",
            "dist/.git",
            "env/pyvenv.cfg",
            "home/.gradle/gradle.properties",
            "tagged/CACHEDIR.TAG",
            "wrong/CACHEDIR.TAG",
        ] {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, if file.starts_with("tagged") { CACHE_TAG_SIGNATURE } else { b"" })
                .unwrap();
        }
        for path in ["node_modules", "a/__pycache__", "java/target", "env", "tagged", "x/.gradle"] {
            assert!(output(path, false), "{path}");
        }
        for path in ["target", "build", "dist", "out", "src", "wrong", "home/.gradle"] {
            assert!(!output(path, false), "{path}");
        }
        assert!(output("target", true) && output("x/dist", true));
        assert!(!output("dist", true), "it is a worktree");
        assert!(!output("data", true), "people may have put something there");
    }
}
