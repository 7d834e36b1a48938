//! Copies of a directory are changed independently, and their layers are merged.

use std::path::{Path, PathBuf};
use std::process::Command;

use tenon_blobs::{
    AccessGrant, Filter, Ignore, LocalStore, MergedSnapshot, Options, SnapshotId, merge, restore,
    save, save_layer,
};

use crate::common::{assert_same, list_tree, noise, write};

/// A directory, and the layers of the tasks that have worked on copies of it.
struct Project {
    home: tempfile::TempDir,
    store: LocalStore,
    base: SnapshotId,
    /// Each layer, with the indexes of the layers that it has seen.
    layers: Vec<(SnapshotId, Vec<usize>)>,
    /// The names of the layers. Without them, a merge keeps no versions of conflicting files.
    names: Vec<String>,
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
        Project { home, store, base, layers: Vec::new(), names: Vec::new(), options }
    }

    fn merge(&self, selected: &[usize]) -> MergedSnapshot {
        let ids: Vec<SnapshotId> = selected.iter().map(|index| self.layers[*index].0).collect();
        let follows = |a: usize, b: usize| self.layers[selected[a]].1.contains(&selected[b]);
        let merged = merge(Some(self.base), &ids, &self.names, &follows, &self.store).unwrap();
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

    fn cache_conflicts(&self) -> Vec<PathBuf> {
        let conflicts = self.merge_all().conflicts.into_iter().filter(|found| found.is_in_cache);
        conflicts.map(|found| found.path).collect()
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
fn each_version_of_a_conflicting_file_is_kept_under_the_name_of_its_task() {
    let mut project = Project::new("mkdir out; echo 0 >log");
    project.task(&[], "echo a >>log; rm -r out; echo a >x; echo a >.eslintcache; touch own");
    project.task(&[], "echo b >>log; echo b >out/f; mkdir x; echo b >x/f; echo b >.eslintcache");
    project.names = vec!["test(a/b)".to_owned(); 2];
    let dir = project.restore_all();
    assert_eq!(shell(&dir, "ls"), "own");
    assert_eq!(
        shell(&dir, "cd .tenon-conflicts; grep -r '[ab]' . | LC_ALL=C sort | xargs"),
        "./test(a_b)/log:a ./test(a_b)/x:a \
         ./test(a_b)~1/log:b ./test(a_b)~1/out/f:b ./test(a_b)~1/x/f:b"
    );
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
        ("echo a >>dir/log", "echo a >>dir/log", "dir/log"),
        ("echo a >new", "echo b >new", "new"),
        ("touch new; chmod +x new", "touch new", "new"),
        ("chmod 700 dir", "chmod 750 dir", "dir"),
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
fn equal_appends_conflict_in_empty_and_large_files_but_not_in_the_configuration_of_git() {
    let mut project = Project::new("git init -q; : >empty; seq 100000 >large");
    for _ in 0..2 {
        project.task(&[], "echo failed | tee -a empty large new; git config user.name ci");
    }
    assert_eq!(project.conflicts(), ["empty [0, 1]", "large [0, 1]"]);
}

#[test]
fn lock_files_that_have_grown_only_conflict_if_they_differ() {
    let mut project = Project::new("mkdir api; : >yarn.lock; echo a >api/go.sum; echo a >uv.lock");
    for package in ["b", "c"] {
        let install = "echo a >yarn.lock; printf 'a\\nb\\n' >api/go.sum";
        project.task(&[], &format!("{install}; printf 'a\\n{package}\\n' >uv.lock"));
    }
    assert_eq!(project.conflicts(), ["uv.lock [0, 1]"]);
    assert_eq!(shell(&project.restore_all(), "cat yarn.lock api/go.sum | xargs"), "a a b");
}

#[test]
fn new_directories_and_equal_new_files_are_merged_despite_other_umasks() {
    let mut project = Project::new("true");
    project.task(&[], "mkdir -p reports; touch reports/a reports/.keep");
    project
        .task(&[], "umask 002; mkdir -p reports; chmod g+s reports; touch reports/b reports/.keep");
    project.task(&[], "umask 077; mkdir -p reports; touch reports/c");
    assert_eq!(
        project.read("stat -c %a reports reports/.keep reports/* | xargs"),
        "2775 664 644 664 600"
    );
}

#[test]
fn the_modes_that_give_steps_access_are_no_changes() {
    let mut project = Project::new("mkdir bin; touch bin/wrapper bin/tool key notes");
    project.task(&[], "chmod +x bin/tool; chmod 700 bin");
    project.options.grants =
        vec![AccessGrant { file_mode: 0o660, directory_mode: 0o2770, ..AccessGrant::default() }];
    let grant = "chmod -R g+w .; chmod g+s . bin";
    project.task(&[], &format!("{grant}; chmod +x bin/wrapper bin/tool; chmod 600 key"));
    project.task(&[], grant);
    let modes = project.read("stat -c %a bin bin/tool bin/wrapper key notes | xargs");
    assert_eq!(modes, "700 755 775 600 644");
    assert_eq!(project.merge(&[2]).id, project.merge(&[]).id);
}

#[test]
fn holes_are_no_changes() {
    let mut project = Project::new("truncate -s 1M disk; echo end >>disk");
    let sparse = "truncate -s 1M new other; echo end | tee -a new other";
    project.task(&[], &format!("echo edited >disk; {sparse}"));
    project.task(&[], "cp --sparse=never disk new; cp --sparse=never new disk");
    assert_eq!(project.read("cat disk; tail -c 4 new"), "edited\nend");
    project.task(&[], "(echo 1; head -c 1048574 /dev/zero; echo end) >other");
    assert_eq!(project.conflicts(), ["other [0, 2]"]);
}

#[test]
fn a_new_hard_link_is_no_change_of_its_source() {
    let mut project =
        Project::new("mkdir src a b; echo old | tee src/version src/lib a/f; ln a/f b/f");
    project.task(&[], "mkdir dist; cp -al src dist/; rm -r a");
    project.task(&[], "echo new >next; mv next src/version; ln src/lib lib; rm -r b");
    let script = "echo * $(cat src/version dist/src/version) $(stat -c %h src/lib src/version)";
    assert_eq!(project.read(script), "dist lib src new old 3 1");
}

#[test]
fn paths_that_are_known_to_be_unchanged_are_not_examined_unless_they_are_linked() {
    let mut project = Project::new("mkdir a b c; echo old | tee a/f a/gone b/f c/f; ln c/f link");
    let only = |names: &'static [&str]| {
        Filter::new(move |found| names.iter().any(|name| found.path.starts_with(name)))
    };
    project.options.filter = only(&["a"]);
    project.task(&[], "echo new | tee a/f b/f; rm a/gone");
    project.options.filter = only(&["link"]);
    project.task(&[], "echo linked >link");
    let script = "echo a/* $(cat a/f b/f c/f) $(stat -c %h c/f)";
    assert_eq!(project.read(script), "a/f new old linked 2");
}

#[test]
fn a_step_can_use_the_name_of_the_marker_of_restores() {
    let mut project = Project::new("true");
    project.task(&[], "echo a >.tenon-restore-unfinished");
    project.task(&[0], "echo b >>.tenon-restore-unfinished");
    assert_eq!(project.read("ls -A; cat .tenon*"), ".tenon-restore-unfinished\na\nb");
}

/// Returns a script that writes a text to files, and creates their directories.
fn write_all(text: &str, paths: &str) -> String {
    format!("for f in {paths}; do mkdir -p $(dirname $f); echo {text} >$f; done")
}

const LIST_FILES: &str = "find . -type f | cut -c 3- | LC_ALL=C sort | xargs";

#[test]
fn a_conflict_in_a_cache_discards_the_files_that_belong_together() {
    let mut project = Project::new(&write_all(
        "0",
        "node_modules/.vite/old node_modules/vitest/index.js tagged/CACHEDIR.TAG .cache/other/old",
    ));
    let shared = "node_modules/.vite/results.json tagged/v/state .cache/tool/index __pycache__/x \
                  .yarn/install-state.gz app.tsbuildinfo node_modules/.vitest-cache/metadata.json";
    project.task(&[], &write_all("a", &format!("{shared} .cache/tool/a __pycache__/a")));
    project.task(&[], &write_all("b", &format!("{shared} tagged/b")));
    assert_eq!(project.cache_conflicts().len(), 7);
    assert_eq!(
        project.read(LIST_FILES),
        ".cache/other/old __pycache__/a node_modules/vitest/index.js"
    );
}

#[test]
fn a_discarded_cache_does_not_return_after_a_later_task_has_created_it_again() {
    let mut project = Project::new(&write_all("0", ".cache/tool/old"));
    project.task(&[], &write_all("a", ".cache/tool/index .cache/tool/a"));
    project.task(&[], &write_all("b", ".cache/tool/index .cache/tool/b"));
    project.task(&[0, 1], &write_all("c", ".cache/tool/index .cache/tool/c"));
    assert_eq!(project.read(LIST_FILES), ".cache/tool/c .cache/tool/index");
    project.task(&[0], &write_all("d", ".cache/tool/d"));
    assert_eq!(project.read(LIST_FILES), "");
}

#[test]
fn the_programs_of_cargo_stay_unless_they_conflict() {
    let mut project = Project::new(&write_all("0", "target/CACHEDIR.TAG target/debug/stale"));
    let shared = "target/.rustc_info.json target/debug/both target/debug/build/sys-1/out/gen.rs \
                  target/release/app.d target/release/deps/app-1";
    let first =
        format!("{shared} target/debug/app target/debug/build/sys-1/output target/debug/stale");
    project.task(&[], &write_all("a", &first));
    project.task(&[], &format!("rm target/debug/stale; {}", write_all("b", shared)));
    assert_eq!(project.read(LIST_FILES), "target/CACHEDIR.TAG target/debug/app");
}

#[test]
fn reports_programs_and_environments_in_caches_are_not_discarded() {
    let differ = |path: &str| (write_all("a", path), write_all("b", path), path.to_owned());
    let clean = "rm -r target/debug".to_owned();
    for (first, second, path) in [
        differ("target/nextest/ci/junit.xml"),
        differ("target/doc/index.html"),
        differ("target/release/app"),
        differ("target/wasm32-wasip2/release/app.wasm"),
        differ(".cache/test-results.xml"),
        differ(".venv/demo/version"),
        (clean, write_all("b", "target/debug/app"), "target/debug/app".to_owned()),
        (
            write_all("a", ".venv/demo-2.dist-info/RECORD"),
            write_all("b", ".venv/demo-3.dist-info/RECORD"),
            ".venv/demo-3.dist-info".to_owned(),
        ),
    ] {
        let files = "target/CACHEDIR.TAG target/debug/old .venv/CACHEDIR.TAG";
        let mut project = Project::new(&write_all("0", files));
        project.task(&[], &first);
        project.task(&[], &second);
        assert_eq!(project.conflicts(), [format!("{path} [0, 1]")]);
    }
}

#[test]
fn installing_the_same_packages_at_other_times_is_no_conflict() {
    let mut project = Project::new("true");
    for time in ["1", "2"] {
        let record = format!("app-1.dist-info/uv_cache.json,{time}");
        let scripts = [
            write_all(time, ".venv/app-1.dist-info/uv_cache.json"),
            write_all(&record, ".venv/app-1.dist-info/RECORD"),
            write_all(&format!("prunedAt: {time}"), "node_modules/.modules.yaml"),
        ];
        project.task(&[], &scripts.join("; "));
    }
    assert_eq!(project.read(LIST_FILES), ".venv/app-1.dist-info/RECORD node_modules/.modules.yaml");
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
    let mut project = Project::new("true");
    let paths = ".git/logs/HEAD .git/FETCH_HEAD .git/modules/a/b/logs/refs/heads/main \
                 .git/worktrees/a/ORIG_HEAD .git/refs/heads/logs/HEAD";
    project.task(&[], &write_all("a", paths));
    project.task(&[], &write_all("b", paths));
    assert_eq!(project.conflicts(), [".git/refs/heads/logs/HEAD [0, 1]"]);
}

#[test]
fn a_source_is_newer_than_the_outputs_that_were_built_without_it() {
    for (source, output) in [
        ("input", "new-output"),
        ("main.c", "app"),
        ("input", "dist/app.js"),
        ("input", "target/cached"),
        ("added.c", "main.o"),
    ] {
        let files = "input main.c app main.o dist/app.js target/cached target/CACHEDIR.TAG";
        let mut project = Project::new(&write_all("0", files));
        project.task(&[], &write_all("edited", source));
        project.task(&[], &format!("echo built >{output}; touch -d '1 minute' {output}"));
        assert_eq!(project.read(&format!("find {source} -newer {output}")), source);
    }
}

#[test]
fn times_stay_unless_an_independent_task_has_written_later() {
    let mut project = Project::new("echo 0 | tee a.c b.c");
    project.task(&[], "echo 1 >b.c; echo 1 >a.c; touch -d @100 b.c; touch -d @200 a.c");
    project.task(&[0], "cp a.c app; touch -d @300 app");
    project.task(&[], "touch -d @50 report");
    assert_eq!(project.read("stat -c %Y b.c a.c app report | xargs"), "100 200 300 50");
    project.task(&[], "touch -d @400 late");
    assert_eq!(project.read("find a.c -newer b.c; stat -c %Y b.c app late"), "a.c\n401\n300\n400");
}

#[test]
fn the_new_indexes_of_submodules_and_worktrees_are_compared_by_their_files() {
    let git = "git -c user.name=t -c user.email=t@example.test -c protocol.file.allow=always";
    let mut project = Project::new(&format!(
        "git init -q lib; git init -q origin; cd lib; echo a >a; git add a; {git} commit -qm a; \
         cd ../origin; {git} submodule -q add ../lib; {git} commit -qm a; cd ..; git clone -q origin app"
    ));
    for _ in 0..2 {
        // Unlike the tasks of a run, these copies have different paths.
        let script = format!(
            "cd app; {git} submodule -q update --init; git worktree add -q --detach ../old; \
             rm ../old/.git .git/worktrees/old/gitdir"
        );
        project.task(&[], &script);
    }
    assert_eq!(project.read("git -C app/lib ls-files"), "a");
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
