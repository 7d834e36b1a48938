//! Loads the pipeline files that the user has selected.
//!
//! This module reads the files. The crate `tekton` decodes and validates them.

pub mod confirmation;
mod default_paths;
pub mod feature_flags;
mod pipeline_directories;
pub mod project_config;
mod project_directory;
mod resolved_path;
pub mod secrets;
mod source_files;
pub mod stored_paths;
mod text_file;

use tenon_intake::{LoadedDocuments, check};
use tenon_tekton::load::{Bundle, Diagnostic};

use crate::args::FileArgs;
use crate::exit::{Exit, Failure};
use crate::{pipelines_as_code, terminal};

pub use default_paths::{default_paths, may_define};
pub use project_directory::{ProjectDirectory, find_root, is_special_file, stays_below};
pub use resolved_path::{ResolvedPath, open_selected};
pub use source_files::{bound_directories, read_sources, read_sources_of_run};
pub use text_file::{decode_text, expand_home, literal_prefix, read_limited, read_text};

/// Reads and validates the pipeline files that the user has selected. The result also contains
/// their errors.
pub fn load(files: &FileArgs) -> Result<LoadedDocuments, Failure> {
    let sources = read_sources(&files.file)?;
    let checkout = pipelines_as_code::LazyCheckout::containing(&sources);
    let sources = pipelines_as_code::fill_placeholders(sources, &checkout);
    Ok(check(&sources, &feature_flags::parse_flags(&files.feature_flag)?))
}

/// Reads and validates the pipeline files that the user has selected. Fails if they contain errors.
pub fn load_valid(files: &FileArgs) -> Result<Bundle, Failure> {
    let input = load(files)?;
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

/// Creates the failure of a command whose pipeline files contain these errors.
pub fn diagnostics_failure(diagnostics: &[Diagnostic]) -> Failure {
    let color = terminal::stderr_style().has_color();
    let texts: Vec<String> = diagnostics.iter().map(|found| found.render(color)).collect();
    Failure::located(Exit::Validation, texts.join("\n"))
}
