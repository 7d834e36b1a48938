//! Keeps a step from redirecting the next run to pipeline files outside the project.
//!
//! `--file` follows links, because the user has chosen the file. With `--watch`, this choice only
//! covers the links that existed when the command started.

use std::path::PathBuf;

use tenon_input::{ResolvedPath, link_failure};
use tenon_process::exit::Failure;

use crate::args::FileArgs;

/// The selected pipeline files, each with its target if a link leads it out of the project.
pub(super) struct PinnedFiles(Vec<(PathBuf, Option<PathBuf>)>);

impl PinnedFiles {
    /// `bound` contains the real paths of the workspace directories.
    pub(super) fn current(args: &FileArgs, bound: &[PathBuf]) -> PinnedFiles {
        let paths = args.file.iter().chain(&args.path);
        let target = |path| ResolvedPath::current(path).target_outside_project(bound);
        PinnedFiles(paths.map(|path| (path.clone(), target(path.as_path()))).collect())
    }

    /// Fails if a new or changed link leads one of the files out of the project.
    pub(super) fn check(&self, bound: &[PathBuf]) -> Result<(), Failure> {
        for (path, pinned) in &self.0 {
            if let Some(target) = ResolvedPath::current(path).target_outside_project(bound)
                && pinned.as_ref() != Some(&target)
            {
                return Err(link_failure(path, &target, "file"));
            }
        }
        Ok(())
    }
}
