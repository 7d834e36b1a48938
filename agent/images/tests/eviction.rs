//! The size limit of the store, and the removal of images.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use tenon_images::{ErrorKind, Image, ImageStore, Ownership, PruneFilter, StoreOptions};

use crate::support::{Tar, TestImage, TestStore, read};

const EVERYTHING: PruneFilter =
    PruneFilter { unused_since_ms: None, max_bytes: Some(0), incomplete: true };

/// Loads an image with 100 kB of its own data, and pretends that it was used `hours` ago.
async fn load(test: &TestStore, name: &str, hours: u64) -> Image {
    let layers = [Tar::new().file("shared", "base"), Tar::new().file(name, [0; 100_000])];
    let image =
        test.load(&TestImage::new(layers.map(Tar::build)).docker_archive(name)).await.unwrap();
    let used = SystemTime::now() - Duration::from_secs(3600 * hours);
    File::open(&image.lock_files[0]).unwrap().set_modified(used).unwrap();
    image
}

fn names(test: &TestStore) -> String {
    let names: Vec<String> =
        test.store.list().unwrap().into_iter().flat_map(|image| image.names).collect();
    names.join(" ").replace("docker.io/library/", "").replace(":latest", "")
}

#[tokio::test]
async fn the_least_recently_used_image_is_evicted_unless_it_is_in_use() {
    let test = TestStore::with(|options| options.max_bytes = 350_000);
    let in_use = load(&test, "a", 9).await;
    load(&test, "b", 8).await;
    load(&test, "c", 7).await;
    test.store.find("b").unwrap().unwrap();
    load(&test, "d", 1).await;
    assert_eq!(names(&test), "b d a");
    assert_eq!(test.entries("layers").len(), 4);
    assert_eq!(read(&in_use, "shared").unwrap(), "base");
}

#[tokio::test]
async fn a_shared_lock_on_the_lock_file_prevents_the_removal() {
    let test = TestStore::new();
    let image = load(&test, "a", 1).await;
    let launcher_lock = File::open(&image.lock_files[0]).unwrap();
    launcher_lock.lock_shared().unwrap();
    drop(image);
    assert!(test.store.list().unwrap()[0].in_use);
    assert!(test.store.prune(EVERYTHING).unwrap().removed.is_empty());
    assert_eq!(test.store.remove("a").unwrap_err().kind, ErrorKind::InUse);
    assert_eq!(names(&test), "a");

    drop(launcher_lock);
    let result = test.store.prune(EVERYTHING).unwrap();
    assert_eq!((result.removed.len(), result.freed_bytes, result.remaining_bytes), (1, 106_496, 0));
    test.assert_empty();
}

#[tokio::test]
async fn an_image_is_removed_with_its_last_tag_or_by_its_id() {
    let (test, image) = (TestStore::new(), TestImage::with_file(""));
    test.load(&image.docker_archive("a")).await.unwrap();
    test.load(&image.docker_archive("b")).await.unwrap();
    assert!(test.store.remove("a").unwrap().removed.is_empty());
    assert_eq!(test.store.remove("a").unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(test.store.remove("b").unwrap().removed.len(), 1);
    let id = test.load(&image.docker_archive("a")).await.unwrap().id;
    test.store.remove(&id[7..19]).unwrap();
    test.assert_empty();
}

#[tokio::test]
async fn the_store_recovers_from_abandoned_and_damaged_files() {
    let test = TestStore::new();
    let image = load(&test, "a", 1).await;
    let (record, layer) = (image.lock_files[0].clone(), image.layers_dir.join(&image.layers[1]));
    fs::create_dir_all(image.layers_dir.with_file_name("tmp").join("abandoned/layer")).unwrap();
    drop(image);
    fs::write(record, "{").unwrap();
    assert!(test.store.find("a").unwrap().is_none());
    load(&test, "a", 1).await;
    fs::remove_dir_all(layer).unwrap();
    assert!(test.store.find("a").unwrap().is_none());
    assert_eq!(read(&load(&test, "a", 1).await, "shared").unwrap(), "base");
    assert!(test.entries("tmp").is_empty());
}

#[test]
fn the_directory_of_another_user_is_not_used_as_a_store() {
    let directory = tempfile::tempdir().unwrap();
    let foreign = directory.path().join("root");
    fs::create_dir(&foreign).unwrap();
    std::os::unix::fs::chown(&foreign, Some(65534), None).unwrap();
    let opened = ImageStore::open(directory.path(), Ownership::Root, StoreOptions::default());
    assert!(opened.err().unwrap().message.contains("belongs to another user"));
    assert_eq!(foreign.read_dir().unwrap().count(), 0);
}
