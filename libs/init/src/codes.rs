//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const INIT_ACTION: &str = "init/action"; // An action of GitHub Actions cannot be translated.
pub const INIT_COMMAND: &str = "init/command"; // A command is not used, because it may deploy or needs a missing program.
pub const INIT_CONDITION: &str = "init/condition"; // A condition cannot be translated exactly.
pub const INIT_DEPLOYMENT: &str = "init/deployment"; // A step may deploy or publish something.
pub const INIT_DISABLED: &str = "init/disabled"; // A task only runs if a param enables it.
pub const INIT_DOCKER: &str = "init/docker"; // The job runs `docker`, but steps have no Docker daemon.
pub const INIT_DOCKERFILE: &str = "init/dockerfile"; // No task builds a Dockerfile in a subdirectory.
pub const INIT_EVENT: &str = "init/event"; // A trigger is dropped or widened, or a job depends on the event that starts it.
pub const INIT_EXPRESSION: &str = "init/expression"; // An expression cannot be translated.
pub const INIT_FIELD: &str = "init/field"; // A field is ignored or only partly translated.
pub const INIT_FILE: &str = "init/file"; // A CI file is not imported.
pub const INIT_IMAGE: &str = "init/image"; // The image may lack something that the job needs.
pub const INIT_INCLUDE: &str = "init/include"; // An include, template or reference is ignored.
pub const INIT_INVALID_FILE: &str = "init/invalid-file"; // A file is invalid or exceeds a limit.
pub const INIT_JOB: &str = "init/job"; // A job is omitted.
pub const INIT_MATRIX: &str = "init/matrix"; // Some combinations of a matrix are omitted.
pub const INIT_NEEDS: &str = "init/needs"; // A dependency on an unknown job is ignored.
pub const INIT_NO_JOBS: &str = "init/no-jobs"; // The file contains no job that can be translated.
pub const INIT_NO_TESTS: &str = "init/no-tests"; // No tests were found, so the task runs none.
pub const INIT_RIGHTS: &str = "init/rights"; // A task needs rights that `tenon run` does not grant by default.
pub const INIT_SERVICE: &str = "init/service"; // A service is omitted, or behaves differently as a sidecar.
pub const INIT_SHELL: &str = "init/shell"; // The images do not contain the shell of a step.
pub const INIT_TEXT: &str = "init/text"; // A script was changed, because Tekton would replace a part of it.
pub const INIT_TRIGGER: &str = "init/trigger"; // A workflow is not imported, because no push or pull request starts it.
pub const INIT_VARIABLE: &str = "init/variable"; // A variable is not set.
pub const INIT_VERSION: &str = "init/version"; // No known image has the required version of the language.
