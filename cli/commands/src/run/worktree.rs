//! Detects workspaces in which Git does not work, because their repository is stored in another
//! directory, which steps cannot access. This is the case for worktrees and submodules.

use std::path::{Path, PathBuf};

use tenon_intake::directory;
use tenon_process::command_text::quote;
use tenon_process::terminal;

/// After a failed run, prints a hint if a workspace's Git repository was inaccessible to the steps.
/// Does nothing for the host backend, whose steps are not confined to their workspaces.
pub fn explain_missing_repository(workspaces: &[String], backend: &str) {
    if backend == "host" {
        return;
    }
    let bound = workspaces.iter().filter_map(|workspace| workspace.split_once('='));
    for (name, source) in bound {
        let (source, _) = directory(source);
        if let Some(history) = find_external_repository(Path::new(source)) {
            terminal::note(&format!(
                "Git cannot find the repository of workspace {name}: it is stored in {}, which steps cannot access; \
                 `git clone {} NEW` creates a directory with its own repository",
                history.display(),
                quote(source)
            ));
        }
    }
}

/// Returns the directory that contains the Git repository of `dir`, if it is outside `dir`.
/// Otherwise returns `None`.
fn find_external_repository(dir: &Path) -> Option<PathBuf> {
    let dir = dir.canonicalize().ok()?;
    let note = tenon_input::ProjectDirectory::open(&dir).ok()?.read_text(&dir.join(".git")).ok()?;
    let history = dir.join(note.strip_prefix("gitdir:")?.trim()).canonicalize().ok()?;
    (!history.starts_with(&dir)).then_some(history)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_repository_of_a_worktree_is_outside_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        let history_of = |name: &str, note: &str| {
            let work = dir.join(name);
            fs::create_dir_all(work.join("inside")).unwrap();
            fs::write(work.join(".git"), note).unwrap();
            find_external_repository(&work)
        };
        let real = dir.join("main/.git/worktrees/w");
        fs::create_dir_all(&real).unwrap();
        let absolute = format!("gitdir: {}\n", real.display());
        assert_eq!(history_of("w", &absolute), Some(real.clone()));
        assert_eq!(history_of("s", "gitdir: ../main/.git/worktrees/w\n"), Some(real));
        assert_eq!(history_of("own", "gitdir: inside\n"), None);
        assert_eq!(find_external_repository(&dir.join("main")), None);
    }
}
