//! Lists the commands under headings in `tenon --help`. clap itself can only print a single list.

use clap::Command;
use tenon_process::terminal::fill;

/// The headings and their commands, with the everyday commands first. Each command must be in
/// exactly one group.
const GROUPS: [(&str, &str); 8] = [
    ("Run pipelines", "run init validate status runs logs shell doctor"),
    ("Write pipelines", "list graph steps schema trust"),
    ("Inspect results", "artifacts tests trends events badges"),
    ("Manage stored data", "cache claims images secrets retention"),
    ("Automate runs", "repos orgs listeners schedules waiting sinks executors"),
    ("Operate a cluster", "dev cluster coordinator agent agents pools quotas hosts k3d"),
    ("Control access", "login logout people tokens certificates id-tokens service-accounts audit"),
    ("Get help", "help help-config man completions version"),
];

/// The maximum length of the lines in the list of commands.
const MAX_WIDTH: usize = 80;

/// The width of the column with the names of the commands, including its indentation.
const NAME_WIDTH: usize = 15;

/// Replaces the list of commands in the help of `tenon` with one list for each group.
pub fn group_commands(tenon: Command) -> Command {
    let (header, literal) = (tenon.get_styles().get_header(), tenon.get_styles().get_literal());
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for name in names.split(' ') {
            let about = match tenon.find_subcommand(name).and_then(Command::get_about) {
                Some(about) => about.to_string(),
                // clap adds the command `help` later.
                None => "Print this help, or the help of a command".to_owned(),
            };
            // The description of a long name starts on the next line.
            let padding = match NAME_WIDTH.checked_sub(name.len() + 2) {
                Some(width) => " ".repeat(width),
                None => format!("\n{:NAME_WIDTH$}", ""),
            };
            let about = fill(&about, MAX_WIDTH, &" ".repeat(NAME_WIDTH + 1));
            template += &format!("  {literal}{name}{literal:#}{padding} {}\n", about.trim_start());
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    tenon.help_template(template)
}
