//! The arguments of `tenon listeners try`.

use std::path::PathBuf;

use clap::Args;

use super::{Output, SecretArgs};

/// Show what an EventListener in your files does with a payload, without a cluster
///
/// The command shows why each trigger does or does not match, and prints the resulting runs. It
/// takes all signatures as valid, so you need neither a signed payload nor the webhook's Secret.
///
/// The exit code is 4 if a trigger fails, or creates a run that is invalid or cannot start with the
/// Pipelines and Tasks in the files. Otherwise it is 0, even if no trigger matches. With --run, the
/// exit codes of `tenon run` apply too.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon listeners try -f triggers/ --payload push.json -H 'X-GitHub-Event: push'\n  \
    tenon listeners try github -f ci/ --payload push.json --run -- --backend host")]
pub struct ListenersTryArgs {
    /// Name of the EventListener [default: the only one in the files]
    #[arg(value_name = "NAME")]
    pub name: Option<String>,

    /// YAML file with the listener and the objects that it uses, a directory with such files, or -
    /// for stdin; can be repeated [default: the files that `tenon run` reads]
    #[arg(short, long, value_name = "PATH")]
    pub file: Vec<PathBuf>,

    /// File with the body of the request, or - for stdin
    #[arg(long, value_name = "FILE")]
    pub payload: PathBuf,

    /// Header of the request, e.g. 'X-GitHub-Event: push'; can be repeated
    #[arg(short = 'H', long, value_name = "NAME: VALUE", value_parser = parse_header)]
    pub header: Vec<(String, String)>,

    /// URL of the request, which CEL expressions see as `requestURL`
    #[arg(long, value_name = "URL", default_value = "/")]
    pub url: String,

    /// ID of the event, which also determines $(uid) [default: a random UUID]
    #[arg(long, value_name = "ID")]
    pub event_id: Option<String>,

    /// Namespace of the listener, and of all objects that specify none [default: the namespace in
    /// the files, or "default"]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Let the listener select Triggers and create runs in other namespaces; on a cluster, an
    /// operator must allow this
    #[arg(long)]
    pub other_namespaces: bool,

    /// Secrets for `compareSecret` and for the runs.
    #[command(flatten)]
    pub secrets: SecretArgs,

    /// Execute the resulting runs like `tenon run`, instead of printing them
    #[arg(long)]
    pub run: bool,

    /// Output format; with --run, the format of `tenon run`
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,

    /// Options of `tenon run` after `--`, e.g. -- --backend host; requires --run
    #[arg(last = true, value_name = "RUN_OPTION")]
    pub run_options: Vec<String>,
}

fn parse_header(text: &str) -> Result<(String, String), &'static str> {
    let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
    match text.split_once(':') {
        Some((name, value)) if is_name(name) => Ok((name.to_owned(), value.trim().to_owned())),
        _ => Err("write a header as 'NAME: VALUE'"),
    }
}
