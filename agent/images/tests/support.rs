//! Builds layers and images for the tests, and provides a store in a temporary directory.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tar::{EntryType, Header};
use tempfile::TempDir;
use tenon_backoff::Backoff;
use tenon_images::{Image, ImageStore, Ownership, Platform, PullPolicy, Result, StoreOptions};

pub fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::none());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

pub fn descriptor(bytes: &[u8]) -> Value {
    json!({"digest": digest(bytes), "size": bytes.len()})
}

/// Builds a tar archive. Unlike the builder of the crate `tar`, it accepts unsafe paths.
pub struct Tar {
    builder: tar::Builder<Vec<u8>>,
    owner: u64,
    mode: u32,
}

impl Tar {
    pub fn new() -> Tar {
        Tar { builder: tar::Builder::new(Vec::new()), owner: 0, mode: 0o755 }
    }

    /// Sets the owner and the permissions of the following entries.
    pub fn owned_by(self, owner: u64, mode: u32) -> Tar {
        Tar { owner, mode, ..self }
    }

    pub fn entry(mut self, kind: EntryType, path: &str, link: &str, content: &[u8]) -> Tar {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_link_name_literal(link).unwrap();
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_mode(self.mode);
        header.set_uid(self.owner);
        header.set_gid(self.owner);
        header.set_mtime(1_000_000);
        header.set_cksum();
        self.builder.append(&header, content).unwrap();
        self
    }

    pub fn file(self, path: &str, content: impl AsRef<[u8]>) -> Tar {
        self.entry(EntryType::Regular, path, "", content.as_ref())
    }

    pub fn directory(self, path: &str) -> Tar {
        self.entry(EntryType::Directory, path, "", b"")
    }

    pub fn symlink(self, path: &str, target: &str) -> Tar {
        self.entry(EntryType::Symlink, path, target, b"")
    }

    pub fn hard_link(self, path: &str, target: &str) -> Tar {
        self.entry(EntryType::Link, path, target, b"")
    }

    /// Sets an extended attribute for the next entry.
    pub fn xattr(mut self, name: &str, value: &[u8]) -> Tar {
        let key = format!("SCHILY.xattr.{name}");
        self.builder.append_pax_extensions([(key.as_str(), value)]).unwrap();
        self
    }

    /// Sets the PAX records of the next entry.
    pub fn pax(mut self, records: &[(&str, &str)]) -> Tar {
        let records = records.iter().map(|(key, value)| (*key, value.as_bytes()));
        self.builder.append_pax_extensions(records).unwrap();
        self
    }

    pub fn build(self) -> Vec<u8> {
        self.builder.into_inner().unwrap()
    }
}

/// An image with its uncompressed layers, starting with the bottom layer.
#[derive(Clone)]
pub struct TestImage {
    pub config: Value,
    pub layers: Vec<Vec<u8>>,
}

impl TestImage {
    pub fn new(layers: impl IntoIterator<Item = Vec<u8>>) -> TestImage {
        let layers: Vec<Vec<u8>> = layers.into_iter().collect();
        let diff_ids: Vec<String> = layers.iter().map(|layer| digest(layer)).collect();
        let config = json!({
            "os": "linux",
            "architecture": Platform::current().architecture,
            "config": {"Cmd": ["sh"], "Entrypoint": null},
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
        });
        TestImage { config, layers }
    }

    /// Creates an image with a single layer that contains the file `/file`.
    pub fn with_file(content: impl AsRef<[u8]>) -> TestImage {
        TestImage::new([Tar::new().file("file", content).build()])
    }

    /// Returns the image in the format of `docker save` before Docker 25.
    pub fn docker_archive(&self, name: &str) -> Vec<u8> {
        let config = self.config.to_string();
        let config_path = format!("{}.json", &digest(config.as_bytes())[7..]);
        let paths: Vec<String> = (0..self.layers.len()).map(|n| format!("{n}/layer.tar")).collect();
        let mut tar = Tar::new().file(&config_path, config);
        for (index, layer) in self.layers.iter().enumerate() {
            tar = match self.layers[..index].iter().position(|earlier| earlier == layer) {
                Some(earlier) => tar.symlink(&paths[index], &format!("../{}", paths[earlier])),
                None => tar.file(&paths[index], layer),
            };
        }
        let manifest = json!([{"Config": config_path, "RepoTags": [name], "Layers": paths}]);
        tar.file("manifest.json", manifest.to_string()).build()
    }

    /// Returns the manifest, the configuration and the compressed layers, in this order.
    pub fn blobs(&self) -> Vec<Vec<u8>> {
        let config = self.config.to_string().into_bytes();
        let layers: Vec<Vec<u8>> = self.layers.iter().map(|layer| gzip(layer)).collect();
        let descriptors: Vec<Value> = layers.iter().map(|layer| descriptor(layer)).collect();
        let manifest = json!({"config": descriptor(&config), "layers": descriptors});
        [manifest.to_string().into_bytes(), config].into_iter().chain(layers).collect()
    }
}

/// A store in a temporary directory.
pub struct TestStore {
    pub store: ImageStore,
    pub dir: TempDir,
}

impl TestStore {
    pub fn new() -> TestStore {
        TestStore::with(|_| {})
    }

    pub fn with(configure: impl FnOnce(&mut StoreOptions)) -> TestStore {
        TestStore::open(TempDir::new().unwrap(), configure)
    }

    /// Creates a store on a tmpfs, where writing many layers does not wait for the disk.
    pub fn in_memory() -> TestStore {
        TestStore::open(TempDir::new_in("/dev/shm").unwrap(), |_| {})
    }

    fn open(dir: TempDir, configure: impl FnOnce(&mut StoreOptions)) -> TestStore {
        let mut options =
            StoreOptions { backoff: Backoff::from_millis(1, 1), ..Default::default() };
        configure(&mut options);
        let store = ImageStore::open(&dir.path().join("store"), Ownership::Root, options).unwrap();
        TestStore { store, dir }
    }

    pub async fn load(&self, archive: &[u8]) -> Result<Image> {
        let path = self.dir.path().join("archive");
        fs::write(&path, archive).unwrap();
        self.store.load(&path, None, &|_| {}).await.map(|mut images| images.remove(0))
    }

    pub async fn load_layers(&self, layers: impl IntoIterator<Item = Tar>) -> Result<Image> {
        self.load(&TestImage::new(layers.into_iter().map(Tar::build)).docker_archive("test:1"))
            .await
    }

    pub async fn pull(&self, name: &str) -> Result<Image> {
        self.store.ensure(name, PullPolicy::Always, &[], &|_| {}).await
    }

    /// Returns the entries of a directory of the store, such as `layers`.
    pub fn entries(&self, directory: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.dir.path().join("store/root").join(directory)).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    #[track_caller]
    pub fn assert_empty(&self) {
        for directory in ["names", "images", "layers", "sizes", "downloads", "tmp"] {
            assert_eq!(self.entries(directory), Vec::<PathBuf>::new());
        }
    }
}

pub fn read(image: &Image, path: &str) -> Option<String> {
    image.read_file(path).unwrap().map(|bytes| String::from_utf8(bytes).unwrap())
}

/// Returns the location of a path in the top layer of an image.
pub fn in_top_layer(image: &Image, path: impl AsRef<Path>) -> PathBuf {
    image.layers_dir.join(&image.layers[0]).join(path)
}
