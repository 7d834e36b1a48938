//! Layers in unusual tar formats, which Docker also accepts.

use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::process::Command;

use tar::EntryType;
use tenon_images::ErrorKind;

use crate::support::{Tar, TestImage, TestStore, in_top_layer, read};

#[tokio::test]
async fn sparse_files_in_all_formats_of_gnu_tar_get_their_content() {
    let test = TestStore::in_memory();
    let path = test.dir.path().join("disk");
    let file = fs::File::create(&path).unwrap();
    // The map of so many segments needs several blocks.
    for index in 1..60_u8 {
        file.write_all_at(&[index; 3], u64::from(index) * 8192).unwrap();
    }
    file.set_len(1 << 19).unwrap();
    fs::write(test.dir.path().join("next"), "next").unwrap();
    for format in ["--format=gnu", "--sparse-version=0.0", "--sparse-version=0.1", "--format=pax"] {
        let mut tar = Command::new("tar");
        tar.args(["--format=pax", format, "--sparse", "-cf", "-", "disk", "next"]);
        let layer = tar.current_dir(test.dir.path()).output().unwrap().stdout;
        assert!((1..400_000).contains(&layer.len()), "{format}: {} bytes", layer.len());
        let image = test.load(&TestImage::new([layer]).docker_archive("test:1")).await.unwrap();
        let unpacked = fs::read(in_top_layer(&image, "disk")).unwrap();
        assert!(unpacked == fs::read(&path).unwrap(), "{format}");
        assert_eq!(read(&image, "next").unwrap(), "next");
    }
}

#[tokio::test]
async fn invalid_and_huge_sparse_files_are_rejected() {
    let test = TestStore::new();
    for (size, map, kind) in [
        ("10", "8,4", ErrorKind::Invalid),
        ("10", "4,2,0,2", ErrorKind::Invalid),
        ("10", "0,3", ErrorKind::Invalid),
        ("10", "0,4,5", ErrorKind::Invalid),
        ("10", "18446744073709551615,4", ErrorKind::Invalid),
        ("18446744073709551615", "0,4", ErrorKind::TooLarge),
    ] {
        let records = [("GNU.sparse.size", size), ("GNU.sparse.map", map)];
        let error = test.load_layers([Tar::new().pax(&records).file("a", "data")]).await;
        assert_eq!(error.unwrap_err().kind, kind, "{map}");
        test.assert_empty();
    }
}

#[tokio::test]
async fn a_line_break_in_a_pax_record_affects_no_other_record() {
    let test = TestStore::new();
    let value = "one\n13 path=evil\ntwo";
    let records = [
        ("SCHILY.xattr.user.signature", value),
        ("path", "line\nbreak"),
        ("uid", "3000001"),
        ("mtime", "1700000000.25"),
    ];
    let image = test.load_layers([Tar::new().pax(&records).file("short", "")]).await.unwrap();
    let path = in_top_layer(&image, "line\nbreak");
    let metadata = path.metadata().unwrap();
    assert_eq!(metadata.uid(), 3_000_001);
    assert_eq!((metadata.mtime(), metadata.mtime_nsec()), (1_700_000_000, 250_000_000));
    let mut found = [0_u8; 100];
    let length = rustix::fs::getxattr(path, "user.signature", &mut found[..]).unwrap();
    assert_eq!(&found[..length], value.as_bytes());
}

#[tokio::test]
async fn the_last_file_needs_no_padding() {
    let test = TestStore::new();
    let mut layer = Tar::new().file("file", "content").build();
    layer.truncate(512 + "content".len());
    let image = test.load(&TestImage::new([layer]).docker_archive("test:1")).await.unwrap();
    assert_eq!(read(&image, "file").unwrap(), "content");
}

#[tokio::test]
async fn devices_and_their_hard_links_are_omitted_in_every_directory() {
    let test = TestStore::new();
    let layer = Tar::new()
        .entry(EntryType::Char, "lib/udev/devices/null", "", b"")
        .hard_link("lib/null", "lib/udev/devices/null")
        .file("file", "content");
    let image = test.load_layers([layer]).await.unwrap();
    assert_eq!(read(&image, "file").unwrap(), "content");
    for path in ["lib/udev/devices/null", "lib/null"] {
        assert!(in_top_layer(&image, path).symlink_metadata().is_err(), "{path}");
    }
}
