//! Functions that run other programs.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// How long a command can be silent before [`read_lines`] checks whether it has exited.
const EXIT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The result of a developer task. The error is a message for the user.
pub type Result<T = ()> = std::result::Result<T, String>;

/// Returns the root directory of the repository. Defaults to the checkout in which xtask was
/// compiled. `XTASK_REPOSITORY` overrides it.
pub fn repository() -> &'static Path {
    static SELECTED: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| std::env::var_os("XTASK_REPOSITORY").map(PathBuf::from));
    let compiled_in = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    SELECTED.as_deref().or(compiled_in).unwrap_or(Path::new("."))
}

/// Returns cargo's target directory, in which developer tasks store their files too.
pub fn target_dir() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| repository().join("target"), PathBuf::from)
}

/// Creates a command that runs in the root directory of this repository.
pub fn command<S: AsRef<OsStr>>(program: &str, args: impl IntoIterator<Item = S>) -> Command {
    let mut command = Command::new(program);
    command.args(args).current_dir(repository());
    command
}

/// Creates a cargo command. It uses the same cargo that started this program.
pub fn cargo(args: &[&str]) -> Command {
    let mut command = command(&cargo_path(), args);
    // `cargo run` sets these variables for xtask. If another cargo inherited them, it would rebuild
    // the crates that read them.
    for (name, _) in std::env::vars_os() {
        let has_prefix = |prefix: &str| name.as_encoded_bytes().starts_with(prefix.as_bytes());
        if has_prefix("CARGO_PKG_") || has_prefix("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// Returns the path of the cargo program that started this program.
pub fn cargo_path() -> String {
    std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned())
}

/// Creates a command that runs as root, through sudo if necessary.
pub fn root_command(program: &str, args: &[&str]) -> Command {
    if rustix::process::geteuid().is_root() {
        command(program, args)
    } else {
        command("sudo", std::iter::once(&program).chain(args))
    }
}

/// Returns the text of a command line, for messages.
fn command_line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ")
}

/// Runs a command whose output is shown in the terminal. Returns an error if the command fails.
pub fn run(mut command: Command) -> Result {
    let command_line = command_line(&command);
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("`{command_line}` failed ({status})")),
        Err(error) => Err(format!("cannot run `{command_line}`: {error}")),
    }
}

/// Runs a command and returns its standard output. If the command fails, the error message contains
/// the end of its standard error.
pub fn read_output(mut command: Command) -> Result<String> {
    const MAX_ERROR_LINES: usize = 15;
    let command_line = command_line(&command);
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("cannot run `{command_line}`: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = stderr.trim().lines().collect();
    let last_lines = &lines[lines.len().saturating_sub(MAX_ERROR_LINES)..];
    Err(format!("`{command_line}` failed ({}): {}", output.status, last_lines.join("\n")))
}

/// Runs a command, and calls `handle_line` for each line that it prints. Returns true if the
/// command succeeded.
pub fn read_lines(mut command: Command, mut handle_line: impl FnMut(&str)) -> Result<bool> {
    let command_line = command_line(&command);
    let (reader, stdout) =
        std::io::pipe().map_err(|error| format!("cannot create a pipe: {error}"))?;
    let stderr = stdout.try_clone().map_err(|error| format!("cannot copy a pipe: {error}"))?;
    command.stdin(Stdio::null()).stdout(stdout).stderr(stderr);
    let mut child =
        command.spawn().map_err(|error| format!("cannot run `{command_line}`: {error}"))?;
    // `command` still owns the write ends of the pipe. The reader only reaches the end of the pipe
    // when they are closed.
    drop(command);
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        let mut lines = BufReader::new(reader).split(b'\n').map_while(std::io::Result::ok);
        lines.try_for_each(|line| sender.send(line))
    });
    loop {
        match lines.recv_timeout(EXIT_CHECK_INTERVAL) {
            Ok(line) => handle_line(String::from_utf8_lossy(&line).trim_end()),
            // A failed test can leave a process behind that keeps the pipe open.
            Err(RecvTimeoutError::Timeout) if matches!(child.try_wait(), Ok(None)) => {}
            Err(_) => break,
        }
    }
    // The command may have printed its last lines just after the timeout.
    while let Ok(line) = lines.recv_timeout(EXIT_CHECK_INTERVAL) {
        handle_line(String::from_utf8_lossy(&line).trim_end());
    }
    let status =
        child.wait().map_err(|error| format!("cannot wait for `{command_line}`: {error}"))?;
    Ok(status.success())
}

/// Returns all files of the repository that Git does not ignore, relative to its root.
pub fn list_files() -> Result<Vec<PathBuf>> {
    let list = ["ls-files", "--cached", "--others", "--exclude-standard", "-z"];
    let names = read_output(command("git", list))?;
    // Git also lists files that were deleted without a commit.
    let files = names.split_terminator('\0').map(PathBuf::from);
    Ok(files.filter(|file| repository().join(file).is_file()).collect())
}

/// Returns true if a program is installed on this machine.
pub fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let system = ["/usr/sbin", "/sbin"].map(PathBuf::from);
    std::env::split_paths(&path).chain(system).any(|dir| dir.join(program).is_file())
}

/// Asks the user for permission to perform an action, unless `ask` is false. Returns an error if
/// the user declines or cannot be asked.
pub fn confirm(ask: bool, action: &str) -> Result {
    if !ask {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        return Err(format!("permission needed to {action}; to allow it, add --yes"));
    }
    print!("Permission needed to {action}. Continue? [y/N] ");
    let _ = std::io::stdout().flush();
    let mut answer = String::new();
    let _ = std::io::stdin().read_line(&mut answer);
    if matches!(answer.trim(), "y" | "Y" | "yes") {
        Ok(())
    } else {
        Err(format!("no permission to {action}"))
    }
}
