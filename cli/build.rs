//! Selects linker options that make a release build smaller.
//!
//! Not every linker and C library supports them. An option is therefore only used if a test program
//! that is linked with it runs on this machine.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A linker option that merges functions with the same machine code. GNU ld does not support it.
const MERGE_FUNCTIONS: &str = "-Wl,--icf=all";
/// A linker option that compresses the table of addresses that the loader adjusts at startup. A
/// program that is linked with it needs glibc 2.36 or later.
const PACK_RELOCATIONS: &str = "-Wl,-z,pack-relative-relocs";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var("PROFILE")? != "release" || env::var("TARGET")? != env::var("HOST")? {
        return Ok(());
    }
    let out = PathBuf::from(env::var("OUT_DIR")?);
    // Packages must also run with glibc 2.34. Only the path reveals the name of a custom profile.
    let is_package = out.iter().any(|directory| directory == "dist");
    let options: &[&str] =
        if is_package { &[MERGE_FUNCTIONS] } else { &[MERGE_FUNCTIONS, PACK_RELOCATIONS] };
    let source = out.join("probe.rs");
    fs::write(&source, "fn main() { println!(); }")?;
    for option in options {
        if is_supported(option, &source)? {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
    Ok(())
}

/// Returns true if a linker option works on this machine. To find out, it builds the test program
/// `source` with the option and runs it.
fn is_supported(option: &str, source: &Path) -> Result<bool, env::VarError> {
    let program = source.with_extension("");
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.arg(source).arg("-o").arg(&program).arg(format!("-Clink-arg={option}"));
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS")?.split('\u{1f}').filter(|it| !it.is_empty()));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let succeeds = |mut command: Command| command.output().is_ok_and(|it| it.status.success());
    Ok(succeeds(rustc) && succeeds(Command::new(program)))
}
