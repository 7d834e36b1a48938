//! The errors of this crate.

use tenon_tekton::budget::Exceeded;
use tenon_tekton::load::Diagnostic;

use crate::codes;

/// The result type of functions that process a request to start runs.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reasons why a request to start runs fails.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The YAML documents contain errors. The list also contains the warnings.
    #[error("the documents are not valid")]
    Documents(Vec<Diagnostic>),
    /// The documents contain no PipelineRun, Pipeline, TaskRun or Task that can be run.
    #[error("the files contain no PipelineRun, TaskRun, Pipeline or Task: nothing to run")]
    NothingToRun,
    /// A field of the request is invalid, such as a param.
    #[error("{message}")]
    Request {
        /// The name of the field in the API, for example `params`.
        field: &'static str,
        /// The error code, which never changes.
        code: &'static str,
        /// The error message.
        message: String,
        /// A suggestion for solving the problem.
        hint: Option<String>,
    },
    /// An internal error of Tenon, which the user cannot solve.
    #[error("{0}")]
    Internal(String),
}

impl From<Exceeded> for Error {
    fn from(exceeded: Exceeded) -> Error {
        Error::request("manifest", codes::TOO_LARGE_EXPANSION, exceeded.to_string())
    }
}

impl Error {
    pub(super) fn request(field: &'static str, code: &'static str, message: String) -> Error {
        Error::Request { field, code, message, hint: None }
    }

    pub(super) fn hint(mut self, text: impl Into<String>) -> Error {
        if let Error::Request { hint, .. } = &mut self {
            *hint = Some(text.into());
        }
        self
    }

    /// Returns the code of the error. The code of an error never changes, so scripts can use it.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Documents(_) => codes::INVALID_MANIFEST,
            Error::NothingToRun => codes::INVALID_NOTHING_TO_RUN,
            Error::Request { code, .. } => code,
            Error::Internal(_) => codes::INTERNAL_INTAKE,
        }
    }
}
