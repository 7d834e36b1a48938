//! Unpacks arbitrary bytes as the layers of an image. A bug could change any file of the user, so
//! do not run this target as root.
#![no_main]

use std::fs;
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tenon_images::{ImageStore, Limits, Ownership, PruneFilter, StoreOptions};
use tokio::runtime::{Builder, Runtime};

/// Separates the layers in the input, so that whiteouts and links can refer to lower layers.
const SEPARATOR: u8 = 0xfe;
const BLOCK_SIZE: usize = 512;

static STORE: LazyLock<(TempDir, ImageStore, Runtime)> = LazyLock::new(|| {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let limits = Limits { max_bytes: 16 << 20, max_entries: 1_000 };
    let options = StoreOptions { limits, ..StoreOptions::default() };
    let store = ImageStore::open(&directory.path().join("store"), Ownership::SingleId, options);
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    (directory, store.expect("a new store"), runtime)
});

/// Corrects the checksums of tar headers, because almost every mutation would break them.
fn with_checksums(layer: &[u8]) -> Vec<u8> {
    let mut layer = layer.to_vec();
    for header in layer.chunks_exact_mut(BLOCK_SIZE).filter(|block| &block[257..262] == b"ustar") {
        header[148..156].fill(b' ');
        let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
        header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    }
    layer
}

fuzz_target!(|bytes: &[u8]| {
    let (directory, store, runtime) = &*STORE;
    let archive = directory.path().join("archive");
    fs::create_dir_all(&archive).expect("the directory is writable");
    let write = |name: &str, content: &[u8]| {
        fs::write(archive.join(name), content).expect("the file is writable");
    };
    let (mut names, mut digests) = (Vec::new(), Vec::new());
    for (index, layer) in bytes.splitn(2, |byte| *byte == SEPARATOR).enumerate() {
        let (name, layer) = (format!("{index}.tar"), with_checksums(layer));
        write(&name, &layer);
        names.push(name);
        digests.push(format!("sha256:{}", hex::encode(Sha256::digest(&layer))));
    }
    let config = json!({"rootfs": {"type": "layers", "diff_ids": digests}});
    write("config.json", config.to_string().as_bytes());
    let manifest = json!([{"Config": "config.json", "Layers": names}]);
    write("manifest.json", manifest.to_string().as_bytes());

    let _ = runtime.block_on(store.load(&archive, None, &|_| {}));

    let everything = PruneFilter { incomplete: true, unused_since_ms: None, max_bytes: Some(0) };
    store.prune(everything).expect("every layer can be removed");
    let entries = fs::read_dir(directory.path()).expect("the directory is readable");
    assert_eq!(entries.count(), 2, "a layer has created a file outside of the store");
});
