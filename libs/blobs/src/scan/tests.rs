use std::fs;
use std::os::unix::fs::symlink;

use super::*;

fn scan(dir: &Path, selector: &impl Selector<State = ()>) -> Scan {
    Scan::of(File::open(dir).unwrap(), dir, selector, (), ScanLimits::default()).unwrap()
}

#[test]
fn entries_are_sorted_and_links_are_not_followed() {
    let dir = tempfile::tempdir().unwrap();
    let many = (0..600).map(|number| format!("many/{}/{number}", number % 40));
    for path in ["a-b", "a/b/c", "skipped/d"].map(String::from).into_iter().chain(many) {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }
    symlink("a", dir.path().join("link")).unwrap();
    let found = scan(dir.path(), &|entry: &ScanEntry| entry.name() != "skipped");
    let paths: Vec<&str> = found.entries.iter().map(|it| it.path.to_str().unwrap()).collect();
    assert_eq!(paths[..7], ["", "a", "a/b", "a/b/c", "a-b", "link", "many"]);
    assert_eq!(paths.len(), 647);
    assert!(found.entries.is_sorted_by_key(|entry| &entry.path));
    assert_eq!(found.left_out, [Path::new("skipped")]);
    assert_eq!(found.get(Path::new("link")).unwrap().kind, ScanKind::Symlink("a".into()));
}

#[test]
fn names_link_targets_and_attributes_are_charged_while_they_are_read() {
    let (text, flags) = ("x".repeat(200), rustix::fs::XattrFlags::empty());
    let fill: [&dyn Fn(&Path); 3] = [
        &|dir| fs::write(dir.join(&text), "").unwrap(),
        &|dir| symlink(&text, dir.join("link")).unwrap(),
        &|dir| rustix::fs::setxattr(dir, "user.note", text.as_bytes(), flags).unwrap(),
    ];
    for fill in fill {
        let dir = tempfile::tempdir().unwrap();
        fill(dir.path());
        let memory = Arc::new(MemoryBudget::with_room(1_700));
        let walk = || {
            let root = Arc::new((sys::open_top(dir.path(), false).unwrap(), PathBuf::new()));
            walk::walk(root, &|_: &ScanEntry| true, (), ScanLimits::default(), memory.clone())
        };
        assert!(walk().is_ok());
        assert!(matches!(walk(), Err(Error::TooLarge { .. })));
    }
}
