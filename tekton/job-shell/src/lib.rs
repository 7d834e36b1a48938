//! The job shell: the script that runs the steps of tasks with the annotation `tenon.dev/job`.
//!
//! Committed pipelines call its functions, so their names and arguments must stay compatible.

#![forbid(unsafe_code)]

/// The annotation that makes a task a job, if its value is `true`.
pub const JOB: &str = "tenon.dev/job";
/// The annotation with the names of the job's steps that also run after a failure.
pub const ALWAYS_RUN: &str = "tenon.dev/always-run";

// These lists are macros, because `concat!` accepts no constants.
macro_rules! build_files {
    () => {
        "Cargo.toml|CMakeLists.txt|Gemfile|Makefile|Pipfile|build.gradle|build.gradle.kts|\
         composer.json|go.mod|meson.build|package.json|pom.xml|pyproject.toml|requirements.txt|\
         setup.py"
    };
}
macro_rules! auxiliary_directories {
    () => {
        "__fixtures__|__mocks__|__tests__|bench|benches|benchmark|benchmarks|demo|deps|doc|docs|e2e|example|\
         examples|external|fixtures|fuzz|playground|samples|spec|template|templates|test|\
         test-fixtures|testdata|tests|third-party|third_party"
    };
}
macro_rules! service_parents {
    () => {
        "apps|packages|services"
    };
}
macro_rules! test_files {
    () => {
        "/(__tests__|spec|test|tests)/|/test_[^/]*[.](c|cc|cpp|py)$|_test[.](c|cc|cpp|go|py)$|\
         [./](spec|test)[.][cm]?[jt]sx?$"
    };
}

/// A regular expression that matches the paths of test files. A path must include a directory, such as `./`.
pub const TEST_FILES: &str = test_files!();

/// Returns whether `reject_new_projects` takes a file with this name as the sign of a project.
pub fn is_build_file(name: &str) -> bool {
    build_files!().split('|').any(|listed| listed == name)
}

/// Returns whether a directory is directly inside one that only contains services.
pub fn is_service(directory: &str) -> bool {
    directory.rsplit_once('/').is_some_and(|(parent, _)| is_service_parent(parent))
}

/// Returns whether the build files in a directory are usually examples, test data or other people's
/// code. This applies to `docs` and `apps/web/docs`, but not to `apps/docs`.
pub fn is_auxiliary(directory: &str) -> bool {
    let has_service = directory.split('/').next().is_some_and(is_service_parent);
    let mut names = directory.split('/').skip(if has_service { 2 } else { 0 });
    names.any(|name| auxiliary_directories!().split('|').any(|listed| listed == name))
}

fn is_service_parent(name: &str) -> bool {
    service_parents!().split('|').any(|listed| listed == name)
}

/// The functions that configure the caches of tools.
pub const CACHE_FUNCTIONS: &str = include_str!("caches.sh");
/// The script for `sh`. Its first argument is the file with the commands of a step.
pub const SHELL: &str = concat!(
    include_str!("caches.sh"),
    include_str!("exchange.sh"),
    include_str!("github.sh"),
    include_str!("gitlab.sh"),
    concat!("_BUILD_FILES='", build_files!(), "'\n"),
    concat!("_AUXILIARY_DIRECTORIES='", auxiliary_directories!(), "'\n"),
    concat!("_SERVICE_PARENTS='", service_parents!(), "'\n"),
    concat!("_TEST_FILES='", test_files!(), "'\n"),
    include_str!("projects.sh"),
    include_str!("tools.sh"),
    include_str!("variables.sh"),
    include_str!("step.sh"),
);

/// Returns whether the job shell runs a script. Other scripts select their own interpreter.
pub fn runs_script(script: &str) -> bool {
    !script.trim_start().starts_with("#!")
}
