//! Decides which files and directories `tenon run --watch` watches.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use tenon_input::{Project, project_config};
use tenon_intake::{directory, is_directory};
use tenon_protect::is_build_output;
use tenon_worktree::IgnoreRules;

use crate::args::RunArgs;

/// The directories in which version control systems store their data.
const REPOSITORY_NAMES: [&str; 4] = [".git", ".hg", ".jj", ".svn"];
/// The file name prefixes of editors' lock files and temporary files.
const EDITOR_PREFIXES: [&str; 3] = [".#", ".goutputstream-", ".~lock."];
/// The file name suffixes of editors' backup, swap and temporary files.
const EDITOR_SUFFIXES: [&str; 9] =
    ["~", "#", ".swp", ".swo", ".swx", ".kate-swp", "___jb_tmp___", "___jb_old___", ".DS_Store"];

/// Returns the absolute paths of the files and directories that a `tenon run` command reads.
///
/// If no workspace is bound to a directory, the result contains the whole project, because the
/// pipeline files may refer to any other file in it.
pub fn find_inputs(args: &RunArgs) -> Vec<PathBuf> {
    let sources = args.workspace.iter().filter_map(|workspace| Some(workspace.split_once('=')?.1));
    let sources = sources.filter(|source| is_directory(source));
    let mut paths: Vec<PathBuf> = sources.map(|source| directory(source).0.into()).collect();
    if paths.is_empty() {
        let project = Project::current();
        let root = project.as_ref().and_then(Project::marked_root);
        paths.extend(
            root.filter(|root| Some(*root) != std::env::home_dir().as_deref()).map(Into::into),
        );
    }
    match args.files.file.is_empty() {
        true => paths.extend(tenon_input::default_paths().unwrap_or_default()),
        false => {
            let expand = |path: &PathBuf| tenon_input::expand_home(&path.to_string_lossy()).into();
            paths.extend(args.files.file.iter().map(expand));
        }
    }
    paths.push(project_config::find_file());
    paths.extend(args.image_map.iter().chain(&args.event.payload).cloned());
    paths.iter().filter_map(|path| resolve(path)).collect()
}

/// Makes a path absolute and resolves its symbolic links. Trailing path components do not need to
/// exist.
fn resolve(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    path.canonicalize().ok().or_else(|| Some(resolve(path.parent()?)?.join(path.file_name()?)))
}

/// The watched files and directories, and the rules that exclude files inside these directories.
pub struct WatchedPaths {
    /// The inputs of the run. They are watched even if Git ignores them.
    roots: BTreeSet<PathBuf>,
    /// The state directory, and the files to which stdout and stderr are redirected.
    own_output: Vec<PathBuf>,
    rules: IgnoreRules,
}

impl WatchedPaths {
    pub fn new(roots: Vec<PathBuf>, state_dir: &Path) -> WatchedPaths {
        let own_output = [state_dir, Path::new("/proc/self/fd/1"), Path::new("/proc/self/fd/2")];
        let own_output = own_output.into_iter().filter_map(resolve).collect();
        let mut paths =
            WatchedPaths { roots: BTreeSet::new(), own_output, rules: IgnoreRules::default() };
        paths.add_roots(roots);
        paths
    }

    /// Adds inputs of the run. Returns whether one of them is new.
    pub fn add_roots(&mut self, roots: Vec<PathBuf>) -> bool {
        let count = self.roots.len();
        self.roots.extend(roots);
        let has_grown = self.roots.len() > count;
        if has_grown {
            self.reload_rules();
        }
        has_grown
    }

    /// Returns the inputs of the run. A directory comes before the paths inside it.
    pub fn roots(&self) -> Vec<PathBuf> {
        self.roots.iter().cloned().collect()
    }

    /// Returns the directories to watch in order to detect when an input is created or replaced.
    /// These are all ancestors of the inputs, because each of them can be moved.
    pub fn parents(&self) -> BTreeSet<PathBuf> {
        self.roots.iter().flat_map(|root| root.ancestors().skip(1)).map(Path::to_owned).collect()
    }

    /// Reads the `.gitignore` files and the list of tracked files again.
    pub fn reload_rules(&mut self) {
        self.rules = IgnoreRules::default();
        for root in self.roots.iter().filter(|root| root.is_dir()) {
            self.rules.add_top_directory(root);
        }
    }

    /// Returns whether `path` should be watched, assuming that its parent directory is watched.
    pub fn includes(&mut self, path: &Path, is_directory: bool) -> bool {
        if self.roots.contains(path) {
            return true;
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !self.roots.iter().any(|root| path.starts_with(root))
            || REPOSITORY_NAMES.contains(&&*name)
            || self.own_output.iter().any(|own| own == path)
            || self.rules.is_ignored(path, is_directory)
        {
            return false;
        }
        let is_generated = match is_directory {
            true => is_build_output(path, false),
            false => is_editor_file(&name),
        };
        !is_generated || self.rules.is_tracked(path)
    }

    /// Returns whether Git tracks a file.
    pub fn is_tracked(&mut self, path: &Path) -> bool {
        self.rules.is_tracked(path)
    }
}

/// Returns whether a change of this file can affect which other files are watched.
pub fn affects_rules(path: &Path) -> bool {
    [".gitignore", "CACHEDIR.TAG", "pyvenv.cfg"].iter().any(|name| path.ends_with(name))
}

fn is_editor_file(name: &str) -> bool {
    EDITOR_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || EDITOR_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}
