//! Compares the result of the native step `git-clone` with that of `git clone`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tenon_tests::{CommandOutput, Tenon};

use crate::resolvers::server::{ReceivedRequest, Reply, Server, git as serve, reply};
use crate::steps::step;

const SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: access}, \
    stringData: {username: ann, password: s3cret+word}}";
const GIT_CONFIG: &str = "[user]\nname = ci\nemail = ci@localhost\n[init]\ndefaultBranch = main
[credential]\nhelper = \"!f() { echo username=ann; echo password=s3cret+word; }; f\"
[filter \"lfs\"]\nprocess = git-lfs filter-process\nrequired = true\n";

/// Creates the repositories on the server. Both have an LFS file, and `lib` is a submodule of `app`.
const CREATE: &str = r#"
commit() { git add .; git commit -q --allow-empty -m "$1"; }
create() {
    git init -q $1.git; cd $1.git; git config http.receivepack true
    echo '*.bin filter=lfs -text' >.gitattributes; echo "large file of $1" >$1.bin
}
mkdir served; cd served
create lib; commit first; git tag -a -m lib lib-1; lib=$(git rev-parse HEAD); commit later; cd ..
create app; mkdir bin lib private; echo true >bin/run; chmod +x bin/run; ln -s bin/run link
printf '[submodule "%s"]\npath=%s\nurl=../%s.git\n' a.b lib lib private private private >.gitmodules
echo update=none >>.gitmodules
git update-index --add --cacheinfo 160000,$lib,lib --cacheinfo 160000,$lib,private
commit first; git tag -a -m release v1
git checkout -q -b topic; commit topic; git tag light; commit again
git checkout -q main; commit second
mkdir ../lfs; cp ../*.git/.git/lfs/objects/*/*/* ../lfs"#;

/// Prints everything about a clone that a build can depend on.
const DESCRIBE: &str = "
find . -mindepth 1 -name .git -prune -o -printf '%p %M %l\\n' | sort; cat app.bin lib/lib.bin
git for-each-ref --format='%(objectname) %(refname) %(symref) %(upstream)'
git status --short --branch; git log --all --format=%H | sort; git describe --always --dirty
git merge-base origin/main HEAD || echo no base
git submodule status; git ls-files --recurse-submodules; git config submodule.a.b.url
git rev-parse --show-object-format --is-shallow-repository; ls -d .git/hooks .git/info; git fsck";

struct Project {
    tenon: Tenon,
    server: Server,
}

impl Project {
    fn create(tenon: Tenon, format: &str) -> Project {
        tenon.file("gitconfig", GIT_CONFIG);
        let root = tenon.dir().join("served");
        let server = Server::start(move |request| respond(&root, request));
        let project = Project { tenon, server };
        project.shell(&format!("export GIT_DEFAULT_HASH={format}{CREATE}"));
        project
    }

    fn url(&self) -> String {
        format!("{}/app.git", self.server.url)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.tenon.dir().join(name)
    }

    fn shell(&self, script: &str) -> String {
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("umask 022; {script}")]).current_dir(self.tenon.dir());
        let output = command.env("GIT_CONFIG_GLOBAL", self.path("gitconfig")).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Clones into the directory `ours`, and then runs further steps.
    fn run_clone(&self, mut params: Value, later_steps: &[Value]) -> CommandOutput {
        self.shell("rm -rf ours; mkdir ours");
        for (name, value) in [("url", &*self.url()), ("path", "source"), ("secret", "access")] {
            params.as_object_mut().unwrap().entry(name).or_insert(value.into());
        }
        let steps = [&[step("clone", "git-clone", &params)], later_steps].concat();
        let run = json!({
            "apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "clone"},
            "spec": {
                "podTemplate": {"hostNetwork": true},
                "taskSpec": {"workspaces": [{"name": "source"}], "steps": steps},
            },
        });
        let workspace = format!("source={}", self.path("ours").display());
        let options = ["-o", "json", "--allow-host-network", "-w", &workspace];
        self.tenon.run(&format!("{run}\n---\n{SECRET}"), &options)
    }

    #[track_caller]
    fn assert_failure(&self, params: Value, reason: &str) {
        let log = self.run_clone(params, &[]).expect(5).log().join("\n");
        assert!(log.contains(reason), "{log}");
        assert_eq!(self.shell("grep -rl s3cret ours || true"), "");
    }
}

fn deny() -> Reply {
    reply(401, "").header("www-authenticate", "Basic realm=\"git\"")
}

/// Serves Git and LFS. Only the repository `public` needs no password.
fn respond(root: &Path, request: &ReceivedRequest) -> Reply {
    let has_password = request.header("authorization") == "Basic YW5uOnMzY3JldCt3b3Jk";
    if let Some(id) = request.path.strip_prefix("/lfs/") {
        let file = root.join("lfs").join(id);
        if request.method == "PUT" {
            fs::write(&file, &request.body).unwrap();
        }
        reply(200, fs::read(file).unwrap())
    } else if !has_password && !request.path.starts_with("/public.git/") {
        deny()
    } else if request.path.ends_with(".git/info/lfs/objects/batch") {
        let mut batch: Value = serde_json::from_slice(&request.body).unwrap();
        let is_upload = batch["operation"] == "upload";
        for object in batch["objects"].as_array_mut().unwrap() {
            let path = format!("lfs/{}", object["oid"].as_str().unwrap());
            let link = json!({"href": format!("http://{}/{path}", request.header("host"))});
            match (is_upload, root.join(path).exists()) {
                (true, true) => {}
                (true, false) => object["actions"] = json!({"upload": link}),
                (false, true) => object["actions"] = json!({"download": link}),
                (false, false) => object["error"] = json!({"code": 404, "message": "it is lost"}),
            }
        }
        reply(200, batch.to_string()).header("content-type", "application/vnd.git-lfs+json")
    } else {
        serve(root, request)
    }
}

#[test]
fn a_checkout_equals_git_clone() {
    for (format, clones) in [
        ("sha1", &[("topic", 0), ("v1", 0), ("main", 2), ("topic", 2)][..]),
        ("sha256", &[("main", 0), ("topic", 0)]),
    ] {
        let project = Project::create(Tenon::host(), format);
        // The second clone of each depth uses a mirror.
        for &(revision, depth) in clones {
            let params = json!({"revision": revision, "depth": depth.to_string()});
            let log = project.run_clone(params, &[]).expect(0).log().join("\n");
            assert!(!log.contains("unusable"), "{log}");
            let shallow = if depth == 0 { String::new() } else { format!("--depth {depth}") };
            let clone = format!("git clone --recursive {shallow} -b {revision} {}", project.url());
            project.shell(&format!("rm -rf app; {clone}"));
            let [ours, expected] =
                ["ours", "app"].map(|dir| project.shell(&format!("cd {dir}{DESCRIBE}")));
            assert!(expected.contains("large file of lib"), "{expected}");
            assert_eq!(ours, expected, "{format}: {clone}");
        }
    }
}

#[test]
fn a_checkout_fails_if_a_part_is_unavailable_and_keeps_its_password() {
    let project = Project::create(Tenon::host(), "sha1");
    project.shell("cd served; ln -s app.git public.git");
    let public = json!({"url": format!("{}/public.git", project.server.url), "secret": ""});
    project.assert_failure(public, "set secret: '{{ git_auth_secret }}'");

    project.shell("rm served/lfs/*");
    project.assert_failure(json!({}), "it is lost");
    project.run_clone(json!({"lfs": "false"}), &[]).expect(0);
    project.shell("grep oid ours/app.bin");

    let logins = Arc::new(Mutex::new(Vec::new()));
    let received = Arc::clone(&logins);
    let other = Server::start(move |request| {
        received.lock().unwrap().push(request.header("authorization").to_owned());
        deny()
    });
    let config = format!("[lfs]\nurl = {}\nskipdownloaderrors = true\n", other.url);
    project.tenon.file("served/app.git/.lfsconfig", &config);
    project.shell("cd served/app.git; git add .lfsconfig; git commit -m move");
    project.assert_failure(json!({"submodules": "false"}), "cannot fetch the LFS files");
    let logins = logins.lock().unwrap();
    assert!(!logins.is_empty() && logins.iter().all(String::is_empty), "{logins:?}");
}

#[test]
fn a_changed_lfs_file_is_pushed_as_an_lfs_file() {
    let project = Project::create(Tenon::docker(), "sha256");
    let write = json!({"path": "source/new.bin", "contents": "new large file"});
    let push = json!({"path": "source", "url": project.url(), "secret": "access"});
    let steps = [
        step("write", "file-write", &write),
        step("commit", "git-commit", &json!({"path": "source", "message": "Add a file"})),
        step("push", "git-push", &push),
    ];
    project.run_clone(json!({"revision": "topic"}), &steps).expect(0);
    project.shell("grep -r 'new large file' served/lfs");
    let pointers = project.shell("git -C served/app.git grep -l ^oid topic");
    assert_eq!(pointers, "topic:app.bin\ntopic:new.bin\n");
}

#[test]
fn files_only_become_world_writable_if_the_users_of_later_tasks_need_it() {
    let script = |user: u32, script: &str| {
        json!({"image": "alpine/git", "workingDir": "/workspace/source", "script": script,
               "securityContext": {"runAsUser": user}})
    };
    let create = "git init -q ../app; cd ../app; mkdir src; touch src/file; git add .
        git -c user.name=ci -c user.email=ci@localhost commit -qm first";
    let write = "touch new src/new .git/new; rm new src/new .git/new; echo >>src/file
        echo modes `stat -c %a . src src/file`";
    let clone = step("clone", "git-clone", &json!({"url": "/workspace/app", "path": "source"}));
    let mut tasks = vec![json!({"name": "t0", "taskSpec": {"steps": [script(0, create), clone]}})];
    for (index, user) in [0, 1000, 1001].into_iter().enumerate() {
        tasks.push(json!({"name": format!("t{}", index + 1), "runAfter": [format!("t{index}")],
                          "taskSpec": {"steps": [script(user, write)]}}));
    }
    for task in &mut tasks {
        task["workspaces"] = json!([{"name": "source"}]);
    }
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "modes"},
        "spec": {
            "workspaces": [{"name": "source", "volumeClaimTemplate": {"spec": {}}}],
            "pipelineSpec": {"workspaces": [{"name": "source"}], "tasks": tasks},
        },
    });
    let (ordinary, shared) = ("modes 755 755 644", "modes 777 777 666");
    for tenon in [Tenon::docker(), Tenon::containers()] {
        let mut log = tenon.run(&run.to_string(), &["-o", "json"]).expect(0).log();
        log.retain(|line| line.starts_with("modes"));
        assert_eq!(log[0], ordinary);
        // Only root can change the owner.
        if rustix::process::geteuid().is_root() {
            assert_eq!(log[1..], [ordinary, shared]);
        }
    }
}

#[test]
fn a_copy_of_any_repository_in_a_claim_is_unmodified_for_git() {
    let script = "git init -q app; cd app; touch -d @1000 file; git add file
        cp -a . ../copy; cd ../copy; git diff-files --exit-code";
    let copy = json!({"image": "git", "workingDir": "/workspace/source", "script": script});
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "copy"},
        "spec": {"taskSpec": {"workspaces": [{"name": "source"}], "steps": [copy]}},
    });
    Tenon::host().run(&run.to_string(), &["-w", "source=claim"]).expect(0);
}
