//! Loading images from the output of `docker save` and from OCI layouts.

use std::fs;

use serde_json::{Value, json};
use tenon_images::{Engine, ErrorKind, ImageConfig, PullPolicy};

use crate::support::{Tar, TestImage, TestStore, descriptor, digest, gzip, read};

fn blob_path(blob: &[u8]) -> String {
    format!("blobs/sha256/{}", &digest(blob)[7..])
}

/// Returns the paths and contents of the files in an OCI layout with a nested index.
fn oci_layout(image: &TestImage, name: &str) -> Vec<(String, Vec<u8>)> {
    let mut blobs = image.blobs();
    let nested = json!({"manifests": [descriptor(&blobs[0])]}).to_string().into_bytes();
    let mut entry = descriptor(&nested);
    entry["annotations"] = json!({"org.opencontainers.image.ref.name": name});
    blobs.push(nested);
    let index = ("index.json".to_owned(), json!({"manifests": [entry]}).to_string().into_bytes());
    blobs.into_iter().map(|blob| (blob_path(&blob), blob)).chain([index]).collect()
}

fn pack(files: &[(String, Vec<u8>)]) -> Tar {
    files.iter().fold(Tar::new(), |tar, (path, content)| tar.file(path, content))
}

#[tokio::test]
async fn all_archive_formats_result_in_the_same_image() {
    let image = TestImage::with_file("content");
    let (old, layout, blobs) =
        (image.docker_archive("app:1"), oci_layout(&image, "app:1"), image.blobs());
    let manifest = json!([{"Config": blob_path(&blobs[1]), "RepoTags": ["app:1"], "Layers": [blob_path(&blobs[2])]}]);
    let new = pack(&layout).file("manifest.json", manifest.to_string()).build();
    let zstd = zstd::encode_all(&old[..], 1).unwrap();
    for archive in [gzip(&old), zstd, old, new, pack(&layout).build()] {
        let test = TestStore::in_memory();
        test.load(&archive).await.unwrap();
        let found = test.store.find("docker.io/library/app:1").unwrap().unwrap();
        assert_eq!(found.id, digest(&blobs[1]));
        assert_eq!(read(&found, "file").unwrap(), "content");
        assert!(test.entries("tmp").is_empty());
    }
}

#[tokio::test]
async fn a_layout_directory_gets_the_requested_name_and_cannot_link_to_other_files() {
    let (test, image) = (TestStore::new(), TestImage::with_file("content"));
    let directory = test.dir.path().join("layout");
    fs::create_dir_all(directory.join("blobs/sha256")).unwrap();
    for (path, content) in oci_layout(&image, "latest") {
        fs::write(directory.join(path), content).unwrap();
    }
    let unnamed = test.store.load(&directory, None, &|_| {}).await.unwrap().remove(0);
    assert_eq!(unnamed.name, unnamed.id);
    test.store.load(&directory, Some("app:2"), &|_| {}).await.unwrap();
    assert_eq!(test.store.find("app:2").unwrap().unwrap().id, unnamed.id);

    let (layer, moved) =
        (directory.join(blob_path(&image.blobs()[2])), test.dir.path().join("moved"));
    fs::rename(&layer, &moved).unwrap();
    std::os::unix::fs::symlink(&moved, &layer).unwrap();
    let error = test.store.load(&directory, None, &|_| {}).await.unwrap_err();
    assert!(error.message.contains("link to the outside"), "{error}");
}

#[tokio::test]
async fn a_loaded_image_is_found_with_its_configuration_and_without_progress() {
    let (test, mut image) = (TestStore::new(), TestImage::with_file(""));
    image.config["config"] = json!({
        "Entrypoint": ["run"], "Cmd": null, "Env": ["A=b"], "User": "app:5",
        "WorkingDir": "/src", "StopSignal": "SIGINT", "Volumes": {"/data": {}},
    });
    let id = test.load(&image.docker_archive("app:1")).await.unwrap().id;
    let expected = ImageConfig {
        entrypoint: vec!["run".into()],
        cmd: Vec::new(),
        env: vec!["A=b".into()],
        user: "app:5".into(),
        working_dir: "/src".into(),
        stop_signal: "SIGINT".into(),
        volumes: vec!["/data".into()],
    };
    for reference in ["app:1", &id] {
        let found = test.store.ensure(reference, PullPolicy::Never, &[], &|_| panic!("progress"));
        assert_eq!(found.await.unwrap().config, expected);
    }
    let missing = test.store.ensure("app:2", PullPolicy::Never, &[], &|_| {}).await.unwrap_err();
    assert_eq!(missing.code(), "image/not-present");
}

#[tokio::test]
async fn invalid_archives_change_nothing() {
    let (test, image) = (TestStore::new(), TestImage::with_file([1; 9000]));
    let valid = image.docker_archive("app:1");
    let mut foreign = image.clone();
    foreign.config["architecture"] = Value::from("pdp11");
    let mut modified = oci_layout(&image, "app:1");
    modified[1].1.push(b' ');
    for (archive, kind, text) in [
        (Vec::new(), ErrorKind::Invalid, "neither manifest.json nor index.json"),
        (vec![b'x'; 2000], ErrorKind::Invalid, "not a tar archive"),
        (valid[..5000].to_vec(), ErrorKind::Invalid, "truncated"),
        (gzip(&valid)[..5000].to_vec(), ErrorKind::Invalid, "truncated"),
        (Tar::new().file("inner.tar", &valid).build(), ErrorKind::Invalid, "neither"),
        (Tar::new().file("../manifest.json", "[]").build(), ErrorKind::Invalid, "leads outside"),
        (Tar::new().file("manifest.json", "[]").build(), ErrorKind::Invalid, "0 images"),
        (
            Tar::new().file("manifest.json", "{").build(),
            ErrorKind::Invalid,
            "manifest.json is invalid",
        ),
        (pack(&modified).build(), ErrorKind::Invalid, "the image configuration has the digest"),
        (image.docker_archive("../app"), ErrorKind::InvalidName, "invalid image name"),
        (foreign.docker_archive("app:1"), ErrorKind::Platform, "built for linux/pdp11"),
    ] {
        let error = test.load(&archive).await.unwrap_err();
        assert!(
            error.kind == kind && error.message.contains(text),
            "expected {text:?} in {error:?}"
        );
        test.assert_empty();
    }
}

#[tokio::test]
async fn a_missing_image_is_copied_from_docker_for_parallel_tasks() {
    let test = TestStore::with(|options| options.engines = vec![Engine::Docker]);
    let name = "tenon-test/busybox";
    let ensure = || test.store.ensure(name, PullPolicy::Never, &[], &|_| {});
    let (first, second) = tokio::join!(ensure(), ensure());
    assert_eq!(first.unwrap().layers, second.unwrap().layers);
    assert!(test.store.find(name).unwrap().unwrap().read_file("/bin/sh").unwrap().is_some());
}

#[tokio::test]
async fn a_copy_follows_the_image_in_docker_and_outlives_it() {
    let test = TestStore::with(|options| options.engines = vec![Engine::Docker]);
    let name = format!("tenon-test/rebuilt-{}:dev", std::process::id());
    let docker = |arguments: &[&str]| {
        let output = std::process::Command::new("docker").args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let build = |version: &str| {
        let container = docker(&["create", "tenon-test/busybox", "true"]);
        docker(&["commit", &format!("--change=WORKDIR {version}"), &container, &name]);
        docker(&["rm", &container]);
    };
    let version = async || {
        let image = test.store.ensure(&name, PullPolicy::Never, &[], &|_| {}).await;
        image.unwrap().config.working_dir
    };
    build("/one");
    assert_eq!(version().await, "/one");
    docker(&["rmi", &name]);
    assert_eq!(version().await, "/one");
    build("/two");
    assert_eq!(version().await, "/two");
    docker(&["rmi", &name]);
}
