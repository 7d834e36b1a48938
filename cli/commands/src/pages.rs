//! Generates manual pages and scripts for shell completion from the definition of the command line.

use std::fs;
use std::path::Path;

use clap::{Command, CommandFactory};
use tenon_confined::ConfinedDir;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;

use crate::args::{Cli, CompletionsArgs, ManArgs};
use crate::complete;

/// Executes `tenon completions`, which prints the completion script for a shell.
pub fn completions(args: &CompletionsArgs) -> Result<Exit, Failure> {
    terminal::print_data(&complete::completion_script(&args.shell.to_string())?)?;
    Ok(Exit::Success)
}

/// Executes `tenon man`, which prints or writes the manual pages.
pub fn man(command: &Command, args: &ManArgs) -> Result<Exit, Failure> {
    // Without this, the pages would contain the default values from the user's config files.
    let command =
        crate::config::apply_config(Cli::command(), &[]).unwrap_or_else(|_| command.clone());
    match &args.dir {
        None => terminal::print(&render_page(&command)?)?,
        Some(dir) => {
            let opened = fs::create_dir_all(dir).and_then(|()| ConfinedDir::open(dir));
            let opened = opened.map_err(|error| cannot_write(dir, &error))?;
            write_pages(&command, "tenon", &opened, dir)?;
        }
    }
    Ok(Exit::Success)
}

/// Writes the pages of a command and its subcommands. `shown` is the path of `dir`, for errors.
fn write_pages(
    command: &Command,
    name: &str,
    dir: &ConfinedDir,
    shown: &Path,
) -> Result<(), Failure> {
    // clap requires names of commands that live as long as the program.
    let named: &'static str = Box::leak(name.to_owned().into_boxed_str());
    let file = format!("{name}.1");
    let command = command.clone().name(named).display_name(named);
    let text = render_page(&command)?;
    dir.write(&file, text.as_bytes(), 0o644)
        .map_err(|error| cannot_write(&shown.join(&file), &error))?;
    for sub in command.get_subcommands() {
        write_pages(sub, &format!("{name}-{}", sub.get_name()), dir, shown)?;
    }
    Ok(())
}

fn render_page(command: &Command) -> Result<String, Failure> {
    let mut page = Vec::new();
    // The subcommand `help` needs no page.
    clap_mangen::Man::new(command.clone().disable_help_subcommand(true))
        .render(&mut page)
        .map_err(|error| Failure::new(Exit::Internal, format!("cannot write the page: {error}")))?;
    Ok(String::from_utf8_lossy(&page).into_owned())
}

fn cannot_write(path: &Path, error: &std::io::Error) -> Failure {
    Failure::new(Exit::Environment, format!("cannot write {}: {error}", path.display()))
}
