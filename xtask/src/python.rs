//! `cargo xtask python`: checks the Python package for executors.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::{Result, command, read_output, repository, run, target_dir};
use crate::debian_packages;
use crate::timings::Step;
use crate::workspace::crate_folder;

/// Returns the folder of Tenon's Python package. It is inside the Rust crate for executors.
fn package_folder() -> Result<PathBuf> {
    Ok(crate_folder("tenon-executor")?.join("python"))
}

/// Returns the folder of the virtual environment that contains the Python package, the tools to
/// check it, and the packages in `tests/requirements.txt`.
fn environment_dir() -> PathBuf {
    target_dir().join("python")
}

/// Creates the virtual environment for the Python package, unless it is up to date. Returns the
/// path of its Python interpreter.
pub fn prepare_interpreter(ask: bool) -> Result<PathBuf> {
    let dir = environment_dir();
    let python = dir.join("bin/python");
    let package = package_folder()?;
    let read = |path: &Path| {
        std::fs::read_to_string(path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))
    };
    let manifest = read(&package.join("pyproject.toml"))?;
    let requirements = repository().join("tests/requirements.txt");
    // The environment is up to date if it was created from the same files in the same folder.
    let version = format!("# {}\n{manifest}\n{}", package.display(), read(&requirements)?);
    let version_file = dir.join("pyproject.toml");
    if std::fs::read_to_string(&version_file).is_ok_and(|installed| installed == version) {
        return Ok(python);
    }
    let step = Step::start("environment of the Python package");
    if read_output(command("python3", ["-c", "import ensurepip, venv"])).is_err() {
        debian_packages::install(ask, &["python3", "python3-venv"])?;
    }
    run(command("python3", [Path::new("-m"), Path::new("venv"), &dir]))?;
    let pip = ["-m", "pip", "install", "--quiet", "--no-compile", "--editable"];
    let mut install = command(&python.display().to_string(), pip);
    install.arg(format!("{}[dev]", package.display())).arg("--requirement").arg(requirements);
    read_output(install)?;
    std::fs::write(&version_file, version)
        .map_err(|error| format!("cannot write {}: {error}", version_file.display()))?;
    step.finish();
    Ok(python)
}

/// Creates a command that runs a Python module, such as a linter, in the folder of the Python
/// package.
pub fn create_module_command(args: &[&str]) -> Result<Command> {
    let python = environment_dir().join("bin/python");
    let mut module = command(&python.display().to_string(), ["-m"]);
    module.args(args).current_dir(package_folder()?);
    module.env("PYTHONDONTWRITEBYTECODE", "1");
    module.env("RUFF_CACHE_DIR", environment_dir().join("ruff"));
    module.env("MYPY_CACHE_DIR", environment_dir().join("mypy"));
    Ok(module)
}

/// Checks the generated code, formatting, lints and types of the Python package, and runs its
/// tests. [`prepare_interpreter`] must be called before.
pub fn check() -> Result {
    let checks: [&[&str]; 5] = [
        &["generate", "--check"],
        &["ruff", "format", "--quiet", "--check"],
        &["ruff", "check", "--quiet"],
        &["mypy"],
        &["unittest", "--quiet"],
    ];
    let run_check = |args: &&[&str]| create_module_command(args).and_then(read_output);
    let errors: Vec<String> = checks.iter().filter_map(|args| run_check(args).err()).collect();
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
}

/// Checks the Python package. With `--fix`, generates its types, applies lint fixes and formats the
/// code first.
pub fn python(args: &[String], ask: bool) -> Result {
    prepare_interpreter(ask)?;
    if args.iter().any(|arg| arg == "--fix") {
        run(create_module_command(&["generate"])?)?;
        run(create_module_command(&["ruff", "check", "--quiet", "--fix"])?)?;
        run(create_module_command(&["ruff", "format", "--quiet"])?)?;
    }
    let step = Step::start("Python package");
    check()?;
    step.finish();
    Ok(())
}
