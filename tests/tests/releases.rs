//! Tests of the release pipeline and the install script, with servers on the loopback interface.

mod github;
mod install_script;
mod pipeline;

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use sha2::{Digest as _, Sha256};
use tenon_tests::{CommandOutput, finish};

/// Returns the root directory of this repository.
fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn sha256(content: &[u8]) -> String {
    hex::encode(Sha256::digest(content))
}

/// Runs a command with `input` as its standard input, and waits until it ends.
fn run_with_input(command: &mut Command, input: &[u8]) -> CommandOutput {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    finish(child)
}

/// Runs a command that must succeed, and returns its standard output.
fn read_output(command: &mut Command) -> String {
    run_with_input(command, b"").expect(0).stdout
}
