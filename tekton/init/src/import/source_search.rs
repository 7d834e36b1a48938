//! Searches all code of a project for predefined variables that the imported jobs lack.
//!
//! A job can run a file without naming it, for example through an import, a glob pattern or a test
//! runner. It is unknown which job does so, so the gaps belong to the whole pipeline. The search is
//! an addition to that of the files that a job names, so reaching its limits is not a gap.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use super::Location;
use super::unknown_variables::{JobVariables, find_well_known_reads};
use crate::deployment::{is_deployment_name, may_be_check};
use crate::pipeline::Pipeline;
use crate::project::{MAX_SOURCE_FILES, Project};
use crate::{Note, codes};

/// Maximum total size of the searched files, in bytes.
const MAX_BYTES: usize = 64 << 20;
/// Maximum number of uses of variables that are collected.
const MAX_READS: usize = 10_000;
/// Maximum number of gaps for one pipeline.
const MAX_GAPS: usize = 100;
/// The operations for checking whether one job has a variable.
const OPERATIONS_PER_JOB: usize = 64;
/// The extensions of scripts, source code and build files.
const CODE_EXTENSIONS: &str = "bash bats c cc cjs cmake cpp cs cts dart ex exs go gradle groovy \
    java js jsx just kt kts lua mjs mk mts php pl pm py rake rb rs scala sh swift ts tsx zsh";
/// The names of build files that have none of these extensions.
const BUILD_FILES: &str = ".justfile CMakeLists.txt GNUmakefile Justfile Makefile Rakefile \
    Taskfile.yaml Taskfile.yml composer.json justfile makefile package.json pom.xml \
    pyproject.toml tox.ini";

/// The search for all pipelines of a project, which reads each file at most once.
#[derive(Default)]
pub struct SourceSearch {
    /// The variables that the files read, each with the location of its first use in a file.
    reads: OnceCell<Vec<(Location, String)>>,
}

impl SourceSearch {
    /// Returns a gap for each variable that a file reads, and that a required job lacks.
    pub fn find_gaps(
        &self,
        project: &Project<'_>,
        pipeline: &Pipeline,
        notes: &mut Vec<Note>,
    ) -> Vec<Note> {
        let tasks = || pipeline.tasks.iter().filter(|task| !task.is_disabled && !task.may_fail);
        let jobs: Vec<&JobVariables> = tasks().filter_map(|task| task.variables.as_ref()).collect();
        if jobs.is_empty() {
            return Vec::new();
        }
        let reported: BTreeSet<(&str, usize)> =
            tasks().flat_map(|task| &task.gaps).map(|gap| (gap.file.as_str(), gap.line)).collect();
        let is_gap = |(location, variable): &&(Location, String)| {
            // Without the budget, a variable counts as missing.
            let is_missing =
                project.budget.charge_operations(OPERATIONS_PER_JOB * jobs.len()).is_err()
                    || jobs.iter().any(|job| job.is_missing(variable));
            is_missing && !reported.contains(&(&*location.file, location.line))
        };
        let reads = self.reads.get_or_init(|| find_reads(project, notes));
        let gaps = reads.iter().filter(is_gap).take(MAX_GAPS).map(|(location, variable)| {
            let message =
                format!("a job may run this file, which reads ${variable}; it is not set");
            location.note(codes::INIT_VARIABLE, message)
        });
        gaps.collect()
    }
}

fn find_reads(project: &Project<'_>, notes: &mut Vec<Note>) -> Vec<(Location, String)> {
    let mut reads = Vec::new();
    let mut bytes = 0;
    for (count, path) in project.source_files().iter().enumerate() {
        if count >= MAX_SOURCE_FILES || bytes > MAX_BYTES || reads.len() >= MAX_READS {
            let message = "the search for CI variables ends at this file, because the project exceeds its limits; the files that jobs name are still searched";
            notes.push(Location::start_of(path).note(codes::INIT_VARIABLE, message));
            break;
        }
        let name = path.rsplit('/').next().unwrap_or_default();
        let extension = name.rsplit_once('.').map(|(_, extension)| extension);
        let is_code = BUILD_FILES.split(' ').any(|listed| listed == name)
            || CODE_EXTENSIONS.split(' ').any(|listed| Some(listed) == extension);
        // A script such as `release.sh` only counts if a job names it.
        let deploys = is_deployment_name(name) && !may_be_check(path);
        if deploys || !is_code && extension.is_some() {
            continue;
        }
        let text = project.source_text(path);
        bytes += text.len();
        if !is_code && !text.starts_with("#!") {
            continue;
        }
        for (variable, index) in find_well_known_reads(&text).into_iter().take(MAX_READS) {
            let location = Location { file: path.as_str().into(), line: index + 1 };
            reads.push((location, variable.to_owned()));
        }
    }
    reads
}
