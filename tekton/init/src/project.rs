//! Read-only access to the files of a project.

use std::cell::OnceCell;
use std::rc::Rc;

use tenon_tekton::budget::Budget;

use crate::repository::Repository;

/// Maximum number of files that are searched for the variables of a CI system.
pub const MAX_SOURCE_FILES: usize = 20_000;

/// The files in a directory of a project and in its subdirectories.
pub struct Project<'a> {
    /// The path of this directory relative to the project root, with a trailing slash. Empty for
    /// the root itself.
    prefix: String,
    paths: Vec<String>,
    source_files: Vec<String>,
    read: &'a dyn Fn(&str) -> Result<String, String>,
    repository: OnceCell<Repository>,
    /// Limits the import of all CI files of the project.
    pub(crate) budget: Rc<Budget>,
}

impl<'a> Project<'a> {
    /// Creates a project from the relative paths of its files.
    ///
    /// The `read` callback returns a file's content or an error message. It may also be called for
    /// files that are not in `paths`.
    pub fn new(mut paths: Vec<String>, read: &'a dyn Fn(&str) -> Result<String, String>) -> Self {
        paths.sort();
        let source_files = Vec::new();
        Project {
            prefix: String::new(),
            paths,
            source_files,
            read,
            repository: OnceCell::new(),
            budget: Rc::default(),
        }
    }

    /// Sets the files that are searched for the variables of a CI system. By default, only the files
    /// that a job names are searched. The search ends after [`MAX_SOURCE_FILES`] files.
    pub fn with_source_files(self, source_files: Vec<String>) -> Self {
        Project { source_files, ..self }
    }

    pub(crate) fn repository(&self) -> &Repository {
        self.repository.get_or_init(|| Repository::read(self))
    }

    pub(crate) fn source_files(&self) -> &[String] {
        &self.source_files
    }

    /// Returns the text of a source file, or an empty string if the file is unreadable or binary.
    /// This does not charge the budget, so the caller must limit the number of bytes.
    pub(crate) fn source_text(&self, path: &str) -> String {
        (self.read)(path).unwrap_or_default()
    }

    pub(crate) fn subdirectory(&self, name: &str) -> Project<'a> {
        let prefix = format!("{name}/");
        let start = self.paths.partition_point(|path| *path < prefix);
        let paths = self.paths.iter().skip(start).map_while(|path| path.strip_prefix(&prefix));
        let paths = paths.map(str::to_owned).collect();
        let prefix = format!("{}{prefix}", self.prefix);
        let budget = Rc::clone(&self.budget);
        Project {
            prefix,
            paths,
            source_files: Vec::new(),
            read: self.read,
            repository: OnceCell::new(),
            budget,
        }
    }

    pub(crate) fn paths(&self) -> impl Iterator<Item = &str> {
        self.paths.iter().map(String::as_str)
    }

    /// Converts a file name in this directory to a path relative to the project root.
    pub(crate) fn full_path(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.paths.binary_search_by(|path| path.as_str().cmp(name)).is_ok()
    }

    /// Returns whether a lock file exists, and is not listed in the `.gitignore` of this directory or
    /// of the root. Tasks do not see ignored files.
    pub(crate) fn has_lock_file(&self, name: &str) -> bool {
        let is_rule = |line: &str| line.trim().trim_start_matches('/') == name;
        let rules = || self.text(".gitignore") + "\n" + &self.source_text(".gitignore");
        self.has(name) && !rules().lines().any(is_rule)
    }

    /// Returns the first of these files that exists.
    pub(crate) fn first(&self, names: &[&'static str]) -> Option<&'static str> {
        names.iter().copied().find(|name| self.has(name))
    }

    /// Returns the text of a file with Unix line endings and without a byte order mark.
    pub(crate) fn read(&self, name: &str) -> Result<String, String> {
        let text = (self.read)(&self.full_path(name))?;
        // A file can be read once for each step. Build files stay readable after an import has
        // exceeded the budget.
        let lines = text.bytes().filter(|byte| b"\r\n".contains(byte)).count();
        let _ = self.budget.charge_operations(2 * text.len() + 64 * lines);
        Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
    }

    /// Returns the text of a file, or an empty string if the file is missing or unreadable.
    pub(crate) fn text(&self, name: &str) -> String {
        if is_inside(name) { self.read(name).unwrap_or_default() } else { String::new() }
    }
}

/// Returns whether a path is relative and cannot lead to a parent directory.
pub(crate) fn is_inside(path: &str) -> bool {
    !path.starts_with(['/', '~']) && path.split('/').all(|part| part != "..")
}

/// Returns whether `name` is a hidden directory, a build output directory or a directory of
/// downloaded packages. A [`Project`] does not need to list the files in such directories.
pub fn is_generated_directory(name: &str) -> bool {
    let generated = ["node_modules", "target", "vendor", "venv", "build", "dist", "__pycache__"];
    name.starts_with('.') || generated.contains(&name)
}
