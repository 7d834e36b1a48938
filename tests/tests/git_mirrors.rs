//! Tests of the mirrors with which the native step `git-clone` fetches only new objects.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tenon_tests::{CommandOutput, Tenon};

use crate::resolvers::git::run as git;
use crate::resolvers::server::{Server, git as serve, reply};

const PASSWORD: &str = "s3cret+word";
/// The compressed size of a file that never changes.
const LARGE_BYTES: usize = 400_000;

/// A repository on a server with a password, and a machine that clones it.
struct Project {
    tenon: Tenon,
    server: Server,
    /// The repository that the server publishes.
    served: PathBuf,
    sent_bytes: Arc<AtomicUsize>,
    /// Whether the server uses version 0 of the protocol, and only sends the tips of its refs.
    is_strict: Arc<AtomicBool>,
    clones: AtomicUsize,
}

/// The result of one run with `git-clone`.
struct Checkout {
    dir: PathBuf,
    output: CommandOutput,
    sent_bytes: usize,
}

impl Project {
    fn create(tenon: Tenon) -> Project {
        let tenon = tenon.with_empty_disk();
        let noise = (0..LARGE_BYTES / 32).flat_map(|number| Sha256::digest(number.to_le_bytes()));
        let large = STANDARD.encode(noise.collect::<Vec<u8>>());
        tenon.file("served/app/large.txt", &large);
        let (root, served) = (tenon.dir().join("served"), tenon.dir().join("served/app"));
        git(&served, &["init", "--quiet", "-b", "main", "."]);
        let sent_bytes = Arc::new(AtomicUsize::new(0));
        let is_strict = Arc::new(AtomicBool::new(false));
        let (counter, strict) = (Arc::clone(&sent_bytes), Arc::clone(&is_strict));
        let server = Server::start(move |request| {
            if request.header("authorization") != "Basic YW5uOnMzY3JldCt3b3Jk" {
                return reply(401, "").header("www-authenticate", "Basic realm=\"git\"");
            }
            let mut request = request.clone();
            if strict.load(Ordering::SeqCst) {
                request.headers.remove("git-protocol");
            }
            let response = serve(&root, &request);
            counter.fetch_add(response.body.len(), Ordering::SeqCst);
            response
        });
        Project { tenon, server, served, sent_bytes, is_strict, clones: AtomicUsize::new(0) }
    }

    fn git(&self, args: &[&str]) -> String {
        git(&self.served, args)
    }

    fn commit(&self, version: &str) -> String {
        self.tenon.file("served/app/version.txt", version);
        self.git(&["add", "."]);
        self.git(&["commit", "--quiet", "-m", version]);
        self.git(&["rev-parse", "HEAD"])
    }

    fn clone_revision(&self, revision: &str) -> Checkout {
        self.clone_with(&json!({"revision": revision}), PASSWORD, |_| {})
    }

    /// Clones into a new directory. `change` edits the TaskRun.
    fn clone_with(&self, params: &Value, password: &str, change: impl Fn(&mut Value)) -> Checkout {
        let name = format!("clone-{}", self.clones.fetch_add(1, Ordering::SeqCst));
        let dir = self.tenon.dir().join(&name);
        fs::create_dir(&dir).unwrap();
        let url = format!("{}/app", self.server.url);
        let common = json!({"url": url, "path": "source", "secret": "access"});
        let params = common.as_object().unwrap().iter().chain(params.as_object().unwrap());
        let params: Vec<_> =
            params.map(|(name, value)| json!({"name": name, "value": value})).collect();
        let reference =
            json!({"resolver": "native", "params": [{"name": "name", "value": "git-clone"}]});
        let mut run = json!({
            "apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": name},
            "spec": {
                "podTemplate": {"hostNetwork": true},
                "taskSpec": {
                    "workspaces": [{"name": "source"}],
                    "steps": [{"name": "clone", "ref": reference, "params": params}],
                },
            },
        });
        change(&mut run);
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "stringData": {"username": "ann", "password": password},
            "metadata": {"name": "access", "namespace": run["metadata"]["namespace"]},
        });
        let workspace = format!("source={}", dir.display());
        let before = self.sent_bytes.load(Ordering::SeqCst);
        let options = ["-o", "json", "--allow-host-network", "-w", &workspace];
        let options = [&options[..], &["--feature-flag", "enable-api-fields=alpha"]].concat();
        let output = self.tenon.run(&format!("{run}\n---\n{secret}"), &options);
        Checkout { dir, output, sent_bytes: self.sent_bytes.load(Ordering::SeqCst) - before }
    }

    /// Returns the files of all mirrors that are not empty.
    fn mirror_files(&self) -> Vec<PathBuf> {
        let is_of_mirror = |file: &PathBuf| {
            let is_numbered = file.file_stem().unwrap().to_string_lossy().parse::<u64>().is_ok();
            is_numbered
                && file.with_extension("pack").exists()
                && file.metadata().unwrap().len() > 0
        };
        list_files(&self.tenon.state_dir()).into_iter().filter(is_of_mirror).collect()
    }
}

impl Checkout {
    /// Checks that the clone has succeeded, and that its repository is complete.
    #[track_caller]
    fn assert_version(&self, version: &str) -> &Checkout {
        assert_eq!(self.output.code, 0, "{:#?}", self.output);
        assert_eq!(fs::read_to_string(self.dir.join("version.txt")).unwrap(), version);
        git(&self.dir, &["fsck", "--full"]);
        self
    }

    fn has_used_mirror(&self) -> bool {
        self.sent_bytes < LARGE_BYTES / 20
    }

    #[track_caller]
    fn assert_refused(&self, commit: &str, reason: &str) {
        let log = self.output.log().join("\n");
        assert!(self.output.code == 5 && log.contains(reason), "{:#?}", self.output);
        assert!(!self.dir.join("version.txt").exists());
        // A server that refuses the commit can still send its branches.
        if self.dir.join(".git").exists() {
            let objects = git(&self.dir, &["cat-file", "--batch-all-objects", "--batch-check"]);
            assert!(!objects.contains(commit), "{objects}");
        }
    }

    /// Describes everything about the repository that later tasks can depend on.
    fn describe(&self) -> Vec<String> {
        let commands: [&[&str]; 4] = [
            &["for-each-ref"],
            &["log", "--format=%H %D"],
            &["status", "--short", "--branch"],
            &["cat-file", "--batch-all-objects", "--batch-check"],
        ];
        let files = ["HEAD", "FETCH_HEAD", "shallow", "config", "objects/info/alternates"];
        let read =
            |name: &str| format!("{:?}", fs::read_to_string(self.dir.join(".git").join(name)));
        let outputs = commands.map(|args| git(&self.dir, args));
        outputs.into_iter().chain(files.map(read)).chain([self.output.log()[0].clone()]).collect()
    }
}

fn list_files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { list_files(&path) } else { vec![path] }).collect()
}

fn add_variable(run: &mut Value) {
    run["spec"]["podTemplate"]["env"] = json!([{"name": "ANY", "value": "1"}]);
}

#[test]
fn a_second_clone_fetches_only_new_objects_even_after_a_force_push() {
    let project = Project::create(Tenon::docker());
    let first = project.commit("first");
    assert!(!project.clone_revision("main").assert_version("first").has_used_mirror());

    project.commit("second");
    let second = project.clone_revision("main");
    assert!(second.assert_version("second").has_used_mirror(), "{:#?}", second.output);
    assert_eq!(second.output.log()[1], "fetched 1 kB; the agent's mirror had the rest");
    assert!(list_files(&second.dir).iter().all(|file| file.metadata().unwrap().nlink() == 1));

    project.git(&["reset", "--quiet", "--hard", &first]);
    project.commit("rewritten");
    assert!(project.clone_revision("main").assert_version("rewritten").has_used_mirror());
    assert!(project.clone_revision(&first).assert_version("first").has_used_mirror());

    let files = project.mirror_files();
    assert!(!files.is_empty());
    for file in files {
        let content = String::from_utf8_lossy(&fs::read(&file).unwrap()).into_owned();
        assert!(!content.contains("s3cret") && !content.contains("127.0.0.1"), "{file:?}");
    }
}

#[test]
fn a_checkout_from_a_mirror_equals_one_without_a_mirror() {
    let project = Project::create(Tenon::host());
    project.commit("first");
    for depth in ["0", "1", "2"] {
        project.clone_with(&json!({"depth": depth}), PASSWORD, |_| {}).assert_version("first");
    }
    let second = project.commit("second");
    project.git(&["tag", "--annotate", "--message", "A release", "v2"]);
    project.commit("third");
    for (depth, revision, version) in [
        ("1", "", "third"),
        ("1", "v2", "second"),
        ("2", second.as_str(), "second"),
        ("0", "main", "third"),
    ] {
        let params = json!({"depth": depth, "revision": revision});
        let mirrored = project.clone_with(&params, PASSWORD, |_| {});
        let direct = project.clone_with(&params, PASSWORD, add_variable);
        assert!(mirrored.assert_version(version).has_used_mirror(), "{params}");
        assert!(!direct.assert_version(version).has_used_mirror(), "{params}");
        assert_eq!(mirrored.describe(), direct.describe(), "{params}");
    }
}

#[test]
fn the_server_decides_about_access_although_the_mirror_has_the_commit() {
    let project = Project::create(Tenon::host());
    project.commit("public");
    project.git(&["checkout", "--quiet", "-b", "topic"]);
    let leaked = project.commit("leaked");
    let depths = ["1", "0"].map(|depth| json!({"revision": leaked, "depth": depth}));
    for params in &depths {
        project.clone_with(params, PASSWORD, |_| {}).assert_version("leaked");
        project.clone_with(params, "wrong", |_| {}).assert_refused(&leaked, "denies access");
    }

    // The server still has the commit of the deleted branch, but does not send it.
    project.git(&["checkout", "--quiet", "main"]);
    project.git(&["branch", "--quiet", "-D", "topic"]);
    project.is_strict.store(true, Ordering::SeqCst);
    for params in &depths {
        project.clone_with(params, PASSWORD, |_| {}).assert_refused(&leaked, "unadvertised object");
    }

    // The refusals have not destroyed the mirror.
    project.is_strict.store(false, Ordering::SeqCst);
    assert!(project.clone_revision(&leaked).assert_version("leaked").has_used_mirror());

    project.git(&["reflog", "expire", "--expire=now", "--all"]);
    project.git(&["gc", "--quiet", "--prune=now"]);
    for params in &depths {
        project.clone_with(params, PASSWORD, |_| {}).assert_refused(&leaked, "not our ref");
    }
}

#[test]
fn a_damaged_mirror_is_replaced() {
    let project = Project::create(Tenon::host());
    project.commit("first");
    project.clone_revision("main").assert_version("first");
    let flip_a_bit: fn(&Path) = |file| {
        let mut content = fs::read(file).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 1;
        fs::write(file, content).unwrap();
    };
    let truncate: fn(&Path) = |file| fs::write(file, "x").unwrap();
    let remove: fn(&Path) = |file| fs::remove_file(file).unwrap();
    for (extension, damage) in
        [("pack", flip_a_bit), ("idx", truncate), ("json", truncate), ("idx", remove)]
    {
        let mut files = project.mirror_files();
        files.retain(|file| file.extension().unwrap() == extension);
        files.iter().for_each(|file| damage(file));
        project.commit(extension);
        assert!(!project.clone_revision("main").assert_version(extension).has_used_mirror());
        assert!(project.clone_revision("main").assert_version(extension).has_used_mirror());
    }
}

#[test]
fn simultaneous_clones_all_use_the_mirror() {
    let project = Project::create(Tenon::host());
    project.commit("first");
    project.clone_revision("main").assert_version("first");
    project.commit("second");
    let before = project.sent_bytes.load(Ordering::SeqCst);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| _ = project.clone_revision("main").assert_version("second"));
        }
    });
    project.clone_revision("main").assert_version("second");
    assert!(project.sent_bytes.load(Ordering::SeqCst) - before < LARGE_BYTES / 10);
}

#[test]
fn a_task_that_could_influence_the_step_does_not_get_the_mirror_of_others() {
    let project = Project::create(Tenon::host());
    project.commit("first");
    project.clone_revision("main").assert_version("first");
    type Change = fn(&mut Value);
    let changes: [(&str, Change); 7] = [
        ("a variable", add_variable),
        ("another namespace", |run| run["metadata"]["namespace"] = json!("other")),
        ("a host alias", |run| {
            let aliases = json!([{"ip": "127.0.0.1", "hostnames": ["git.example"]}]);
            run["spec"]["podTemplate"]["hostAliases"] = aliases;
        }),
        ("a mount", |run| {
            let task = &mut run["spec"]["taskSpec"];
            task["volumes"] = json!([{"name": "own", "emptyDir": {}}]);
            task["stepTemplate"] = json!({"volumeMounts": [{"name": "own", "mountPath": "/opt"}]});
        }),
        ("an output file", |run| {
            run["spec"]["taskSpec"]["steps"][0]["stdoutConfig"] = json!({"path": "/tmp/output"});
        }),
        ("a sidecar", |run| {
            let sidecar = json!({"name": "own", "image": "x", "script": "sleep 600"});
            run["spec"]["taskSpec"]["sidecars"] = json!([sidecar]);
        }),
        ("a step with an image", |run| {
            let steps = run["spec"]["taskSpec"]["steps"].as_array_mut().unwrap();
            steps.push(json!({"name": "own", "image": "x", "script": "true"}));
        }),
    ];
    for (what, change) in changes {
        let checkout = project.clone_with(&json!({}), PASSWORD, change);
        assert!(!checkout.assert_version("first").has_used_mirror(), "{what}");
    }
    assert!(project.clone_revision("main").assert_version("first").has_used_mirror());
}
