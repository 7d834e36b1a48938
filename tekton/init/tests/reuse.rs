//! Runs the shell functions that delete a project's own output from cached directories.

use std::fs;
use std::process::Command;

/// Runs a command with a cache that has these files, given as `(is kept, path, text)`.
#[track_caller]
fn assert_kept(command: &str, files: &[(bool, &str, &str)]) {
    let cache = tempfile::tempdir().unwrap();
    for (_, name, text) in files {
        let path = cache.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let functions = tenon_job_shell::CACHE_FUNCTIONS
        .replace("/workspace/cache", cache.path().to_str().unwrap());
    let script = format!("{functions}\n_set_defaults() {{ :; }}\n{command}");
    let status = Command::new("sh")
        .args(["-ec", &script])
        .env_remove("TENON_INCREMENTAL")
        .current_dir(&cache)
        .status();
    assert!(status.unwrap().success());
    for (is_kept, name, _) in files {
        assert_eq!(cache.path().join(name).exists(), *is_kept, "{name}");
    }
}

#[test]
fn only_the_output_of_downloaded_crates_is_kept() {
    let downloaded = "a.d: /cargo/registry/src/index-0123456789abcdef/log-1.0.0/src/lib.rs";
    let files = [
        (true, "target/debug/deps/log-1111111111111111.d", downloaded),
        (true, "target/debug/deps/liblog-1111111111111111.rlib", ""),
        (true, "target/debug/.fingerprint/log-1111111111111111/lib-log", ""),
        (true, "target/debug/build/app-sys-2222222222222222/build_script_build.d", downloaded),
        (true, "target/debug/build/app-sys-3333333333333333/root-output", ""),
        (true, "target/debug/build/app-sys-3333333333333333/out/bindings.rs", ""),
        (false, "target/debug/build/app-4444444444444444/build_script_build.d", "a.d: build.rs"),
        (false, "target/debug/build/app-5555555555555555/root-output", ""),
        (false, "target/wasm32/debug/build/app-6666666666666666/root-output", ""),
        (false, "target/debug/.fingerprint/app-5555555555555555/run", ""),
        (false, "target/release/deps/local-7777777777777777.d", "a.d: /source/registry/src/lib.rs"),
        (false, "target/debug/deps/libunfinished-8888888888888888.rmeta", ""),
        (false, "target/debug/deleted-program", ""),
        (false, "target/tmp/it's from a test", ""),
    ];
    assert_kept("remove_own_crates", &files);
    assert_kept("remove_own_crates", &files[6..]);
    assert_kept("TENON_INCREMENTAL=true; remove_own_crates", &[(true, "target/debug/app", "")]);
}

#[test]
fn package_managers_forget_local_packages_and_environments() {
    let command = "go() { :; }; use_cache cargo go gradle maven npm pip uv yarn";
    assert_kept(command, &[]);
    assert_kept(
        command,
        &[
            (true, "go/build/1-d", "/go/modules/log/log.go"),
            (false, "go/build/2-d", "/workspace/source/main.go"),
            (true, "gradle/caches/modules-2/log.jar", ""),
            (false, "gradle/caches/build-cache-1/test", ""),
            (true, "maven/org/log/1.0/log.jar", ""),
            (false, "maven/org/app/maven-metadata-local.xml", ""),
            (false, "maven/org/app/1.0/app.jar", ""),
            (true, "npm/_cacache/log", ""),
            (false, "npm/_npx/tool", ""),
            (true, "pip/wheels/1/origin.json", r#"{"url": "https://example.com/log-1.tar.gz"}"#),
            (false, "pip/wheels/2/origin.json", r#"{"url": "file:///dist/app-1.tar.gz"}"#),
            (false, "pip/wheels/2/app.whl", ""),
            (false, "pip/wheels/3/origin.json", r#"{"url": "https://a.test", "vcs_info": {}}"#),
            (false, "uv/git-v0/db/log", ""),
            (false, "uv/sdists-v9/git/log.whl", ""),
            (true, "uv/sdists-v9/pypi/log.whl", ""),
            (false, "uv/sdists-v9/path/app.whl", ""),
        ],
    );
}

#[test]
fn npm_and_yarn_forget_local_archives() {
    assert_kept(
        "use_cache npm yarn",
        &[
            (false, "npm/_cacache/index-v5/1", "pacote:tarball:file:/source/lib.tgz"),
            (false, "npm/_cacache/content-v2/1", ""),
            (true, "yarn/v6/a/node_modules/a/.yarn-metadata.json", r#""reference": "https://a""#),
            (false, "yarn/v6/b/node_modules/@b/b/.yarn-metadata.json", r#""reference": "file:b""#),
            (true, "yarn/berry/cache/read-file-npm-1.0.0-0123456789-10c0.zip", ""),
            (false, "yarn/berry/cache/lib-file-0123456789-10c0.zip", ""),
        ],
    );
}

#[test]
fn compiled_crates_are_deleted_if_the_settings_of_cargo_change() {
    for (change, is_kept) in [(":", true), ("mkdir .cargo; echo a > .cargo/config.toml", false)] {
        let command = format!(
            "_check_cargo_settings; remove_own_crates; touch target/a; {change}; _check_cargo_settings"
        );
        assert_kept(&command, &[(is_kept, "target/a", "")]);
    }
}
