//! The arguments of `tenon sinks`, which manages the receivers of notifications.

use clap::{Args, Subcommand, ValueEnum};

use super::Output;

/// Notify webhooks, CloudEvents receivers and chats about the runs of a Tenon cluster
///
/// Each receiver is called a sink. A sink receives all events that occur after you have added it,
/// in order. If it does not respond, the cluster sends them again.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon sinks add audit --url https://example.com/hook\n  \
    tenon sinks add team-chat --to slack --url @slack-webhook.txt --link https://ci.example.com\n  \
    tenon sinks test team-chat\n  \
    tenon sinks list")]
pub struct SinksArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: SinksCommand,
}

/// The subcommands of `tenon sinks`.
#[derive(Debug, Subcommand)]
pub enum SinksCommand {
    Add(Box<SinksAddArgs>),
    List(SinksListArgs),
    Show(SinksShowArgs),
    Test(SinksTestArgs),
    Remove(SinksRemoveArgs),
}

/// The format of the messages that a sink receives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum SinkChoice {
    /// Webhook that receives signed batches of events, in the JSON format of `tenon events`
    #[default]
    Webhook,
    /// Receiver of the CloudEvents that Tekton defines
    Cloudevents,
    /// Slack messages about broken pipelines, failed releases and approvals
    Slack,
    /// Mattermost messages about broken pipelines, failed releases and approvals
    Mattermost,
    /// Microsoft Teams messages about broken pipelines, failed releases and approvals
    Teams,
    /// Discord messages about broken pipelines, failed releases and approvals
    Discord,
    /// Matrix messages about broken pipelines, failed releases and approvals
    Matrix,
}

/// Add a sink, or change the settings of an existing one
///
/// For a new webhook, the command prints the key with which its messages are signed. The key is
/// shown only once. An existing sink does not receive earlier messages again.
///
/// Secrets are read from environment variables or files, because other users of this machine can
/// read command lines.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon sinks add audit --url https://example.com/hook --event run-end --outcome failed,timeout,infrafailed\n  \
    tenon sinks add events --to cloudevents --url https://broker.example.com -n web\n  \
    tenon sinks add team-chat --to teams --url TEAMS_WEBHOOK_URL\n  \
    tenon sinks add room --to matrix --url https://matrix.example.com --room '!abc:example.com' --bearer MATRIX_TOKEN")]
pub struct SinksAddArgs {
    /// Name of the sink, e.g. team-chat
    pub name: String,

    /// Type of the receiver: webhook, cloudevents, slack, mattermost, teams, discord or matrix
    #[arg(long, value_enum, default_value = "webhook", value_name = "FORMAT")]
    pub to: SinkChoice,

    /// URL of the receiver, e.g. https://example.com/hook; for a secret URL, the environment
    /// variable (NAME) or file (@FILE) that contains it
    ///
    /// The URL of a chat is usually secret.
    #[arg(long, value_name = "URL|NAME|@FILE")]
    pub url: String,

    /// Environment variable (NAME) or file (@FILE) with the key that signs webhook messages, so
    /// that the receiver can verify them [default: the existing key, or a new one]
    ///
    /// The key consists of `whsec_` and 24 to 64 bytes in Base64.
    #[arg(long, value_name = "NAME|@FILE")]
    pub signing_key: Option<String>,

    /// Environment variable (NAME) or file (@FILE) with the access token for the receiver, which is
    /// sent in the header `Authorization: Bearer`
    #[arg(long, value_name = "NAME|@FILE")]
    pub bearer: Option<String>,

    /// ID of the Matrix room, e.g. '!abc:example.com'; required for Matrix
    #[arg(long, value_name = "ID")]
    pub room: Option<String>,

    /// Send the attributes of CloudEvents in the JSON body, and not as HTTP headers
    #[arg(long)]
    pub structured: bool,

    /// URL of the cluster's web page, e.g. https://ci.example.com, for links in chat messages
    /// [default: the --public-url of the coordinators]
    #[arg(long, value_name = "URL")]
    pub link: Option<String>,

    /// Send only events of this kind, e.g. run-end; can be repeated [default: all events except log
    /// lines]
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub event: Vec<String>,

    /// Send only events of runs in this namespace; can be repeated
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Vec<String>,

    /// Send only events of runs with this label, e.g. team=web; can be repeated
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub label: Vec<String>,

    /// Send chat messages about this branch, e.g. main, 'release/*', or '*' for all branches and
    /// pull requests; can be repeated [default: main branches, tags, and the approvals of all
    /// branches]
    #[arg(long, value_name = "BRANCH")]
    pub branch: Vec<String>,

    /// Send only events about the end of runs and tasks with this status: succeeded, failed,
    /// infrafailed (failed because of a machine), timeout or cancelled; can be repeated
    #[arg(long, value_name = "STATUS", value_delimiter = ',')]
    pub outcome: Vec<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the sinks and their state
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon sinks list -o json")]
pub struct SinksListArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show the settings and state of a sink, and how many events it has not received yet
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon sinks show team-chat")]
pub struct SinksShowArgs {
    /// Name of the sink
    pub name: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Send a test message to a sink
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon sinks test team-chat")]
pub struct SinksTestArgs {
    /// Name of the sink
    pub name: String,
}

/// Remove a sink, so that it receives no more messages
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon sinks remove team-chat")]
pub struct SinksRemoveArgs {
    /// Name of the sink
    pub name: String,
}
