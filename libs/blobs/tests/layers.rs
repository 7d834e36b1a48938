//! Copies of a directory are changed independently, and their layers are merged.

use std::path::{Path, PathBuf};
use std::process::Command;

use tenon_blobs::{
    Ignore, LocalStore, MergedSnapshot, Options, SnapshotId, merge, restore, save, save_layer,
};

use crate::common::{assert_same, list_tree, noise, write};

/// A directory, and the layers of the tasks that have worked on copies of it.
struct Project {
    home: tempfile::TempDir,
    store: LocalStore,
    base: SnapshotId,
    /// Each layer, with the indexes of the layers that it has seen.
    layers: Vec<(SnapshotId, Vec<usize>)>,
    options: Options,
}

fn shell(dir: &Path, script: &str) -> String {
    let script = format!("umask 022; {script}");
    let output = Command::new("sh").args(["-ec", &script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

impl Project {
    fn new(script: &str) -> Project {
        let home = tempfile::tempdir().unwrap();
        let store = LocalStore::open(&home.path().join("store"), 0).unwrap();
        let dir = home.path().join("original");
        std::fs::create_dir(&dir).unwrap();
        shell(&dir, script);
        let options = Options { sync: false, ..Options::default() };
        let base = save(&dir, &store, None, &options).unwrap().id;
        Project { home, store, base, layers: Vec::new(), options }
    }

    fn merge(&self, selected: &[usize]) -> MergedSnapshot {
        let ids: Vec<SnapshotId> = selected.iter().map(|index| self.layers[*index].0).collect();
        let follows = |a: usize, b: usize| self.layers[selected[a]].1.contains(&selected[b]);
        let merged = merge(Some(self.base), &ids, &follows, &self.store).unwrap();
        merged.description.store(merged.id, &self.store).unwrap();
        merged
    }

    /// Runs a script in a copy that has the changes of the layers `seen`. Returns the copy.
    fn task(&mut self, seen: &[usize], script: &str) -> PathBuf {
        let dir = self.home.path().join(self.layers.len().to_string());
        let start = self.merge(seen).id;
        let index = restore(start, &dir, &self.store, None, &self.options).unwrap().index;
        shell(&dir, script);
        let saved = save_layer(&dir, Some(start), &self.store, Some(&index), &self.options);
        self.layers.push((saved.unwrap().id, seen.to_vec()));
        dir
    }

    fn merge_all(&self) -> MergedSnapshot {
        self.merge(&Vec::from_iter(0..self.layers.len()))
    }

    fn restore_all(&self) -> PathBuf {
        let dir = self.home.path().join("merged");
        restore(self.merge_all().id, &dir, &self.store, None, &self.options).unwrap();
        dir
    }

    fn read(&self, script: &str) -> String {
        assert_eq!(self.conflicts(), [""; 0]);
        shell(&self.restore_all(), script)
    }

    fn conflicts(&self) -> Vec<String> {
        let conflicts = self.merge_all().conflicts.into_iter().filter(|found| !found.is_in_cache);
        conflicts.map(|found| format!("{} {:?}", found.path.display(), found.layers)).collect()
    }
}

#[test]
fn a_sequence_of_layers_gives_exactly_the_files_of_one_directory() {
    let mut project =
        Project::new("mkdir -p a/b c e; echo 1 >a/b/f; echo 2 >a-b; echo 3 >c/g; echo 4 >h");
    let scripts = [
        "echo new >a/b/f; rm -r c; ln -s h link; chmod 700 a; mkfifo pipe",
        "mkdir c; echo 5 >c/other; rm -r a/b; echo file >a/b; touch -d 2001-01-01 h",
        "rm a-b; mkdir a-b; echo 6 >a-b/one; ln a-b/one two; mv c d; rmdir e; : >empty",
        "true",
    ];
    for (count, script) in scripts.into_iter().enumerate() {
        let copy = project.task(&Vec::from_iter(0..count), script);
        assert_same(&list_tree(&copy), &list_tree(&project.restore_all()));
    }
}

#[test]
fn independent_changes_of_different_paths_and_properties_are_combined() {
    let mut project = Project::new("mkdir out; echo old >out/old; echo 1 >run; echo 2 >gone");
    project.task(&[], "rm -r out; mkdir -p out/new; echo a >out/new/a; echo edited >run; rm gone");
    project.task(&[], "rm -r out; mkdir -p out/new; echo b >out/new/b; chmod +x run; touch gone");
    assert_eq!(
        project.read("test -x run; echo * out/* out/new/* $(cat run)"),
        "out run out/new out/new/a out/new/b edited"
    );
    let reversed = project.merge(&[1, 0]);
    assert_eq!(reversed.id, project.merge_all().id);
}

#[test]
fn the_same_change_is_no_conflict_even_in_another_chunk() {
    let mut project = Project::new("echo 1 >lock");
    project.task(&[], "echo 2 >lock; echo a >a");
    project.task(&[], "echo 2 >lock; echo b >z");
    assert_eq!(project.read("cat a lock z"), "a\n2\nb");
}

#[test]
fn different_changes_of_one_path_are_conflicts() {
    for (first, second, path) in [
        ("echo a >>dir/log", "echo b >>dir/log", "dir/log"),
        ("echo a >new", "echo b >new", "new"),
        ("echo a >dir/log", "rm dir/log", "dir/log"),
        ("rm -r dir", "echo b >dir/new", "dir/new"),
        ("echo a >dir/log", "rm -r dir; touch dir", "dir/log"),
        ("touch new", "mkdir new; touch new/inner", "new"),
        ("ln -s a new", "ln -s b new", "new"),
        ("chmod 600 dir/log", "chmod 755 dir/log", "dir/log"),
    ] {
        let mut project = Project::new("mkdir dir; echo 0 >dir/log");
        project.task(&[], first);
        project.task(&[], second);
        assert_eq!(project.conflicts(), [format!("{path} [0, 1]")], "{first} and {second}");
        assert!(project.restore_all().join(path).symlink_metadata().is_err());
    }
}

#[test]
fn a_later_task_that_only_touches_a_file_does_not_hide_a_conflict() {
    let mut project = Project::new("echo 0 >file");
    project.task(&[], "echo a >file");
    project.task(&[0], "touch -d 2040-01-01 file");
    project.task(&[], "echo b >file");
    assert_eq!(project.conflicts(), ["file [0, 2]"]);
}

#[test]
fn tasks_with_overlapping_dependencies_can_overwrite_what_they_have_seen() {
    let mut project = Project::new("true");
    project.task(&[], "echo a >a");
    project.task(&[], "echo b >b");
    project.task(&[0, 1], "echo c >>a");
    project.task(&[0, 1], "echo d >>b");
    project.task(&[0], "cp a copy");
    assert_eq!(project.read("cat a b copy | xargs"), "a c b d a");
}

#[test]
fn caches_keep_the_last_version_of_files_that_differ() {
    let mut project = Project::new("mkdir target; touch target/CACHEDIR.TAG");
    project.task(&[], "mkdir __pycache__; echo a | tee target/.info target/app __pycache__/x");
    project.task(&[], "mkdir __pycache__; echo b | tee target/.info target/test __pycache__/x");
    assert_eq!(project.merge_all().conflicts.len(), 2);
    assert_eq!(project.read("echo $(cat target/app target/test target/.info __*/x)"), "a b b b");
}

#[test]
fn a_tag_in_the_root_hides_no_conflict() {
    let mut project = Project::new("touch CACHEDIR.TAG");
    project.task(&[], "echo a >report");
    project.task(&[], "echo b >report");
    assert_eq!(project.conflicts(), ["report [0, 1]"]);
}

#[test]
fn the_records_of_git_commands_are_no_conflict() {
    let mut project = Project::new("mkdir -p .git/logs; echo 1 >.git/logs/HEAD");
    project.task(&[], "echo a | tee -a .git/logs/HEAD .git/FETCH_HEAD .git/HEAD");
    project.task(&[], "echo b | tee -a .git/logs/HEAD .git/FETCH_HEAD .git/HEAD");
    assert_eq!(project.conflicts(), [".git/HEAD [0, 1]"]);
}

#[test]
fn a_cache_is_older_than_the_edits_that_its_task_has_not_seen() {
    let mut project = Project::new("mkdir target; touch target/CACHEDIR.TAG; echo 1 >source");
    project.task(&[], "echo 2 >source; touch -d 2020-01-01 source");
    project.task(&[], "cp source target/outdated; echo new >report; touch -d 2010-01-01 report");
    project.task(&[0], "cp source target/current");
    assert_eq!(project.read("find target -name '[a-s]*' -newer source"), "target/current");
}

#[test]
fn an_index_of_git_only_changes_if_it_stages_other_files() {
    for (format, version) in [("sha1", 2), ("sha1", 4), ("sha256", 2)] {
        let mut project = Project::new(&format!(
            "git init -q --object-format={format}; echo 1 >f; echo 2 >key; touch -d 2001-01-01 f key; \
             git add .; git update-index --index-version {version}"
        ));
        for _ in 0..2 {
            project.task(
                &[],
                "git config user.name ci; git update-index --really-refresh --force-write-index",
            );
        }
        assert_eq!(project.conflicts(), [""; 0]);
        project.task(&[], "git update-index --force-remove key");
        assert_eq!(project.read("git ls-files"), "f");
        project.task(&[], "git update-index --chmod=+x f");
        assert_eq!(project.conflicts(), [".git/index [2, 3]"]);
    }
}

#[test]
fn hard_links_are_added_and_separated_like_in_one_directory() {
    let mut project =
        Project::new("for f in a c e g; do echo $f >$f; done; ln a b; ln c d; ln g h");
    let scripts = [
        "cp -p b t; mv t b; chmod 755 b; cp -p c t; mv t c; chmod 600 c; ln e f; cp -p g t; mv t g",
        "echo more >>g; ln e third",
        "chmod 600 f; rm e",
    ];
    for (count, script) in scripts.into_iter().enumerate() {
        let copy = project.task(&Vec::from_iter(0..count), script);
        assert_same(&list_tree(&copy), &list_tree(&project.restore_all()));
    }
}

#[test]
fn changes_of_ignored_paths_stay_private() {
    let mut project = Project::new("mkdir tmp; echo kept >tmp/file");
    project.options.ignore = Ignore::parse(b"tmp\n*.log").unwrap();
    project.task(&[], "echo a >tmp/file; echo a >out.log; echo a >a");
    project.task(&[], "rm -r tmp; echo b >out.log");
    assert_eq!(project.read("echo * $(cat tmp/file)"), "a tmp kept");
}

#[test]
fn a_layer_stores_no_file_that_was_rewritten_with_the_same_content() {
    let project = Project::new("true");
    let dir = project.home.path().join("original");
    write(&dir.join("large"), &noise(1, 2_000_000));
    let start = save(&dir, &project.store, None, &project.options).unwrap().id;
    shell(&dir, "cp large copy; mv copy large; echo small >new");
    let saved = save_layer(&dir, Some(start), &project.store, None, &Options::default()).unwrap();
    assert_eq!(saved.bytes, 6);
}
