//! The text of `tenon run -h`, which lists only the everyday options. clap's own summary would have
//! several lines for each of the options.

use clap::{Arg, Command};

/// The headings, each with the long names of its options and their descriptions.
const SECTIONS: [(&str, &[(&str, &str)]); 3] = [
    (
        "What to run",
        &[
            ("file", "File or directory to read [default: .tekton/]"),
            ("pipeline", "Run only this Pipeline"),
            ("task", "Run only this task"),
            ("run", "Run only this PipelineRun or TaskRun"),
            ("event", "Run what a push or a pull_request would start"),
            ("branch", "Branch of the push, or target of the pull request"),
            ("watch", "Run again whenever you save a file"),
        ],
    ),
    (
        "Input and output",
        &[
            ("param", "Value of a param, e.g. revision=main"),
            ("workspace", "Files for a workspace, e.g. source=."),
            ("secret", "Secret from a variable, e.g. deploy:token=TOKEN"),
            ("output", "pretty, json or yaml"),
            ("quiet", "Print only the summary"),
        ],
    ),
    (
        "Where and how",
        &[
            ("backend", "auto, docker, containers, host or cluster"),
            ("timeout", "Maximum duration of each run, e.g. 90s"),
            ("no-cache", "Ignore cached results and directories"),
            ("on-failure", "With `shell`, open a shell in a failed step"),
            ("server", "Run on this Tenon cluster"),
            ("detach", "Submit the run to the cluster, and exit"),
        ],
    ),
];

const FOOTER: &str = "
Examples:
  tenon run
  tenon run --watch --task test
  tenon run --event pull_request -w source=.:copy

`tenon run --help` lists all options, with their environment variables.
";

/// The width of the column with the options. A longer option has its description on the next line.
const OPTION_WIDTH: usize = 29;

/// Replaces the help of the command `run` with its summary.
pub fn summarize_run_help(run: Command) -> Command {
    let (header, literal) = (run.get_styles().get_header(), run.get_styles().get_literal());
    let about = run.get_about().map(ToString::to_string).unwrap_or_default();
    let mut text = format!("{about}\n\n{header}Usage:{header:#} tenon run [OPTIONS] [PATH]...\n");
    for (heading, options) in SECTIONS {
        text += &format!("\n{header}{heading}:{header:#}\n");
        for (long, description) in options {
            // Global options, such as --server, are added to the command later.
            let arg = run.get_arguments().find(|arg| arg.get_long() == Some(long));
            let option = arg.map_or_else(|| format!("    --{long} URL"), format_option);
            let padding = match OPTION_WIDTH.checked_sub(option.len() + 1) {
                Some(width) => " ".repeat(width + 1),
                None => format!("\n  {:OPTION_WIDTH$}", ""),
            };
            text += &format!("  {literal}{option}{literal:#}{padding}{description}\n");
        }
    }
    run.override_help(text + FOOTER)
}

fn format_option(arg: &Arg) -> String {
    let short = arg.get_short().map_or_else(|| " ".repeat(3), |short| format!("-{short},"));
    let value = arg.get_value_names().and_then(<[_]>::first);
    let value = value.filter(|_| arg.get_action().takes_values());
    let value = value.map(|name| format!(" {name}")).unwrap_or_default();
    format!("{short} --{}{value}", arg.get_long().unwrap_or_default())
}
