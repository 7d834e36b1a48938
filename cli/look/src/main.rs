//! The program that `cargo tenon` builds: Tenon without the coordinator, which would take a fifth
//! of the build time.

#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    tenon_commands::main(None)
}
