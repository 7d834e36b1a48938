//! Reads the value of a Secret from a file, an environment variable, stdin or a hidden prompt.

use std::io::{self, IsTerminal as _, Read};
use std::os::unix::ffi::OsStringExt as _;

use rustix::termios::{QueueSelector, tcflush};
use tenon_input::read_limited;
use tenon_process::exit::{Exit, Failure};

use crate::args::SecretsSetArgs;
use crate::step_shell::terminal::RawMode;

/// The maximum size of a value that the cluster accepts, in bytes.
const MAX_VALUE_BYTES: u64 = 1 << 20;

const CTRL_C: u8 = 0x03;
const CTRL_D: u8 = 0x04;
const CTRL_U: u8 = 0x15;
const BACKSPACE: u8 = 0x08;
const DELETE: u8 = 0x7f;

/// Reads the value from the source that the user has selected. Errors omit the names of files and
/// variables, because the user may have passed the value in their place.
pub fn read_value(args: &SecretsSetArgs) -> Result<Vec<u8>, Failure> {
    let (source, value) = match (&args.from_file, &args.from_env) {
        (Some(file), _) => ("--from-file", tenon_input::open_selected(file).and_then(read_bytes)),
        (None, Some(variable)) => ("--from-env", read_variable(variable)),
        (None, None) if io::stdin().is_terminal() => ("the terminal", prompt(&args.secret)),
        (None, None) => ("stdin", read_bytes(io::stdin()).map(trim_single_line)),
    };
    value.and_then(|value| read_bytes(value.as_slice())).map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot read the value from {source}: {error}"))
    })
}

fn read_variable(name: &str) -> io::Result<Vec<u8>> {
    let value = std::env::vars_os().find(|(known, _)| known == name);
    let (_, value) = value.ok_or_else(|| io::Error::other("the variable is not set"))?;
    Ok(value.into_vec())
}

fn read_bytes(source: impl Read) -> io::Result<Vec<u8>> {
    read_limited(source, MAX_VALUE_BYTES)
}

/// Removes the line break after a single line of text. Values with several lines, such as private
/// keys, and binary values stay unchanged.
fn trim_single_line(value: Vec<u8>) -> Vec<u8> {
    let line = std::str::from_utf8(&value).ok().and_then(|text| text.strip_suffix('\n'));
    match line.filter(|line| !line.contains('\n')) {
        Some(line) => line.strip_suffix('\r').unwrap_or(line).into(),
        None => value,
    }
}

/// Asks for a value on the terminal without showing the input.
fn prompt(secret: &str) -> io::Result<Vec<u8>> {
    // Raw mode delivers Ctrl-C as a key, so the terminal is always restored.
    let raw_mode = RawMode::enter()?;
    tenon_process::terminal::prompt(&format!("Value of {secret} (input is hidden): "));
    let value = read_hidden_line(io::stdin().lock());
    // Discard the rest of a pasted text, which the user's shell would otherwise show and execute.
    let _ = tcflush(io::stdin(), QueueSelector::IFlush);
    drop(raw_mode);
    tenon_process::terminal::remark("");
    value
}

/// Reads keys until the user presses Enter, and applies the keys that delete input.
fn read_hidden_line(mut keys: impl Read) -> io::Result<Vec<u8>> {
    let is_line_break = |key: &u8| b"\r\n".contains(key);
    let (mut value, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let count = keys.read(&mut buffer)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for (at, key) in buffer[..count].iter().enumerate() {
            match *key {
                b'\r' | b'\n' | CTRL_D if buffer[at + 1..count].iter().all(is_line_break) => {
                    return Ok(value);
                }
                b'\r' | b'\n' | CTRL_D => {
                    return Err(io::Error::other("the value has several lines; use --from-file"));
                }
                CTRL_C => return Err(io::Error::other("the input was cancelled")),
                CTRL_U => value.clear(),
                // A character in UTF-8 can consist of a first byte and continuation bytes.
                BACKSPACE | DELETE => while value.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {},
                key => value.push(key),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_loses_its_line_break() {
        for (input, value) in [("a\n", "a"), ("a\r\n", "a"), (" a", " a"), ("a\nb\n", "a\nb\n")] {
            assert_eq!(trim_single_line(input.into()), value.as_bytes());
        }
        assert_eq!(trim_single_line(b"\xff\n".into()), b"\xff\n");
    }

    #[test]
    fn the_prompt_supports_corrections_and_refuses_several_lines() {
        let read = |keys: &str| read_hidden_line(keys.as_bytes()).map_err(|it| it.to_string());
        assert_eq!(read("wrong\x15abß\x7fc\r"), Ok(b"abc".to_vec()));
        assert!(read("first\rsecond\r").unwrap_err().contains("several lines"));
        assert!(read("ab\x03").unwrap_err().contains("cancelled"));
        assert!(read("ab").is_err());
    }
}
