//! Tasks that get their own copy of a workspace (`tenon.dev/clean-copy`), locally and on a cluster.

use std::process::Command;

use serde_json::{Value, json};
use tenon_tests::Tenon;
use tenon_tests::containers::Mode;
use tenon_tests::fleet::Fleet;

/// Fails unless the copy is clean, and then changes it.
const CHANGE: &str = "test ! -e dist; test -f .git/HEAD; cat file; echo changed > file; mkdir dist";

/// Creates the linked worktree `app`, with an uncommitted and an ignored file.
fn create_worktree(tenon: &Tenon) {
    let script = "git init main; cd main; echo dist > .git/info/exclude
        git -c user.name=t -c user.email=t@example.test commit --allow-empty -m first
        git worktree add ../app; cd ../app; echo original > file; mkdir dist; touch dist/old";
    let output = Command::new("sh").args(["-ec", script]).current_dir(tenon.dir()).output();
    assert!(output.unwrap().status.success());
}

/// Returns a pipeline with one task, which has one retry.
fn pipeline(script: &str) -> Value {
    let step = json!({"name": "s", "image": "busybox", "workingDir": "/src", "script": script});
    let task = json!({"name": "test", "retries": 1, "workspaces": [{"name": "code", "workspace": "source"}], "taskSpec": {
        "metadata": {"annotations": {"tenon.dev/clean-copy": "code"}},
        "workspaces": [{"name": "code", "mountPath": "/src", "readOnly": true}],
        "steps": [step],
    }});
    let spec = json!({"workspaces": [{"name": "source"}], "tasks": [task]});
    json!({"apiVersion": "tekton.dev/v1", "kind": "Pipeline", "metadata": {"name": "ci"}, "spec": spec})
}

#[test]
fn each_attempt_and_shell_gets_a_clean_copy_locally_and_on_a_cluster() {
    let fleet = Fleet::start_on(Tenon::containers(), 1, &[]);
    create_worktree(&fleet.tenon);
    let yaml = pipeline(&format!("{CHANGE}; exit 1")).to_string();
    let args = ["-w", "source=app", "-o", "json"];
    assert_eq!(fleet.tenon.run(&yaml, &args).expect(5).log(), ["original", "original"]);
    assert_eq!(fleet.run(&yaml, &args).expect(5).log(), ["original", "original"]);
    fleet.ask(&["shell", "latest", "--", "sh", "-ec", CHANGE]).expect(0);
}

#[test]
fn a_reused_copy_has_the_edits_of_the_user_but_no_changes_of_steps() {
    let script = "cat file link src/a; test ! -e moved; stat -c '%u %a' . src/a; ls -A | xargs
        echo changed >> link; ln file other; echo more >> other; tail -n 2 file; mv src moved";
    // Without root, the copy is no overlay.
    for tenon in [Tenon::docker(), Tenon::containers(), Tenon::containers_as(Mode::SubordinateIds)]
    {
        create_worktree(&tenon);
        let edit = |script: &str| {
            let directory = tenon.dir().join("app");
            let status = Command::new("sh").args(["-ec", script]).current_dir(directory).status();
            assert!(status.unwrap().success());
        };
        let yaml = pipeline(script).to_string();
        let run =
            || tenon.run(&yaml, &["-w", "source=app", "-o", "json"]).expect(0).log().join(",");
        edit("mkdir src; echo a > src/a; ln file link");
        let rest = "0 755,0 644,.git file link src,original,more";
        assert_eq!(run(), format!("original,original,a,{rest}"));
        edit("echo b > dist/b; touch -r src/a dist/b; cp -p dist/b src/a");
        assert_eq!(run(), format!("original,original,b,{rest}"));
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(tenon.state_dir().to_str().unwrap()), "{mounts}");
    }
}

#[test]
fn the_copy_belongs_to_the_user_of_the_steps_and_can_contain_caches() {
    let tenon = Tenon::containers_as(Mode::SubordinateIds);
    create_worktree(&tenon);
    let script = format!("{CHANGE}; chmod +x file; stat -c '%u %a' file; ls cache; touch cache/a");
    let mut pipeline = pipeline(&script);
    let task = &mut pipeline["spec"]["tasks"][0]["taskSpec"];
    task["metadata"]["annotations"]["tenon.dev/cache-paths"] = "cache".into();
    task["steps"][0]["securityContext"] = json!({"runAsUser": 1000});
    let run = || tenon.run(&pipeline.to_string(), &["-w", "source=app", "-o", "json"]).expect(0);
    assert_eq!(run().log(), ["original", "1000 755"]);
    assert_eq!(run().log(), ["original", "1000 755", "a"]);
    assert!(!tenon.dir().join("app/cache").exists());
}

#[test]
fn another_user_can_change_the_copy_on_the_host_whatever_the_umask_of_the_agent_is() {
    let tenon = Tenon::host().wrapped_in(&["sh", "-c", "umask 077; exec \"$@\"", "sh"]);
    create_worktree(&tenon);
    let mut pipeline = pipeline(CHANGE);
    let task = &mut pipeline["spec"]["tasks"][0]["taskSpec"];
    task["steps"][0]["securityContext"] = json!({"runAsUser": 1000});
    let run = tenon.run(&pipeline.to_string(), &["-w", "source=app", "-o", "json"]);
    assert_eq!(run.expect(0).log(), ["original"]);
}
