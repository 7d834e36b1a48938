//! Tests of the cases in which a comparison must leave a task to its ordinary placement.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use tenon_blobs::{LocalStore, Options, Scan};
use tenon_proto::agent::v1::ClaimUse;
use tenon_proto::agent::v1::claim_use::From;

use super::claim::{Claim, ClaimRequest};
use super::clean_copy::Original;
use super::edits::to_edits;
use crate::inputs::listing::{Change, Entry};
use crate::inputs::scan::describe;
use crate::inputs::workspace::Workspace;

fn shell(dir: &Path, script: &str) {
    std::fs::create_dir_all(dir).unwrap();
    let status = Command::new("sh").args(["-ec", script]).current_dir(dir).status();
    assert!(status.unwrap().success(), "{script}");
}

fn to_listing(scan: &Scan) -> Vec<Entry> {
    scan.entries.iter().skip(1).filter_map(describe).collect()
}

/// Reads a claim with the files of the script `saved`, in which the plan has run the script `planned`.
fn read_claim(home: &Path, saved: &str, planned: &str) -> std::io::Result<Claim> {
    let store = Arc::new(LocalStore::open(&home.join("store"), 0).unwrap());
    shell(&home.join("saved"), saved);
    shell(&home.join("planned"), planned);
    let options = Options { sync: false, ..Options::default() };
    let id = tenon_blobs::save(&home.join("saved"), &*store, None, &options).unwrap().id;
    let claim_use = ClaimUse { from: Some(From::Snapshot(id.to_string())), ..ClaimUse::default() };
    Claim::read(ClaimRequest { claim_use, is_home: false, dir: home.join("planned") }, store)
}

#[test]
fn a_claim_gets_the_directories_of_the_plan_unless_it_has_a_link_there() {
    let created = |saved| {
        let home = tempfile::tempdir().unwrap();
        let claim = read_claim(home.path(), saved, "mkdir -p app/cache").ok()?;
        Some(claim.edits.into_iter().map(|edit| edit.path.display().to_string()).collect())
    };
    assert_eq!(created("mkdir -p app/cache"), Some(Vec::new()));
    assert_eq!(created("mkdir app"), Some(vec!["app/cache".to_owned()]));
    assert_eq!(created("mkdir other; ln -s other app"), None);
}

#[test]
fn a_clean_copy_is_only_compared_if_it_certainly_has_all_inputs() {
    for (script, is_certain) in [
        ("true", true),
        ("printf '*.o\\n!a.o' > .gitignore; touch app/src/a.o app/b.o", true),
        ("echo '*.o' > .gitignore; touch app/src/a.o", false),
        ("echo /src/a > app/.gitignore", false),
        ("echo app > .git/info/exclude", false),
        ("echo 'excludesFile = list' > .git/config", false),
        ("rm -r .git; echo 'gitdir: other' > .git", false),
        ("mkdir app/src/empty", false),
        ("touch app/src/CACHEDIR.TAG", false),
    ] {
        let home = tempfile::tempdir().unwrap();
        let script = format!("mkdir -p .git/info app/src; touch app/src/a; {script}");
        let claim = read_claim(home.path(), &script, "true").unwrap();
        let files = home.path().join("planned");
        let original = Original { files, claim: String::new(), directory: "app".into() };
        let mut inputs = to_listing(&original.list(&claim).unwrap());
        inputs.retain(|entry| entry.path().starts_with("src"));
        let workspace = Workspace { inputs, ..Workspace::default() };
        assert_eq!(original.check(&workspace, &claim).is_ok(), is_certain, "{script}");
    }
}

#[test]
fn changes_only_become_edits_if_the_result_has_their_files_and_links() {
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let current = read_claim(homes[0].path(), "echo 1 > old", "true").unwrap().scan;
    let stored = read_claim(homes[1].path(), "echo 1 > a; ln a b", "true").unwrap().scan;
    let [a, b] = <[Entry; 2]>::try_from(to_listing(&stored)).unwrap();
    let create = |after: &Entry, link: &str| Change {
        after: Some(after.clone()),
        hard_link: link.into(),
        ..Change::default()
    };
    let count_links = |changes: &[Change]| {
        let edits = to_edits(changes, &current, &stored, 1).ok()?;
        Some(edits.into_iter().map(|edit| edit.entry.unwrap().links).collect())
    };
    assert_eq!(count_links(&[create(&a, ""), create(&b, "a")]), Some(vec![2, 2]));
    assert_eq!(count_links(&[create(&a, "")]), Some(vec![1]));
    assert_eq!(count_links(&[create(&b, "old")]), None);
    assert_eq!(count_links(&[create(&Entry { content: vec![0; 32], ..a }, "")]), None);
}
