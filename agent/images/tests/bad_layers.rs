//! Damaged and unsafe layers result in a clear error, and leave no files inside or outside of the
//! store.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use tar::EntryType;
use tenon_images::{ErrorKind, Limits};

use crate::support::{Tar, TestImage, TestStore, gzip, read};

async fn assert_rejected(test: &TestStore, image: &TestImage, kind: ErrorKind, text: &str) {
    let error = test.load(&image.docker_archive("test:1")).await.unwrap_err();
    assert!(error.kind == kind && error.message.contains(text), "expected {text:?} in {error:?}");
    test.assert_empty();
}

#[tokio::test]
async fn paths_and_links_that_lead_outside_are_rejected() {
    let test = TestStore::new();
    let outside = test.dir.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("secret"), "unchanged").unwrap();
    let absolute = outside.to_str().unwrap();
    // Layers are unpacked in `store/root/tmp/NAME/layer`.
    let relative = "../../../../../outside";
    for (layer, text) in [
        (Tar::new().file(&format!("{relative}/new"), ""), "leads outside"),
        (Tar::new().file(&format!("a/../{relative}/secret"), ""), "leads outside"),
        (Tar::new().symlink("link", relative).file("link/secret", ""), "leads outside"),
        (Tar::new().symlink("link", absolute).file("link/new", ""), "not a directory of the image"),
        (Tar::new().symlink("link", absolute).file("link/.wh.secret", ""), "not a directory"),
        (Tar::new().hard_link("link", &format!("{relative}/secret")), "not a file of the image"),
        (Tar::new().hard_link("link", &format!("{absolute}/secret")), "not a file of the image"),
        (Tar::new().symlink("link", absolute).hard_link("a", "link/secret"), "not a file"),
        (Tar::new().symlink("loop", "loop").file("loop/a", ""), "loop of links"),
        (Tar::new().file(".wh...", ""), "names no file"),
        (Tar::new().file("a", "").file("a/b", ""), "not a directory"),
    ] {
        assert_rejected(&test, &TestImage::new([layer.build()]), ErrorKind::Invalid, text).await;
    }
    assert_eq!(outside.read_dir().unwrap().count(), 1);
    assert_eq!(fs::read_to_string(outside.join("secret")).unwrap(), "unchanged");
    assert_eq!(outside.join("secret").metadata().unwrap().nlink(), 1);
}

#[tokio::test]
async fn an_entry_replaces_a_link_instead_of_changing_its_target() {
    let test = TestStore::new();
    let outside = test.dir.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("secret"), "unchanged").unwrap();
    let (absolute, before) = (outside.to_str().unwrap(), outside.metadata().unwrap());
    let layer = Tar::new()
        .owned_by(5, 0o777)
        .symlink("file", &format!("{absolute}/secret"))
        .file("file", "new")
        .symlink("first-link", absolute)
        .directory("first-link")
        .directory("first-directory/secret")
        .symlink("first-directory", absolute);
    let image = test.load_layers([layer]).await.unwrap();
    assert_eq!(read(&image, "file").unwrap(), "new");
    drop(image);
    test.store.remove("test:1").unwrap();
    let after = outside.metadata().unwrap();
    assert_eq!((after.uid(), after.mode()), (before.uid(), before.mode()));
    assert_eq!(outside.join("secret").metadata().unwrap().uid(), before.uid());
    assert_eq!(fs::read_to_string(outside.join("secret")).unwrap(), "unchanged");
}

#[tokio::test]
async fn damaged_nested_and_unsupported_layers_are_rejected() {
    let test = TestStore::new();
    let valid = TestImage::with_file([7; 5000]);
    let tar = &valid.layers[0];
    let with_content = |layer: &[u8]| TestImage { layers: vec![layer.to_vec()], ..valid.clone() };
    let unknown = Tar::new().entry(EntryType::new(b'?'), "odd", "", b"").build();
    let long_name = Tar::new().entry(EntryType::GNULongName, "long", "", &vec![b'a'; 2 << 20]);
    for (image, text) in [
        (with_content(&tar[..2000]), "truncated"),
        (with_content(&gzip(tar)[..2000]), "truncated"),
        (with_content(&gzip(&gzip(tar))), "not a tar archive"),
        (with_content(b"\xfd7zXZ\0 and more"), "xz"),
        (with_content(&TestImage::with_file("other").layers[0]), "was expected"),
        (TestImage::new([tar.clone(), unknown]), "layer 2 of 2: entry \"odd\": the tar entry"),
        (TestImage::new([long_name.file("a", "").build()]), "larger than 1 MiB"),
    ] {
        assert_rejected(&test, &image, ErrorKind::Invalid, text).await;
    }
}

#[tokio::test]
async fn layers_above_the_limits_are_rejected() {
    let test =
        TestStore::with(|options| options.limits = Limits { max_bytes: 2 << 20, max_entries: 400 });
    let compressed = |mut image: TestImage| {
        image.layers[0] = zstd::encode_all(&image.layers[0][..], 1).unwrap();
        image
    };
    let many = (0..401).fold(Tar::new(), |tar, index| tar.file(&index.to_string(), ""));
    let deep = Tar::new().entry(EntryType::GNULongName, "long", "", "a/".repeat(300).as_bytes());
    for (image, text) in [
        (compressed(TestImage::with_file(vec![0; 3 << 20])), "larger than the limit"),
        (compressed(TestImage::new([vec![0; 3 << 20]])), "larger than the limit"),
        (TestImage::new([many.build()]), "more than 400 files"),
        (TestImage::new([deep.directory("a").build()]), "nested too deeply"),
        (TestImage::new((0..129).map(|_| Vec::new())), "129 layers"),
    ] {
        assert_rejected(&test, &image, ErrorKind::TooLarge, text).await;
    }
}
