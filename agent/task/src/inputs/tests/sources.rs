//! Tests of hashes, indexes, hard links and snapshots as sources.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, symlink};
use std::path::Path;

use tenon_blobs::{FileState, LocalStore, Options, Scan, hash_file};

use super::{Project, append, dump, rebuild, write};
use crate::directories::remove_tree;
use crate::failure::Failure;
use crate::inputs::lookup::Fit;
use crate::inputs::source::Source;
use crate::inputs::write_back::not_applied;
use crate::pod::PodPlan;

fn inode(path: &Path) -> u64 {
    fs::metadata(path).unwrap().ino()
}

fn write_large_and_sparse_files(dir: &Path) {
    let large: Vec<u8> = (0..300_000_u32).flat_map(u32::to_le_bytes).collect();
    fs::write(dir.join("large"), large).unwrap();
    let sparse = File::create(dir.join("sparse")).unwrap();
    sparse.write_all_at(b"data", 1 << 20).unwrap();
    sparse.set_len(3 << 20).unwrap();
}

#[test]
fn a_snapshot_has_the_digest_and_needs_the_changes_of_its_directory() {
    let mut project = Project::new("src, !src/skipped", &["src/a", "src/skipped/b", "dist/old"]);
    project.workspace.outlives_runs = false;
    project.removed = vec!["/workspace/source/dist".to_owned()];
    let src = project.real().join("src");
    write_large_and_sparse_files(&src);
    fs::hard_link(src.join("a"), src.join("same")).unwrap();
    symlink("a", src.join("link")).unwrap();
    let store = LocalStore::open(&project.home.path().join("snapshots"), 0).unwrap();
    let saved = tenon_blobs::save(&project.real(), &store, None, &Options::default()).unwrap();
    let result = project.run(rebuild);

    let mut lookup = project.begin().lookup;
    lookup.state.workspaces = vec![project.workspace];
    lookup.sources = vec![Source::Snapshot(Scan::of_snapshot(saved.id, &store).unwrap())];
    lookup.select().unwrap();
    assert_eq!(lookup.state.digest(), result.digest);
    let Fit::Usable(effects) = lookup.fit(&result).unwrap() else { panic!("it must fit") };
    let mut changes = effects.workspaces[0].changes.iter();
    assert!(changes.any(|it| it.path() == Path::new("dist/old") && it.after.is_none()));
}

#[test]
fn written_and_restored_files_have_the_hashes_of_their_originals() {
    let project = Project::new("src", &["src/a"]);
    let result = project.run(|view| {
        write_large_and_sparse_files(view);
        write(&view.join("small"), "small");
        write(&view.join("empty"), "");
    });
    for _ in ["written", "restored"] {
        let outputs = project.begin().lookup.state.workspaces.remove(0).outputs;
        assert_eq!(outputs.len(), 4);
        for output in outputs {
            let path = project.real().join(output.path());
            let hash =
                hash_file(output.path().as_os_str(), &File::open(&path).unwrap(), output.size);
            assert_eq!(hash.unwrap().0[..], output.content, "{path:?}");
            fs::remove_file(path).unwrap();
        }
        assert!(project.use_result(&result).unwrap());
    }
}

#[test]
fn a_hit_indexes_the_files_that_it_writes_and_the_next_one_has_nothing_to_do() {
    let project = Project::new("src", &["src/a"]);
    let input = File::open(project.real().join("src/a")).unwrap();
    input.set_modified(std::time::UNIX_EPOCH).unwrap();
    let paths: Vec<_> = (0..500).map(|it| format!("modules/{}/{it}", it % 7)).collect();
    let result = project.run(|view| paths.iter().for_each(|path| write(&view.join(path), path)));
    let complete = dump(&project.real());
    remove_tree(&project.real().join("modules")).unwrap();
    assert!(project.use_result(&result).unwrap());
    assert_eq!(dump(&project.real()), complete);

    let mut files = project.begin();
    let Source::Directory(known) = &files.lookup.sources[0] else { panic!("it is a directory") };
    for path in paths.iter().map(Path::new) {
        let state = FileState::from(&fs::metadata(project.real().join(path)).unwrap());
        assert!(known.index.hash(path, &state).is_some(), "{path:?}");
    }
    let Fit::Usable(effects) = files.download(&result).unwrap() else { panic!("it must fit") };
    assert_eq!(effects.workspaces[0].changes, []);
}

#[test]
fn a_view_in_memory_is_compared_by_its_content() {
    let project = Project::inside(tempfile::tempdir_in("/dev/shm").unwrap(), "a");
    write(&project.real().join("a"), "text");
    let (mut files, effects) = project.run_steps(|_| {});
    assert_eq!(effects.workspaces[0].changes, []);
    // After a write through a memory map, the file has its listed state, but another hash.
    let listed = &mut files.lookup.state.workspaces[0].inputs[0];
    (listed.content, listed.is_settled) = (vec![0; 32], true);
    let (workspace, cancel) = (&files.lookup.state.workspaces[0], &files.lookup.cancel);
    let (changes, _) = files.view(0).changes(&files.pool(), workspace, cancel).unwrap();
    assert_eq!(changes.len(), 1);
}

#[test]
fn an_edit_that_keeps_the_size_and_time_is_noticed_at_once() {
    let project = Project::new("a", &["a"]);
    let edit = |path: &Path, content: String| {
        write(path, &content);
        File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    };
    for number in 0..5 {
        edit(&project.real().join("a"), format!("{number} old"));
        project.begin();
        edit(&project.real().join("a"), format!("{number} new"));
        project.run(|view| {
            assert_eq!(fs::read_to_string(view.join("a")).unwrap(), format!("{number} new"));
            edit(&view.join("a"), format!("{number} out"));
        });
        assert_eq!(project.read("a"), format!("{number} out"));
    }
}

#[test]
fn hard_links_stay_in_the_view_in_the_workspace_and_in_a_result() {
    let project = Project::new("src", &["src/a", "src/plain"]);
    let path = |name: &str| project.real().join(name);
    let reset = || {
        ["src/a", "src/b", "copy"].iter().for_each(|name| remove_tree(&path(name)).unwrap());
        write(&path("src/a"), "one");
        fs::hard_link(path("src/a"), path("src/b")).unwrap();
    };
    reset();
    let result = project.run(|view| {
        append(&view.join("src/a"), " two");
        fs::hard_link(view.join("src/plain"), view.join("copy")).unwrap();
    });
    for _ in ["written", "restored"] {
        assert_eq!(project.read("src/b"), "one two");
        assert_eq!(inode(&path("src/a")), inode(&path("src/b")));
        assert_eq!(inode(&path("copy")), inode(&path("src/plain")));
        reset();
        assert!(project.use_result(&result).unwrap());
    }
    reset();
    fs::remove_file(path("src/b")).unwrap();
    write(&path("src/b"), "one");
    assert_ne!(project.begin().lookup.state.inputs_digest(), result.digest);
}

#[test]
fn a_lost_view_interrupts_the_task_instead_of_removing_the_inputs() {
    let project = Project::new("src", &["src/a"]);
    let (files, _) = project.run_steps(|_| {});
    let (view, pool) = (files.view(0), files.pool());
    pool.release(&view.files()).unwrap();
    fs::create_dir(view.files()).unwrap();
    let changes = view.changes(&pool, &files.lookup.state.workspaces[0], &files.lookup.cancel);
    let Err(error) = changes else { panic!("the view is lost") };
    assert!(matches!(not_applied(&PodPlan::default(), &error), Failure::Infra { .. }));
}
