//! Detects projects in Rust, Go, Java, C and C++.

use super::task_runner::{MAKEFILES, TaskRunner};
use super::{Recipe, capture, lines};
use crate::pipeline::CACHE;
use crate::project::Project;
use crate::toolchain::{Language, gradle_image, remove_installed_maven_packages};
use crate::{Note, versions};

/// The files that `cargo fmt` reads. It fails if a module in another kind of file is missing.
///
/// A pattern without a match causes a warning. `*rust*` stands for the optional `rust-toolchain`,
/// because it also matches the settings of rustfmt.
const RUSTFMT_INPUTS: [&str; 5] = ["**/*.rs", "**/*.toml", "**/*rust*", "!.git", "!target"];

pub(super) fn detect_rust(project: &Project<'_>, _: &mut Vec<Note>) -> Option<Recipe> {
    let file = project.first(&["Cargo.toml"])?;
    let manifest = project.text(file);
    // For a channel such as `nightly`, rustup reads the toolchain file and installs the channel.
    let version = Language::Rust.pinned_version(project);
    let mut recipe = Recipe::new(file, Language::Rust, version.as_deref());
    // A shared `target` directory would make the user's own Cargo rebuild everything.
    recipe.env.push(("CARGO_TARGET_DIR", format!("{CACHE}/target")));
    recipe.cache_paths.push(format!("{CACHE}/target"));
    let scope = if manifest.contains("[workspace]") { " --workspace" } else { "" };
    recipe.build.push(format!("cargo build{scope}"));
    recipe.test.push(format!("cargo test{scope}"));
    if project.first(&["rustfmt.toml", ".rustfmt.toml"]).is_some() {
        // The output of a channel such as `nightly` can change while the files stay the same.
        let has_toolchain_file =
            project.first(&["rust-toolchain.toml", "rust-toolchain"]).is_some();
        let commands = if has_toolchain_file && version.is_none() {
            &mut recipe.lint
        } else {
            &mut recipe.format
        };
        commands.push(add_rust_component("cargo fmt", "rustfmt"));
        commands.push("cargo fmt --all --check".to_owned());
        recipe.format_inputs = RUSTFMT_INPUTS.into();
    }
    if project.first(&["clippy.toml", ".clippy.toml"]).is_some()
        || manifest.contains("lints.clippy")
    {
        recipe.lint.push(add_rust_component("cargo clippy", "clippy"));
        recipe.lint.push(format!("cargo clippy{scope} --all-targets"));
    }
    Some(recipe)
}

/// Returns a shell command that installs a rustup component if `command` is missing from the Rust
/// image.
pub(super) fn add_rust_component(command: &str, component: &str) -> String {
    format!("{command} --version >/dev/null 2>&1 || rustup component add {component}")
}

pub(super) fn detect_go(project: &Project<'_>, _: &mut Vec<Note>) -> Option<Recipe> {
    let file = project.first(&["go.mod"])?;
    let text = project.text(file);
    let required =
        capture(r"(?m)^toolchain\s+go(\S+)", &text).or(capture(r"(?m)^go\s+(\S+)", &text));
    // Before Go 1.21, the line `go` only selected language features, and not a toolchain.
    let required = required.filter(|version| versions::numbers(version) >= vec![1, 21]);
    let version =
        Language::Go.pinned_version(project).or_else(|| versions::truncate(&required?, 2));
    Some(Recipe {
        build: lines(&["go build -buildvcs=false -o /dev/null ./..."]),
        test: lines(&["go test ./..."]),
        lint: lines(&["go vet ./..."]),
        ..Recipe::new(file, Language::Go, version.as_deref())
    })
}

pub(super) fn detect_java(project: &Project<'_>, _: &mut Vec<Note>) -> Option<Recipe> {
    const VERSION_PATTERNS: [&str; 4] = [
        r"<(?:maven\.compiler\.release|release|java\.version)>\s*([\d.]+)",
        r"<(?:maven\.compiler\.(?:source|target)|source)>\s*([\d.]+)",
        r"(?:JavaLanguageVersion\.of|jvmToolchain)\(\s*(\d+)",
        r#"sourceCompatibility\s*=?\s*(?:JavaVersion\.VERSION_|['"])?([\d._]+)"#,
    ];
    let file = project.first(&["pom.xml", "build.gradle", "build.gradle.kts"]);
    let file = file.or(project.first(&["settings.gradle", "settings.gradle.kts"]))?;
    let text = project.text(file);
    let declared = VERSION_PATTERNS.iter().find_map(|pattern| capture(pattern, &text));
    let version =
        Language::Java.pinned_version(project).or(declared.map(|it| it.replace('_', ".")));
    let mut recipe = Recipe::new(file, Language::Java, version.as_deref());
    let (tool, build, linters) = if file == "pom.xml" {
        let maven = if project.has("mvnw") { "sh ./mvnw" } else { "mvn" };
        let linters = [("spotless", "spotless:check"), ("checkstyle", "checkstyle:check")];
        (format!("{maven} --batch-mode"), "test-compile", linters)
    } else {
        recipe.image = gradle_image(version.as_deref());
        let gradle = if project.has("gradlew") { "bash ./gradlew" } else { "gradle" };
        let linters = [("spotless", "spotlessCheck"), ("checkstyle", "checkstyleMain")];
        (format!("{gradle} --no-daemon"), "assemble", linters)
    };
    // Unlike the commands below, a Makefile may run `mvn install`.
    recipe.install.extend(TaskRunner::find(project).map(|_| remove_installed_maven_packages()));
    recipe.build.push(format!("{tool} {build}"));
    recipe.test.push(format!("{tool} test"));
    let linters = linters.iter().filter(|(plugin, _)| text.contains(plugin));
    recipe.lint.extend(linters.map(|(_, goal)| format!("{tool} {goal}")));
    Some(recipe)
}

/// Returns whether a project declares a test for Meson. `meson test` succeeds if there is none.
fn has_meson_tests(project: &Project<'_>) -> bool {
    let mut files = project.paths().filter(|path| path.rsplit('/').next() == Some("meson.build"));
    files.any(|path| project.text(path).replace(' ', "").contains("test("))
}

pub(super) fn detect_c(project: &Project<'_>, _: &mut Vec<Note>) -> Option<Recipe> {
    let is_source = |path: &str| [".c", ".cc", ".cpp", ".cxx"].iter().any(|it| path.ends_with(it));
    let (file, build, test): (_, &[&str], &[&str]) = if project.has("CMakeLists.txt") {
        let build = &["cmake -S . -B /workspace/build", "cmake --build /workspace/build"];
        let ctest = &["ctest --test-dir /workspace/build --output-on-failure"];
        // ctest succeeds if there are no tests.
        let has_tests = project.text("CMakeLists.txt").to_ascii_lowercase().contains("test");
        ("CMakeLists.txt", build, if has_tests { ctest } else { &[] })
    } else if !project.paths().any(is_source) {
        return None;
    } else if project.has("meson.build")
        && (has_meson_tests(project) || !project.has("configure.ac"))
    {
        let build = &["meson setup /workspace/build", "meson compile -C /workspace/build"];
        let test = &["meson test -C /workspace/build --print-errorlogs"];
        ("meson.build", build, if has_meson_tests(project) { test } else { &[] })
    } else if project.has("configure.ac") {
        let build = &["[ -x configure ] || autoreconf --install", "./configure", "make"];
        ("configure.ac", build, &["make check"])
    } else if let Some(file) = project.first(&MAKEFILES) {
        (file, &["make"], &[])
    } else if project.has("main.c") {
        ("main.c", &["gcc -Wall -fsyntax-only main.c"], &[])
    } else if project.has("main.cc") {
        ("main.cc", &["g++ -Wall -fsyntax-only main.cc"], &[])
    } else {
        (project.first(&["main.cpp"])?, &["g++ -Wall -fsyntax-only main.cpp"], &[])
    };
    Some(Recipe {
        file,
        image: "gcc:15".to_owned(),
        program: "cc",
        build: lines(build),
        test: lines(test),
        declared: if test.is_empty() { Vec::new() } else { vec!["test"] },
        ..Recipe::default()
    })
}
