//! The arguments of `tenon status`.

use std::time::Duration;

use clap::Args;
use tenon_tekton::duration::GoDuration;

use super::Output;

/// Show the checks of the current branch or pull request
///
/// The command finds the connected repository through the Git remotes of the current clone, and
/// shows the result that the forge gets. It exits with 0 if the checks have passed, 5 if one has
/// failed, 130 if one was cancelled, and 124 if they are in progress. The code is 7 if no result is
/// to be expected, for example because the commit is not pushed or needs an approval.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon status\n  \
    git push && tenon status --wait --timeout 20m\n  \
    tenon status 7 --repository shop -o json")]
pub struct CheckStatusArgs {
    /// The number of a pull request, a commit or a branch [default: HEAD of the current branch]
    #[arg(value_name = "NUMBER|COMMIT|BRANCH")]
    pub subject: Option<String>,

    /// Name of the repository on the cluster [default: that of the current clone]
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,

    /// Wait until the cluster has seen the push, and the checks have a result
    #[arg(short, long)]
    pub wait: bool,

    /// Maximum time to wait, e.g. 90s or 1h30m, after which the command exits with code 124
    /// [default: no limit]
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = parse_timeout)]
    pub timeout: Option<Duration>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let millis = GoDuration::parse_with_days(text).ok().map(|time| time.as_millis());
    let millis = millis.and_then(|millis| u64::try_from(millis).ok());
    millis.map(Duration::from_millis).ok_or("specify a duration such as 90s or 1h30m".to_owned())
}
