//! The cached directories and declared inputs of generated pipelines.

use crate::{Created, create};

const WORKFLOW: &str = ".github/workflows/ci.yml";

fn import_jobs(jobs: &str) -> Created {
    let workflow = format!("on: pull_request\njobs:\n{jobs}\n");
    create(&[(WORKFLOW, &workflow), ("Cargo.toml", "")])
}

#[test]
fn downloads_and_build_output_are_kept_without_the_directories_for_credentials() {
    let package = r#"{"dependencies": {"a": "1"}}"#;
    for (files, task, expected) in [
        (&[("Cargo.toml", "")][..], "rust", "cargo/registry cargo/git target"),
        (&[("go.mod", "")], "go", "go"),
        (&[("requirements.txt", "")], "python", "pip python"),
        (&[("package.json", package), ("package-lock.json", "")], "node", "npm"),
        (&[("package.json", package), ("pnpm-lock.yaml", "")], "node", "npm pnpm"),
        (&[("build.gradle", "")], "java", "maven gradle/caches gradle/wrapper"),
        (&[("Dockerfile", "")], "dockerfile", "/workspace/storage"),
    ] {
        let created = create(files);
        assert_eq!(created.cache_paths(task).join(" ").replace("/workspace/cache/", ""), expected);
        assert_eq!(created.task(task)["workspaces"].as_array().unwrap().len(), 1);
        assert_eq!(created.annotation(task, "tenon.dev/inputs"), "");
    }
}

#[test]
fn only_a_formatter_with_a_fixed_version_declares_its_inputs() {
    let files = [("Cargo.toml", ""), ("rustfmt.toml", "")];
    let created = create(&files);
    assert_eq!(created.names(), ["rust", "rust-format"]);
    assert!(created.annotation("rust-format", "tenon.dev/inputs").starts_with("**/*.rs, "));

    let nightly = create(&[files[0], files[1], ("rust-toolchain", "nightly")]);
    assert_eq!(nightly.names(), ["rust"]);
    assert!(nightly.script("rust", "lint").contains("cargo fmt"));
    assert_eq!(create(&[files[0], files[1], ("Makefile", "lint:\n\ttrue\n")]).names(), ["rust"]);
}

#[test]
fn an_imported_job_keeps_the_output_of_cargo_unless_it_uses_these_files() {
    let keeps_output = |step: &str| {
        let steps = format!("{{uses: actions/checkout@v4}}, {{run: cargo test}}, {step}");
        let created = import_jobs(&format!("  job: {{steps: [{steps}]}}"));
        let is_linked = created.script("job", "run").contains("for _path in target;");
        assert_eq!(created.cache_paths("job").iter().any(|it| it.ends_with("project")), is_linked);
        is_linked
    };
    assert!(keeps_output("{uses: Swatinem/rust-cache@v2}"));
    assert!(!keeps_output("{run: target/debug/app}"));
    assert!(!keeps_output("{uses: actions/upload-artifact@v4, with: {path: target}}"));
}

#[test]
fn only_a_job_that_cannot_edit_sources_lets_cargo_trust_their_times() {
    for (command, expected) in [
        ("cargo +nightly clippy --all-targets 2>&1", true),
        ("cargo fmt --all -- --check", true),
        ("echo A=b >> $GITHUB_ENV", true),
        ("cargo fmt", false),
        ("cargo clippy --fix", false),
        ("cargo run --bin generate", false),
        ("mv other.rs src/lib.rs", false),
        ("echo x > src/lib.rs", false),
        ("echo x > $GITHUB_WORKSPACE/src/lib.rs", false),
        ("./prepare.sh", false),
    ] {
        let steps =
            format!("{{uses: actions/checkout@v4}}, {{run: '{command}'}}, {{run: cargo test}}");
        let created = import_jobs(&format!("  job: {{steps: [{steps}]}}"));
        assert_eq!(created.script("job", "checkout").contains("$times"), expected, "{command}");
        let paths = created.cache_paths("job");
        assert_eq!(paths.contains(&"/workspace/cache/unchanged-project"), expected, "{command}");
        assert_eq!(paths.contains(&"/workspace/cache/project"), !expected, "{command}");
    }
}

#[test]
fn gems_are_only_kept_if_bundler_hides_those_that_are_no_longer_listed() {
    let keeps_gems = |files: &[(&str, &str)]| {
        create(files).cache_paths("ruby").contains(&"/workspace/cache/gems")
    };
    assert!(keeps_gems(&[("Gemfile", "gem 'rake'"), ("Rakefile", "task :test")]));
    assert!(!keeps_gems(&[("Gemfile", ""), ("Rakefile", "task :test")]));
    assert!(!keeps_gems(&[("Gemfile", ""), ("Makefile", "test:\n\truby all.rb\n")]));
}

#[test]
fn go_does_not_reuse_the_results_of_tests() {
    assert!(create(&[("go.mod", "")]).plan.pipeline.contains(r#"GOFLAGS, value: "-count=1""#));
}

#[test]
fn a_step_that_is_skipped_on_a_cache_hit_runs_in_the_first_job() {
    let created = import_jobs(
        "  job:
    steps:
    - {id: cache, uses: actions/cache@v4, with: {path: deps, key: k}}
    - {if: \"steps.cache.outputs.cache-hit != 'true'\", run: echo installing}",
    );
    created.assert_note(WORKFLOW, "each run starts without `deps`");
    assert_eq!(created.cache_paths("job"), [""; 0]);
    assert_eq!(created.execute("job", &[]), (0, vec!["installing".to_owned()]));
}

#[test]
fn files_are_passed_on_with_a_key_that_follows_the_hashed_files() {
    for (inputs, expected) in [
        (r#"key: "k-${{ hashFiles('**/a.lock', 'b') }}""#, Some("checksum_files '*a.lock' b)")),
        (r#"key: "${{ hashFiles(format('{0}/a', 'x')) }}""#, Some("checksum_files '*')")),
        (r#"key: "k-${{ hashFiles('a') }}", restore-keys: k-"#, None),
    ] {
        let cache = format!("{{uses: actions/cache@v4, with: {{path: out, {inputs}}}}}");
        let steps = format!("steps: [{cache}, {{run: make}}]");
        let created = import_jobs(&format!("  a: {{{steps}}}\n  b: {{needs: a, {steps}}}"));
        let (first, last) = (created.script("a", "run"), created.script("b", "run"));
        assert!(first.contains("pass_on_files") && !first.contains("receive_files"), "{first}");
        assert!(last.contains("receive_files") && !last.contains("pass_on_files"), "{last}");
        match expected {
            Some(call) => assert_eq!(first.matches(call).count(), 1, "{first}"),
            None => assert!(!first.contains("checksum_files"), "{first}"),
        }
    }
}

#[test]
fn gitlab_jobs_keep_downloads_between_runs_and_pass_other_paths_on() {
    let file = "\
cache: {paths: [.npm/, $CI_PROJECT_DIR/.cargo, node_modules/]}
first: {stage: .pre, script: [npm ci --cache .npm]}
second: {stage: build, script: [npm run build]}
third: {script: [npm test]}";
    let created = create(&[(".gitlab-ci.yml", file)]);
    created.assert_note(".gitlab-ci.yml:1:", "each run starts without `node_modules`, because");
    let first = created.script("first", "run");
    assert!(first.contains("for _path in .cargo/git .cargo/registry .npm;"), "{first}");
    assert!(first.contains(" .cargo node_modules\n"), "{first}");
    assert!(created.script("third", "run").contains(" second first || true"));
}
