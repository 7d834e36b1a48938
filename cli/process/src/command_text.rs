//! Formats the arguments of commands that are suggested to the user.

use std::path::Path;

/// Returns the flag `--state-dir` for commands that are suggested to the user. Empty if the default
/// directory is used.
pub fn state_dir_flag(state_dir: &Path) -> String {
    let default = std::path::absolute(tenon_history::default_state_dir());
    match default.is_ok_and(|default| default == state_dir) {
        true => String::new(),
        false => format!(" --state-dir {}", quote(&state_dir.display().to_string())),
    }
}

/// Quotes an argument for a shell if it contains special characters.
pub fn quote(argument: &str) -> String {
    // `shlex` would also quote common arguments such as `source=.`, which makes them harder to read.
    if argument.chars().all(|c| c.is_alphanumeric() || "/._-=:,@+".contains(c)) {
        return argument.to_owned();
    }
    let quoted = shlex::Quoter::new().allow_nul(true).quote(argument);
    quoted.expect("only a null byte is an error, and it is allowed").into_owned()
}
