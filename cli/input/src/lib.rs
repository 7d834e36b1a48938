//! Prepares the input of a run: reads the pipeline files that the user has selected, adds Secrets,
//! applies Pipelines-as-Code, and fetches remote references.
//!
//! This crate reads files and Git, and asks the user. The crates `tekton` and `intake` decode and
//! validate the documents.

#![forbid(unsafe_code)]

pub mod codes;
mod current_project;
mod default_paths;
pub mod feature_flags;
mod pipeline_directories;
pub mod pipelines_as_code;
pub mod project_config;
mod project_directory;
pub mod references;
mod resolved_path;
pub mod secrets;
mod source_files;
pub mod stored_paths;
mod text_file;

use std::path::PathBuf;

use tenon_intake::{LoadedDocuments, check};
use tenon_process::exit::{Failure, diagnostics_failure};
use tenon_process::terminal;
use tenon_tekton::load::Bundle;

use feature_flags::Settings;

pub use current_project::Project;
pub use default_paths::{default_paths, may_define};
pub use project_directory::{ProjectDirectory, find_root, is_special_file, stays_below};
pub use resolved_path::{ResolvedPath, link_failure, open_selected};
pub use source_files::{bound_directories, read_sources, read_sources_of_run};
pub use text_file::{decode_text, expand_home, literal_prefix, read_limited, read_text};

/// Reads and validates the pipeline files that the user has selected. The result also contains
/// their errors.
pub fn load(paths: &[PathBuf], settings: &[Settings]) -> Result<LoadedDocuments, Failure> {
    let sources = read_sources(paths)?;
    let checkout = pipelines_as_code::LazyCheckout::containing(&sources);
    let sources = pipelines_as_code::fill_placeholders(sources, &checkout);
    Ok(check(&sources, &feature_flags::parse_flags(settings)?))
}

/// Reads and validates the pipeline files that the user has selected. Fails if they contain errors.
pub fn load_valid(paths: &[PathBuf], settings: &[Settings]) -> Result<Bundle, Failure> {
    let input = load(paths, settings)?;
    reject_errors(&input)?;
    Ok(input.bundle)
}

/// Fails if the pipeline files contain errors. Otherwise, prints the warnings about them.
pub fn reject_errors(input: &LoadedDocuments) -> Result<(), Failure> {
    if input.has_errors() {
        return Err(diagnostics_failure(&input.diagnostics));
    }
    let color = terminal::stderr_style().has_color();
    for warning in &input.diagnostics {
        terminal::remark(&warning.render(color));
    }
    Ok(())
}
