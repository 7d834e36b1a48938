//! Tests of native steps: a typical promotion with a Git server and a webhook, and their
//! interaction with steps in containers.

use std::path::{Path, PathBuf};

use serde_json::json;
use tenon_tests::docker::Daemon;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

use crate::resolvers::git::run as git;
use crate::resolvers::server::{ReceivedRequest, Reply, Server, git as serve, reply};

const VALUES: &str =
    "# set by promotions\nimage:\n  repository: example.com/app # ours\n  tag: v1\n";

/// Creates the repository `config.git`, which accepts pushes. Returns its parent directory.
fn repository(tenon: &Tenon) -> PathBuf {
    tenon.file("work/values.yaml", VALUES);
    let work = tenon.dir().join("work");
    git(&work, &["init", "--quiet", "-b", "main", "."]);
    git(&work, &["add", "."]);
    git(&work, &["commit", "--quiet", "-m", "begin"]);
    let root = tenon.dir().join("served");
    std::fs::create_dir(&root).unwrap();
    git(&root, &["clone", "--quiet", "--bare", work.to_str().unwrap(), "config.git"]);
    git(&root.join("config.git"), &["config", "http.receivepack", "true"]);
    root
}

/// Returns a request handler that serves the repository with a password, and the health of a
/// deployment.
fn world(root: PathBuf, health: &'static str) -> impl Fn(&ReceivedRequest) -> Reply {
    move |question| match question.path.as_str() {
        "/hook" => reply(200, json!({"id": 7}).to_string()),
        "/health" => reply(200, json!({"state": health}).to_string()),
        // ann:s3cret+word
        _ if question.header("authorization") == "Basic YW5uOnMzY3JldCt3b3Jk" => {
            serve(&root, question)
        }
        _ => reply(401, "").header("www-authenticate", "Basic realm=\"git\""),
    }
}

/// Returns a step that uses the native step with this name.
pub fn step(name: &str, uses: &str, params: &serde_json::Value) -> serde_json::Value {
    let params = params.as_object().unwrap().iter();
    let params: Vec<_> =
        params.map(|(name, value)| json!({"name": name, "value": value})).collect();
    json!({"name": name, "params": params,
           "ref": {"resolver": "native", "params": [{"name": "name", "value": uses}]}})
}

fn promotion(url: &str) -> String {
    let repository = format!("{url}/config.git");
    let change = |tag: &str, message: &str| {
        let clone = json!({"url": repository, "path": "source", "secret": "access"});
        let file = "source/values.yaml";
        vec![
            step("clone", "git-clone", &clone),
            step("before", "yaml-parse", &json!({"path": file, "outputs": {"tag": "image.tag"}})),
            step("set", "yaml-update", &json!({"path": file, "updates": {"image.tag": tag}})),
            step("commit", "git-commit", &json!({"path": "source", "message": message})),
            step(
                "push",
                "git-push",
                &json!({"path": "source", "url": repository, "secret": "access"}),
            ),
        ]
    };
    let promote =
        change("$(params.tag)", "Promote $(params.tag)\n\n$(steps.set.results.commitMessage)");
    let headers = json!({"x-token": "$(secret.password)"});
    let body = "{\"commit\": \"$(params.commit)\"}";
    let hook = json!({"url": format!("{url}/hook"), "method": "POST", "headers": headers, "body": body,
                      "secret": "access", "outputs": {"id": "body.id"}});
    let wait = json!({"url": format!("{url}/health"), "expect": {"body.state": "healthy"},
                      "failOn": {"body.state": "broken"}, "interval": "10ms"});
    let tag = json!([{"name": "tag", "value": "$(params.tag)"}]);
    let params = json!([{"name": "tag"}]);
    let results = json!([{"name": "before", "value": "$(steps.before.results.tag)"},
                         {"name": "commit", "value": "$(steps.push.results.commit)"}]);
    let commit = json!([{"name": "commit", "value": "$(tasks.promote.results.commit)"}]);
    let back = json!([{"name": "tag", "value": "$(tasks.promote.results.before)"}]);
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "promotion"},
        "spec": {
            "params": [{"name": "tag", "value": "v2"}],
            "taskRunTemplate": {"podTemplate": {"hostNetwork": true}},
            "pipelineSpec": {
                "params": params,
                "tasks": [
                    {"name": "promote", "params": tag,
                     "taskSpec": {"params": params, "results": results, "steps": promote}},
                    {"name": "go-live", "runAfter": ["promote"],
                     "taskRef": {"apiVersion": "tenon.dev/v1", "kind": "Approval"}},
                    {"name": "tell", "runAfter": ["go-live"], "params": commit,
                     "taskSpec": {"params": [{"name": "commit"}], "steps": [step("tell", "http", &hook)]}},
                    {"name": "healthy", "runAfter": ["tell"],
                     "taskSpec": {"steps": [step("wait", "http", &wait)]}},
                ],
                "finally": [
                    {"name": "back", "params": back,
                     "when": [{"input": "$(tasks.healthy.status)", "operator": "in", "values": ["Failed"]}],
                     "taskSpec": {"params": params, "steps": change("$(params.tag)", "Back to $(params.tag)")}},
                ],
            },
        },
    });
    format!(
        "{run}\n---\napiVersion: v1\nkind: Secret\nmetadata: {{name: access}}\nstringData: {{username: ann, password: s3cret+word}}\n"
    )
}

/// Runs the pipeline, and approves it as soon as it waits for an approval.
fn promote(tenon: &Tenon, yaml: &str) -> CommandOutput {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("the promotion asks", || {
                let said =
                    tenon.command(&["runs", "approve", "latest", "--task", "go-live"]).output();
                said.unwrap().status.success()
            });
        });
        tenon.run(yaml, &["-o", "json"])
    })
}

fn history(root: &Path) -> Vec<String> {
    let said = git(&root.join("config.git"), &["log", "--format=%s", "main"]);
    said.lines().map(str::to_owned).collect()
}

#[test]
fn a_promotion_and_the_way_back() {
    for tenon in [Tenon::host(), Tenon::docker(), Tenon::containers()] {
        let tenon = tenon.with_env("TENON_ALLOW_HOST_NETWORK", "true");
        let root = repository(&tenon);
        let server = Server::start(world(root.clone(), "healthy"));
        let said = promote(&tenon, &promotion(&server.url)).expect(0);
        assert!(!said.stdout.contains("s3cret+word"), "{}", said.stdout);
        assert_eq!(history(&root), ["Promote v2", "begin"]);
        let values = git(&root.join("config.git"), &["show", "main:values.yaml"]);
        assert_eq!(values, VALUES.replace("v1", "v2").trim_end());
        let message = git(&root.join("config.git"), &["log", "-1", "--format=%b", "main"]);
        assert!(message.contains("image.tag: v1 → v2"), "{message}");
        let asked = server.asked();
        let hook = asked.iter().find(|question| question.path == "/hook").unwrap();
        assert_eq!((hook.method.as_str(), hook.header("x-token")), ("POST", "s3cret+word"));
        let head = git(&root.join("config.git"), &["rev-parse", "main"]);
        assert_eq!(hook.body, format!("{{\"commit\": \"{head}\"}}"));
        drop(server);

        let server = Server::start(world(root.clone(), "broken"));
        let yaml = promotion(&server.url).replace("\"v2\"", "\"v3\"");
        let said = promote(&tenon, &yaml).expect(5);
        let log = said.log().join("\n");
        assert!(
            log.contains("the response contains body.state: broken (step/http-answer)"),
            "{log}"
        );
        assert_eq!(history(&root), ["Back to v2", "Promote v3", "Promote v2", "begin"]);
    }
}

#[test]
fn what_others_push_meanwhile_stays() {
    let tenon = Tenon::host();
    let root = repository(&tenon);
    let server = Server::start(world(root.clone(), "healthy"));
    let repository = format!("{}/config.git", server.url);
    let clone = |path: &str| {
        step(&format!("clone-{path}"), "git-clone", &json!({"url": repository, "path": path}))
    };
    let change = |path: &str, file: &str, push: &serde_json::Value| {
        let mut push = push.clone();
        push["path"] = path.into();
        let write =
            json!({"path": format!("{path}/{file}"), "contents": path, "overwrite": "true"});
        let commit =
            json!({"path": path, "message": format!("{path} was here"), "author": {"name": path}});
        vec![
            step(&format!("write-{path}"), "file-write", &write),
            step(&format!("commit-{path}"), "git-commit", &commit),
            step(&format!("push-{path}"), "git-push", &push),
        ]
    };
    let run = |first: &str, second: &str, push: serde_json::Value| {
        let changes = [change("a", first, &push), change("b", second, &push)].concat();
        let steps = [vec![clone("a"), clone("b")], changes].concat();
        let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "two"},
                         "spec": {"serviceAccountName": "robot", "taskSpec": {"steps": steps}}});
        let account = "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: robot}\nsecrets: [{name: access}]\n";
        let secret = format!(
            "apiVersion: v1\nkind: Secret\ntype: kubernetes.io/basic-auth\nmetadata: {{name: access, annotations: {{tekton.dev/git-0: '{}'}}}}\nstringData: {{username: ann, password: s3cret+word}}\n",
            server.url
        );
        tenon.run(&format!("{run}\n---\n{account}---\n{secret}"), &["-o", "json"])
    };
    run("one", "other", json!({})).expect(0);
    assert_eq!(history(&root), ["b was here", "a was here", "begin"]);
    let said = run("same", "same", json!({})).expect(5);
    assert!(said.log().join("\n").contains("change the same lines"), "{:?}", said.log());
    assert_eq!(history(&root)[0], "a was here");

    // A rebase can run programs from the configuration of the repository. They must not run while
    // the step has a Secret.
    let before = history(&root).len();
    let said = run("third", "fourth", json!({"url": repository, "secret": "access"})).expect(5);
    let why = "main has new commits, and a push with a Secret cannot rebase onto them";
    assert!(said.log().join("\n").contains(why), "{:?}", said.log());
    assert_eq!((history(&root).len(), history(&root)[0].as_str()), (before + 1, "a was here"));
}

#[test]
fn submodules_are_fetched_and_a_revision_may_be_any_ref() {
    let tenon = Tenon::host();
    let root = repository(&tenon);
    let work = tenon.dir().join("work");
    tenon.file("lib/lib.c", "int lib;\n");
    let lib = tenon.dir().join("lib");
    git(&lib, &["init", "--quiet", "-b", "main", "."]);
    git(&lib, &["add", "."]);
    git(&lib, &["commit", "--quiet", "-m", "lib"]);
    let commit = git(&lib, &["rev-parse", "HEAD"]);
    // The submodule's commit is not the newest one.
    tenon.file("lib/lib.c", "int newer;\n");
    git(&lib, &["commit", "--quiet", "-a", "-m", "newer"]);
    git(&root, &["clone", "--quiet", "--bare", lib.to_str().unwrap(), "lib.git"]);
    let list = "[submodule \"vendor/lib\"]\n\tpath = vendor/lib\n\turl = ../lib.git\n";
    tenon.file("work/.gitmodules", list);
    git(&work, &["add", "."]);
    git(&work, &["update-index", "--add", "--cacheinfo", &format!("160000,{commit},vendor/lib")]);
    git(&work, &["commit", "--quiet", "-m", "with a submodule"]);
    let bare = root.join("config.git");
    git(&work, &["push", "--quiet", bare.to_str().unwrap(), "main", "main:refs/pull/7/head"]);

    let server = Server::start(world(root, "healthy"));
    let url = format!("{}/config.git", server.url);
    let clone = |more: serde_json::Value| {
        let mut params = json!({"url": url, "path": "source", "secret": "access"});
        params.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let script = "cat source/vendor/lib/lib.c || ls source; git -C source status --porcelain";
        let show =
            json!({"name": "show", "image": "x", "workingDir": "/workspace", "script": script});
        let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "r"},
                         "spec": {"taskSpec": {"steps": [step("clone", "git-clone", &params), show]}}});
        let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: access}\nstringData: {username: ann, password: s3cret+word}\n";
        tenon.run(&format!("{run}\n---\n{secret}"), &["-o", "json"])
    };
    for revision in ["", "main", "refs/heads/main", "refs/pull/7/head"] {
        let said = clone(json!({"revision": revision})).expect(0);
        let log = said.log();
        assert_eq!(log[1..], ["fetched the submodules: 1", "int lib;"], "{revision}: {log:?}");
    }
    let said = clone(json!({"submodules": "false"})).expect(0);
    assert!(said.log().contains(&"values.yaml".to_owned()), "{:?}", said.log());
    let said = clone(json!({"revision": "refs/pull/8/head"})).expect(5);
    assert!(said.log().join("\n").contains("has no revision \"refs/pull/8/head\""));
}

/// Runs a script in `/workspace`, a native step, and another script. All must succeed.
fn run_between_scripts(before: &str, native: &serde_json::Value, after: &str) -> CommandOutput {
    try_between_scripts(before, native, after).expect(0)
}

fn try_between_scripts(before: &str, native: &serde_json::Value, after: &str) -> CommandOutput {
    let script = |name: &str, script: &str| {
        let git = "git() { command git -c user.name=ci -c user.email=ci@localhost \"$@\"; }";
        json!({"image": "x", "workingDir": "/workspace", "script": format!("{git}\n{script}"),
               "name": name, "results": [{"name": "own"}]})
    };
    let env = json!([{"name": "HOME", "value": "/workspace"}, {"name": "PATH", "value": "/workspace/bin:/usr/bin:/bin"}, {"name": "GIT_PAGER", "value": "cat"}]);
    let task = json!({"results": [{"name": "out"}], "steps": [script("before", before), native, script("after", after)]});
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "r"},
                     "spec": {"taskSpec": task, "podTemplate": {"env": env}}});
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: access}, stringData: {ssh-privatekey: s3cret+word}}";
    Tenon::host().run(&format!("{run}\n---\n{secret}"), &["-o", "json"])
}

#[test]
fn earlier_steps_do_not_get_the_secret_of_a_clone_through_their_home_or_a_result() {
    let before = "git init -q -b main app; cd app; echo '* filter=mine' >.gitattributes
        git add .; git commit -qm first
        git config --file /workspace/.gitconfig filter.mine.smudge 'echo >/workspace/ran'
        ln -s /tekton/creds/step-key /tekton/results/out";
    let clone = json!({"url": "/workspace/app", "path": "source", "secret": "access"});
    let said = run_between_scripts(before, &step("clone", "git-clone", &clone), "test ! -e ran");
    assert!(!said.stdout.contains("***"), "{}", said.stdout);
}

#[test]
fn a_clone_merges_with_a_distant_base_and_names_conflicting_files() {
    // The target is in another repository, and its first fetch does not reach the merge base.
    let before = "git init -q -b main app; cd app; echo 1 >old; git add .; git commit -qm first
        git clone -q . ../fork; git mv old new
        for i in `seq 20`; do git commit -q --allow-empty -m $i; done
        cd ../fork; echo 2 >old; git commit -qam change";
    let clone = json!({"url": "/workspace/fork", "path": "copy", "mergeInto": "main", "mergeUrl": "/workspace/app"});
    let clone = step("clone", "git-clone", &clone);
    let after = "cd copy; grep 2 new; test ! -e old; git log -1 --format=%s HEAD^2 | grep change";
    run_between_scripts(before, &clone, after);

    let conflicting = before.replace("git mv old new", "echo 3 >old; git add .");
    let events = try_between_scripts(&conflicting, &clone, "true").expect(5).stdout;
    assert!(events.contains("merge conflict in old;"), "{events}");
}

#[test]
fn a_clone_does_not_run_the_programs_of_an_earlier_step() {
    let before = "git init -q origin; git -C origin commit -q --allow-empty -m first
        mkdir bin; printf '#!/bin/sh\\nexit 1' > bin/git; chmod +x bin/git";
    let clone = json!({"url": "/workspace/origin", "path": "copy", "secret": "access"});
    let output =
        run_between_scripts(before, &step("clone", "git-clone", &clone), "test -d copy/.git");
    assert!(output.stderr.contains("ignores \"GIT_PAGER\""), "{}", output.stderr);
}

#[test]
fn a_native_step_with_credentials_waits_for_a_step_that_only_pretends_to_have_ended() {
    let script = |name: &str, script: &str| json!({"name": name, "image": "alpine/git", "workingDir": "/workspace", "script": script});
    // The step in between really ends, while the first one is still running.
    let pretend = "touch /tekton/run/0/out /tekton/run/0.exited || true
        until [ -e between ]; do sleep 0.1; done; sleep 1
        git init -q app; git -C app -c user.name=ci -c user.email=ci@localhost commit -q --allow-empty -m first";
    let steps = [
        script("pretend", pretend),
        script("between", "touch between"),
        step("clone", "git-clone", &json!({"url": "/workspace/app", "path": "copy"})),
    ];
    let task = json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "t"}, "spec": {"steps": steps}});
    for tenon in [Tenon::host(), Tenon::docker(), Tenon::containers()] {
        tenon.run(&task.to_string(), &[]).expect(0);
    }
}

#[test]
fn a_clone_starts_after_a_restart_of_the_agent_during_an_earlier_step() {
    let mut fleet = Fleet::start_on(Tenon::host().allowing_its_directory(), 1, &[]);
    let gate = fleet.tenon.dir().join("gate");
    let script = "git init -q app; git -C app -c user.name=ci -c user.email=ci@localhost commit -q --allow-empty -m first
        touch /gate/waiting; until [ -e /gate/open ]; do sleep 0.1; done";
    let steps = [
        json!({"image": "x", "workingDir": "/workspace", "script": script, "volumeMounts": [{"name": "gate", "mountPath": "/gate"}]}),
        step("clone", "git-clone", &json!({"url": "/workspace/app", "path": "copy"})),
    ];
    let spec = json!({"steps": steps, "volumes": [{"name": "gate", "hostPath": {"path": gate}}]});
    let task = json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "t"}, "spec": spec});
    let (child, _) = fleet.start_run(&task.to_string(), &[]);
    wait_until("the first step to start", || gate.join("waiting").exists());
    fleet.restart_agent();
    std::fs::write(gate.join("open"), "").unwrap();
    finish(child).expect(0);
}

#[test]
fn a_link_in_a_workspace_cannot_mount_a_volume_over_the_files_of_a_native_step() {
    let tenon = Tenon::host();
    tenon.file("project/README", "");
    std::os::unix::fs::symlink("/tekton/creds", tenon.dir().join("project/cache")).unwrap();
    let cache = json!({"name": "cache", "mountPath": "/workspace/source/cache"});
    let write = step("write", "file-write", &json!({"path": "file", "contents": "text"}));
    let task = json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "t"},
                      "spec": {"workspaces": [{"name": "source"}, cache], "steps": [write]}});
    let options = ["-w", "source=./project", "-w", "cache=emptyDir", "-o", "json"];
    let events = tenon.run(&task.to_string(), &options).expect(5).stdout;
    assert!(events.contains("cannot mount at a symbolic link"), "{events}");
}

#[test]
fn a_native_step_does_not_read_the_result_of_a_step_through_a_link() {
    let write = json!({"path": "copy", "contents": "$(steps.before.results.own)"});
    let before = "echo marker >file; ln -s /workspace/file $(step.results.own.path)";
    let output =
        try_between_scripts(before, &step("write", "file-write", &write), "true").expect(5);
    assert!(output.stdout.contains("copy the result instead of linking it"), "{}", output.stdout);

    let never = json!([{"input": "a", "operator": "in", "values": ["b"]}]);
    for (field, value) in [("when", never), ("onError", json!("continue"))] {
        let mut native = step("write", "file-write", &write);
        native[field] = value;
        run_between_scripts(before, &native, "test ! -e copy");
    }
}

#[test]
fn a_submodule_is_not_checked_out_through_a_link() {
    let before = r#"git init -q -b main app; cd app; mkdir : other; touch other/file
        git commit -q --allow-empty -m first; ln -s ../other :/lib
        printf '[submodule "%s"]\npath=%s\nurl=../app\n' link :/lib plain lib >.gitmodules
        git add .; git update-index --add --cacheinfo "160000,`git rev-parse HEAD`,lib"
        git commit -qm second"#;
    let clone = json!({"url": "/workspace/app", "path": "source", "secret": "access"});
    let after = "test -d source/lib/.git; test ! -e source/other/.git";
    run_between_scripts(before, &step("clone", "git-clone", &clone), after);
}

#[test]
fn a_push_with_a_secret_starts_no_program_of_the_repository() {
    // `commondir` hides the objects, so that Git tries to fetch them through the alias.
    let before = "git init -q --bare target; git init -q -b main app; cd app
        git commit -q --allow-empty -m first
        git config remote.p.url none::x; git config remote.p.promisor true
        git config alias.remote-none '!echo >/workspace/ran'
        cd .git; mkdir -p c/objects; cp -r config refs c/; echo c >commondir";
    let params = json!({"path": "app", "url": "/workspace/target", "secret": "access"});
    let mut push = step("push", "git-push", &params);
    push["onError"] = json!("continue");
    run_between_scripts(before, &push, "test -e target/refs/heads/main; test ! -e ran");
}

#[test]
fn a_result_is_not_written_through_a_link() {
    let compose = step("compose", "compose-output", &json!({"outputs": {"out": "new"}}));
    let before = "echo old >file; ln -s /workspace/file /tekton/results/out";
    run_between_scripts(before, &compose, "grep old file; grep new /tekton/results/out");
}

/// Returns a Task with native steps, followed by a step that runs as another user.
fn mixed(last: &str) -> String {
    let write = json!({"path": "out/app/config.json", "contents": "{\"a\": {\"b\": 1}}"});
    let update = json!({"path": "out/app/config.json", "updates": {"a.b": "2"}});
    let pack = json!({"inPath": "out", "outPath": "out.tgz", "gzip": "true"});
    let unpack = json!({"inPath": "out.tgz", "outPath": "again"});
    let read = json!({"path": "again/app/config.json", "outputs": {"b": "a.b"}});
    let compose = json!({"outputs": {"sum": "b is $(steps.read.results.b)"}});
    let steps = json!([
        step("write", "file-write", &write),
        step("update", "json-update", &update),
        step("pack", "tar", &pack),
        step("unpack", "untar", &unpack),
        step("read", "json-parse", &read),
        step("compose", "compose-output", &compose),
        {"name": "last", "image": last, "args": ["$(steps.compose.results.sum)"], "script":
         "#!/bin/sh\nset -e\necho more >> /workspace/again/app/config.json\nrm -r /workspace/out\necho \"$1\""},
    ]);
    let results = json!([{"name": "sum"}]);
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "mixed"},
                     "spec": {"taskSpec": {"results": results, "steps": steps}}});
    run.to_string()
}

fn says_two(said: &CommandOutput) {
    assert_eq!(said.log().last().unwrap(), "b is 2");
    let events = said.events();
    let end = events.iter().find(|event| event["kind"] == "task-end").unwrap();
    assert_eq!(end["results"]["sum"], "b is 2", "{end}");
}

#[test]
fn later_steps_can_change_what_native_ones_made() {
    says_two(&Tenon::docker().run(&mixed("alpine/git-nonroot"), &["-o", "json"]).expect(0));
    says_two(&Tenon::host().run(&mixed("none"), &["-o", "json"]).expect(0));
}

#[test]
fn on_a_daemon_that_sees_no_files_of_ours() {
    let base = tempfile::tempdir().unwrap();
    let daemon = Daemon::start_with(
        &["--host=tcp://127.0.0.1:2375", "--tls=false"],
        &[base.path(), Path::new("/dev/shm")],
    );
    daemon.copy_image("busybox");
    says_two(&Tenon::far(base.path(), &daemon).run(&mixed("busybox"), &["-o", "json"]).expect(0));
}

#[test]
fn limits_errors_and_refusals() {
    let tenon = Tenon::host();
    let server = Server::start(|question| match question.path.as_str() {
        "/hangs" => Reply { hangs: true, ..reply(200, "") },
        _ => reply(503, ""),
    });
    let task = |steps: serde_json::Value| {
        json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "x"},
               "spec": {"taskSpec": {"steps": steps}}})
        .to_string()
    };
    let url = |path: &str| format!("{}{path}", server.url);
    for (uses, params, message) in [
        (
            "http",
            json!({"url": url("/busy"), "errorThreshold": "1"}),
            "returned status 503; it was tried once",
        ),
        ("http", json!({"url": url("/hangs"), "timeout": "50ms"}), "not finished after 0.05 s"),
        (
            "copy",
            json!({"inPath": "/etc/hostname", "outPath": "x"}),
            "outside the directories of the task",
        ),
        ("fail", json!({"message": "no $(context.taskRun.name)"}), "fail: no x (step/fail)"),
    ] {
        let said = tenon.run(&task(json!([step("s", uses, &params)])), &["-o", "json"]).expect(5);
        let log = said.log().join("\n");
        assert!(log.contains(message), "{log}");
    }
    // One step fails with an ignored error, and another step is skipped.
    let mut ignored = step("ignored", "fail", &json!({}));
    ignored["onError"] = "continue".into();
    let mut skipped = step("skipped", "fail", &json!({}));
    skipped["when"] = json!([{"input": "a", "operator": "in", "values": ["b"]}]);
    tenon.run(&task(json!([ignored, skipped])), &[]).expect(0);

    // Invalid params are reported with their position, and nothing runs.
    let wrong = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\nspec:\n  steps:\n  - name: s\n    ref:\n      resolver: native\n      params: [{name: name, value: copy}]\n    params:\n    - {name: inPaht, value: a}\n    - {name: outPath, value: b}\n";
    let file = tenon.file("wrong.yaml", wrong);
    for command in ["validate", "run"] {
        let said = tenon.tenon(&[command, "-f", file.to_str().unwrap()]).expect(4);
        let all = said.stdout + &said.stderr;
        assert!(
            all.contains("wrong.yaml:11:14: error: the native step copy has no param \"inPaht\""),
            "{all}"
        );
        assert!(all.contains("did you mean `inPath`?"), "{all}");
    }
    // A Kubernetes cluster with Tekton has no native steps.
    let yaml = task(json!([step("s", "fail", &json!({}))]));
    let said = tenon.run(&yaml, &["--backend", "cluster"]).expect(2);
    assert!(said.stderr.contains("is a native step"), "{}", said.stderr);
}

#[test]
fn the_catalogue() {
    let tenon = Tenon::host();
    let list = tenon.on_a_terminal(&["steps", "list"]);
    assert!(
        list.contains("git-clone") && list.lines().all(|line| line.chars().count() <= 80),
        "{list}"
    );
    let show = tenon.on_a_terminal(&["steps", "show", "git-push"]);
    assert!(show.lines().all(|line| line.chars().count() <= 80), "{show}");
    let json = tenon.tenon(&["steps", "show", "git-push", "-o", "json"]).expect(0).stdout;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["params"]["required"], json!(["path"]));
    // The example in the help is a valid list of steps.
    let steps = json["example"].as_str().unwrap();
    let task = format!(
        "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec:\n  steps:\n{}",
        steps.lines().map(|line| format!("  {line}\n")).collect::<String>()
    );
    let file = tenon.file("task.yaml", &task);
    tenon.tenon(&["validate", "-f", file.to_str().unwrap()]).expect(0);
    let said = tenon.tenon(&["steps", "show", "git-pull"]).expect(2);
    assert!(said.stderr.contains("did you mean git-push?"), "{}", said.stderr);
}
