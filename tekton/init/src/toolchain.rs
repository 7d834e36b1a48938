//! Facts about the official images of programming languages: their tags, and the programs that they
//! lack.

use std::collections::BTreeSet;

use crate::pipeline::Step;
use crate::project::Project;
use crate::{shell, versions};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Rust,
    Python,
    Node,
    Go,
    Java,
    Php,
    Ruby,
}

/// The image for commands that need no particular language. It contains Git, curl, make and GCC.
pub const GENERAL_IMAGE: &str = "buildpack-deps:noble";
/// The directory that contains Composer, which the official PHP images lack.
pub const COMPOSER_DIRECTORY: &str = "/workspace/bin";
/// The Java releases with long-term support. Only their images are maintained.
const JAVA_RELEASES: [u32; 5] = [8, 11, 17, 21, 25];

/// Programs that many official images lack, each with the Debian packages that provide it.
const SYSTEM_PACKAGES: [(&str, &str); 28] = [
    ("bats", "bats"),
    ("bison", "bison"),
    ("clang", "clang"),
    ("clang++", "clang"),
    ("clang-format", "clang-format"),
    ("clang-tidy", "clang-tidy"),
    ("cmake", "cmake"),
    ("cppcheck", "cppcheck"),
    ("ctest", "cmake"),
    ("flex", "flex"),
    ("gfortran", "gfortran"),
    ("jq", "jq"),
    ("just", "just"),
    ("make", "make"),
    ("meson", "meson"),
    ("mysql", "default-mysql-client"),
    ("ninja", "ninja-build"),
    ("node", "nodejs"),
    ("npm", "npm"),
    ("npx", "npm"),
    ("psql", "postgresql-client"),
    ("redis-cli", "redis-tools"),
    ("rsync", "rsync"),
    ("shellcheck", "shellcheck"),
    ("sqlite3", "sqlite3"),
    ("valgrind", "valgrind"),
    ("xvfb-run", "xvfb xauth"),
    ("zip", "zip"),
];

impl Language {
    pub const ALL: [Language; 7] =
        [Self::Rust, Self::Python, Self::Node, Self::Go, Self::Java, Self::Php, Self::Ruby];

    /// Returns the programs whose use in a script indicates this language. The main program comes
    /// first.
    pub fn programs(self) -> &'static [&'static str] {
        match self {
            Self::Rust => &["cargo", "rustc", "rustup", "install_crate"],
            Self::Python => &["python3", "python", "pip", "pip3", "pipx", "pytest", "tox", "uv"],
            Self::Node => &["node", "npm", "npx", "yarn", "pnpm"],
            Self::Go => &["go", "gofmt"],
            Self::Java => &["java", "javac", "mvn", "./mvnw", "gradle", "./gradlew"],
            Self::Php => &["php", "composer"],
            Self::Ruby => &["ruby", "bundle", "gem", "rake"],
        }
    }

    /// Returns the image tags to choose from when resolving a version constraint. The default tag
    /// comes first.
    pub fn releases(self) -> &'static [&'static str] {
        match self {
            Self::Rust | Self::Go => &["1"],
            Self::Python => &["3.13", "3.14", "3.12", "3.11", "3.10", "3.9", "3.8", "3.7", "3.6"],
            Self::Node => &["24", "22", "20", "18", "16", "14", "12", "26", "25", "23", "21", "19"],
            Self::Java => &["21"],
            Self::Php => &["8.4", "8.5", "8.3", "8.2", "8.1", "8.0", "7.4", "7.3", "7.2"],
            Self::Ruby => &["3.4", "4.0", "3.3", "3.2", "3.1", "3.0", "2.7", "2.6"],
        }
    }

    /// Returns the official image for a version such as `3.12`, or for the default version.
    pub fn image(self, version: Option<&str>) -> String {
        let tag = version.unwrap_or(self.releases()[0]);
        match self {
            Self::Rust => format!("rust:{tag}"),
            Self::Python => format!("python:{tag}"),
            Self::Node => format!("node:{tag}"),
            Self::Go => format!("golang:{tag}"),
            Self::Java => format!("maven:3.9-eclipse-temurin-{}", java_release(tag)),
            Self::Php => format!("php:{tag}-cli"),
            Self::Ruby => format!("ruby:{tag}"),
        }
    }

    /// Returns the version that the project selects in a file such as `.nvmrc` or `.tool-versions`.
    pub fn pinned_version(self, project: &Project<'_>) -> Option<String> {
        let (files, tools, count): (&[&str], &[&str], usize) = match self {
            Self::Rust => (&["rust-toolchain.toml", "rust-toolchain"], &["rust"], 3),
            Self::Python => (&[".python-version"], &["python"], 2),
            Self::Node => (&[".nvmrc", ".node-version"], &["nodejs", "node"], 1),
            Self::Go => (&[".go-version"], &["golang", "go"], 2),
            Self::Java => (&[".java-version"], &["java"], 2),
            Self::Php => (&[".php-version"], &["php"], 2),
            // Bundler refuses to work if the patch version differs from that in the Gemfile.
            Self::Ruby => (&[".ruby-version"], &["ruby"], 3),
        };
        let parse = |line: &str| {
            let value =
                line.strip_prefix("channel").unwrap_or(line).trim_matches([' ', '=', '"', '\'']);
            let vendors = ["ruby-", "temurin-", "openjdk-"];
            let value = vendors.iter().find_map(|it| value.strip_prefix(it)).unwrap_or(value);
            versions::truncate(value, count)
        };
        files.iter().find_map(|file| project.text(file).lines().find_map(parse)).or_else(|| {
            let text = project.text(".tool-versions");
            let mut entries = text.lines().filter_map(|line| line.split_once(' '));
            parse(entries.find(|(tool, _)| tools.contains(tool))?.1)
        })
    }
}

/// Returns the oldest maintained Java release that can build code for a version such as `1.8`.
fn java_release(version: &str) -> u32 {
    let wanted = versions::numbers(version).into_iter().find(|number| *number > 1).unwrap_or(21);
    JAVA_RELEASES.into_iter().find(|release| *release >= wanted).unwrap_or(wanted)
}

/// Returns the official Gradle image for a Java version.
pub fn gradle_image(version: Option<&str>) -> String {
    let java = java_release(version.unwrap_or_default());
    format!("gradle:{}-jdk{java}", if java > 21 { 9 } else { 8 })
}

/// Returns a step that copies Composer from its official image into [`COMPOSER_DIRECTORY`].
pub fn composer_step() -> Step {
    let copy = format!("install -D \"$(command -v composer)\" {COMPOSER_DIRECTORY}/composer");
    Step { image: Some("composer:2"), ..Step::new("get-composer", &[copy]) }
}

/// A shell command that adds the tools installed by [`install_npm_tool`] to `PATH`.
pub const USE_NPM_TOOLS: &str = "export PATH=\"/workspace/tools/node_modules/.bin:$PATH\"";

/// Returns a shell command that installs an npm tool outside the project directory. It avoids
/// `--prefix`, which would make npm ignore its global configuration file.
pub fn install_npm_tool(package: &str) -> String {
    let package = shell::quote(package);
    format!(
        "(mkdir -p /workspace/tools && cd /workspace/tools && npm install --no-audit {package})"
    )
}

/// Returns the content of `package.json`, or null if the file is missing or invalid.
pub fn read_package(project: &Project<'_>) -> serde_json::Value {
    let text = project.text("package.json");
    // An import ends at its next step if this exceeds the budget.
    let _ = project.budget.charge_operations(32 * text.len());
    serde_json::from_str(&text).unwrap_or_default()
}

/// Returns the npm package spec for the `yarn` or `pnpm` version that the project needs.
///
/// Corepack is not used because newer images lack it and it fails with many registry mirrors.
pub fn package_manager_package(project: &Project<'_>, manager: &str) -> String {
    let package = read_package(project);
    let declared = package["packageManager"].as_str().and_then(|it| it.strip_prefix(manager));
    let version = declared.and_then(|it| versions::truncate(it.trim_start_matches('@'), 3));
    let engine = &package["devEngines"]["packageManager"];
    let range =
        engine["version"].as_str().filter(|_| manager == "pnpm" && engine["name"] == manager);
    match (manager, version.or(range.map(str::to_owned))) {
        ("yarn", Some(version)) if !version.starts_with("1.") => {
            format!("@yarnpkg/cli-dist@{version}")
        }
        ("yarn", None) if project.text("yarn.lock").contains("__metadata:") => {
            "@yarnpkg/cli-dist@4".to_owned()
        }
        ("yarn", None) => "yarn@1".to_owned(),
        (_, Some(version)) => format!("{manager}@{version}"),
        _ => {
            let lock_file = project.text("pnpm-lock.yaml");
            let format = lock_file.strip_prefix("lockfileVersion: ").unwrap_or_default();
            match format.trim_start_matches('\'').chars().next() {
                Some('5') => "pnpm@7".to_owned(),
                Some('6') => "pnpm@8".to_owned(),
                _ => "pnpm@10".to_owned(),
            }
        }
    }
}

/// Returns a command that installs Debian packages if a program is missing.
pub fn install_if_missing(program: &str, packages: &str) -> String {
    format!("command -v {program} >/dev/null || {{ {}; }}", install_packages(packages))
}

/// Returns shell commands that install Debian packages.
pub fn install_packages(packages: &str) -> String {
    format!("apt-get update -qq; apt-get install -qq -y {packages}")
}

/// Returns shell commands that install any programs the script needs but the image may lack.
pub fn install_missing_programs(script: &str, image: &str) -> Vec<String> {
    let is_included = |program: &str| match program {
        "make" => !image.starts_with("maven:") && !image.starts_with("gradle:"),
        "node" | "npm" | "npx" => image.starts_with("node:"),
        _ => false,
    };
    let commands = shell::commands(script);
    let is_used = |program: &str| commands.iter().any(|words| words[0] == program);
    let mut seen = BTreeSet::new();
    let missing = SYSTEM_PACKAGES.iter().filter(|(program, packages)| {
        is_used(program) && !is_included(program) && seen.insert(*packages)
    });
    missing.map(|(program, packages)| install_if_missing(program, packages)).collect()
}
