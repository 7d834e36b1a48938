//! Unpacking valid layers into the format of overlayfs.

use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use tar::EntryType;
use tenon_images::Image;

use crate::support::{Tar, TestImage, TestStore, gzip, in_top_layer, read};

/// Mounts an image with overlayfs in a private mount namespace, and lists all of its paths.
fn list_mounted(image: &Image) -> Vec<String> {
    let target = tempfile::tempdir().unwrap();
    let script = r#"mount -t overlay overlay -o "userxattr,lowerdir=$1" "$2" && find "$2" -mindepth 1 -printf '%P\n'"#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script, "sh", &image.layers.join(":")]);
    let output = command.arg(target.path()).current_dir(&image.layers_dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let mut paths: Vec<String> =
        String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect();
    paths.sort();
    paths
}

#[tokio::test]
async fn whiteouts_hide_only_the_files_of_lower_layers() {
    let test = TestStore::new();
    let lower = ["gone", "kept", "opaque/old", "again/old", "later/old", "same"];
    let lower = lower.into_iter().fold(Tar::new(), |tar, path| tar.file(path, "lower"));
    let upper = Tar::new()
        .file(".wh.gone", "")
        .file("fresh/.wh.never-existed", "")
        .file("opaque/new", "upper")
        .file("opaque/.wh..wh..opq", "")
        .file(".wh.again", "")
        .file("again/new", "upper")
        .file("later/new", "upper")
        .file(".wh.later", "")
        .file("same", "upper")
        .file(".wh.same", "");
    let image = test.load_layers([lower, upper]).await.unwrap();
    let expected = "again again/new fresh kept later later/new opaque opaque/new same";
    assert_eq!(list_mounted(&image).join(" "), expected);
    for hidden in ["/gone", "/opaque/old", "/again/old", "/later/old"] {
        assert_eq!(read(&image, hidden), None, "{hidden}");
    }
    assert_eq!(read(&image, "/same").unwrap(), "upper");
    assert_eq!(read(&image, "/kept").unwrap(), "lower");
}

#[tokio::test]
async fn an_opaque_root_hides_all_lower_layers() {
    let test = TestStore::new();
    let lower = Tar::new().file("a", "").file("etc/old", "");
    let upper = Tar::new().file(".wh..wh..opq", "").file("etc/new", "");
    let image = test.load_layers([lower, upper]).await.unwrap();
    assert_eq!(list_mounted(&image), ["etc", "etc/new"]);
}

#[tokio::test]
async fn an_image_with_the_maximum_number_of_equal_layers_can_be_mounted() {
    let test = TestStore::in_memory();
    let image = test.load_layers((0..128).map(|_| Tar::new().file("a", ""))).await.unwrap();
    assert_eq!(image.layers.len(), 128);
    assert_eq!(list_mounted(&image), ["a"]);
}

#[tokio::test]
async fn files_keep_their_owner_mode_and_time_and_implicit_parents_inherit_them() {
    let test = TestStore::new();
    let lower = Tar::new().owned_by(7, 0o1777).directory("tmp");
    let upper = Tar::new().owned_by(1000, 0o4750).file("tmp/program", "x");
    let image = test.load_layers([lower, upper]).await.unwrap();
    let describe = |path: &str| {
        let metadata = in_top_layer(&image, path).metadata().unwrap();
        (metadata.uid(), metadata.gid(), metadata.mode() & 0o7777, metadata.mtime())
    };
    assert_eq!(describe("tmp"), (7, 7, 0o1777, 1_000_000));
    assert_eq!(describe("tmp/program"), (1000, 1000, 0o4750, 1_000_000));
    assert_eq!(image.layers_dir.parent().unwrap().metadata().unwrap().mode() & 0o777, 0o700);
}

#[tokio::test]
async fn hard_links_share_a_file_in_one_layer_and_copy_it_from_a_lower_layer() {
    let test = TestStore::new();
    let lower = Tar::new().file("usr/bin/tool", "tool").symlink("bin", "usr/bin");
    let upper = Tar::new().hard_link("copy", "bin/tool").file("a", "a").hard_link("b", "./a");
    let image = test.load_layers([lower, upper]).await.unwrap();
    assert_eq!(read(&image, "copy").unwrap(), "tool");
    assert_eq!(in_top_layer(&image, "copy").metadata().unwrap().nlink(), 1);
    assert_eq!(in_top_layer(&image, "b").metadata().unwrap().nlink(), 2);
}

#[tokio::test]
async fn links_and_absolute_paths_are_resolved_inside_the_image() {
    let test = TestStore::new();
    let layer = Tar::new()
        .directory("usr/lib")
        .symlink("lib", "/usr/lib")
        .symlink("usr/lib64", "../lib")
        .file("usr/lib64/a", "a")
        .file("/absolute", "b")
        .symlink("passwd", "../../../etc/passwd");
    let image = test.load_layers([layer]).await.unwrap();
    assert!(in_top_layer(&image, "usr/lib/a").is_file());
    assert_eq!(read(&image, "/lib/a").unwrap(), "a");
    assert_eq!(read(&image, "/absolute").unwrap(), "b");
    assert_eq!(read(&image, "/passwd"), None);
}

#[tokio::test]
async fn a_layer_can_set_neither_overlay_attributes_nor_devices() {
    let test = TestStore::new();
    let layer = Tar::new()
        .xattr("user.overlay.opaque", b"y")
        .directory("etc")
        .xattr("user.note", b"y")
        .file("noted", "")
        .entry(EntryType::Block, "dev/sda", "", b"");
    let image = test.load_layers([layer]).await.unwrap();
    let has = |path: &str, name: &str| {
        rustix::fs::getxattr(in_top_layer(&image, path), name, &mut [0_u8; 1][..]).is_ok()
    };
    assert!(has("noted", "user.note"));
    assert!(!has("etc", "user.overlay.opaque"));
    assert!(!in_top_layer(&image, "dev/sda").exists());
}

#[tokio::test]
async fn layers_can_consist_of_several_gzip_members_or_zstd_frames() {
    let zstd = |bytes: &[u8]| zstd::encode_all(bytes, 1).unwrap();
    for compress in [gzip, zstd] {
        let (test, mut image) = (TestStore::new(), TestImage::with_file("content"));
        let (first, second) = image.layers[0].split_at(515);
        image.layers[0] = [compress(first), compress(second)].concat();
        let loaded = test.load(&image.docker_archive("test:1")).await.unwrap();
        assert_eq!(read(&loaded, "file").unwrap(), "content");
    }
}

#[tokio::test]
async fn an_image_without_layers_gets_an_empty_one() {
    let test = TestStore::new();
    let image = test.load_layers([]).await.unwrap();
    assert_eq!(in_top_layer(&image, "").read_dir().unwrap().count(), 0);
}
