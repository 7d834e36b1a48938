//! The files of a cloned repository cannot affect the rest of the machine without the user's consent.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use tenon_tests::terminal::Terminal;
use tenon_tests::{CommandOutput, Tenon, finish};

const TASK: &str = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: show}\nspec:\n  \
    workspaces: [{name: source, optional: true}]\n  \
    steps: [{name: s, image: busybox, script: 'cat $(workspaces.source.path)/marker'}]\n";

/// A project in the directory `clone`, next to the directory `outside` with the file `marker`.
pub struct Checkout(pub Tenon);

impl Checkout {
    pub fn new(files: &[(&str, &str)]) -> Checkout {
        let tenon = Tenon::host();
        tenon.file("outside/marker", "private\n");
        tenon.file("clone/src/marker", "public\n");
        for (name, text) in files {
            tenon.file(&format!("clone/{name}"), text);
        }
        Checkout(tenon)
    }

    /// Creates or replaces a link in the project.
    pub fn link(&self, name: &str, target: &str) {
        let path = self.0.dir().join("clone").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let _ = fs::remove_file(&path);
        symlink(target, path).unwrap();
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = self.0.command(args);
        command.current_dir(self.0.dir().join("clone"));
        command
    }

    pub fn tenon(&self, args: &[&str]) -> CommandOutput {
        finish(self.command(args).spawn().unwrap())
    }

    #[track_caller]
    pub fn assert_needs_trust(&self) {
        let error = self.tenon(&["run"]).expect(2).stderr;
        assert!(error.contains("[config/untrusted]") && error.contains("`tenon trust`"), "{error}");
    }

    #[track_caller]
    fn assert_outside_unchanged(&self) {
        let outside = self.0.dir().join("outside");
        assert_eq!(fs::read_to_string(outside.join("marker")).unwrap(), "private\n");
        assert_eq!(fs::read_dir(outside).unwrap().count(), 1);
    }
}

#[test]
fn keys_that_can_affect_the_machine_need_trust() {
    let checkout = Checkout::new(&[("pipeline.yaml", TASK)]);
    checkout.link("data", "../outside");
    checkout.link("claim:cache", "../outside");
    for config in [
        "server = 'http://127.0.0.1:1'",
        "proxy = 'http://127.0.0.1:1'",
        "run.allow-privileged = true",
        "run.allow-user-namespaces = true",
        "run.allow-host-port = 5000",
        "run.allow-image = []",
        "run.resolver = {own = 'touch ../outside/ran'}",
        "run.resolver-setting = {'cluster.context' = 'production'}",
        "run.secret = 'stolen=HOME'",
        "run.protect = 'no'",
        "run.file = '../outside'",
        "run.file = '-'",
        "run.feature-flag = '../outside/marker'",
        "run.workspace = {source = 'src/../../outside'}",
        "run.workspace = {source = '~'}",
        "run.workspace = {source = 'data:copy'}",
        "run.workspace = ['other=.', 'source=data']",
    ] {
        checkout.0.file("clone/tenon.toml", config);
        checkout.assert_needs_trust();
        // Commands that do not use the key still work.
        checkout.tenon(&["list"]).expect(0);
    }
    checkout.0.file("clone/tenon.toml", "run.workspace = {source = 'claim:cache'}");
    assert!(checkout.tenon(&["run"]).expect(2).stderr.contains("also the name of a directory"));
    checkout.tenon(&["run", "-w", "source=claim:cache"]).expect(2);

    checkout.0.file("clone/tenon.toml", "run.offline = false");
    let run = finish(checkout.command(&["run"]).env_remove("TENON_OFFLINE").spawn().unwrap());
    assert!(run.expect(2).stderr.contains("run.offline"));

    checkout.0.file("clone/tenon.toml", "run.backend = 'host'\nrun.workspace = {source = 'src'}");
    let run = finish(checkout.command(&["run"]).env_remove("TENON_BACKEND").spawn().unwrap());
    assert!(run.expect(2).stderr.contains("run.backend"));
    // The variable of the test overrides the key.
    assert!(checkout.tenon(&["run"]).expect(0).stdout.contains("public"));
    checkout.assert_outside_unchanged();
}

#[test]
fn trust_ends_when_the_file_its_place_or_a_link_changes() {
    let config = "run.workspace = {source = 'data'}\n";
    let checkout = Checkout::new(&[("pipeline.yaml", TASK), ("tenon.toml", config)]);
    checkout.link("data", "../outside");
    assert!(checkout.tenon(&["trust"]).expect(0).stderr.contains("run.workspace = source=data"));
    assert!(checkout.tenon(&["run"]).expect(0).stdout.contains("private"));
    let in_subdirectory =
        checkout.command(&["run"]).current_dir(checkout.0.dir().join("clone/src")).spawn();
    finish(in_subdirectory.unwrap()).expect(0);

    checkout.link("data", "..");
    checkout.assert_needs_trust();
    checkout.link("data", "../outside");
    checkout.0.file("clone/tenon.toml", &format!("{config}run.quiet = true\n"));
    checkout.assert_needs_trust();

    checkout.0.file("copy/tenon.toml", config);
    symlink("../outside", checkout.0.dir().join("copy/data")).unwrap();
    let in_copy = checkout.command(&["run"]).current_dir(checkout.0.dir().join("copy")).spawn();
    assert!(finish(in_copy.unwrap()).expect(2).stderr.contains("[config/untrusted]"));

    checkout.0.file("clone/tenon.toml", config);
    checkout.tenon(&["trust", "--revoke"]).expect(0);
    checkout.assert_needs_trust();

    // A file that the user selects needs no trust, so nothing records the targets of its links.
    let error = checkout.tenon(&["run", "--config", "tenon.toml"]).expect(2).stderr;
    assert!(error.contains("[project/outside]"), "{error}");
    checkout.0.file("clone/tenon.toml", "run.workspace = {source = '../outside'}");
    checkout.tenon(&["run", "--config", "tenon.toml"]).expect(0);
}

#[test]
fn on_a_terminal_the_user_is_asked_once() {
    let config = "run.workspace = {source = '../outside'}\n";
    let checkout = Checkout::new(&[("pipeline.yaml", TASK), ("tenon.toml", config)]);
    for (answer, code) in [("\n", 2), ("y\n", 0)] {
        let mut terminal = Terminal::start(checkout.command(&["run"]));
        let screen = terminal.until("[y/N]");
        assert!(screen.contains("source=../outside"), "{screen}");
        assert!(screen.contains("Allow this file to set run.workspace until"), "{screen}");
        terminal.type_in(answer);
        terminal.finish().expect(code);
    }
    checkout.tenon(&["run"]).expect(0);
}

#[test]
fn a_link_with_the_name_of_a_volume_type_grants_no_directory() {
    let checkout = Checkout::new(&[("tenon.toml", "run.workspace = {source = 'emptyDir'}")]);
    let outside = checkout.0.dir().join("outside").display().to_string();
    let volume = format!("  volumes: [{{name: v, hostPath: {{path: {outside}}}}}]\n");
    checkout.0.file("clone/pipeline.yaml", &format!("{TASK}{volume}"));
    checkout.link("emptyDir", &outside);
    let run = checkout.tenon(&["run"]).expect(5);
    assert!(run.stdout.contains("--allow-host-path"), "{}", run.stdout);
}

/// Returns a TaskRun that executes a script in the workspace `source`. `fields` are added to its spec.
fn run_in_source(script: &str, labels: &str, fields: &str) -> String {
    format!(
        "{{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {{name: r, labels: {{{labels}}}}}, spec: {{
          taskSpec: {{workspaces: [{{name: source, optional: true}}], steps: [{{name: s, image: busybox,
            workingDir: $(workspaces.source.path), script: '{script}'}}]}}, {fields}}}}}"
    )
}

#[test]
fn steps_only_change_the_directory_of_a_trusted_config_file() {
    let run = run_in_source("touch written", "", "");
    let config = "run.workspace = {source = '.'}";
    let checkout = Checkout::new(&[("pipeline.yaml", &run), ("tenon.toml", config)]);
    let written = checkout.0.dir().join("clone/written");

    assert!(checkout.tenon(&["run"]).expect(0).stderr.contains("`tenon trust`"));
    checkout.tenon(&["runs", "rerun", "latest"]).expect(0);
    assert!(!written.exists());

    checkout.tenon(&["trust"]).expect(0);
    checkout.tenon(&["run"]).expect(0);
    assert!(written.exists());
}

#[test]
fn the_config_file_of_init_binds_the_directory_without_trust() {
    let checkout = Checkout::new(&[]);
    checkout.tenon(&["init"]).expect(0);
    checkout.0.file("clone/run.yaml", &run_in_source("touch written", "", ""));
    checkout.tenon(&["run", "-f", "run.yaml"]).expect(0);
    assert!(checkout.0.dir().join("clone/written").exists());
}

#[test]
fn only_a_file_of_a_trusted_project_can_select_kubernetes() {
    let run = run_in_source("true", "tenon.dev/backend: cluster", "");
    let checkout = Checkout::new(&[("pipeline.yaml", &run), ("nested/.tekton/run.yaml", &run)]);
    checkout.0.file("outside/run.yaml", &run);
    let is_refused = |file: &str| {
        // Without a path, a run that is allowed fails because it finds no kubectl.
        let mut command = checkout.command(&["run", "--backend", "auto", "-f", file]);
        finish(command.env("PATH", "").spawn().unwrap()).stderr.contains("[project/untrusted]")
    };

    assert!(is_refused("pipeline.yaml"));
    checkout.tenon(&["trust"]).expect(0);
    assert!(!is_refused("pipeline.yaml"));
    assert!(is_refused("../outside/run.yaml") && is_refused("nested/.tekton/run.yaml"));
}

#[test]
fn a_local_claim_belongs_to_its_project() {
    let claim = "[{name: source, persistentVolumeClaim: {claimName: data}}]";
    let read = run_in_source("cat state", "", &format!("workspaces: {claim}"));
    let checkout = Checkout::new(&[("pipeline.yaml", &read)]);
    let write = run_in_source("echo private > state", "", "");
    checkout.0.run(&write, &["-w", "source=claim:data"]).expect(0);
    let assert_refused = |args: &[&str]| {
        let error = checkout.tenon(args).expect(2).stderr;
        assert!(error.contains("[claim/other-project]") && error.contains("--share"), "{error}");
    };

    assert_refused(&["run"]);
    assert_refused(&["claims", "create", "data"]);
    let volume = run_in_source("true", "", &format!("podTemplate: {{volumes: {claim}}}"));
    checkout.0.file("clone/volume.yaml", &volume);
    assert_refused(&["run", "-f", "volume.yaml"]);
    checkout.0.file("clone/tenon.toml", "run.workspace = {source = 'claim:data'}");
    assert_refused(&["run"]);

    for command in [&["run", "-w", "source=claim:data"][..], &["runs", "rerun", "latest"]] {
        assert!(checkout.tenon(command).expect(0).stdout.contains("private"));
    }
    checkout.tenon(&["claims", "create", "data", "--share"]).expect(0);
    assert!(checkout.tenon(&["run"]).expect(0).stdout.contains("private"));
    checkout.0.run(&read, &[]).expect(0);
}

#[test]
fn a_claim_of_an_earlier_release_keeps_its_files_when_a_project_takes_it() {
    let claim = "workspaces: [{name: source, persistentVolumeClaim: {claimName: data}}]";
    let checkout = Checkout::new(&[("pipeline.yaml", &run_in_source("cat state", "", claim))]);
    checkout.0.file("state/claims/default/data/state", "kept");
    assert!(checkout.tenon(&["run"]).expect(2).stderr.contains("tenon claims create data"));
    checkout.tenon(&["claims", "create", "data"]).expect(0);
    assert!(checkout.tenon(&["run"]).expect(0).stdout.contains("kept"));
}

#[test]
fn init_writes_through_no_link() {
    for (link, target) in [
        (".tekton", "../outside"),
        (".tekton/.schema", "../../outside/marker"),
        (".tekton/pipeline.yaml", "../../outside/marker"),
        ("tenon.toml", "../outside/new"),
    ] {
        let checkout = Checkout::new(&[]);
        checkout.link(link, target);
        let error = checkout.tenon(&["init", "--force"]).expect(3).stderr;
        assert!(error.contains("[project/link]"), "{link}: {error}");
        checkout.assert_outside_unchanged();
        assert!(!checkout.0.dir().join("clone/tenon.toml").exists());
    }
}

#[test]
fn files_outside_the_project_are_only_read_if_the_user_names_them() {
    let checkout = Checkout::new(&[("shared/task.yaml", TASK)]);
    checkout.0.file("outside/task.yaml", &TASK.replace("name: show", "name: private"));
    checkout.link("pipeline.yaml", "../outside/task.yaml");
    assert!(checkout.tenon(&["list"]).expect(2).stderr.contains("[project/outside]"));
    assert!(checkout.tenon(&["list", "-f", "pipeline.yaml"]).expect(0).stdout.contains("private"));

    checkout.link(".tekton/inside.yaml", "../shared/task.yaml");
    checkout.link(".tekton/file.yaml", "../../outside/task.yaml");
    checkout.link(".tekton/directory", "../../outside");
    let list = checkout.tenon(&["list"]).expect(0);
    assert!(list.stdout.contains("show") && !list.stdout.contains("private"), "{}", list.stdout);

    checkout.0.file("outside/ci.yml", "private-job: {script: [make]}\n");
    checkout.link(".gitlab-ci.yml", "../outside/ci.yml");
    assert!(!checkout.tenon(&["init", "--dry-run"]).stdout.contains("private-job"));

    checkout.link("tenon.toml", "../outside/marker");
    let error = checkout.tenon(&["list"]).expect(2).stderr;
    assert!(error.contains("[project/outside]") && !error.contains("private"), "{error}");
}

#[test]
fn downloads_do_not_follow_a_link_out_of_the_project() {
    let task = TASK.replace("{name: show}", "{name: show, annotations: {tenon.dev/artifacts: '[{name: report, path: /workspace/source/marker}]'}}");
    let checkout = Checkout::new(&[(".tekton/task.yaml", &task)]);
    checkout.tenon(&["run", "-w", "source=src"]).expect(0);
    checkout.link("out", "../outside");
    checkout.link("report", "../outside/new");
    for command in [
        &["runs", "restore", "latest", "--to", "../clone/out/new"][..],
        &["runs", "files", "latest", "--to", "out/new"],
        &["runs", "restore", "latest", "--to", "out/new"],
        &["artifacts", "download", "latest", "--to", "out"],
        &["artifacts", "download", "latest"],
    ] {
        let error = checkout.tenon(command).expect(2).stderr;
        assert!(error.contains("[project/"), "{command:?}: {error}");
    }
    fs::create_dir(checkout.0.dir().join("clone/.git")).unwrap();
    let mut from_below = checkout.command(&["runs", "files", "latest", "--to", "../out/new"]);
    let refused =
        finish(from_below.current_dir(checkout.0.dir().join("clone/src")).spawn().unwrap());
    assert!(refused.expect(2).stderr.contains("[project/outside]"));
    checkout.assert_outside_unchanged();
}

#[test]
fn manual_pages_replace_links_instead_of_following_them() {
    let checkout = Checkout::new(&[]);
    checkout.link("man/tenon.1", "../../outside/marker");
    checkout.tenon(&["man", "--dir", "man"]).expect(0);
    checkout.assert_outside_unchanged();
}

#[test]
fn a_directory_of_the_project_cannot_pose_as_an_interrupted_download() {
    let task = TASK.replace("{name: show}", "{name: show, annotations: {tenon.dev/artifacts: '[{name: docs, path: /workspace/source/marker}]'}}");
    let marker = ("docs/.tenon-restore-unfinished", "");
    let checkout = Checkout::new(&[(".tekton/task.yaml", &task), marker, ("docs/draft", "mine")]);
    checkout.tenon(&["run", "-w", "source=src"]).expect(0);
    for command in [
        &["artifacts", "download", "latest"][..],
        &["runs", "files", "latest", "--to", "docs"],
        &["runs", "restore", "latest", "--to", "docs"],
    ] {
        let error = checkout.tenon(command).expect(2).stderr;
        assert!(error.contains("not empty"), "{command:?}: {error}");
    }
    assert_eq!(fs::read_to_string(checkout.0.dir().join("clone/docs/draft")).unwrap(), "mine");
}

#[test]
fn git_starts_no_program_that_the_project_configures() {
    let run = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: r\n  annotations:\n    \
        pipelinesascode.tekton.dev/on-event: push\n    pipelinesascode.tekton.dev/on-target-branch: '*'\n\
        spec:\n  pipelineSpec: {tasks: [{name: t, taskSpec: \
        {steps: [{name: s, image: busybox, script: 'echo {{ revision }} {{ repo_url }}'}]}}]}\n";
    let files = [(".tekton/run.yaml", run), (".gitattributes", "* filter=own\n"), ("HEAD", "")];
    let checkout = Checkout::new(&files);
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=t", "-c", "user.email=t@example.test"]).args(arguments);
        assert!(git.current_dir(checkout.0.dir().join("clone")).output().unwrap().status.success());
    };
    git(&["init"]);
    git(&["add", "."]);
    git(&["commit", "-m", "first"]);
    git(&["remote", "add", "origin", "https://example.test/a/b"]);
    git(&["update-ref", "refs/remotes/origin/main", "HEAD"]);
    checkout.0.file("clone/src/marker", "edited\n");
    // Like Git LFS, this filter of the user starts a program from the repository's configuration.
    let filter = "[filter \"own\"]\nclean = eval $(git config own.program)\n";
    let personal = checkout.0.file("gitconfig", filter);
    for key in ["own.program", "core.fsmonitor", "filter.own.clean"] {
        git(&["config", key, "touch ../outside/ran; false"]);
        let mut run = checkout.command(&["run"]);
        finish(run.env("GIT_CONFIG_GLOBAL", &personal).spawn().unwrap()).expect(0);
        checkout.assert_outside_unchanged();
    }

    // Git fetches a missing commit, and asks a program for the password of a certificate.
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let bundle = format!("https://{}/bundle", server.local_addr().unwrap());
    for (key, value) in [
        ("remote.origin.promisor", "true"),
        ("fetch.bundleURI", &bundle),
        ("http.sslCert", "missing"),
        ("http.sslCertPasswordProtected", "true"),
        ("credential.helper", "!touch ../outside/ran; echo password=x; :"),
    ] {
        git(&["config", key, value]);
    }
    checkout.0.file("clone/.git/HEAD", &"1".repeat(40));
    checkout.tenon(&["validate"]);
    checkout.assert_outside_unchanged();

    // On a branch without commits, Git can mistake the revision HEAD for the file with this name.
    checkout.0.file("clone/.git/HEAD", "ref: refs/heads/unborn\n");
    // Git reads a tracked file if its time is later than that of the index.
    let index = fs::File::open(checkout.0.dir().join("clone/.git/index")).unwrap();
    index.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(1)).unwrap();
    checkout.tenon(&["validate"]);
    checkout.assert_outside_unchanged();
}

/// Returns a TaskRun that binds the workspace `name` and executes `script`.
fn task_run(name: &str, binding: &str, script: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{name: show}}\nspec:\n  workspaces: [{binding}]\n  \
         taskSpec: {{workspaces: [{{name: '{name}', mountPath: /w}}], steps: [{{name: s, image: busybox, script: '{script}'}}]}}\n"
    )
}

#[test]
fn a_pipeline_file_cannot_select_a_directory_of_the_machine() {
    let checkout = Checkout::new(&[]);
    let outside = checkout.0.dir().join("outside");
    let attributes = format!("{{path: '{}', copy: 'true'}}", outside.display());
    let binding = format!(
        "{{name: w, csi: {{driver: directory.tenon.dev, volumeAttributes: {attributes}}}}}"
    );
    checkout.0.file("clone/run.yaml", &task_run("w", &binding, "cat /w/marker"));
    let error = checkout.tenon(&["run", "-f", "run.yaml"]).expect(2).stderr;
    assert!(error.contains("a file cannot select a local directory"), "{error}");
}

#[test]
fn the_changes_of_a_nested_run_to_a_bound_directory_can_be_restored() {
    let checkout = Checkout::new(&[]);
    let source = checkout.0.dir().join("clone/src");
    let csi = format!(
        "{{driver: directory.tenon.dev, volumeAttributes: {{path: '{}'}}}}",
        source.display()
    );
    let run = format!(
        "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {{name: parent}}
spec:
  pipelineSpec:
    workspaces: [{{name: w}}]
    tasks:
    - name: child
      taskSpec:
        apiVersion: tenon.dev/v1
        kind: Run
        spec:
          workspaces: [{{name: w, csi: {csi}}}]
          pipelineSpec:
            workspaces: [{{name: w}}]
            tasks:
            - name: write
              workspaces: [{{name: w}}]
              taskSpec:
                workspaces: [{{name: w}}]
                steps: [{{image: busybox, script: 'echo changed >$(workspaces.w.path)/marker'}}]
"
    );
    checkout.0.file("clone/run.yaml", &run);
    checkout.tenon(&["run", "-f", "run.yaml", "-w", "w=src"]).expect(0);
    assert_eq!(fs::read_to_string(source.join("marker")).unwrap(), "changed\n");

    let runs = checkout.tenon(&["runs", "list", "-o", "json"]).expect(0).stdout;
    let runs: Vec<serde_json::Value> = serde_json::from_str(&runs).unwrap();
    let parent = runs.last().unwrap()["id"].as_str().unwrap();
    checkout.tenon(&["runs", "restore", parent]).expect(0);
    assert_eq!(fs::read_to_string(source.join("marker")).unwrap(), "public\n");
}

#[test]
fn the_name_of_a_workspace_cannot_direct_its_copy_to_another_directory() {
    let checkout = Checkout::new(&[]);
    let name = checkout.0.dir().join("outside").display().to_string();
    checkout.0.file("clone/run.yaml", &task_run(&name, "", "true"));
    checkout.tenon(&["run", "-f", "run.yaml", "-w", &format!("{name}=src:copy")]).expect(2);
    checkout.assert_outside_unchanged();
}

#[test]
fn a_link_with_the_name_of_a_copied_workspace_allows_no_mount() {
    let checkout = Checkout::new(&[]);
    checkout.link(".:copy", "../outside/marker");
    let marker = checkout.0.dir().join("outside/marker");
    let volume =
        format!("volumes: [{{name: v, hostPath: {{path: {}}}}}], steps:", marker.display());
    checkout.0.file("clone/run.yaml", &task_run("w", "", "true").replace("steps:", &volume));
    let refused = checkout.tenon(&["run", "-f", "run.yaml", "-w", "w=.:copy"]);
    assert!((refused.stdout + &refused.stderr).contains("--allow-host-path"));
}

#[test]
fn a_rerun_does_not_follow_a_link_that_has_replaced_a_bound_directory() {
    let checkout = Checkout::new(&[("run.yaml", &task_run("w", "", "cat /w/marker; false"))]);
    checkout.tenon(&["run", "-f", "run.yaml", "-w", "w=src:copy"]).expect(5);
    fs::remove_dir_all(checkout.0.dir().join("clone/src")).unwrap();
    checkout.link("src", "../outside");
    let error = checkout.tenon(&["runs", "rerun", "latest"]).expect(2).stderr;
    assert!(error.contains("[workspace/link]"), "{error}");
}

#[test]
fn a_rerun_may_not_mount_a_directory_that_it_has_replaced() {
    let checkout = Checkout::new(&[("new/marker", "")]);
    let source = checkout.0.dir().join("clone/src");
    let volume =
        format!("volumes: [{{name: v, hostPath: {{path: {}}}}}], steps:", source.display());
    checkout.0.file("clone/run.yaml", &task_run("w", "", "true").replace("steps:", &volume));
    for replacement in ["w=new", "w=src:copy"] {
        checkout.tenon(&["run", "-f", "run.yaml", "-w", "w=src"]).expect(0);
        checkout.tenon(&["runs", "rerun", "latest"]).expect(0);
        let refused = checkout.tenon(&["runs", "rerun", "latest", "-w", replacement]);
        assert!(refused.stdout.contains("--allow-host-path"), "{refused:?}");
    }
    let allow = format!("--allow-host-path={}", source.display());
    checkout.tenon(&["run", "-f", "run.yaml", "-w", "w=src", &allow]).expect(0);
    checkout.tenon(&["runs", "rerun", "latest", "-w", "w=new"]).expect(0);
}

#[test]
fn a_restore_does_not_create_a_bound_directory_behind_a_link() {
    let run = task_run("w", "", "rm /w/file");
    let checkout = Checkout::new(&[("run.yaml", &run), ("parent/bound/file", "")]);
    checkout.tenon(&["run", "-f", "run.yaml", "-w", "w=parent/bound"]).expect(0);
    fs::remove_dir_all(checkout.0.dir().join("clone/parent")).unwrap();
    checkout.link("parent", "../outside");
    let error = checkout.tenon(&["runs", "restore", "latest"]).expect(2).stderr;
    assert!(error.contains("[workspace/link]"), "{error}");
    checkout.assert_outside_unchanged();
}

#[test]
fn a_shell_opens_the_copy_of_a_workspace_if_the_state_directory_is_behind_a_link() {
    let checkout = Checkout::new(&[("run.yaml", &task_run("w", "", "false"))]);
    let link = checkout.0.dir().join("link");
    fs::create_dir(checkout.0.dir().join("real")).unwrap();
    symlink("real", &link).unwrap();
    let tenon = |args: &[&str]| {
        finish(checkout.command(args).env("TENON_STATE_DIR", link.join("state")).spawn().unwrap())
    };
    tenon(&["run", "-f", "run.yaml", "-w", "w=src:copy"]).expect(5);
    let shell = tenon(&["shell", "latest", "--", "cat", "/w/marker"]).expect(0);
    assert!(shell.stdout.contains("public"), "{shell:?}");
}

#[test]
fn a_shell_does_not_follow_a_link_that_has_replaced_a_bound_directory() {
    let checkout = Checkout::new(&[("run.yaml", &task_run("w", "", "false"))]);
    checkout.tenon(&["run", "-f", "run.yaml", "-w", "w=src"]).expect(5);
    fs::remove_dir_all(checkout.0.dir().join("clone/src")).unwrap();
    checkout.link("src", "../outside");
    let error = checkout.tenon(&["shell", "latest", "--", "cat", "/w/marker"]).expect(2).stderr;
    assert!(error.contains("[workspace/link]"), "{error}");
}

#[test]
fn the_end_of_a_run_does_not_examine_a_link_that_has_replaced_a_bound_directory() {
    let script = "touch /w/started; until test -e /w/go; do sleep 0.05; done";
    let checkout = Checkout::new(&[("run.yaml", &task_run("w", "", script))]);
    let run = checkout.command(&["run", "-f", "run.yaml", "-w", "w=src"]).spawn().unwrap();
    let clone = checkout.0.dir().join("clone");
    tenon_tests::wait_until("the step", || clone.join("src/started").exists());
    fs::rename(clone.join("src"), clone.join("old")).unwrap();
    checkout.link("src", "../outside");
    checkout.0.file("clone/old/go", "");
    let notes = finish(run).stderr;
    assert!(notes.contains("is now a link"), "{notes}");
}

#[test]
fn an_undo_does_not_follow_a_link_that_has_replaced_a_bound_directory() {
    let checkout = Checkout::new(&[("run.yaml", &task_run("w", "", "echo changed > /w/marker"))]);
    checkout.tenon(&["run", "-f", "run.yaml", "-w", "w=src"]).expect(0);
    checkout.tenon(&["runs", "restore", "latest"]).expect(0);
    fs::remove_dir_all(checkout.0.dir().join("clone/src")).unwrap();
    checkout.link("src", "../outside");
    let error = checkout.tenon(&["runs", "restore", "latest", "--undo"]).expect(2).stderr;
    assert!(error.contains("[workspace/link]"), "{error}");
    checkout.assert_outside_unchanged();
}

#[test]
fn a_wait_task_reads_no_file_outside_of_its_workspace() {
    let run = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: wait}\nspec:\n  pipelineSpec:\n    \
        workspaces: [{name: w}]\n    tasks:\n    - name: read\n      taskRef: {apiVersion: tenon.dev/v1, kind: Wait}\n      \
        params: [{name: file, value: marker}, {name: contains, value: private}]\n      \
        workspaces: [{name: w, subPath: link}]\n";
    let checkout = Checkout::new(&[("run.yaml", run)]);
    checkout.link("link", "../outside");
    let output = checkout.tenon(&["run", "-f", "run.yaml", "-w", "w=."]).expect(5);
    assert!((output.stdout + &output.stderr).contains("outside of the workspace"));
}

#[test]
fn named_pipes_in_a_project_do_not_block_a_run() {
    let checkout = Checkout::new(&[("run.yaml", &task_run("w", "", "true"))]);
    for name in ["src/.git", "src/CACHEDIR.TAG"] {
        let pipe = checkout.0.dir().join("clone").join(name);
        assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());
    }
    checkout.tenon(&["run", "-f", "run.yaml", "-w", "w=."]).expect(0);
}

#[test]
fn a_param_cannot_turn_a_workspace_into_a_local_directory() {
    let run = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: test}\nspec:\n  \
        params: [{name: driver, value: directory.tenon.dev}]\n  \
        workspaces: [{name: w, csi: {driver: $(params.driver), volumeAttributes: {path: /none}}}]\n  \
        taskSpec: {workspaces: [{name: w}], steps: [{name: s, image: busybox, script: ls}]}\n";
    let output = Checkout::new(&[("pipeline.yaml", run)]).tenon(&["run"]);
    assert!(output.stderr.contains("a file cannot select a local directory"), "{output:?}");
}

#[test]
fn a_secret_cannot_turn_the_workspace_of_a_wait_task_into_a_local_directory() {
    // The name of the driver is the placeholder for the first secret value.
    let run = r#"
apiVersion: v1
kind: Secret
metadata: {name: s}
stringData: {k: directory.tenon.dev}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: wait}
spec:
  workspaces:
  - {name: w, csi: {driver: "\uF7E00\uF7E1", volumeAttributes: {path: OUTSIDE}}}
  - {name: s, secret: {secretName: s}}
  pipelineSpec:
    workspaces: [{name: w}, {name: s}]
    tasks:
    - name: read
      workspaces: [{name: w}]
      taskSpec: {apiVersion: tenon.dev/v1, kind: Wait, spec: {file: marker, contains: private}}
"#;
    let checkout = Checkout::new(&[]);
    let outside = checkout.0.dir().join("outside");
    checkout.0.file("clone/pipeline.yaml", &run.replace("OUTSIDE", outside.to_str().unwrap()));
    let output = checkout.tenon(&["run"]).expect(5);
    assert!((output.stdout + &output.stderr).contains("NoFilesHere"));
}

#[test]
fn the_namespace_of_a_project_cannot_replace_the_lock_of_the_claims() {
    let config = "[run]\nnamespace = 'lock'\nworkspace = {w = 'claim:files'}\n";
    let run = task_run("w", "", "true");
    Checkout::new(&[("pipeline.yaml", &run), ("tenon.toml", config)]).tenon(&["run"]).expect(0);
}

#[test]
fn no_directory_is_created_in_a_read_only_local_directory() {
    for (sub_path, working_dir) in [("new", "''"), ("''", "/workspace/w/new")] {
        let pipeline = format!(
            "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  workspaces: [{{name: w}}]\n  \
             tasks:\n  - name: t\n    workspaces: [{{name: w, subPath: {sub_path}}}]\n    taskSpec:\n      \
             workspaces: [{{name: w, readOnly: true}}]\n      \
             steps: [{{image: busybox, script: ls, workingDir: {working_dir}}}]\n"
        );
        let checkout = Checkout::new(&[("pipeline.yaml", &pipeline)]);
        let output = checkout.tenon(&["run", "-w", "w=../outside"]);
        assert!(output.stdout.contains("missing in a read-only workspace"), "{output:?}");
        checkout.assert_outside_unchanged();
    }
}

#[test]
fn a_run_task_in_an_embedded_pipeline_starts_and_has_a_backup() {
    let pipeline = "
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: p}
spec:
  workspaces: [{name: w}]
  tasks:
  - name: read
    workspaces: [{name: w}]
    taskSpec: {workspaces: [{name: w, readOnly: true}], steps: [{image: busybox, script: ls}]}
  - name: embedded
    pipelineSpec:
      tasks:
      - name: nested
        taskSpec:
          apiVersion: tenon.dev/v1
          kind: Run
          spec:
            workspaces: [{name: x, csi: {driver: directory.tenon.dev, volumeAttributes: {path: SOURCE}}}]
            pipelineSpec:
              workspaces: [{name: x}]
              tasks:
              - name: write
                workspaces: [{name: x}]
                taskSpec: {workspaces: [{name: x}], steps: [{image: busybox, script: rm /workspace/x/marker}]}
";
    let checkout = Checkout::new(&[]);
    let source = checkout.0.dir().join("clone/src");
    checkout.0.file("clone/pipeline.yaml", &pipeline.replace("SOURCE", source.to_str().unwrap()));
    checkout.tenon(&["run", "-w", "w=src", "--feature-flag", "enable-api-fields=alpha"]).expect(0);
    assert!(!source.join("marker").exists());
    checkout.tenon(&["runs", "restore"]).expect(0);
    assert!(source.join("marker").exists());
}

#[test]
fn a_cache_gets_no_new_parent_directories_in_a_read_only_local_directory() {
    let tenon = Tenon::docker();
    let source = tenon.file("source/marker", "public\n").parent().unwrap().to_owned();
    for (path, is_refused) in [("target", false), ("new/target", true)] {
        let metadata = format!(
            "{{name: show, annotations: {{tenon.dev/cache-paths: /workspace/source/{path}}}}}"
        );
        let task = TASK.replace("{name: show}", &metadata).replace("optional", "readOnly");
        let output = tenon.run(&task, &["-w", "source=source"]).expect(0);
        let output = output.stdout + &output.stderr;
        assert_eq!(output.contains("missing in a read-only workspace"), is_refused, "{output}");
        assert_eq!(fs::read_dir(&source).unwrap().count(), 1);
    }
}
