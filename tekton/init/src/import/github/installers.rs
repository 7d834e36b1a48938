//! Translates the actions that install a program, and those that also run it as a check.
//!
//! The actions download prebuilt programs. The tasks get the same releases from package registries.

use super::actions::Action;
use super::context::{JobContext, Target};
use super::steps::Omission;
use crate::import::yaml::Node;
use crate::toolchain::install_if_missing;
use crate::{codes, shell, versions};

/// The programs whose names do not start with `cargo-`, each with its crate.
const CRATES: [(&str, &str); 8] = [
    ("grcov", "grcov"),
    ("just", "just"),
    ("mdbook", "mdbook"),
    ("nextest", "cargo-nextest"),
    ("taplo", "taplo-cli"),
    ("typos", "typos-cli"),
    ("wasm-bindgen", "wasm-bindgen-cli"),
    ("wasm-pack", "wasm-pack"),
];
/// The programs that are installed from Debian if no version is requested, each with its packages.
const DEBIAN_PACKAGES: [(&str, &str); 4] = [
    ("just", "just"),
    ("protoc", "protobuf-compiler libprotobuf-dev"),
    ("shellcheck", "shellcheck"),
    ("valgrind", "valgrind"),
];

/// Translates an action. Unknown actions are omitted.
pub fn translate(
    context: &mut JobContext<'_>,
    name: &str,
    reference: &str,
    inputs: &Node,
) -> Result<Action, Omission> {
    let mut input = |key: &str, default: &str| {
        context.expand(inputs.text_of(key).unwrap_or(default), Target::Constant)
    };
    Ok(match name {
        "taiki-e/install-action" => install_tools(&input("tool", reference)?)?,
        "dtolnay/install" => install_tools(&input("crate", reference)?)?,
        "extractions/setup-just" => install_tools(&format!("just@{}", input("just-version", "")?))?,
        "taiki-e/cache-cargo-install-action" => {
            Action::Setup(vec![install_crate(&input("tool", "")?)])
        }
        "baptiste0928/cargo-install" => {
            let package = format!("{}@{}", input("crate", "")?, input("version", "")?);
            Action::Setup(vec![install_crate(&package)])
        }
        "golangci/golangci-lint-action" => {
            let package = golangci_package(&input("version", "latest")?, reference);
            let directory = shell::quote(&input("working-directory", ".")?);
            let run = format!(
                "/workspace/bin/golangci-lint run {}",
                input("args", "")?.replace('\n', " ")
            );
            Action::Run(format!(
                "GOBIN=/workspace/bin GOTOOLCHAIN=auto GOFLAGS='' go install {package}\ncd {directory}\n{}",
                run.trim_end()
            ))
        }
        "j178/prek-action" => {
            let key = if inputs.has("extra_args") { "extra_args" } else { "extra-args" };
            let arguments = input(key, "--all-files")?.replace('\n', " ");
            let install = install_from_pypi("prek", &input("prek-version", "")?);
            Action::Run(format!("{install}\nprek run --show-diff-on-failure {arguments}"))
        }
        "zizmorcore/zizmor-action" => {
            if input("advanced-security", "true")? == "true" {
                let reason = "it only reports its findings to GitHub".to_owned();
                return Err(Omission::Harmless(codes::INIT_ACTION, reason));
            }
            let install = install_from_pypi("zizmor", &input("version", "")?);
            let persona = shell::quote(&input("persona", "regular")?);
            let paths = input("inputs", ".")?.replace('\n', " ");
            if input("online-audits", "true")? == "true" {
                let message = "zizmor only runs the audits that need no access to GitHub";
                context.gap(inputs, codes::INIT_FIELD, message);
            }
            Action::Run(format!("{install}\nzizmor --offline --persona {persona} {paths}"))
        }
        "embarkstudios/cargo-deny-action" => {
            let words = [input("arguments", "--all-features")?, input("command", "check")?];
            let arguments = words.join(" ").replace('\n', " ");
            Action::Run(format!("{}\ncargo deny {arguments}", install_crate("cargo-deny")))
        }
        "crate-ci/typos" => {
            let install =
                install_from_pypi("typos", reference.strip_prefix('v').unwrap_or_default());
            Action::Run(format!("{install}\ntypos {}", input("files", ".")?.replace('\n', " ")))
        }
        "codespell-project/actions-codespell" => {
            Action::Run(format!("{}\ncodespell", install_from_pypi("codespell", "")))
        }
        _ => {
            let reason = format!("Tenon has no equivalent of the action {name}");
            return Err(Omission::gap(codes::INIT_ACTION, reason));
        }
    })
}

/// Splits `NAME@VERSION`. The version is `None` if the newest one is requested.
fn split_version(package: &str) -> (&str, Option<&str>) {
    let (name, version) = package.trim().split_once('@').unwrap_or((package.trim(), ""));
    (name, Some(version).filter(|version| !["", "*", "latest"].contains(version)))
}

/// Installs a list of programs such as `cargo-hack@0.6, nextest`.
fn install_tools(list: &str) -> Result<Action, Omission> {
    let mut commands = Vec::new();
    for tool in list.split([',', ' ', '\n']).filter(|tool| !tool.is_empty()) {
        let (name, version) = split_version(tool);
        let find = |table: &[(&str, &'static str)]| {
            table.iter().find(|(program, _)| *program == name).map(|(_, package)| *package)
        };
        if let Some(packages) = find(&DEBIAN_PACKAGES).filter(|_| version.is_none()) {
            commands.push(install_if_missing(name, packages));
        } else if let Some(package) = find(&CRATES).or(name.starts_with("cargo-").then_some(name)) {
            commands.push(install_crate(&format!("{package}@{}", version.unwrap_or_default())));
        } else {
            let reason = format!("Tenon knows no package for `{tool}`");
            return Err(Omission::gap(codes::INIT_ACTION, reason));
        }
    }
    Ok(Action::Setup(commands))
}

fn install_crate(package: &str) -> String {
    let argument = match split_version(package) {
        (name, None) => name.to_owned(),
        // Cargo rejects an incomplete version without an operator.
        (name, Some(version)) if (1..3).contains(&versions::numbers(version).len()) => {
            format!("{name}@~{version}")
        }
        (name, Some(version)) => format!("{name}@{version}"),
    };
    format!("install_crate {}", shell::quote(&argument))
}

fn install_from_pypi(name: &str, version: &str) -> String {
    let constraint = match versions::truncate(version, 3) {
        Some(series) => format!("=={series}.*"),
        None if version.starts_with(['<', '>']) => version.replace(" <", ",<"),
        None => String::new(),
    };
    format!("pip install --quiet {}", shell::quote(&format!("{name}{constraint}")))
}

/// Returns the Go package of a golangci-lint release. Up to version 6, the action installs version 1.
fn golangci_package(version: &str, reference: &str) -> String {
    let is_old_action = reference.starts_with('v') && versions::numbers(reference) < vec![7];
    let is_first = versions::numbers(version).first().map_or(is_old_action, |major| *major == 1);
    let suffix = if is_first { "" } else { "/v2" };
    let query =
        versions::truncate(version, 3).map_or("latest".into(), |number| format!("v{number}"));
    format!("github.com/golangci/golangci-lint{suffix}/cmd/golangci-lint@{query}")
}
