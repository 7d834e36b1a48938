//! A generated Git repository with many small text files.

use std::cell::Cell;
use std::fmt::Write as _;

use super::site::{Site, seconds};
use crate::command::Result;
use crate::files::write_file;

/// The name of the baseline that [`Project::time_copy`] measures.
pub const COPY: &str = "`cp -a` and `rm -r`";
/// The name of the baseline that [`Project::time_status`] measures.
pub const STATUS: &str = "`git status`";
/// The number of files that a commit changes.
const CHANGED_FILES: usize = 20;
const FILES_PER_PACKAGE: usize = 25;

pub struct Project<'a> {
    home: &'a Site,
    pub path: String,
    pub files: usize,
    commits: Cell<usize>,
}

impl<'a> Project<'a> {
    /// Creates a repository whose directory `src` has files of 3 kB on average. Its objects are in
    /// one pack, as in a clone.
    pub fn create(home: &'a Site, files: usize) -> Result<Project<'a>> {
        let path = home.dir.join("app").display().to_string();
        let project = Project { home, path, files, commits: Cell::new(0) };
        (0..files).try_for_each(|number| project.write(number))?;
        project.execute(
            "git init -q -b main; git config gc.auto 0; git config maintenance.auto false",
        )?;
        project.execute("git -c core.bigFileThreshold=1 add -A; git commit -q -m first")?;
        project.execute("git repack -q -a -d --window=0; sleep 1; git status --short; sync")?;
        Ok(project)
    }

    fn write(&self, number: usize) -> Result {
        let mut state = (number * 1000 + self.commits.get()) as u64;
        let mut random = || {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            state >> 40
        };
        let mut text = format!("// {number}\n");
        for _ in 0..random() % 660 {
            // Writing to a String cannot fail.
            let _ = write!(text, "{:08x} ", (random() % 3000 * 0x9e37_79b9) & 0xffff_ffff);
        }
        let (package, module) = (number / FILES_PER_PACKAGE, number % FILES_PER_PACKAGE);
        let folder = ["", "lib/", "lib/internal/", "dist/"][module % 4];
        let path = format!("{}/src/package-{package}/{folder}module-{module}.js", self.path);
        write_file(path.as_ref(), &text)
    }

    /// Changes some scattered files, and commits them.
    pub fn commit(&self) -> Result {
        self.commits.update(|count| count + 1);
        let step = (self.files / CHANGED_FILES).max(1);
        (self.commits.get()..self.files).step_by(step).try_for_each(|number| self.write(number))?;
        self.execute("git add -A; git commit -q -m next").map(drop)
    }

    /// Runs a script in the repository, and returns its duration in seconds.
    pub fn execute(&self, script: &str) -> Result<f64> {
        let mut shell = self.home.shell(script);
        shell.current_dir(&self.path);
        seconds(shell)
    }

    /// Returns the seconds that `git status` needs.
    pub fn time_status(&self) -> Result<f64> {
        seconds(self.home.command("git", &["-C", &self.path, "status", "--short"]))
    }

    /// Returns the seconds that `cp -a` and `rm -r` need.
    pub fn time_copy(&self) -> Result<f64> {
        self.execute("cp -a . ../copy; rm -r ../copy")
    }

    /// Returns the value of `-w` that binds the repository.
    pub fn binding(&self) -> String {
        format!("source={}", self.path)
    }
}
