//! Replaces the compiler for `cargo xtask test`, so that the build also reports clippy's lints.
//!
//! Cargo starts this program instead of rustc for each workspace crate. The program then runs rustc
//! or clippy:
//!
//! - A crate with unit tests is compiled twice, with and without its tests. Only the compilation
//!   with tests uses clippy, because programs that clippy compiles are larger and slower.
//! - Test programs are not optimised, because this would take longer than it saves. The crates that
//!   they test use the optimisation level of the profile.
//!
//! If the user has set another wrapper in `RUSTC_WRAPPER`, such as sccache, it still compiles the
//! external dependencies.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use crate::command::Result;

/// The environment variable that preserves the user's original `RUSTC_WRAPPER`, such as sccache,
/// while xtask acts as the wrapper.
const USER_WRAPPER: &str = "TENON_RUSTC_WRAPPER";

/// Configures cargo to use this program as its compiler wrapper.
pub fn enable(cargo: &mut Command) -> Result {
    let program = std::env::current_exe()
        .map_err(|error| format!("cannot find the path of this program: {error}"))?;
    if let Some(wrapper) = std::env::var_os("RUSTC_WRAPPER").filter(|wrapper| !wrapper.is_empty()) {
        cargo.env(USER_WRAPPER, wrapper).env("RUSTC_WRAPPER", &program);
    }
    cargo.env("RUSTC_WORKSPACE_WRAPPER", program);
    Ok(())
}

/// Returns true if cargo invoked this program as a compiler wrapper. `first` is the first
/// command-line argument.
pub fn is_compiler_call(first: &str) -> bool {
    let program = std::env::current_exe().ok();
    is_rustc(first) || program.is_some_and(|path| path == Path::new(first))
}

fn is_rustc(path: &str) -> bool {
    Path::new(path).file_name() == Some(OsStr::new("rustc"))
}

/// Starts the compiler in place of this process. Returns only if the compiler cannot be started.
pub fn compile(args: &[String]) -> ExitCode {
    let command_line = match std::env::var(USER_WRAPPER) {
        Ok(wrapper) => add_user_wrapper(args, wrapper),
        Err(_) => {
            let package = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_default();
            let manifest = std::fs::read_to_string(Path::new(&package).join("Cargo.toml"));
            choose_compiler(args, &manifest.unwrap_or_default())
        }
    };
    let program = &command_line[0];
    let error = Command::new(program).args(&command_line[1..]).env_remove(USER_WRAPPER).exec();
    eprintln!("cannot run {program}: {error}");
    ExitCode::FAILURE
}

/// Prepends the user's compiler wrapper to the command line if it compiles an external dependency.
///
/// The command line for a workspace crate is left unchanged. It invokes this program a second time,
/// without the user's wrapper.
fn add_user_wrapper(args: &[String], wrapper: String) -> Vec<String> {
    let is_dependency = args.first().is_some_and(|first| is_rustc(first));
    if is_dependency { [&[wrapper], args].concat() } else { args.to_vec() }
}

/// Returns the command that compiles a crate of this repository: rustc or clippy, with the
/// arguments from cargo. `manifest` is the content of the crate's `Cargo.toml`.
fn choose_compiler(args: &[String], manifest: &str) -> Vec<String> {
    let has_argument = |end: &str| args.iter().any(|arg| arg.ends_with(end));
    // Crates without unit tests contain the line `test = false`.
    let has_unit_tests = (has_argument("src/lib.rs") || has_argument("src/main.rs"))
        && !manifest.lines().any(|line| line == "test = false");
    let clippy = ["clippy-driver".to_owned()];
    match (has_unit_tests, has_argument("--test")) {
        (true, false) => args.to_vec(),
        (_, true) => [&clippy, args, &["-Copt-level=0".to_owned()]].concat(),
        (false, false) => [&clippy, args].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::{add_user_wrapper, choose_compiler};

    fn split(command_line: &str) -> Vec<String> {
        command_line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn each_target_is_linted_once() {
        let choose = |command_line: &str, manifest| {
            choose_compiler(&split(command_line), manifest).join(" ")
        };
        let library = "/bin/rustc --crate-name a a/src/lib.rs -C opt-level=1";
        assert_eq!(choose(library, "[lib]\ndoctest = false"), library);
        let unit_tests = format!("{library} --test");
        let linted = format!("clippy-driver {unit_tests} -Copt-level=0");
        assert_eq!(choose(&unit_tests, ""), linted);
        let without_tests = "[lib]\ntest = false";
        assert_eq!(choose(library, without_tests), format!("clippy-driver {library}"));
        let test_program = "/bin/rustc --crate-name whole a/tests/main.rs -C opt-level=1 --test";
        let linted = format!("clippy-driver {test_program} -Copt-level=0");
        assert_eq!(choose(test_program, ""), linted);
        let example = "/bin/rustc --crate-name e a/examples/e.rs";
        assert_eq!(choose(example, ""), format!("clippy-driver {example}"));
    }

    #[test]
    fn the_wrapper_of_the_user_compiles_only_dependencies() {
        let wrap = |command_line: &str| {
            add_user_wrapper(&split(command_line), "sccache".to_owned()).join(" ")
        };
        let dependency = "/bin/rustc --crate-name serde /registry/serde/src/lib.rs";
        assert_eq!(wrap(dependency), format!("sccache {dependency}"));
        let workspace_crate = "/target/debug/xtask /bin/rustc --crate-name a a/src/lib.rs";
        assert_eq!(wrap(workspace_crate), workspace_crate);
    }
}
