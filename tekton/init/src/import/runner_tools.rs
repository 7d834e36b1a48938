//! Finds tools that a job expects from a hosted CI runner but that the official images lack:
//! compilers that are named in variables, a locale, and programs without a Debian package. The
//! module `toolchain` installs the other missing programs.

use std::collections::BTreeSet;

use super::Location;
use crate::gaps::to_script_line;
use crate::toolchain::{install_if_missing, install_missing_programs, install_packages};
use crate::{codes, shell};

/// Programs of GitHub's runners that cannot be installed as a Debian package, or that need systemd.
const UNAVAILABLE_PROGRAMS: &str = "bazel bazelisk brew buildah cabal chromedriver conda dotnet \
    firefox gh ghc ghcup google-chrome helm julia kind kotlinc kubectl kustomize lerna minikube nvm \
    podman pwsh service skopeo stack swift systemctl vcpkg yq";

/// Returns commands that install the compilers and the locale that a job names. `text` contains the
/// job's script, and its variables as `NAME=VALUE`.
pub fn install_commands(text: &str, image: &str) -> Vec<String> {
    let mut commands = install_missing_programs(&find_compilers(text).join("\n"), image);
    let lowercase = text.to_ascii_lowercase();
    if lowercase.contains("en_us.utf") {
        commands.push(format!(
            "locale -a | grep -qx en_US.utf8 || {{ {}; localedef -i en_US -f UTF-8 en_US.UTF-8; }}",
            install_packages("locales")
        ));
    }
    if shell::runs(text, &["locale-gen", "update-locale"]) {
        commands.push(install_if_missing("locale-gen", "locales"));
    }
    commands
}

/// Returns the programs that a job needs but cannot get automatically, sorted by name.
pub fn find_unavailable_programs(text: &str) -> Vec<String> {
    let commands = shell::commands(text);
    let programs = commands.iter().map(|words| words[0].as_str()).chain(find_compilers(text));
    // The job may install a program itself.
    let installers = commands.iter().filter(|words| words[0].starts_with("apt"));
    let installed: BTreeSet<&str> = installers.flatten().map(String::as_str).collect();
    let is_unavailable = |program: &&str| {
        let is_listed = UNAVAILABLE_PROGRAMS.split(' ').any(|listed| listed == *program);
        (is_listed || is_compiler_release(program)) && !installed.contains(program)
    };
    let mut unavailable: Vec<String> = programs.filter(is_unavailable).map(str::to_owned).collect();
    unavailable.sort_unstable();
    unavailable.dedup();
    unavailable
}

/// Returns a command that fails the job if it calls one of these programs without having installed
/// it. A command such as `test -z "$(gofmt -l .)"` would otherwise succeed.
pub fn fail_if_not_found(programs: &[String], job: &Location) -> Option<String> {
    let patterns: Vec<String> = programs.iter().map(|program| shell::quote(program)).collect();
    let note = job.note(codes::INIT_IMAGE, "the job fails, because its image lacks this program");
    let message = shell::quote(&to_script_line(&note));
    (!programs.is_empty()).then(|| format!("fail_if_not_found {message} {}", patterns.join(" ")))
}

/// Returns the values of assignments such as `CC=clang` and `-DCMAKE_CXX_COMPILER=g++-13`.
fn find_compilers(text: &str) -> Vec<&str> {
    let assignments = text.split([' ', '\t', '\n', ';']).filter_map(|word| word.split_once('='));
    let compilers = assignments.filter(|(name, _)| {
        let name = name.trim_start_matches(['"', '\'']);
        ["CC", "CXX", "FC"].contains(&name) || name.ends_with("_COMPILER")
    });
    compilers.map(|(_, value)| value.trim_matches(['"', '\''])).collect()
}

/// Returns whether a program name is a compiler with a version suffix, such as `gcc-13`.
fn is_compiler_release(program: &str) -> bool {
    program.rsplit_once('-').is_some_and(|(name, release)| {
        ["gcc", "g++", "gfortran", "clang", "clang++"].contains(&name)
            && release.parse::<u32>().is_ok()
    })
}
