//! Tests of artifacts: files that tasks save, and that users download later.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, http_get};

/// A matrix builds a program for two systems. Then a test task fails and leaves its reports.
const PIPELINE: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ci}
spec:
  pipelineSpec:
    tasks:
    - name: build
      matrix: {params: [{name: os, value: [linux, bsd]}]}
      taskSpec:
        metadata:
          annotations: {tenon.dev/artifacts: "dist, !**/*.o"}
        params: [{name: os}]
        steps:
        - image: busybox
          workingDir: /workspace
          script: |
            mkdir -p dist/bin; echo $(params.os) > dist/bin/app; chmod +x dist/bin/app
            touch dist/app.o dist/.env dist/README; ln -s bin/app dist/link
    - name: test
      runAfter: [build]
      params:
      - name: tenon-artifacts
        value: |
          - {name: coverage, path: lcov.info, retention-days: 3}
          - {name: release, path: lcov.info, when: on-success}
          - {name: screenshots, path: "*.png"}
          - {name: dumps, path: core, if-no-files-found: ignore}
      taskSpec:
        steps:
        - image: busybox
          workingDir: /workspace
          script: printf 'SF:a.c\nDA:1,1\nDA:2,0\n' > lcov.info; exit 1
"#;

/// Returns a TaskRun that writes a file with 2000 bytes, and has this declaration of artifacts.
fn task_run(declaration: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata:\n  generateName: one-\n  \
         annotations: {{tenon.dev/artifacts: {declaration:?}}}\nspec:\n  taskSpec:\n    steps:\n    \
         - {{image: busybox, workingDir: /workspace, script: head -c 2000 /dev/zero > file}}\n"
    )
}

/// Returns the artifacts of the latest run, sorted by name.
fn list(command: &dyn Fn(&[&str]) -> CommandOutput) -> Vec<Value> {
    let output = command(&["artifacts", "list", "latest", "-o", "json"]).expect(0);
    let mut artifacts: Vec<Value> = serde_json::from_str(&output.stdout).unwrap();
    artifacts.sort_by_key(|artifact| artifact["name"].to_string());
    artifacts
}

/// Lists, downloads and removes the artifacts of a finished run of [`PIPELINE`].
fn check_commands(tenon: &Tenon, command: &dyn Fn(&[&str]) -> CommandOutput) {
    let artifacts = list(command);
    let names: Vec<&str> = artifacts.iter().map(|it| it["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["build-bsd", "build-linux", "coverage", "screenshots"]);
    let table = command(&["artifacts", "list"]).expect(0).stdout;
    assert!(table.contains("50.0%") && table.contains("no file matches *.png"), "{table}");

    let download = ["artifacts", "download", "latest", "--to", "out"];
    command(&download).expect(0);
    let out = tenon.dir().join("out");
    assert_eq!(fs::read_to_string(out.join("build-bsd/bin/app")).unwrap(), "bsd\n");
    assert_ne!(
        fs::metadata(out.join("build-bsd/bin/app")).unwrap().permissions().mode() & 0o100,
        0
    );
    assert_eq!(fs::read_dir(out.join("build-linux")).unwrap().count(), 3, "bin, link and README");
    assert_eq!(fs::read_link(out.join("build-bsd/link")).unwrap().as_os_str(), "bin/app");
    assert!(command(&download).expect(2).stderr.contains("not empty"));
    let unknown = command(&["artifacts", "download", "latest", "typo"]).expect(2);
    assert!(unknown.stderr.contains("its artifacts are build-bsd, "), "{}", unknown.stderr);

    command(&["artifacts", "remove", "latest", "build-bsd"]).expect(0);
    assert_eq!(list(command).len(), 3);
    let usage = command(&["artifacts", "usage"]).expect(0).stdout;
    assert!(usage.contains("default") && usage.contains("27 B"), "{usage}");
}

#[test]
fn artifacts_of_a_local_run_in_docker_can_be_downloaded() {
    let tenon = Tenon::docker();
    tenon.run(PIPELINE, &[]).expect(5);
    check_commands(&tenon, &|args| tenon.tenon(args));
}

#[test]
fn artifacts_of_a_cluster_outlive_the_agent_and_the_leader() {
    let mut fleet = Fleet::start(3);
    fleet.run(PIPELINE, &[]).expect(5);
    let leader = fleet.leader();
    fleet.agent.take().unwrap().kill();
    fleet.coordinators[leader].kill();
    check_commands(&fleet.tenon, &|args| fleet.ask(args));

    let address = fleet.coordinators[(leader + 1) % 3].url.strip_prefix("http://").unwrap();
    let coverage = &list(&|args| fleet.ask(args))[1];
    let file = http_get(address, &format!("/v1/artifacts/{}/download", coverage["id"]));
    assert_eq!(file.unwrap(), "SF:a.c\nDA:1,1\nDA:2,0\n");
    let build = &list(&|args| fleet.ask(args))[0];
    let linked = http_get(address, &format!("/v1/artifacts/{}/download?path=link", build["id"]));
    assert_eq!(linked.unwrap(), "linux\n");
    assert!(http_get(address, "/metrics").unwrap().contains("\ntenon_artifacts_bytes 27\n"));
}

#[test]
fn an_artifact_above_a_limit_fails_its_task() {
    let fleet = Fleet::start(1);
    let problem = || list(&|args| fleet.ask(args))[0]["problem"].to_string();
    fleet.ask(&["artifacts", "limits", "--per-namespace", "3kB"]).expect(0);
    fleet.run(&task_run("file"), &[]).expect(0);
    let events = fleet.run(&task_run("file"), &["-o", "json"]).expect(5).events();
    assert!(events.iter().any(|event| event["reason"] == "ArtifactNotSaved"), "{events:?}");
    assert!(problem().contains("the namespace has only 1 kB of its 3 kB"), "{}", problem());

    fleet.ask(&["artifacts", "limits", "--per-artifact", "100"]).expect(0);
    fleet.run(&task_run("{path: file, if-no-files-found: error}"), &[]).expect(5);
    assert!(problem().contains("the limit for one artifact is 100 B"), "{}", problem());
    fleet.ask(&["artifacts", "limits", "--max-days", "0"]).expect(2);
}

#[test]
fn a_missing_or_invalid_artifact_is_explained() {
    let tenon = Tenon::host();
    let missing = tenon.run(&task_run("{name: app, path: dist, if-no-files-found: error}"), &[]);
    let missing = missing.expect(5);
    let output = missing.stdout + &missing.stderr;
    assert!(output.contains("artifact app was not saved: no file matches dist"), "{output}");

    let invalid = tenon.run(&task_run("{paths: file}"), &[]).expect(5);
    assert!(invalid.stderr.contains("unknown key \"paths\""), "{}", invalid.stderr);
    assert!(list(&|args| tenon.tenon(args))[0]["problem"].to_string().contains("unknown key"));
}

#[test]
fn a_symbolic_link_is_saved_if_its_target_is_and_otherwise_fails_the_task() {
    let tenon = Tenon::host();
    let run = |paths: &str, end: &str| {
        let script =
            format!("mkdir lib; echo code > lib/a.so.1; ln -s $PWD/lib/a.so.1 lib/a.so{end}");
        tenon.run(&task_run(paths).replace("head -c 2000 /dev/zero > file", &script), &[])
    };
    run("{name: lib, path: lib}", "").expect(0);
    tenon.tenon(&["artifacts", "download", "latest"]).expect(0);
    assert_eq!(fs::read_link(tenon.dir().join("lib/a.so")).unwrap().as_os_str(), "a.so.1");

    let without_target = run("lib/*.so", "").expect(5);
    let output = without_target.stdout + &without_target.stderr;
    assert!(output.contains("link a.so leads to no file of the artifact"), "{output}");

    // The other files may explain why the task has failed.
    run("lib", "; ln -s /etc/passwd lib/users; exit 1").expect(5);
    assert_eq!(list(&|args| tenon.tenon(args))[0]["files"], 2);
}
