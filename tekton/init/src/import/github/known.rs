//! The keys, actions and inputs of GitHub Actions that are translated exactly, or that cannot affect
//! the result of a job. Everything that is not listed here is a gap.

use crate::import::yaml::Node;
use crate::{Note, codes};

pub const WORKFLOW_KEYS: &str = "name run-name on permissions concurrency env defaults jobs";
pub const JOB_KEYS: &str = "name permissions concurrency needs if runs-on environment outputs env \
    defaults steps timeout-minutes strategy continue-on-error container services";
pub const STRATEGY_KEYS: &str = "matrix fail-fast max-parallel";
pub const DEFAULTS_KEYS: &str = "run";
pub const RUN_DEFAULTS_KEYS: &str = "shell working-directory";
pub const CONTAINER_KEYS: &str = "image env ports credentials";
pub const SERVICE_KEYS: &str = "image env ports credentials options";
pub const RUN_STEP_KEYS: &str =
    "name id if env continue-on-error timeout-minutes run shell working-directory";
pub const ACTION_STEP_KEYS: &str = "name id if env continue-on-error timeout-minutes uses with";

/// Actions that check nothing: they report results to a service, manage GitHub itself, prepare a
/// Docker daemon for other steps, or only compute outputs, which then count as unknown.
const ACTIONS_WITHOUT_EFFECT: &str = "actions/first-interaction actions/labeler actions/stale \
    codacy/codacy-coverage-reporter-action codecov/codecov-action codecov/test-results-action \
    coverallsapp/github-action docker/login-action docker/metadata-action \
    docker/setup-buildx-action docker/setup-qemu-action enricomi/publish-unit-test-result-action \
    github/codeql-action/analyze github/codeql-action/init github/codeql-action/upload-sarif \
    ossf/scorecard-action re-actors/alls-green release-drafter/release-drafter \
    styfle/cancel-workflow-action crazy-max/ghaction-github-labeler dependabot/fetch-metadata \
    dorny/paths-filter fkirc/skip-duplicate-actions \
    marocchino/sticky-pull-request-comment \
    micnncim/action-label-syncer release-drafter/release-drafter/autolabeler \
    pre-commit-ci/lite-action";
/// Actions that fail because of the labels or the title of a pull request.
pub const PULL_REQUEST_CHECKS: [&str; 2] =
    ["amannn/action-semantic-pull-request", "mheap/github-action-required-labels"];
/// Inputs with which one of the [`ACTIONS_WITHOUT_EFFECT`] fails because of the project's results.
const FAILING_INPUTS: [&str; 2] = ["action_fail", "action_fail_on_inconclusive"];

/// The inputs that every translated action may have. They only affect downloads.
const COMMON_INPUTS: &str = "token github-token cache cache-dependency-path check-latest";
const CACHE_INPUTS: &str = "path key restore-keys upload-chunk-size enableCrossOsArchive";
const POETRY_INPUTS: &str = "version poetry-version virtualenvs-create installer-parallel";

/// The translated actions with their known inputs.
const INPUTS: [(&str, &str); 38] = [
    (
        "actions/checkout",
        "repository ref path fetch-depth fetch-tags filter clean persist-credentials \
         show-progress set-safe-directory ssh-key submodules lfs",
    ),
    ("actions/cache", CACHE_INPUTS),
    ("actions/cache/restore", CACHE_INPUTS),
    ("actions/cache/save", CACHE_INPUTS),
    (
        "actions/upload-artifact",
        "name path if-no-files-found retention-days compression-level overwrite include-hidden-files",
    ),
    ("actions/download-artifact", "name path pattern merge-multiple"),
    ("actions/setup-python", "python-version python-version-file allow-prereleases"),
    (
        "actions/setup-node",
        "node-version node-version-file registry-url scope always-auth package-manager-cache",
    ),
    ("actions/setup-go", "go-version go-version-file"),
    (
        "actions/setup-java",
        "java-version java-version-file distribution server-id server-username server-password",
    ),
    (
        "astral-sh/setup-uv",
        "version python-version activate-environment enable-cache cache-dependency-glob \
         cache-suffix cache-python prune-cache save-cache restore-cache",
    ),
    ("shivammathur/setup-php", "php-version php-version-file coverage extensions tools ini-values"),
    ("ruby/setup-ruby", "ruby-version bundler-cache cache-version"),
    ("dtolnay/rust-toolchain", "toolchain components targets target"),
    ("actions-rs/toolchain", "toolchain components target profile override default"),
    (
        "actions-rust-lang/setup-rust-toolchain",
        "toolchain components target rustflags matcher cache-key cache-on-failure cache-workspaces",
    ),
    (
        "swatinem/rust-cache",
        "key prefix-key shared-key workspaces save-if cache-on-failure cache-all-crates \
         cache-targets cache-directories cache-bin",
    ),
    (
        "gradle/actions/setup-gradle",
        "cache-read-only cache-disabled cache-encryption-key cache-cleanup add-job-summary",
    ),
    ("actions-rs/cargo", "command args"),
    ("pre-commit/action", "extra_args"),
    ("ramsey/composer-install", "composer-options dependency-versions working-directory"),
    ("snok/install-poetry", POETRY_INPUTS),
    ("abatilo/actions-poetry", POETRY_INPUTS),
    ("pdm-project/setup-pdm", "version"),
    ("pnpm/action-setup", "version run_install"),
    ("pnpm/setup", "version runtime install"),
    ("taiki-e/install-action", "tool checksum fallback"),
    ("taiki-e/cache-cargo-install-action", "tool"),
    ("baptiste0928/cargo-install", "crate version cache-key"),
    ("dtolnay/install", "crate bin"),
    ("extractions/setup-just", "just-version"),
    ("golangci/golangci-lint-action", "version args working-directory skip-cache skip-save-cache"),
    (
        "zizmorcore/zizmor-action",
        "advanced-security annotations inputs online-audits persona version",
    ),
    ("embarkstudios/cargo-deny-action", "arguments command log-level"),
    ("autofix-ci/action", "commit-message comment fail-fast"),
    ("crate-ci/typos", "files"),
    ("j178/prek-action", "extra-args extra_args prek-version"),
    ("oven-sh/setup-bun", "bun-version"),
];
/// Inputs that are only known with these values, which are their defaults.
const DEFAULT_VALUES: [(&str, &str); 5] = [
    ("architecture", "x64"),
    ("fail-on-cache-miss", "false"),
    ("java-package", "jdk"),
    ("lookup-only", "false"),
    ("use-cross", "false"),
];

/// Returns the name of the action that a step uses, in lower case, and its version.
pub fn action_of(step: &Node) -> Option<(String, &str)> {
    let uses = step.text_of("uses")?;
    let (name, reference) = uses.split_once('@').unwrap_or((uses, ""));
    Some((name.to_ascii_lowercase(), reference))
}

/// Returns whether a job has a step that uses this action.
pub fn uses_action(job: &Node, action: &str) -> bool {
    job.items_of("steps").into_iter().filter_map(action_of).any(|(name, _)| name == action)
}

/// Returns whether a step uses an action that can be omitted without changing the job's result.
pub fn is_without_effect(step: &Node) -> bool {
    let may_fail = |(name, value): &(String, Node)| {
        FAILING_INPUTS.contains(&name.as_str()) && value.text() != Some("false")
    };
    action_of(step).is_some_and(|(name, _)| is_listed(ACTIONS_WITHOUT_EFFECT, &name))
        && !step.entries_of("with").iter().any(may_fail)
}

/// Returns a gap for each input of a translated action that is not known.
pub fn unknown_inputs(action: &str, inputs: &Node) -> Vec<Note> {
    let known = INPUTS.iter().find(|(name, _)| *name == action).map_or("", |(_, known)| known);
    let is_known = |(name, value): &&(String, Node)| {
        is_listed(known, name)
            || is_listed(COMMON_INPUTS, name)
            || DEFAULT_VALUES.contains(&(name, value.text().unwrap_or_default()))
    };
    let unknown = inputs.entries().iter().filter(|entry| !is_known(entry));
    let gaps = unknown.map(|(name, value)| {
        let message = format!("the input `{name}` of {action} is not translated");
        value.location.note(codes::INIT_FIELD, message)
    });
    gaps.collect()
}

/// Returns whether a label of `runs-on` selects nothing but an ordinary Linux machine.
pub fn is_linux_label(label: &str) -> bool {
    label.starts_with("ubuntu-") && !label.contains("arm") && !label.contains("gpu")
        || ["self-hosted", "linux", "x64"].contains(&label)
}

fn is_listed(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|listed| listed == name)
}
