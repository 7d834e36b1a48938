//! Pipelines that are created from the build files of a project.

use crate::create;

#[test]
fn the_image_satisfies_the_version_constraints_of_the_project() {
    for (files, task, image) in [
        (
            &[("pyproject.toml", "[project]\nrequires-python = '>=3.9,<3.12'")][..],
            "python",
            "python:3.11",
        ),
        (&[("setup.py", "setup(python_requires='>=3.14')")], "python", "python:3.14"),
        (&[("setup.py", ""), (".python-version", "\u{feff}3.10.2\r\n")], "python", "python:3.10"),
        (&[("package.json", r#"{"engines": {"node": "^18 || ^20"}}"#)], "node", "node:20"),
        (&[("package.json", "{}"), (".tool-versions", "nodejs 22.1.0")], "node", "node:22"),
        (
            &[("Cargo.toml", ""), ("rust-toolchain.toml", "[toolchain]\nchannel = \"1.80.1\"")],
            "rust",
            "rust:1.80.1",
        ),
        (&[("go.mod", "module a\ngo 1.22.0\ntoolchain go1.23.4\n")], "go", "golang:1.23"),
        (&[("go.mod", "module a\ngo 1.12\n")], "go", "golang:1"),
        (
            &[("pom.xml", "<maven.compiler.source>1.8</maven.compiler.source>")],
            "java",
            "maven:3.9-eclipse-temurin-8",
        ),
        (
            &[("build.gradle", "languageVersion = JavaLanguageVersion.of(17)")],
            "java",
            "gradle:8-jdk17",
        ),
        (&[("composer.json", r#"{"require": {"php": "~8.1.0 || ~8.2.0"}}"#)], "php", "php:8.2-cli"),
        (&[("Gemfile", "ruby \"3.2.2\"")], "ruby", "ruby:3.2.2"),
        (
            &[("Gemfile", "gemspec"), ("a.gemspec", "s.required_ruby_version = '>= 2.7', '< 3.3'")],
            "ruby",
            "ruby:3.2",
        ),
    ] {
        assert_eq!(create(files).image(task), image, "{files:?}");
    }
}

#[test]
fn development_dependencies_are_installed() {
    let package = "[build-system]\n[project.optional-dependencies]\ntest = ['a']\ngpu = ['b']";
    for (files, expected) in [
        (&[("pyproject.toml", package)][..], "-e '.[test]'"),
        (
            &[("pyproject.toml", "[project]\ndependencies = ['a>=1']")],
            "pip install -r pyproject.toml",
        ),
        (&[("pyproject.toml", "[dependency-groups]\ndev = ['a']")], "--group dev"),
        (&[("pyproject.toml", ""), ("uv.lock", "")], "uv sync --locked"),
        (&[("Pipfile", ""), ("Pipfile.lock", "")], "pipenv install --dev --deploy"),
        (&[("pyproject.toml", ""), ("requirements/all.txt", "")], "-r requirements/all.txt"),
        (&[("pyproject.toml", "[tool.poetry]")], "poetry install"),
        (
            &[("requirements.txt", ""), ("requirements-dev.txt", "")],
            "-r requirements-dev.txt -r requirements.txt",
        ),
    ] {
        let created = create(files);
        assert!(
            created.script("python", "install").contains(expected),
            "{}",
            created.plan.pipeline
        );
    }
}

#[test]
fn existing_commands_become_separate_steps() {
    let scripts = r#"{"scripts": {"build": "tsc", "test": "jest", "lint": "eslint ."}}"#;
    let node = create(&[("package.json", scripts), ("pnpm-lock.yaml", "")]);
    assert!(node.script("node", "install").contains(" pnpm@10"));
    for step in ["build", "test", "lint"] {
        assert!(node.script("node", step).contains(&format!("pnpm run {step}")));
    }
    let make = create(&[
        ("setup.py", ""),
        ("Makefile", "test: unit\nunit:\n\tpytest\nlint:\n\t@ruff check\n"),
    ]);
    assert!(make.script("python", "test").ends_with("make test"));
    assert!(make.script("python", "lint").ends_with("make lint"));
    assert!(make.script("python", "install").contains("pytest ruff\n"));
    for (files, task, expected) in [
        (&[("setup.py", ""), ("tox.ini", "[testenv]")][..], "python", "tox run -e py"),
        (&[("requirements.txt", ""), ("manage.py", "")], "python", "manage.py test"),
        (&[("Cargo.toml", ""), ("justfile", "test *args:\n  cargo test")], "rust", "just test"),
        (&[("a.c", ""), ("Makefile", "all:\ncheck: all\n")], "c", "make check"),
        (&[("Gemfile", "gem 'rspec'")], "ruby", "bundle exec rspec"),
        (
            &[("composer.json", r#"{"scripts": {"test": ["phpunit"]}}"#)],
            "php",
            "composer run-script test",
        ),
    ] {
        assert!(create(files).script(task, "test").contains(expected), "{files:?}");
    }
}

#[test]
fn a_make_target_that_needs_docker_or_publishes_is_not_used() {
    let makefile = "build: push\npush:\n\tscp app web:\ntest:\n\tdocker compose run tests\n";
    let created = create(&[("go.mod", ""), ("Makefile", makefile)]);
    assert!(!created.script("go", "build").contains("make"));
    assert_eq!(created.script("go", "test"), "go test ./...");
    created.assert_note("Makefile:4:", "runs `docker`");
}

#[test]
fn directories_get_a_task_unless_another_task_includes_them() {
    let tested = r#"{"scripts": {"test": "jest"}}"#;
    let workspace = r#"{"workspaces": ["apps/*"]}"#;
    for (files, expected) in [
        (
            &[("Cargo.toml", ""), ("web/package.json", tested), ("site/package.json", "{}")][..],
            "rust node-web",
        ),
        (&[("package.json", workspace), ("b/package.json", tested)], "node node-b"),
        (
            &[
                ("package.json", "{}"),
                ("pnpm-workspace.yaml", "packages: ['**', '!b']"),
                ("a/package.json", tested),
                ("b/package.json", tested),
            ],
            "node node-b",
        ),
        (&[("Cargo.toml", "[workspace]\nexclude = ['x']"), ("x/Cargo.toml", "")], "rust rust-x"),
        (&[("go.mod", ""), ("g/go.mod", ""), ("g/a_test.go", ""), ("tools/go.mod", "")], "go go-g"),
        (&[("Cargo.toml", "[workspace]"), ("services/a/Cargo.toml", "")], "rust"),
        (&[("package.json", "{}"), ("services/a/package.json", tested)], "node node-services-a"),
        (&[("package.json", workspace), ("apps/a/package.json", tested)], "node"),
        (&[("a/b/go.mod", ""), ("a/b/testdata/go.mod", ""), ("examples/c/go.mod", "")], "go-a-b"),
    ] {
        assert_eq!(create(files).names().join(" "), expected);
    }
    let below =
        create(&[("Back: end #1/go.mod", ""), ("back-end-1/go.mod", ""), ("日本/go.mod", "")]);
    assert_eq!(below.names(), ["go-back-end-1", "go-back-end-1-2", "go"]);
    assert_eq!(create(&[("Makefile", ""), ("notes.txt", "")]).names(), ["hello"]);
}

#[test]
fn all_python_tests_run_whatever_their_files_are_called() {
    let class = "import unittest\nclass Sum(unittest.TestCase):\n    def test_sum(self): pass\n";
    let function = "from unittest import mock\ndef test_sum(): pass\n";
    for (tests, expected) in [
        (&[("tests.py", class), ("app/testing.py", "")][..], "=test_*.py *_test.py tests.py'"),
        (&[("tests/test_a.py", class)], "pytest -o 'python_files=test*.py *_test.py'"),
        (&[("tests/sums.py", function)], "=test*.py *_test.py sums.py'"),
    ] {
        let created = create(&[tests, &[("requirements.txt", "")]].concat());
        let script = created.script("python", "test");
        assert!(script.trim_end().ends_with(expected), "{tests:?}: {script}");
        assert_eq!(created.plan.notes, []);
    }
}

#[test]
fn a_project_without_tests_looks_for_them_in_each_run() {
    for (file, text, task) in [
        ("requirements.txt", "", "python"),
        ("package.json", "{}", "node"),
        ("package.json", r#"{"scripts": {"build": "tsc"}}"#, "node"),
        ("composer.json", "{}", "php"),
        ("Gemfile", "", "ruby"),
        ("main.c", "", "c"),
        ("CMakeLists.txt", "add_executable(app main.c)", "c"),
    ] {
        let created = create(&[(file, text)]);
        created.assert_note(file, "no tests were found");
        assert!(created.script(task, "test").contains("else echo 'No tests have run.'; fi\n"));
    }
}

#[test]
fn meson_is_only_trusted_with_tests_if_it_declares_some() {
    let (source, program) = (("x.c", ""), ("meson.build", "executable('x', 'x.c')"));
    create(&[source, program]).assert_note("meson.build", "no tests were found");
    assert_eq!(create(&[source, program, ("configure.ac", "")]).script("c", "test"), "make check");
    let tested = create(&[source, program, ("tests/meson.build", "test('x', x)")]);
    assert!(tested.script("c", "test").contains("meson test"));
}

#[test]
fn a_makefile_alone_defines_the_tests() {
    let shell = create(&[("Makefile", "test:\n\t./run-tests.sh\n")]);
    assert_eq!(shell.script("make", "test").lines().last(), Some("make test"));
    assert_eq!(shell.image("make"), "buildpack-deps:noble");
    assert_eq!(create(&[("Makefile", "check:\n\truby all.rb\n")]).image("make"), "ruby:3.4");
}

#[test]
fn a_dockerfile_is_built_on_request_unless_there_is_nothing_else_to_run() {
    let rights = "--backend containers --allow-user-namespaces";
    let alone = create(&[("Containerfile", "")]);
    assert_eq!(alone.enabled(), ["dockerfile"]);
    assert!(alone.plan.pipeline.contains("{name: DOCKERFILE, value: Containerfile}"));
    assert_eq!(alone.plan.image_build_options.unwrap(), rights);

    let workflow = "on: pull_request\njobs: {unit: {steps: [{run: make}]}}";
    for (file, text, task) in [("go.mod", "", "go"), (".github/workflows/ci.yml", workflow, "unit")]
    {
        let created = create(&[(file, text), ("Dockerfile", "")]);
        assert_eq!(created.enabled(), [task]);
        assert_eq!(created.task("dockerfile")["runAfter"][0], task);
        created.assert_note("Dockerfile:1:", rights);
        let options = created.plan.image_build_options.unwrap();
        assert_eq!(options, format!("{rights} -p enable=dockerfile"));
    }
    let nested = create(&[("go.mod", ""), ("build/Dockerfile", "FROM scratch")]);
    nested.assert_note("build/Dockerfile:1:", "no task builds this image");
    assert_eq!(nested.plan.image_build_options, None);
}

#[test]
fn invalid_build_files_are_reported_with_their_line() {
    let created = create(&[("package.json", "{\n,"), ("pyproject.toml", "a = 1\nb =")]);
    created.assert_note("package.json:2:", "not valid JSON");
    created.assert_note("pyproject.toml:2:", "not valid TOML");
}

#[test]
fn tests_that_are_added_later_run_or_fail_the_task() {
    let created = create(&[("a.c", ""), ("Makefile", "all:\n")]);
    let script = format!("make() {{ return 7; }}\n{}", created.script("c", "test"));
    for (file, text, code) in [("b.c", "", 0), ("Makefile", "check: all\n", 7), ("test_a.c", "", 1)]
    {
        assert_eq!(run_with_file(&script, file, text), Some(code), "{file}");
    }
}

/// Runs a script in a directory with one file, and returns its exit code.
fn run_with_file(script: &str, file: &str, text: &str) -> Option<i32> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(directory.path().join(file).parent().unwrap()).unwrap();
    let script = &script.replace("$(workspaces.source.path)", ".");
    std::fs::write(directory.path().join(file), text).unwrap();
    let mut command = std::process::Command::new("sh");
    command.args(["-ec", script]).current_dir(&directory).output().unwrap().status.code()
}

#[test]
fn a_python_linter_only_runs_if_the_project_selects_its_version() {
    let settings = ("pyproject.toml", "[tool.ruff]");
    let unlisted = create(&[settings, ("requirements/gpu.txt", "")]);
    unlisted.assert_note("pyproject.toml:1:", "ruff is not among");
    unlisted.assert_note("requirements/gpu.txt:1:", "not installed");
    assert_eq!(unlisted.script("python", "lint"), "");
    let listed = create(&[settings, ("requirements-dev.txt", "ruff==0.5.0")]);
    assert!(listed.script("python", "lint").contains("ruff check"));
    let hooks = "- repo: https://example.com/ruff-pre-commit\n  rev: v0.14.2\n";
    let hook = create(&[settings, (".pre-commit-config.yaml", hooks)]);
    assert!(hook.script("python", "install").contains("ruff==0.14.2"));
}

#[test]
fn tools_and_dependencies_are_installed_once() {
    let cmake = create(&[("CMakeLists.txt", "enable_testing()")]).commands("c");
    assert_eq!(cmake.matches("apt-get install").count(), 1, "{cmake}");
    let tox = create(&[("setup.py", ""), ("tox.ini", "[testenv]")]).commands("python");
    assert!(tox.contains("tox tox-uv") && !tox.contains("-e ."), "{tox}");
}

#[test]
fn a_service_that_is_added_later_fails_the_pipeline() {
    let created = create(&[("services/a b/main.c", ""), ("tools/fixtures/go.mod", "")]);
    for (file, is_rejected) in [
        ("services/a b/Makefile", false),
        ("tools/fixtures/go.mod", false),
        ("docs/requirements.txt", false),
        ("services/new/package.json", true),
        ("apps/docs/package.json", true),
        ("services/a b/worker/Cargo.toml", true),
        ("deploy/Makefile", false),
    ] {
        assert_eq!(rejects_files(&created, &[file]), is_rejected, "{file}");
    }
}

#[test]
fn a_tested_project_that_is_added_beside_the_only_one_fails_the_pipeline() {
    let workspace = ("package.json", r#"{"workspaces": ["./packages/*", "libs/**", "!libs/old"]}"#);
    for (root, files, is_rejected) in [
        (("go.mod", ""), &["web/package.json", "web/src/a.test.js"][..], true),
        (("go.mod", ""), &["client/go.mod", "client/a_test.go"], true),
        (("go.mod", ""), &["native/Cargo.toml"], true),
        (("go.mod", ""), &["scripts/requirements.txt", "scripts/latest.py"], false),
        (("go.mod", ""), &["internal/testdata/a/go.mod", "internal/testdata/a/a_test.go"], false),
        (("setup.py", ""), &["plugin/pyproject.toml", "plugin/tests/a.py"], true),
        (("Cargo.toml", "[workspace]"), &["crates/new/Cargo.toml"], false),
        (("settings.gradle", ""), &["new/build.gradle.kts", "new/src/test/A.kt"], false),
        (workspace, &["packages/new/package.json", "packages/new/test/a.js"], false),
        (workspace, &["libs/a/b/package.json", "libs/a/b/test/a.js"], false),
        (workspace, &["packages/a/b/package.json", "packages/a/b/test/a.js"], true),
        (workspace, &["libs/old/package.json", "libs/old/test/a.js"], true),
        (("go.mod", ""), &["api/Makefile", "api/openapi-spec.yaml", "api/test.tfvars"], false),
        (("Gemfile", ""), &["spec/dummy/Gemfile", "spec/dummy/test/a.rb"], false),
        (workspace, &["site/package.json", "site/test/a.js"], true),
    ] {
        assert_eq!(rejects_files(&create(&[root]), files), is_rejected, "{files:?}");
    }
}

#[test]
fn each_service_notices_the_new_projects_in_its_own_directory() {
    let files = ["services/a/go.mod", "services/b/go.mod", "services/c/go.mod"];
    let created = create(&files.map(|file| (file, "")));
    for (directory, is_rejected) in [("services/b/new", true), ("services/c/new", false)] {
        let new = format!("{directory}/Cargo.toml");
        let files = [&files[..], &[&new]].concat();
        assert_eq!(task_rejects_files(&created, "go-services-b", &files, ""), is_rejected);
    }
}

#[test]
fn a_new_member_in_the_list_of_a_workspace_needs_no_task() {
    let created = create(&[("package.json", r#"{"workspaces": ["a"]}"#)]);
    let files = ["package.json", "b/package.json", "b/test/a.js"];
    assert!(rejects_files(&created, &files));
    assert!(!task_rejects_files(&created, "node", &files, "{\"workspaces\": [\n\"a\",\n\"b\"]}"));
}

#[test]
fn a_service_with_the_name_of_an_auxiliary_directory_gets_a_task() {
    let package = r#"{"scripts": {"test": "node --test"}}"#;
    let created = create(&[("package.json", package), ("apps/docs/package.json", package)]);
    assert_eq!(created.names(), ["node", "node-apps-docs"]);
}

#[test]
fn the_projects_that_exist_at_the_start_never_fail_the_pipeline() {
    let files =
        ["go.mod", "a_test.go", "[c]/Makefile", "[c]/test_a.c", "tools/go.mod", "x/Cargo.toml"];
    for count in 2..=files.len() {
        let created = create(&files[..count].iter().map(|file| (*file, "")).collect::<Vec<_>>());
        assert!(!rejects_files(&created, &files[..count]), "{}", created.plan.pipeline);
    }
}

#[test]
fn tests_below_the_searched_levels_also_make_a_project_known() {
    let read = |_: &str| Ok(String::new());
    let paths = vec!["go.mod".to_owned(), "native/Makefile".to_owned()];
    let sources = vec!["native/a/b/c/d/tests/a.c".to_owned()];
    let project = tenon_init::Project::new(paths, &read).with_source_files(sources);
    let pipeline = tenon_init::plan(&project, tenon_init::Origin::Automatic).unwrap().pipeline;
    assert!(pipeline.contains("reject_new_projects . native/Makefile"), "{pipeline}");
}

/// Returns whether the pipeline's search for new projects fails in a directory with these files.
fn rejects_files(created: &super::Created, files: &[&str]) -> bool {
    task_rejects_files(created, created.names()[0], files, "")
}

fn task_rejects_files(created: &super::Created, task: &str, files: &[&str], text: &str) -> bool {
    let commands = created.commands(task);
    let check = commands.lines().find(|line| line.starts_with("reject_new_projects")).unwrap();
    let [directory, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    for file in files {
        std::fs::create_dir_all(directory.path().join(file).parent().unwrap()).unwrap();
        std::fs::write(directory.path().join(file), text).unwrap();
    }
    let [shell, step] = ["shell", "step"].map(|name| state.path().join(name));
    std::fs::write(&shell, tenon_job_shell::SHELL).unwrap();
    std::fs::write(&step, check.replace("$(workspaces.source.path)", ".")).unwrap();
    let mut command = std::process::Command::new("sh");
    command.args([shell, step]).env("TENON_JOB_STATE", state.path()).current_dir(&directory);
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(printed.contains("[init/no-tests]"), !output.status.success(), "{output:?}");
    !output.status.success()
}

#[test]
#[ignore = "system test: needs Node.js"]
fn npm_scripts_that_are_added_later_run() {
    let commands = create(&[("package.json", "{}")]).commands("node");
    let script = format!(
        "npm() {{ :; }}; reject_new_projects() {{ :; }}; keep_variables() {{ :; }}; use_cache() {{ :; }}\n{}",
        commands.replace("1 npm run", "1 false")
    );
    for (name, succeeds) in [("build", false), ("lint", false), ("start", true)] {
        let package = format!(r#"{{"scripts": {{"{name}": "x"}}}}"#);
        assert_eq!(run_with_file(&script, "package.json", &package) == Some(0), succeeds, "{name}");
    }
}

#[test]
fn uv_uses_the_indexes_of_pip() {
    let commands = create(&[("requirements.txt", "")]).commands("python");
    let line = commands.lines().find(|line| line.contains("pip config")).unwrap();
    let script = format!(
        "pip() {{ cat list; }}\n{line}\n[ \"$UV_INDEX_URL,$UV_EXTRA_INDEX_URL\" = 'a,b c' ]"
    );
    let list = ":env:.index-url='a'\nglobal.extra-index-url='b\\nc'\nglobal.index-url='d'\n";
    assert_eq!(run_with_file(&script, "list", list), Some(0));
}

#[test]
fn the_tests_of_another_language_do_not_hide_unused_tests_in_c() {
    let files = [("CMakeLists.txt", ""), ("go.mod", ""), ("a_test.go", ""), ("tests.c", "")];
    assert_eq!(create(&files).plan.gaps[0].file, "tests.c");
    let commands = create(&files[..3]).commands("c");
    let script = format!("cmake() {{ :; }}; ctest() {{ :; }}\n{commands}");
    assert_eq!(run_with_file(&script, "a_test.go", ""), Some(0));
    assert_eq!(run_with_file(&script, "tests.c", ""), Some(1));
}
