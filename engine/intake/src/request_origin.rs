//! Where a request comes from: the command line or the API. Error messages name command-line flags
//! or API fields accordingly.

use serde::{Deserialize, Serialize};

/// The source of a request to start runs, such as the command line or the API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestOrigin {
    /// The command line on the machine that also executes the run.
    CommandLine,
    /// The API of a cluster. Such requests must not refer to files of the client.
    #[default]
    Api,
}

impl RequestOrigin {
    pub(super) fn param(self, name: &str) -> String {
        match self {
            RequestOrigin::CommandLine => format!("-p {name}"),
            RequestOrigin::Api => format!("param {name}"),
        }
    }

    pub(super) fn object_example(self, name: &str) -> String {
        match self {
            RequestOrigin::CommandLine => format!("-p '{name}={{\"name\":\"value\"}}'"),
            RequestOrigin::Api => r#"{"name":"value"}"#.to_owned(),
        }
    }

    pub(super) fn workspace(self, name: &str, source: &str) -> String {
        match self {
            RequestOrigin::CommandLine => format!("-w {name}={source}"),
            RequestOrigin::Api => format!("workspace {name}"),
        }
    }

    /// Returns a hint that explains how to share one directory among all tasks of a run.
    pub(super) fn shared_directory(self, name: &str) -> String {
        match self {
            RequestOrigin::CommandLine => format!("-w {name}=claim gives them the same directory"),
            RequestOrigin::Api => {
                "use a volumeClaimTemplate to give them the same directory".to_owned()
            }
        }
    }

    pub(super) fn timeout(self, text: &str) -> String {
        match self {
            RequestOrigin::CommandLine => format!("--timeout {text}"),
            RequestOrigin::Api => format!("timeout {text:?}"),
        }
    }

    pub(super) fn timeout_example(self) -> &'static str {
        match self {
            RequestOrigin::CommandLine => "for example --timeout 90s or --timeout 1h30m",
            RequestOrigin::Api => "for example 90s or 1h30m",
        }
    }

    pub(super) fn choose(self, kind: &str, name: &str) -> String {
        let field = if kind == "Pipeline" { "pipeline" } else { "task" };
        match self {
            RequestOrigin::CommandLine => format!("choose one: --{field} {name}"),
            RequestOrigin::Api => format!("choose one: \"{field}\": \"{name}\""),
        }
    }

    pub(super) fn feature_flag(self) -> &'static str {
        match self {
            RequestOrigin::CommandLine => "--feature-flag",
            RequestOrigin::Api => "featureFlags",
        }
    }
}
