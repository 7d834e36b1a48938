//! The cached directories of generated pipelines.

use crate::{Created, create};

const WORKFLOW: &str = ".github/workflows/ci.yml";

fn import_jobs(jobs: &str) -> Created {
    let workflow = format!("on: pull_request\njobs:\n{jobs}\n");
    create(&[(WORKFLOW, &workflow), ("Cargo.toml", "")])
}

#[test]
fn compiled_dependencies_have_a_key_and_credentials_are_not_kept() {
    for (files, task, downloads, compiled) in [
        ("Cargo.toml", "rust", "cargo/registry", "target"),
        ("go.mod", "go", "go/modules", "go/build"),
        ("requirements.txt", "python", "", "pip, uv"),
        ("package.json package-lock.json", "node", "npm", ""),
        ("package.json pnpm-lock.yaml", "node", "npm", "pnpm"),
        ("build.gradle", "java", "maven, gradle/caches, gradle/wrapper", ""),
        ("Gemfile", "ruby", "", "bundler"),
        ("composer.json", "php", "composer", ""),
        ("Dockerfile", "dockerfile", "/workspace/storage", ""),
    ] {
        let created = create(&files.split(' ').map(|name| (name, "")).collect::<Vec<_>>());
        let paths = |name: &str| created.annotation(task, name).replace("/workspace/cache/", "");
        assert_eq!(paths("tenon.dev/cache-paths"), downloads);
        assert_eq!(paths("tenon.dev/build-cache-paths"), compiled);
        assert_eq!(created.annotation(task, "tenon.dev/clean-copy"), "source");
        let is_job = created.annotation(task, "tenon.dev/job") == "true";
        assert_eq!(is_job, task != "dockerfile");
        assert_eq!(created.commands(task).contains("keep_variables\nuse_cache "), is_job);
    }
}

#[test]
fn an_imported_job_keeps_compiled_crates_unless_it_needs_a_real_directory() {
    for (step, expected) in [
        ("{uses: Swatinem/rust-cache@v2}", true),
        ("{uses: actions/cache@v4, with: {path: target, key: k}}", true),
        ("{run: target/debug/app}", true),
        ("{run: find target -name app}", false),
        ("{uses: actions/upload-artifact@v4, with: {path: target}}", false),
    ] {
        let steps = format!("{{uses: actions/checkout@v4}}, {{run: cargo test}}, {step}");
        let created = import_jobs(&format!("  job: {{steps: [{steps}]}}"));
        assert_eq!(
            created.commands("job").contains("use_compiled_crates target"),
            expected,
            "{step}"
        );
        assert_eq!(
            created.annotation("job", "tenon.dev/build-cache-paths").ends_with("target"),
            expected
        );
    }
}

#[test]
fn go_does_not_reuse_the_results_of_tests() {
    assert!(create(&[("go.mod", "")]).commands("go").contains("use_cache go"));
    let created = import_jobs("  job: {env: {GOFLAGS: -v}, steps: [{run: go test}]}");
    assert!(created.commands("job").contains("use_cache go"));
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
        let (first, last) = (created.commands("a"), created.commands("b"));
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
    let first = created.commands("first");
    assert!(
        first.contains("link_cache .cargo/registry cargo/registry\nlink_cache .npm npm\n"),
        "{first}"
    );
    assert!(first.contains(" .cargo node_modules\n"), "{first}");
    assert!(created.commands("third").contains(" second first || true"));
}
