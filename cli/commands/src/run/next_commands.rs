//! Suggests the commands with which the user can examine and repeat a failed run.

use tenon_intake::is_directory;
use tenon_process::command_text::quote;
use tenon_process::exit::Exit;
use tenon_process::terminal;

use super::watch::is_watched;

/// The follow-up commands suggested to the user at the end of a run.
#[derive(Default)]
pub struct NextCommands {
    shell: Option<String>,
    rerun: Option<String>,
    reproduce: Option<String>,
}

impl NextCommands {
    /// Chooses the follow-up commands to suggest after an unsuccessful run. `run` is the run's ID
    /// or name. `flags` is appended to the suggested rerun command.
    pub fn new(exit: Exit, shell: Option<String>, run: &str, flags: &str) -> NextCommands {
        let has_failed = matches!(exit, Exit::TaskFailed | Exit::Timeout);
        // With --watch, saving a file repeats the run, and a cancelled run is already outdated.
        let shell = shell.filter(|_| has_failed || !is_watched());
        let rerun = (has_failed && !is_watched())
            .then(|| format!("tenon runs rerun {run} --from-failed{flags}"));
        NextCommands { shell, rerun, reproduce: None }
    }

    /// Adds the command that repeats the failed task of a cluster on this machine.
    pub fn with_reproduction(self, reproduce: Option<String>) -> NextCommands {
        NextCommands { reproduce: reproduce.filter(|_| self.rerun.is_some()), ..self }
    }

    /// Prints the commands to stderr.
    pub fn print(&self) {
        if self.shell.is_some() || self.rerun.is_some() {
            terminal::remark("");
        }
        if let Some(command) = &self.shell {
            terminal::remark(&format!("open a shell in the failed step: {command}"));
        }
        if let Some(command) = &self.reproduce {
            terminal::remark(&format!("repeat the failed task on this machine: {command}"));
        }
        if let Some(command) = &self.rerun {
            terminal::remark(&format!("run the failed tasks again: {command}"));
        }
    }
}

/// Returns the `-w` flags with which a rerun on a cluster uploads the current files of the
/// directories again.
pub fn upload_flags(workspaces: &[String]) -> String {
    let is_uploaded = |it: &&String| it.split_once('=').is_some_and(|(_, it)| is_directory(it));
    workspaces.iter().filter(is_uploaded).map(|it| format!(" -w {}", quote(it))).collect()
}
