//! Encryption of data that must not be readable on a disk, such as the Secrets and ConfigMaps of
//! runs.
//!
//! The data is encrypted with ChaCha20-Poly1305 (RFC 8439) before it is added to the log. All
//! coordinators have the same key, which is never stored next to the data. For the materials of a
//! run, the run ID is the associated data, so that they cannot be used for another run.

use std::fmt;
use std::fs::File;
use std::io::{BufRead, Read};
use std::path::Path;

use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{ChaCha20Poly1305, Key, Nonce};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tenon_engine::RunId;
use tenon_intake::RunMaterials;

use crate::error::{Error, Result};

/// Length in bytes of a nonce, the number that makes each encryption unique.
const NONCE_BYTES: usize = 12;

/// The 256-bit key with which a cluster encrypts stored secrets. Its `Debug` output contains only
/// the fingerprint.
#[derive(Clone)]
pub struct SealKey([u8; 32]);

/// An error from decrypting data or parsing the key file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The Secrets and ConfigMaps of this run are damaged or were encrypted with another key.
    #[error(
        "cannot decrypt the Secrets and ConfigMaps of run {0}; check that all coordinators have \
         the same secrets key"
    )]
    Key(RunId),
    /// Cluster-wide stored data is corrupt or was encrypted with a different key.
    #[error(
        "cannot decrypt the stored data of the cluster; check that this coordinator has the \
         original secrets key of the cluster"
    )]
    Other,
    /// The file with the encryption key does not have the correct format.
    #[error("a secrets key must have exactly 64 hexadecimal digits")]
    File,
}

impl fmt::Debug for SealKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealKey({})", self.fingerprint())
    }
}

impl SealKey {
    /// Creates an encryption key from its 32 bytes.
    pub fn new(bytes: [u8; 32]) -> SealKey {
        SealKey(bytes)
    }

    /// Creates a new random encryption key.
    pub fn random() -> Result<SealKey> {
        let mut key = [0; 32];
        let path = Path::new("/dev/urandom");
        let read = File::open(path).and_then(|mut file| file.read_exact(&mut key));
        read.map_err(Error::io("read", path))?;
        Ok(SealKey(key))
    }

    /// Parses the content of a key file, which contains the encryption key as 64 hexadecimal
    /// digits.
    pub fn parse(text: &str) -> Result<SealKey, SealError> {
        let mut key = [0; 32];
        hex::decode_to_slice(text.trim(), &mut key).map_err(|_| SealError::File)?;
        Ok(SealKey(key))
    }

    /// Returns the encryption key in the format of a key file, which [`SealKey::parse`] reads.
    pub fn to_text(&self) -> String {
        hex::encode(self.0)
    }

    /// Returns the key's fingerprint, a hash of 16 hex digits. Coordinators compare fingerprints to
    /// check that they use the same key.
    pub fn fingerprint(&self) -> String {
        let mut hasher = Sha256::new();
        hasher.update(b"tenon secrets key");
        hasher.update(self.0);
        hex::encode(&hasher.finalize()[..8])
    }

    /// Encrypts the Secrets and ConfigMaps of a run. The result is empty if there are none.
    pub fn seal(&self, run: RunId, materials: &RunMaterials) -> Vec<u8> {
        if materials.is_empty() {
            return Vec::new();
        }
        let text = serde_json::to_vec(materials)
            .expect("ConfigMaps and Secrets have only string keys, so they are always valid JSON");
        let id = run.to_string();
        let payload = Payload { msg: &text, aad: id.as_bytes() };
        let nonce = derive_nonce(&[&self.0, id.as_bytes(), &text]);
        let sealed = self.cipher().encrypt(&nonce, payload).expect(
            "ChaCha20-Poly1305 encrypts anything below 256 GiB, and a request is far smaller",
        );
        [&nonce[..], &sealed].concat()
    }

    /// Decrypts the Secrets and ConfigMaps of a run that [`SealKey::seal`] has encrypted.
    pub fn open(&self, run: RunId, sealed: &[u8]) -> Result<RunMaterials, SealError> {
        if sealed.is_empty() {
            return Ok(RunMaterials::default());
        }
        let id = run.to_string();
        let payload = Payload { msg: sealed, aad: id.as_bytes() };
        // Early releases derived the nonce from the run ID instead of storing it. The formats have no
        // marker, but the authentication tag only matches in the right one.
        let text = self
            .open_bytes(&id, sealed)
            .or_else(|_| self.cipher().decrypt(&derive_nonce(&[id.as_bytes()]), payload))
            .map_err(|_| SealError::Key(run))?;
        serde_json::from_slice(&text).map_err(|_| SealError::Key(run))
    }

    /// Encrypts a string and returns the hex-encoded nonce and ciphertext. Pass the same `name` to
    /// [`SealKey::open_text`] to decrypt it.
    pub fn seal_text(&self, name: &str, text: &str) -> Result<String> {
        let sealed = self.seal_bytes(name, text.as_bytes())?;
        Ok(hex::encode(sealed))
    }

    /// Encrypts data, and returns the nonce followed by the encrypted data. To decrypt it,
    /// [`SealKey::open_bytes`] needs the same `name`.
    pub fn seal_bytes(&self, name: &str, bytes: &[u8]) -> Result<Vec<u8>> {
        let SealKey(random) = SealKey::random()?;
        let nonce = Nonce::from_fn(|at| random[at]);
        let payload = Payload { msg: bytes, aad: name.as_bytes() };
        let sealed = self
            .cipher()
            .encrypt(&nonce, payload)
            .expect("ChaCha20-Poly1305 encrypts anything below 256 GiB, and this is far smaller");
        Ok([&nonce[..], &sealed].concat())
    }

    /// Decrypts data that [`SealKey::seal_bytes`] has encrypted with the same `name`.
    pub fn open_bytes(&self, name: &str, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let (nonce, sealed) = sealed.split_first_chunk::<NONCE_BYTES>().ok_or(SealError::Other)?;
        let payload = Payload { msg: sealed, aad: name.as_bytes() };
        self.cipher().decrypt(&Nonce::from(*nonce), payload).map_err(|_| SealError::Other)
    }

    /// Decrypts a text that [`SealKey::seal_text`] has encrypted with the same `name`.
    pub fn open_text(&self, name: &str, sealed: &str) -> Result<String, SealError> {
        let wrong = || SealError::Other;
        let bytes = hex::decode(sealed).map_err(|_| wrong())?;
        String::from_utf8(self.open_bytes(name, &bytes)?).map_err(|_| wrong())
    }

    fn cipher(&self) -> ChaCha20Poly1305 {
        ChaCha20Poly1305::new(&Key::from(self.0))
    }
}

fn derive_nonce(parts: &[&[u8]]) -> Nonce {
    let hash = parts.iter().fold(Sha256::new(), Sha256::chain_update).finalize();
    Nonce::from_fn(|at| hash[at])
}

/// Returns the fingerprint of the key with which a backup was encrypted, or `None` if the backup
/// contains no fingerprint. The read position in `backup` does not change.
pub fn key_of(backup: &mut dyn BufRead) -> Option<String> {
    #[derive(Deserialize)]
    struct BackupHeader {
        key_fingerprint: String,
    }
    let line = backup.fill_buf().ok()?.split(|byte| *byte == b'\n').next()?;
    let head: BackupHeader = serde_json::from_slice(line).ok()?;
    Some(head.key_fingerprint).filter(|known| !known.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_versions_of_a_runs_materials_do_not_share_a_key_stream() {
        let [one, other] = ["a", "b"].map(|end| {
            let whole = Some("x".repeat(1000) + end);
            let materials = RunMaterials { whole, ..RunMaterials::default() };
            SealKey::new([1; 32]).seal(RunId(ulid::Ulid(1)), &materials)
        });
        let different_bytes = one.iter().zip(&other).filter(|(one, other)| one != other).count();
        assert!(different_bytes > 1000, "{different_bytes}");
    }

    #[test]
    fn decryption_needs_the_same_key_and_run() {
        let mut materials = RunMaterials::default();
        let mut secret = tenon_tekton::k8s::Secret::default();
        secret.metadata.name = "token".to_owned();
        secret.string_data.insert("password".to_owned(), "swordfish".to_owned());
        materials.secrets.insert("token".to_owned(), secret);
        let (key, other) = (SealKey::new([1; 32]), SealKey::new([2; 32]));
        let (run, another) = (RunId(ulid::Ulid(1)), RunId(ulid::Ulid(2)));
        let (id, text) = (run.to_string(), serde_json::to_vec(&materials).unwrap());
        let payload = Payload { msg: &text, aad: id.as_bytes() };
        let of_early_release =
            key.cipher().encrypt(&derive_nonce(&[id.as_bytes()]), payload).unwrap();
        for sealed in [key.seal(run, &materials), of_early_release] {
            assert!(!sealed.windows(9).any(|window| window == b"swordfish"));
            assert!(key.open(run, &sealed).unwrap() == materials);
            assert_eq!(key.open(another, &sealed).err(), Some(SealError::Key(another)));
            assert_eq!(other.open(run, &sealed).err(), Some(SealError::Key(run)));
        }
        let sealed = key.seal_text("a key", "swordfish").unwrap();
        assert_ne!(sealed, key.seal_text("a key", "swordfish").unwrap());
        assert_eq!(key.open_text("a key", &sealed).unwrap(), "swordfish");
        for (key, name, sealed) in [
            (&key, "another", &*sealed),
            (&other, "a key", &*sealed),
            (&key, "a key", &sealed[2..]),
            (&key, "a key", "é"),
            (&key, "a key", ""),
        ] {
            assert_eq!(key.open_text(name, sealed).err(), Some(SealError::Other));
        }
        assert!(!format!("{key:?}").contains(&key.to_text()));
        assert_eq!(SealKey::parse(&key.to_text()).unwrap().fingerprint(), key.fingerprint());
        assert_eq!(SealKey::parse("zz").err(), Some(SealError::File));
    }
}
