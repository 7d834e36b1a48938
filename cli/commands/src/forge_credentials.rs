//! Reads the tokens, keys and secrets for a forge from the files and variables that options name.

use std::path::Path;

use tenon_process::exit::{Exit, Failure};

/// Reads a token from the file of the option `FLAG-file`, or from the variable of `FLAG-env`.
pub fn read_token(
    flag: &str,
    file: Option<&Path>,
    variable: Option<&str>,
) -> Result<Option<String>, Failure> {
    if let Some(file) = file {
        return read_secret(&format!("{flag}-file"), file).map(Some);
    }
    let read = |name: &str| {
        std::env::var(name).map_err(|_| {
            let message = format!("{flag}-env {name}: the environment variable is not set");
            Failure::new(Exit::Usage, message)
        })
    };
    variable.map(read).transpose()
}

/// Reads a file that the user has selected with a flag, or stdin if the path is `-`.
pub fn read_file(flag: &str, file: &Path) -> Result<String, Failure> {
    tenon_input::read_text(file).map_err(|error| option_failure(flag, file, &error.to_string()))
}

/// Reads a secret from a file that the user has selected with a flag. The file must contain a
/// single word.
pub fn read_secret(flag: &str, file: &Path) -> Result<String, Failure> {
    let text = read_file(flag, file)?.trim().to_owned();
    match text.is_empty() || text.contains(char::is_whitespace) {
        true => Err(option_failure(flag, file, "the file must contain exactly one word")),
        false => Ok(text),
    }
}

fn option_failure(flag: &str, file: &Path, why: &str) -> Failure {
    Failure::new(Exit::Usage, format!("{flag} {}: {why}", file.display()))
}
