//! The arguments of `tenon logs` and `tenon events`.

use clap::{Args, ValueEnum};
use tenon_tekton::duration::GoDuration;

/// Print the output of a run, which can be completed or in progress
///
/// With -o json, the command prints the events of the run, byte for byte as `tenon run -o json`
/// does.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon logs\n  \
    tenon logs --failed\n  \
    tenon logs latest --task test --step unit\n  \
    tenon logs latest --tail 20 --follow\n  \
    tenon logs latest --search 'panicked at'\n  \
    tenon logs latest --task test --step unit --around 4118\n  \
    tenon logs 01J9 -o json --kind task-end,run-end")]
pub struct LogsArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(default_value = "latest")]
    pub run: String,

    /// Print only the failed steps of failed tasks; with a cluster and without a run, those of the
    /// failed checks of the current branch
    #[arg(long, conflicts_with_all = ["numbered", "follow", "since"])]
    pub failed: bool,

    /// Print only the output of this task
    #[arg(long, value_name = "NAME")]
    pub task: Option<String>,

    /// Print only the output of this step or sidecar
    #[arg(long, value_name = "NAME")]
    pub step: Option<String>,

    /// Print only events of this kind, e.g. task-end; separate several kinds with commas
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub kind: Vec<String>,

    /// Print only the last N lines, or with -o json the last N events; with --follow, new ones are
    /// printed too
    #[arg(short = 'n', long, value_name = "N")]
    pub tail: Option<u64>,

    /// Print only recent output, e.g. 10m for the last 10 minutes, or only output after the event
    /// with this sequence number, e.g. 4711
    #[arg(long, value_name = "DURATION|SEQ", default_value = "0")]
    pub since: LogStart,

    /// Print only these lines of a step's output, e.g. 4100-4130, or 4100- for all lines from 4100;
    /// if the run has several steps, select one with --task and --step
    #[arg(long, value_name = "LINES", group = "numbered", conflicts_with_all = EVENT_OPTIONS)]
    pub lines: Option<LineRange>,

    /// Print only the line with this number in a step's output, and the 10 lines before and after
    /// it; if the run has several steps, select one with --task and --step
    #[arg(long, value_name = "LINE", group = "numbered", conflicts_with_all = EVENT_OPTIONS)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub around: Option<u64>,

    /// Print only lines that contain this text, with their line numbers; the search ignores case
    /// unless the text has capital letters
    #[arg(long, value_name = "TEXT", group = "numbered", conflicts_with_all = EVENT_OPTIONS)]
    pub search: Option<String>,

    /// Treat the text of --search as a regular expression
    #[arg(long, requires = "search")]
    pub regex: bool,

    /// Print only the output of this attempt if the task has retries, e.g. 1 for the first;
    /// requires --lines, --around or --search [default: the latest attempt, or for --search all
    /// attempts]
    #[arg(long, value_name = "N", requires = "numbered")]
    pub attempt: Option<u32>,

    /// Continue to print new output until the run ends
    #[arg(short, long)]
    pub follow: bool,

    /// Print the time before each line
    #[arg(short, long)]
    pub timestamps: bool,

    /// What to print: log lines (pretty), or events as JSON (json)
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: EventsOutput,
}

/// The options that cannot be combined with --lines, --around and --search.
const EVENT_OPTIONS: [&str; 4] = ["kind", "tail", "since", "follow"];

/// A range of line numbers, which includes the first and the last line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LineRange {
    /// The number of the first line. Line numbers start at 1.
    pub first: u64,
    /// The number of the last line.
    pub last: u64,
}

impl std::str::FromStr for LineRange {
    type Err = String;

    fn from_str(text: &str) -> Result<LineRange, String> {
        let number = |text: &str| text.trim().parse::<u64>().ok().filter(|number| *number > 0);
        let range = match text.split_once('-') {
            None => number(text).map(|line| (line, line)),
            Some((first, "")) => number(first).map(|first| (first, u64::MAX)),
            Some((first, last)) => number(first).zip(number(last)),
        };
        let range = range.filter(|(first, last)| first <= last);
        let (first, last) = range.ok_or("specify lines as 4118, 4100-4130 or 4100-")?;
        Ok(LineRange { first, last })
    }
}

/// The position in the output of a run at which `tenon logs` starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogStart {
    /// After the event with this sequence number.
    Seq(u64),
    /// This number of milliseconds before the current time.
    Age(i64),
}

impl std::str::FromStr for LogStart {
    type Err = String;

    fn from_str(text: &str) -> Result<LogStart, String> {
        if let Ok(seq) = text.parse() {
            return Ok(LogStart::Seq(seq));
        }
        let age = GoDuration::parse_with_days(text).ok().filter(|age| age.0 >= 0);
        let age = age.ok_or("specify a duration such as 10m, or a sequence number")?;
        Ok(LogStart::Age(age.as_millis()))
    }
}

/// Print the events of a run, or of a whole Tenon cluster
///
/// Each event is a JSON object on a line of its own. To continue later, pass the number `seq` of
/// the last event to --since.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon events --follow --since 4711 --server http://c1:7070\n  \
    tenon events --follow --since now --repository shop --status failed\n  \
    tenon events latest --kind task-end,run-end\n  \
    tenon events 01J9 --task test -o pretty")]
pub struct EventsArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest` [default:
    /// all events of a cluster, or the latest run of this machine]
    pub run: Option<String>,

    /// Continue to print new events, until the selected run ends or you press Ctrl-C
    #[arg(short, long)]
    pub follow: bool,

    /// Print only events after the one with this sequence number (the field `seq` of an event), or
    /// with `now` only new events
    #[arg(long, value_name = "SEQ", default_value = "0", value_parser = parse_event_start)]
    pub since: EventStart,

    /// Stop after this number of events
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,

    /// Print only events of this kind, e.g. task-end; separate several kinds with commas
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub kind: Vec<String>,

    /// Print only events whose own status is succeeded, failed, infrafailed, timeout, cancelled,
    /// skipped or not-run; can be repeated
    #[arg(long, value_name = "STATUS", value_delimiter = ',')]
    pub status: Vec<String>,

    /// Print only events of this task; can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub task: Vec<String>,

    /// Print only events of this step or sidecar; can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub step: Vec<String>,

    /// Print only events of runs with this `pipelineName`; can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub pipeline: Vec<String>,

    /// Print only events of runs of the repository with this name; can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub repository: Vec<String>,

    /// Print only events of runs with these labels: KEY=VALUE, KEY!=VALUE, KEY or !KEY; if
    /// repeated, all must match
    #[arg(long, value_name = "SELECTOR")]
    pub label: Vec<String>,

    /// Print only events of runs in this namespace; ignored without --server
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// What to print for each event: the complete JSON object (json), or a short line (pretty)
    #[arg(short, long, value_enum, default_value = "json", value_name = "FORMAT")]
    pub output: EventsOutput,
}

/// The position at which `tenon events` starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventStart {
    /// After the event with this sequence number.
    After(u64),
    /// After the newest existing event.
    Now,
}

fn parse_event_start(text: &str) -> Result<EventStart, &'static str> {
    if text == "now" {
        return Ok(EventStart::Now);
    }
    let advice = "specify the seq of an event, 0 for the oldest event, or now";
    text.parse().map(EventStart::After).map_err(|_| advice)
}

/// The format in which events are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum EventsOutput {
    /// JSON for programs
    Json,
    /// Text for people
    Pretty,
}
