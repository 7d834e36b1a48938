//! Tests clean copies of real Git repositories.

use std::fs;
use std::process::Command;

use super::*;
use crate::write_selection;

const PROJECT: &str = "mkdir -p app/dist app/empty; printf 'dist\\n*.log\\n' > .gitignore
    echo '*.tmp' > app/.gitignore; touch app/main app/kept.tmp app/dist/old gone; chmod 700 app/main
    ln -s missing link; touch -h -t 200001010000 link
    git add .; git add -f app/kept.tmp; git commit -m first; git tag v1";
const LIST: &str =
    "find . -mindepth 1 -name .git -prune -o -print | cut -c3- | LC_ALL=C sort | xargs";

struct Home {
    path: PathBuf,
    _directory: tempfile::TempDir,
}

impl Home {
    /// Creates the repository `main`, with an option of `git init`.
    fn new(option: &str) -> Home {
        let directory = tempfile::tempdir().unwrap();
        let home = Home { path: directory.path().canonicalize().unwrap(), _directory: directory };
        let config =
            "[user]\nname = t\nemail = t@example.test\n[protocol \"file\"]\nallow = always";
        fs::write(home.path.join(".gitconfig"), config).unwrap();
        // Git supports reftable since version 2.45.
        home.run(".", &format!("git init {option} main || git init main; cd main; {PROJECT}"));
        home
    }

    #[track_caller]
    fn run(&self, directory: &str, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).env("HOME", &self.path).current_dir(self.path.join(directory));
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    fn select(&self, from: &str, scope: &Scope) -> io::Result<CleanFiles> {
        let source = self.path.join(from);
        CleanFiles::select(&source, scope, CopyLimits::default(), &[], &|| false)
    }

    fn write(&self, selection: &Selection, to: &str) {
        assert!(selection.entries.is_sorted_by(|one, next| one.path < next.path));
        fs::create_dir(self.path.join(to)).unwrap();
        write_selection(selection, &self.path.join(to)).unwrap();
    }

    fn copy(&self, from: &str, to: &str, scope: &Scope) -> io::Result<CleanFiles> {
        self.select(from, scope).inspect(|files| self.write(&files.selection, to))
    }

    /// Copies a directory as an agent copies a claim.
    fn copy_claim(&self, from: &str, to: &str) -> io::Result<CleanFiles> {
        self.copy(from, to, &Scope::Directory(self.path.join(from)))
    }
}

#[test]
fn a_copy_equals_a_clone_with_the_uncommitted_changes() {
    let state =
        "git diff-index --name-only HEAD; git status -sb; git describe --tags; git show-ref";
    for format in ["--object-format=sha1", "--object-format=sha256", "--ref-format=reftable"] {
        for tree in ["main", "linked"] {
            let home = Home::new(format);
            home.run("main", "git worktree add ../linked; git gc; git update-index --split-index");
            home.run(tree, "git checkout -b a/b; git tag -am note v2; git branch c/d");
            home.run(tree, "git commit --allow-empty -m second; rm gone; touch new a.log");
            let expected = home.run(tree, state);
            home.copy(tree, "upload", &Scope::Machine).unwrap();
            home.copy_claim("upload", "copy").unwrap();
            home.run(".", "rm -rf main linked upload");
            let files = ".gitignore app app/.gitignore app/kept.tmp app/main link new";
            assert_eq!(home.run("copy", LIST), files, "{format} {tree}");
            assert_eq!(home.run("copy", state), expected, "{format} {tree}");
            assert_eq!(home.run("copy", "stat -c %a app/main new"), "755\n644");
            home.run("copy", "git commit -am third; git fsck");
        }
    }
}

#[test]
fn submodules_keep_their_history_and_their_ignore_rules() {
    let home = Home::new("");
    let add = "git init outer; cd outer; git submodule add ../main a; git submodule add ../main b";
    home.run(".", &format!("{add}; git commit -m first; git submodule deinit b; touch a/x.log"));
    let state = "git submodule status; git status -s; git -C a describe --tags";
    let expected = home.run("outer", state);
    home.copy_claim("outer", "copy").unwrap();
    home.copy("outer/a", "module", &Scope::Machine).unwrap();
    home.run(".", "rm -rf outer; test ! -e copy/a/x.log; git -C module describe --tags");
    assert_eq!(home.run("copy", state), expected);
}

#[test]
fn a_subdirectory_follows_the_rules_of_its_repository_even_after_an_upload() {
    let home = Home::new("");
    home.copy("main/app", "upload", &Scope::Machine).unwrap();
    let upload = home.path.join("upload");
    let list = tracked_list(&Scan::with_options(&upload, &Default::default()).unwrap()).unwrap();
    fs::write(upload.join(&list.path), list.generated_content().unwrap()).unwrap();
    home.run("upload", "touch later.tmp");
    home.copy_claim("upload", "copy").unwrap();
    assert_eq!(home.run("copy", LIST), ".gitignore kept.tmp main");
}

#[test]
fn a_directory_without_git_loses_ignored_files_and_installed_packages() {
    let home = Home::new("");
    home.run("main", "rm -rf .git; mkdir node_modules env; touch node_modules/a env/pyvenv.cfg");
    home.copy_claim("main", "main/copy").unwrap();
    assert_eq!(home.run("main/copy", LIST), ".gitignore app app/.gitignore app/main gone link");
}

#[test]
fn hooks_programs_and_passwords_are_not_copied() {
    let home = Home::new("");
    home.run("main", "git remote add origin https://me:marker@example.test/a@b");
    home.run("main", "git config core.pager marker; echo marker > .git/hooks/pre-commit");
    home.run("main", "git config filter.lfs.clean marker; mkdir -p .git/lfs/objects");
    home.copy_claim("main", "copy").unwrap();
    home.run("copy", "git config filter.lfs.clean; test -d .git/lfs/objects");
    let found = home.run("copy", "grep -r marker .git || git remote get-url origin");
    assert_eq!(found, "https://example.test/a@b");
}

#[test]
fn the_stash_is_omitted_and_other_differences_are_reported() {
    let home = Home::new("");
    home.run("main", "git stash -a; git gc; git config core.excludesFile '~/other'");
    home.run("main", "git submodule add ./ module; git submodule deinit -f module");
    home.run("main", "printf 'version https://git-lfs.%0100d' 0 > large");
    home.run("main", "echo 'large filter=lfs' > .gitattributes");
    let warnings = home.copy("main", "copy", &Scope::Machine).unwrap().warnings;
    assert_eq!(warnings, [EXCLUDES_WARNING, SUBMODULE_WARNING, LFS_WARNING].into());
    assert!(!home.run("copy", "git show-ref").contains("stash"));
}

#[test]
fn a_damaged_or_foreign_repository_is_an_error() {
    for (script, expected) in [
        ("git clone main tree; echo damaged > tree/.git/index", "index"),
        ("git clone --shared main tree", "objects"),
        ("mkdir tree; echo gitdir: ../main/.git > tree/.git", "is outside"),
        ("mkdir tree; ln -s ../main/.git tree", "does not lead to a repository"),
    ] {
        let home = Home::new("");
        home.run(".", script);
        let error = home.copy("tree", "copy", &Scope::Machine).unwrap_err().to_string();
        assert!(error.contains(expected), "{script}: {error}");
        assert!(home.copy_claim("tree", "other").is_err(), "{script}");
    }
}

#[test]
fn a_claim_cannot_use_the_repository_around_it() {
    let home = Home::new("");
    home.run("main", "git worktree add ../linked");
    assert!(home.copy_claim("linked", "refused").is_err());
    home.copy_claim("main/app", "copy").unwrap();
    assert_eq!(home.run("copy", LIST), ".gitignore dist dist/old main");
}

#[test]
fn a_selection_only_changes_with_the_files_of_the_copy() {
    let home = Home::new("");
    let select = || home.select("main", &Scope::Machine).unwrap().selection;
    let first = select();
    home.run("main", "touch a.log app/dist/new; git config core.pager other");
    assert_eq!(select(), first);
    home.run("main", "touch -r gone time.log; cp -p time.log gone");
    assert_ne!(select(), first);
}

#[test]
fn files_in_memory_are_identified_by_their_content() {
    let directory = tempfile::tempdir_in("/dev/shm").unwrap();
    let source = directory.path().canonicalize().unwrap();
    let hash_of = |content: &str| {
        fs::write(source.join("data"), content).unwrap();
        let files =
            CleanFiles::select(&source, &Scope::Machine, CopyLimits::default(), &[], &|| false);
        match &files.unwrap().selection.entries[0].content {
            tenon_confined::SelectedContent::File(file) => file.hash.unwrap(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(hash_of("one"), hash_of("one"));
    assert_ne!(hash_of("one"), hash_of("two"));
}
