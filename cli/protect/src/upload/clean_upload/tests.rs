//! Tests of uploads with real repositories.

use std::fs;
use std::process::Command;

use tenon_blobs::{LocalStore, SnapshotId, restore};

use super::*;

struct Project {
    home: tempfile::TempDir,
    store: LocalStore,
}

impl Project {
    fn new(script: &str) -> Project {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("project")).unwrap();
        let store = LocalStore::open(&home.path().join("store"), 0).unwrap();
        let project = Project { home, store };
        project.run("project", script);
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().canonicalize().unwrap().join(name)
    }

    fn run(&self, directory: &str, script: &str) -> String {
        let mut shell = Command::new("sh");
        let git = "git() { command git -c user.name=t -c user.email=t@t \"$@\"; }";
        shell.args(["-ec", &format!("{git}; {script}")]).current_dir(self.path(directory));
        let output = shell.env("GIT_CONFIG_GLOBAL", "/dev/null").output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn select(&self, is_clean: bool) -> Result<CleanUpload, Failure> {
        let (source, state_dir) = (self.path("project"), self.path("state"));
        let (workspace, secrets) = ("w".to_owned(), SecretFiles::default());
        let request = UploadRequest { workspace, source, is_clean, secrets, state_dir };
        CleanUpload::create_blocking(&request, &|| false)
    }

    fn upload(&self, is_clean: bool) -> SaveResult {
        let upload = self.select(is_clean).map_err(|failure| failure.message).unwrap();
        upload.scan.settle();
        upload.save(&self.store, &Options::default()).unwrap()
    }

    /// Restores an upload, checks its repository, and returns the output of a script in it.
    fn inspect(&self, id: SnapshotId, script: &str) -> String {
        let options = Options { umask: Some(0o22), sync: false, ..Options::default() };
        restore(id, &self.path("copy"), &self.store, None, &options).unwrap();
        self.run("copy", &format!("git fsck --full >&2; {script}"))
    }
}

const COMMIT: &str = "git init -q; seq 30000 > a; echo b > b; git add .; git commit -qm one";
const BLOBS: &str =
    "git cat-file --batch-all-objects --batch | grep -a -o 'text-.*' | sort | xargs";

#[test]
fn an_unchanged_project_is_not_read_until_the_store_lacks_it() {
    for is_clean in [false, true] {
        let mut project = Project::new(COMMIT);
        let (first, again) = (project.upload(is_clean), project.upload(is_clean));
        assert_eq!((again.id, again.new_chunks), (first.id, 0));
        assert!(again.read_bytes < 1000, "only generated files are hashed");

        project.store = LocalStore::open(&project.path("other store"), 0).unwrap();
        let saved = project.upload(is_clean);
        assert_eq!(project.inspect(saved.id, "git status -s; git show HEAD:b"), "b\n");
    }
}

#[test]
fn the_packs_have_exactly_the_reachable_objects_after_each_change() {
    let project = Project::new(COMMIT);
    project.upload(false);
    for (change, expected, is_packed_again) in [
        ("echo text-1 > c; git add c", "text-1", false),
        ("echo text-2 > c; git add c; git commit -qm two", "text-2", false),
        ("echo text-3 > c; git stash -q", "text-2", false),
        ("echo text-4 > c; git commit -qa --amend -m two; git tag -am tag v1", "text-4", true),
        ("git tag -d v1; git reset -q --hard HEAD^", "", true),
    ] {
        project.run("project", change);
        let saved = project.upload(false);
        assert_eq!(project.inspect(saved.id, BLOBS).trim(), expected, "{change}");
        assert_eq!(saved.read_bytes > 20_000, is_packed_again, "{change}");
    }
}

#[test]
fn a_file_that_is_no_longer_selected_leaves_no_bytes_in_shared_chunks() {
    let project = Project::new("seq 100 > a; echo token > b; seq 200 > c");
    let has_token = |saved: SaveResult| {
        let chunks = tenon_blobs::sorted_chunks_of(saved.id, &project.store).unwrap();
        project.store.get(&chunks).unwrap().iter().any(|chunk| {
            String::from_utf8_lossy(chunk.unpack(&mut Vec::new()).unwrap()).contains("token")
        })
    };
    assert!(has_token(project.upload(false)));
    project.run("project", "echo /b > .gitignore");
    assert!(!has_token(project.upload(false)));
}

#[test]
fn a_file_is_searched_for_secrets_again_after_a_change_or_without_its_exception() {
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {k: v}}";
    let project = Project::new("echo {} > a.yaml");
    project.upload(false);
    project.run("project", &format!("echo '{secret}' > a.yaml"));
    assert!(project.select(false).is_err());
    project.run("project", "echo '!a.yaml' > .tenonignore");
    project.upload(false);
    project.run("project", "rm .tenonignore");
    assert!(project.select(false).is_err());
}

#[test]
fn a_file_in_an_unsupported_encoding_neither_hides_a_secret_nor_loses_its_patterns() {
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {k: v}} # é";
    for encoding in ["ISO-8859-1", "UTF-16LE", "UTF-32"] {
        let project =
            Project::new(&format!("echo '{secret}' | iconv -f UTF-8 -t {encoding} > a.yaml"));
        assert!(project.select(false).is_err(), "{encoding}");
    }
    let project = Project::new("echo private | iconv -f UTF-8 -t UTF-16LE > .tenonignore");
    assert!(project.select(false).is_err());
}

#[test]
fn every_kind_of_repository_is_uploaded_twice_without_its_stash() {
    let commit = "echo text-1 > a; git add a; git commit -qm one";
    let other = |options| {
        format!(
            "git init -q {options} ../other; (cd ../other; {commit}; git commit -qm two --allow-empty)"
        )
    };
    let (plain, tables) = (other(""), other("--ref-format=reftable"));
    let partial = "--filter=blob:none -u 'git -c uploadpack.allowFilter upload-pack'";
    for setup in [
        format!("git init -q --object-format=sha256; {commit}"),
        format!("git init -q --ref-format=reftable; {commit}"),
        format!("{plain}; git -C ../other worktree add -q --detach ../project"),
        format!("{tables}; git -C ../other worktree add -q ../project"),
        format!("{plain}; git clone -q --no-local --depth 1 ../other ."),
        format!("{plain}; git clone -q --no-local {partial} ../other ."),
    ] {
        let project = Project::new(&format!("{setup}; echo text-2 > a; git stash -q"));
        let (first, again) = (project.upload(false), project.upload(false));
        assert_eq!(first.id, again.id, "{setup}");
        project.run("project", "echo text-3 > b; git add b; git commit -qm three");
        let script = format!("git status -s; git stash list; {BLOBS}");
        assert_eq!(
            project.inspect(project.upload(false).id, &script),
            "text-1 text-3\n",
            "{setup}"
        );
    }
    let project = Project::new("git init -q; echo text-1 > a; git add a");
    assert_eq!(project.inspect(project.upload(true).id, BLOBS), "text-1\n");
}
