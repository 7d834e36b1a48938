//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_agent::codes::*;
pub use tenon_protect::codes::*;

pub const CLAIM_OTHER_PROJECT: &str = "claim/other-project"; // The local claim does not belong to the current project.
pub const CLONE_AMBIGUOUS: &str = "clone/ambiguous"; // Several repositories of the cluster match the remote of the clone.
pub const CLONE_MISSING: &str = "clone/missing"; // The current directory is not in a Git clone.
pub const CLONE_NOT_CONNECTED: &str = "clone/not-connected"; // No remote of the clone is a repository of the cluster.
pub const CLONE_UNREADABLE: &str = "clone/unreadable"; // Git cannot read the current commit of the clone.
pub const CONFIG_INVALID: &str = "config/invalid"; // A config file is invalid.
pub const CONFIG_UNTRUSTED: &str = "config/untrusted"; // The project's `tenon.toml` has settings that need `tenon trust`.
pub const CONFLICT_EMPTY_DATA_DIR: &str = "conflict/empty-data-dir"; // The coordinator has no data, and must not create a new cluster.
pub const DENIED_CERTIFICATE_EXPIRED: &str = "denied/certificate-expired"; // The agent's certificate has expired, so it must join again.
pub const DENIED_LOGIN: &str = "denied/login"; // The sign-in was rejected, or was not confirmed in time.
pub const INVALID_AMBIGUOUS_CLUSTER: &str = "invalid/ambiguous-cluster"; // The saved logins do not show which cluster the command should use.
pub const INVALID_AMBIGUOUS_NAME: &str = "invalid/ambiguous-name"; // Several namespaces have a schedule, claim, listener or Secret with this name.
pub const INVALID_AMBIGUOUS_RUN: &str = "invalid/ambiguous-run"; // Runs of several namespaces have this name.
pub const INVALID_CLUSTER_OPTION: &str = "invalid/cluster-option"; // A cluster cannot obey an option on the command line.
pub const INVALID_KUBECONFIG: &str = "invalid/kubeconfig"; // The kubeconfig cannot connect a ServiceAccount, for example because it has no token.
pub const INVALID_RUN_NAME: &str = "invalid/run-name"; // The name of a repository's run lacks its repository or its number.
pub const PROJECT_UNTRUSTED: &str = "project/untrusted"; // A file selects Kubernetes, which needs `--backend cluster` or `tenon trust`.
pub const REPRODUCE_IMAGE: &str = "reproduce/image"; // The task of a fork names an image for which the agent has recorded no digest.
pub const REPRODUCE_SECRET: &str = "reproduce/secret"; // The task needs a Secret that `--secret` does not provide.
pub const REPRODUCE_WORKSPACE: &str = "reproduce/workspace"; // A workspace of the task cannot be created on this machine.
pub const SHELL_LOST: &str = "shell/lost"; // The shell ended unexpectedly.
pub const SHELL_TERMINAL: &str = "shell/terminal"; // The terminal cannot be used.
pub const WATCH_FAILED: &str = "watch/failed"; // Files cannot be watched for changes.
pub const WATCH_LIMIT: &str = "watch/limit"; // A limit of inotify is reached.
pub const WATCH_RESOLVER: &str = "watch/resolver"; // A step could change the code of a custom resolver.
