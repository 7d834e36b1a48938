//! Finds the directories of a repository that contain projects of their own.

use std::collections::BTreeSet;

use super::Recipe;
use crate::project::{Project, is_generated_directory};
use crate::toolchain::Language;

/// The top-level directories whose projects get a task even if they have no tests.
const SERVICE_DIRECTORIES: &str =
    "api apps backend client frontend libs modules packages server services ui web";
/// The files that also occur in ordinary source directories.
const AMBIGUOUS_FILES: &str = "app.py main.c main.cc main.cpp main.py Rakefile";

/// The projects that have been found so far. Parents must be added before their subdirectories.
#[derive(Default)]
pub(super) struct FoundProjects<'a>(Vec<FoundProject<'a>>);

pub(super) struct FoundProject<'a> {
    pub directory: &'a str,
    pub file: &'static str,
    pub language: Option<Language>,
    has_tests: bool,
    pub includes_subprojects: bool,
    pub members: Vec<String>,
}

impl FoundProject<'_> {
    /// Returns whether this project's commands test a subdirectory of the same language.
    fn includes(&self, directory: &str) -> bool {
        let path =
            directory.strip_prefix(self.directory).unwrap_or_default().trim_start_matches('/');
        let last = self
            .members
            .iter()
            .rfind(|pattern| matches_glob(pattern.trim_start_matches('!'), path));
        self.includes_subprojects
            && last.map_or(self.members.is_empty(), |pattern| !pattern.starts_with('!'))
    }
}

pub(super) fn matches_glob(pattern: &str, path: &str) -> bool {
    let regex = regex_lite::escape(pattern.trim_start_matches("./").trim_end_matches('/'))
        .replace(r"\*\*/", "(.*/)?")
        .replace(r"/\*\*", "(/.*)?")
        .replace(r"\*\*", ".*")
        .replace(r"\*", "[^/]*");
    regex_lite::Regex::new(&format!("^{regex}$")).is_ok_and(|regex| regex.is_match(path))
}

impl<'a> FoundProjects<'a> {
    pub fn add(&mut self, directory: &'a str, recipe: &Recipe) {
        self.0.push(FoundProject {
            directory,
            file: recipe.file,
            members: recipe.members.clone(),
            language: recipe.language,
            has_tests: !recipe.test.is_empty(),
            includes_subprojects: !recipe.omits_subprojects,
        });
    }

    pub fn has_tests(&self) -> bool {
        self.0.iter().any(|found| found.has_tests)
    }

    /// Returns whether a subdirectory can contain a separate project.
    pub fn may_have_project(&self, directory: &str) -> bool {
        let is_auxiliary = tenon_job_shell::is_auxiliary(directory);
        if self.parents(directory).next().is_none() {
            // `libs/docs` is a service, and `tests` can be the only project of a repository.
            let parent = directory.rsplit_once('/').map_or("", |(parent, _)| parent);
            return !is_auxiliary || parent.is_empty() || is_listed(SERVICE_DIRECTORIES, parent);
        }
        !is_auxiliary
    }

    /// Returns whether a recipe is probably only a helper of a tested project at the root.
    pub fn is_helper(&self, project: &Project<'_>, directory: &str, recipe: &Recipe) -> bool {
        let top = directory.split('/').next().unwrap_or_default();
        // Go modules that only pin the versions of tools cannot be built.
        let lacks_tests = recipe.test.is_empty()
            || recipe.file == "go.mod" && !project.paths().any(|path| path.ends_with("_test.go"));
        lacks_tests
            && !is_listed(SERVICE_DIRECTORIES, top)
            && self.0.iter().any(|found| found.directory.is_empty() && found.has_tests)
    }

    /// Returns whether a recipe needs its own task, because no project above it includes its code.
    pub fn is_separate(&self, directory: &str, recipe: &Recipe) -> bool {
        let is_ambiguous = is_listed(AMBIGUOUS_FILES, recipe.file);
        let is_included = self.parents(directory).any(|parent| {
            is_ambiguous
                || recipe.language.is_none()
                || parent.language == recipe.language
                    && !recipe.is_standalone
                    && parent.includes(directory)
        });
        !is_included && (!is_ambiguous || directory.matches('/').count() < 2)
    }

    pub fn iter(&self) -> impl Iterator<Item = &FoundProject<'a>> {
        self.0.iter()
    }

    fn parents(&self, directory: &str) -> impl Iterator<Item = &FoundProject<'a>> {
        self.0.iter().filter(move |found| is_below(directory, found.directory))
    }
}

/// Returns the root, which has an empty name, and all directories with files. Parents come before
/// their subdirectories.
pub(super) fn list<'p>(project: &'p Project<'_>) -> BTreeSet<&'p str> {
    let parents = project.paths().filter_map(|path| Some(path.rsplit_once('/')?.0));
    parents.filter(|path| !path.split('/').any(is_generated_directory)).chain([""]).collect()
}

/// Returns whether a path is inside a directory. An empty directory is the root.
pub(super) fn is_below(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory)
        .is_some_and(|rest| rest.starts_with('/') || directory.is_empty() && !rest.is_empty())
}

pub(super) fn is_listed(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|listed| listed == name)
}
