//! An image that adds layers with unusual entries to BusyBox.

use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tar::EntryType::{self, Directory, Fifo, Link, Regular, Symlink};
use tenon_tests::{Tenon, finish};

/// A file capability that makes `CAP_KILL` permitted and effective.
const CAPABILITY: [u32; 5] = [0x0200_0001, 1 << 5, 0, 0, 0];
/// An access control list for the mode 0640 that also lets the user 77 read. After the version,
/// each pair has the permissions and the type of an entry, and then the ID.
const ACCESS_LIST: [u32; 11] =
    [2, 0x6_0001, !0, 0x4_0002, 77, 0x0_0004, !0, 0x4_0010, !0, 0x0_0020, !0];

/// The image, which Docker has until this value is dropped.
pub struct TestImage {
    pub name: String,
    archive: Vec<u8>,
}

impl TestImage {
    pub fn create() -> TestImage {
        let name = format!("tenon-test/parity:{}", std::process::id());
        let mut layers = busybox_layers();
        let program = layers.iter().find_map(|layer| read_file(layer, "usr/bin/busybox")).unwrap();
        layers.extend([first_layer(&program), second_layer(), Layer::new().finish()]);
        let image = TestImage { archive: create_archive(&name, &layers), name };
        let mut load = Command::new("docker");
        load.arg("load").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = load.spawn().unwrap();
        child.stdin.take().unwrap().write_all(&image.archive).unwrap();
        finish(child).expect(0);
        image
    }

    /// Adds the image to the image store of Tenon.
    pub fn load(&self, tenon: &Tenon) {
        std::fs::write(tenon.file("image.tar", ""), &self.archive).unwrap();
        tenon.tenon(&["images", "load", "image.tar"]).expect(0);
    }
}

impl Drop for TestImage {
    fn drop(&mut self) {
        let _ = Command::new("docker").args(["rmi", &self.name]).output();
    }
}

fn first_layer(busybox: &[u8]) -> Vec<u8> {
    let bytes =
        |words: &[u32]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>();
    let mut layer = Layer::new();
    for (path, mode, owner) in [
        ("u", 0o755, ROOT),
        ("u/sticky", 0o1777, ROOT),
        ("u/setgid", 0o2775, (0, 50)),
        ("u/read-only", 0o555, ROOT),
        ("u/unlisted", 0o751, (33, 0)),
        ("data", 0o700, (1000, 1000)),
        ("home/app", 0o755, (1000, 1000)),
    ] {
        layer.add(Directory, path, mode, owner, b"");
    }
    for (path, mode, owner) in [
        ("u/private", 0o600, (1000, 2000)),
        ("u/no-permissions", 0, ROOT),
        ("u/set-id", 0o6755, (1000, 1000)),
        ("large-group", 0o644, (1000, 100_000)),
    ] {
        layer.add(Regular, path, mode, owner, b"text");
    }
    let long_name = format!("u/é {}", "n".repeat(120));
    for path in [
        "u/linked",
        "u/relinked",
        "u/read-only/file",
        "u/removed",
        "u/removed-tree/file",
        "u/opaque/old",
        "u/was-file",
        "u/was-directory/file",
        "data/seed",
        "opt/target",
        &long_name,
    ] {
        layer.file(path, b"image");
    }
    layer.add(Link, "u/linked-too", 0o644, ROOT, b"u/linked");
    layer.add(Link, "u/relinked-with-attributes", 0o600, (7, 0), b"u/relinked");
    layer.add(Fifo, "u/fifo", 0o622, (9, 0), b"");
    layer.add(Symlink, "u/symbolic", 0o777, (1000, 1000), b"linked");
    for (path, target) in [
        ("linked-file", "/opt/target"),
        ("dangling", "/missing/volumes"),
        ("dangling-too", "/missing/work/dir"),
        ("etc/resolv.conf", "../run/missing"),
    ] {
        layer.add(Symlink, path, 0o777, ROOT, target.as_bytes());
    }
    layer.extend_next("mtime", b"1000000000.5").file("u/fractional-time", b"");
    layer.extend_next("mtime", b"8589934597").file("u/distant-time", b"");
    layer.extend_next("SCHILY.xattr.system.posix_acl_access", &bytes(&ACCESS_LIST));
    layer.add(Regular, "u/acl", 0o640, ROOT, b"text");
    layer.extend_next("SCHILY.xattr.security.capability", &bytes(&CAPABILITY));
    layer.add(Regular, "u/programs/grep", 0o755, ROOT, busybox);
    layer.file("etc/hosts", b"192.0.2.2 image\n");
    layer.file("etc/passwd", b"root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n");
    layer.file("etc/group", b"root:x:0:\nwheel:x:10:root\nvideo:x:44:app\napp:x:1000:\n");
    layer.finish()
}

fn second_layer() -> Vec<u8> {
    let mut layer = Layer::new();
    layer.add(Directory, "u/was-file", 0o755, ROOT, b"");
    for path in [
        "u/.wh.removed",
        "u/.wh.removed-tree",
        "u/opaque/new",
        "u/opaque/.wh..wh..opq",
        "u/was-file/file",
        "u/was-directory",
        "u/unlisted/file",
    ] {
        layer.file(path, b"");
    }
    layer.finish()
}

/// Returns an archive in the format of `docker save`.
fn create_archive(name: &str, layers: &[Vec<u8>]) -> Vec<u8> {
    let digests: Vec<_> = layers
        .iter()
        .map(|layer| format!("sha256:{}", hex::encode(Sha256::digest(layer))))
        .collect();
    let settings = json!({
        "Env": ["PATH=/bin", "HOME=", "TWICE=1", "TWICE=2=3", "EMPTY="],
        "WorkingDir": "/work/dir",
        "Volumes": {"/data": {}},
        // Tests that run at the same time must not remove each other's image.
        "Labels": {"name": name},
    });
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let root = json!({"type": "layers", "diff_ids": digests});
    let config =
        json!({"architecture": architecture, "os": "linux", "config": settings, "rootfs": root});
    let files: Vec<_> = (0..layers.len()).map(|number| format!("{number}.tar")).collect();
    let manifest = json!([{"Config": "config.json", "RepoTags": [name], "Layers": files}]);
    let mut archive = Layer::new();
    files.iter().zip(layers).for_each(|(file, layer)| archive.file(file, layer));
    archive.file("config.json", config.to_string().as_bytes());
    archive.file("manifest.json", manifest.to_string().as_bytes());
    archive.finish()
}

fn busybox_layers() -> Vec<Vec<u8>> {
    let saved = Command::new("docker").args(["save", "busybox"]).output().unwrap().stdout;
    let manifest: Value =
        serde_json::from_slice(&read_file(&saved, "manifest.json").unwrap()).unwrap();
    let files = manifest[0]["Layers"].as_array().unwrap();
    let layers = files.iter().map(|file| read_file(&saved, file.as_str().unwrap()).unwrap());
    layers.map(|layer| decompress(&layer)).collect()
}

/// Returns the plain archive of a layer, which the containerd image store saves in compressed form.
fn decompress(layer: &[u8]) -> Vec<u8> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, layer).unwrap();
    // With `--force`, gzip copies data that is not compressed.
    let mut gzip = Command::new("gzip");
    gzip.args(["--decompress", "--force", "--stdout"]).arg(file.path()).output().unwrap().stdout
}

fn read_file(archive: &[u8], path: &str) -> Option<Vec<u8>> {
    let mut archive = tar::Archive::new(archive);
    let mut entries = archive.entries().unwrap().map(Result::unwrap);
    let mut entry = entries.find(|entry| entry.path().unwrap().ends_with(path))?;
    let mut content = Vec::new();
    entry.read_to_end(&mut content).unwrap();
    Some(content)
}

/// The user and group ID of root.
const ROOT: (u64, u64) = (0, 0);

/// A tar archive that is being written.
struct Layer(tar::Builder<Vec<u8>>);

impl Layer {
    fn new() -> Layer {
        Layer(tar::Builder::new(Vec::new()))
    }

    /// Adds an entry. For a link, `content` is the target.
    fn add(&mut self, kind: EntryType, path: &str, mode: u32, owner: (u64, u64), content: &[u8]) {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(owner.0);
        header.set_gid(owner.1);
        header.set_mtime(1_000_000_000);
        let is_link = matches!(kind, Link | Symlink);
        if is_link {
            header.set_link_name_literal(content).unwrap();
        }
        let content = if is_link { &[] } else { content };
        header.set_size(content.len() as u64);
        self.0.append_data(&mut header, path, content).unwrap();
    }

    fn file(&mut self, path: &str, content: &[u8]) {
        self.add(Regular, path, 0o644, ROOT, content);
    }

    /// Adds a PAX record for the next entry.
    fn extend_next(&mut self, key: &str, value: &[u8]) -> &mut Layer {
        self.0.append_pax_extensions([(key, value)]).unwrap();
        self
    }

    fn finish(self) -> Vec<u8> {
        self.0.into_inner().unwrap()
    }
}
