//! Declares the cached directories of package managers and compilers.
//!
//! A task only reuses downloads and compiled dependencies. The functions of the job shell configure
//! the tools, and delete everything else from their directories.

use crate::pipeline::{CACHE, EnvValue, INCREMENTAL_PARAM, Task};
use crate::toolchain::Language;

/// A tool that the shell function `use_cache` knows.
///
/// Its directories are below [`CACHE`]. Their parents are not kept, because they can contain
/// credentials, which pull requests must not read.
struct Tool {
    name: &'static str,
    language: Language,
    /// The text with which a script shows that it uses the tool. Empty if all tasks of the language
    /// use it.
    marker: &'static str,
    downloads: &'static [&'static str],
    /// The directories that can contain compiled dependencies, which depend on the image.
    compiled: &'static [&'static str],
}

const fn tool(
    name: &'static str,
    language: Language,
    marker: &'static str,
    downloads: &'static [&'static str],
    compiled: &'static [&'static str],
) -> Tool {
    Tool { name, language, marker, downloads, compiled }
}

const TOOLS: [Tool; 14] = [
    // Git dependencies are fetched in each run, because their servers can lose commits.
    tool("cargo", Language::Rust, "", &["cargo/registry"], &[]),
    tool("crates", Language::Rust, "install_crate", &[], &["crates"]),
    tool("pip", Language::Python, "", &[], &["pip"]),
    tool("uv", Language::Python, "uv", &[], &["uv"]),
    tool("poetry", Language::Python, "poetry", &[], &["poetry/artifacts"]),
    tool("npm", Language::Node, "", &["npm"], &[]),
    tool("yarn", Language::Node, "yarn", &["yarn"], &[]),
    tool("pnpm", Language::Node, "pnpm", &[], &["pnpm"]),
    tool("cypress", Language::Node, "cypress", &["cypress"], &[]),
    tool("go", Language::Go, "", &["go/modules"], &["go/build"]),
    tool("maven", Language::Java, "", &["maven"], &[]),
    tool("gradle", Language::Java, "gradle", &["gradle/caches", "gradle/wrapper"], &[]),
    tool("composer", Language::Php, "", &["composer"], &[]),
    tool("bundler", Language::Ruby, "", &[], &["bundler"]),
];

/// Returns the names of the tools that a script in these languages uses.
pub fn find_tools(languages: &[Language], script: &str) -> Vec<&'static str> {
    let is_used = |tool: &&Tool| languages.contains(&tool.language) && script.contains(tool.marker);
    TOOLS.iter().filter(is_used).map(|tool| tool.name).collect()
}

/// Keeps the directories of these tools between runs.
pub fn keep_directories(task: &mut Task, names: &[&str]) {
    let to_path = |directory: &&str| format!("{CACHE}/{directory}");
    for tool in TOOLS.iter().filter(|tool| names.contains(&tool.name)) {
        task.cache_paths.extend(tool.downloads.iter().map(to_path));
        task.build_cache_paths.extend(tool.compiled.iter().map(to_path));
    }
    if names.contains(&"go") {
        offer_incremental_builds(task);
    }
    if names.contains(&"maven") {
        // The image sets this variable to a path, which older `mvnw` scripts pass to Maven.
        task.set_default_env("MAVEN_CONFIG", EnvValue::Text(String::new()));
    }
}

/// Keeps the dependencies that Cargo compiles.
pub fn keep_compiled_crates(task: &mut Task) {
    task.build_cache_paths.push(format!("{CACHE}/target"));
    offer_incremental_builds(task);
}

fn offer_incremental_builds(task: &mut Task) {
    task.set_default_env("TENON_INCREMENTAL", EnvValue::Param(INCREMENTAL_PARAM.to_owned()));
}
