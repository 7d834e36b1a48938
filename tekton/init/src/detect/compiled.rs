//! Detects projects in Rust, Go, Java, C and C++.

use super::task_runner::{MAKEFILES, TaskRunner};
use super::{Recipe, capture, lines};
use crate::project::Project;
use crate::toolchain::{Language, gradle_image};
use crate::{Note, versions};

pub(super) fn detect_rust(project: &Project<'_>, _: &mut Vec<Note>) -> Option<Recipe> {
    let file = project.first(&["Cargo.toml"])?;
    let manifest = project.text(file);
    // For a channel such as `nightly`, rustup reads the toolchain file and installs the channel.
    let version = Language::Rust.pinned_version(project);
    let mut recipe = Recipe::new(file, Language::Rust, version.as_deref());
    recipe.omits_subprojects = !manifest.contains("[workspace");
    recipe.is_standalone = !recipe.omits_subprojects;
    // Cargo rejects a crate below a workspace that is neither a member nor excluded.
    let settings: toml::Table = manifest.parse().unwrap_or_default();
    let excluded =
        settings.get("workspace").and_then(|workspace| workspace.get("exclude")?.as_array());
    let excluded = excluded.into_iter().flatten().filter_map(toml::Value::as_str);
    recipe.members.push("**".to_owned());
    recipe.members.extend(excluded.map(|path| format!("!{}/**", path.trim_end_matches('/'))));
    // This also enforces the lock file if a Makefile runs Cargo.
    recipe.install.push("[ ! -e Cargo.lock ] || cargo tree --locked --depth 0".to_owned());
    recipe.build.push("cargo build --workspace".to_owned());
    recipe.test.push("cargo test --workspace".to_owned());
    if project.first(&["rustfmt.toml", ".rustfmt.toml"]).is_some() {
        recipe.lint.push(add_rust_component("cargo fmt", "rustfmt"));
        recipe.lint.push("cargo fmt --all --check".to_owned());
    }
    if project.first(&["clippy.toml", ".clippy.toml"]).is_some()
        || manifest.contains("lints.clippy")
    {
        recipe.lint.push(add_rust_component("cargo clippy", "clippy"));
        recipe.lint.push("cargo clippy --workspace --all-targets".to_owned());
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
        omits_subprojects: true,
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

/// Returns whether a project declares a test for CMake.
fn has_cmake_tests(project: &Project<'_>) -> bool {
    let text = project.text("CMakeLists.txt").to_ascii_lowercase();
    ["enable_testing", "ctest", "add_test"].iter().any(|word| text.contains(word))
}

pub(super) fn detect_c(project: &Project<'_>, _: &mut Vec<Note>) -> Option<Recipe> {
    const CTEST: &str = "ctest --test-dir /workspace/build --output-on-failure --no-tests=error";
    const MESON_TEST: &str = "meson test -C /workspace/build --print-errorlogs";
    let is_source = |path: &str| super::C_EXTENSIONS.iter().any(|it| path.ends_with(it));
    let (file, build, test): (_, &[&str], &[&str]) = if project.has("CMakeLists.txt") {
        let build =
            &["cmake -S . -B /workspace/build", "cmake --build /workspace/build -j \"$(nproc)\""];
        ("CMakeLists.txt", build, if has_cmake_tests(project) { &[CTEST] } else { &[] })
    } else if !project.paths().any(is_source) {
        return None;
    } else if project.has("meson.build")
        && (has_meson_tests(project) || !project.has("configure.ac"))
    {
        let build = &["meson setup /workspace/build", "meson compile -C /workspace/build"];
        ("meson.build", build, if has_meson_tests(project) { &[MESON_TEST] } else { &[] })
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
    let mut recipe = Recipe {
        file,
        image: "gcc:15".to_owned(),
        program: "cc",
        build: lines(build),
        test: lines(test),
        declared: if test.is_empty() { Vec::new() } else { vec!["test"] },
        ..Recipe::default()
    };
    if file == "CMakeLists.txt" {
        recipe
            .test_later_if("ctest --test-dir /workspace/build -N | grep -q 'Tests: [1-9]'", CTEST);
    } else if file == "meson.build" {
        recipe
            .test_later_if("meson introspect --tests /workspace/build | grep -q name", MESON_TEST);
    } else if MAKEFILES.contains(&file)
        && !TaskRunner::find(project).is_some_and(|runner| runner.has_tests())
    {
        // An existing target is either used, or must not run.
        let condition =
            format!("target=$(grep -m 1 -oP '^(tests?|check)(?=( [^=]*)?:(?!=))' {file})");
        recipe.test_later_if(&condition, "make \"$target\"");
    }
    Some(recipe)
}
