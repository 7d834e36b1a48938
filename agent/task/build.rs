//! Builds the entrypoint as a static program and writes a compressed copy to `OUT_DIR`, where
//! `include_bytes!` embeds it in `tenon`.
//!
//! A nested cargo process builds the program. It has its own target directory, because the outer
//! cargo holds the lock of the shared one. The nested build runs offline with the same lock file.
//! All crates that it needs are already downloaded, because this crate depends on them too.

#![expect(clippy::disallowed_methods, reason = "a build script runs no steps")]

use std::env;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;
use flate2::write::DeflateEncoder;

type Error = Box<dyn std::error::Error>;

/// The sources of the entrypoint: its crate, the crates of this repository that it uses, and the
/// versions of external crates.
const INPUTS: [&str; 6] = [
    "../entrypoint/src",
    "../entrypoint/Cargo.toml",
    "../../libs/confined",
    "../../libs/go-regex",
    "../../tekton/expression",
    "../../Cargo.lock",
];

fn main() -> Result<(), Error> {
    for input in INPUTS {
        println!("cargo::rerun-if-changed={input}");
    }
    println!("cargo::rerun-if-env-changed=TENON_ENTRYPOINT");

    let out = PathBuf::from(variable("OUT_DIR")?);
    // A package maintainer can provide a program that was built elsewhere, for example with musl.
    let built = match env::var_os("TENON_ENTRYPOINT") {
        Some(path) => PathBuf::from(path),
        None => build(&out)?,
    };
    let program = fs::read(&built).map_err(|e| format!("cannot read {}: {e}", built.display()))?;
    let file = File::create(out.join("tenon-entrypoint.deflate"))?;
    // Each test unpacks the program again, so only release builds trade time for size.
    let level = match &*variable("PROFILE")? {
        "release" => Compression::default(),
        _ => Compression::none(),
    };
    let mut encoder = DeflateEncoder::new(file, level);
    encoder.write_all(&program)?;
    encoder.finish()?;
    println!("cargo::rustc-env=TENON_ENTRYPOINT_HASH={:016x}", hash(&program));
    Ok(())
}

/// Returns the 64-bit FNV-1a hash of the entrypoint program, which serves as its build ID. The hash
/// is computed at build time to keep `tenon` fast to start.
fn hash(program: &[u8]) -> u64 {
    program.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn build(out: &Path) -> Result<PathBuf, Error> {
    let manifest = Path::new(&variable("CARGO_MANIFEST_DIR")?).join("../entrypoint/Cargo.toml");
    let triple = variable("TARGET")?;
    let target_dir = out.join("target");
    // Release builds are optimised, because every step container starts this program. The tests start
    // it thousands of times. For `cargo tenon`, only the build time counts.
    let is_for_tests = env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_some();
    let (lto, units, level) = match &*variable("PROFILE")? {
        "release" => ("fat", "1", "3"),
        _ if is_for_tests => ("off", "16", "1"),
        _ => ("off", "16", "0"),
    };
    let mut cargo = Command::new(variable("CARGO")?);
    cargo
        .args([
            "build",
            "--release",
            "--locked",
            "--offline",
            "--quiet",
            "--bin",
            "tenon-entrypoint",
        ])
        .arg("--manifest-path")
        .arg(&manifest)
        .arg("--target")
        .arg(&triple)
        .arg("--target-dir")
        .arg(&target_dir)
        // A static program at a fixed address starts faster, because nothing must be loaded or
        // relocated.
        .env(
            "CARGO_ENCODED_RUSTFLAGS",
            "-Ctarget-feature=+crt-static\u{1f}-Crelocation-model=static",
        )
        .env("CARGO_PROFILE_RELEASE_PANIC", "abort")
        .env("CARGO_PROFILE_RELEASE_LTO", lto)
        .env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", units)
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", level)
        .env("CARGO_PROFILE_RELEASE_STRIP", "symbols")
        // The settings and wrappers of the outer cargo command, such as clippy, must not apply to
        // this build.
        .env_remove("RUSTFLAGS")
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .env_remove("CARGO_BUILD_BUILD_DIR")
        .env_remove("CARGO_BUILD_TARGET_DIR")
        .env_remove("CARGO_TARGET_DIR");
    let status = cargo.status()?;
    if !status.success() {
        return Err(format!(
            "cannot build the static entrypoint program for {triple} ({status}): install the \
             static C library (Debian: libc6-dev, Fedora: glibc-static), or set TENON_ENTRYPOINT \
             to an existing program"
        )
        .into());
    }
    Ok(target_dir.join(triple).join("release/tenon-entrypoint"))
}

fn variable(name: &str) -> Result<String, Error> {
    env::var(name).map_err(|e| format!("{name}: {e}").into())
}
