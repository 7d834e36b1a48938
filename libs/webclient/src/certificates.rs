//! The CA certificates that this machine trusts: the system's store, plus those in `SSL_CERT_FILE`
//! and `SSL_CERT_DIR`.
//!
//! The files are read once in each process. Only their certificates are kept, so a private key in
//! the same file is never passed on.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

/// The paths of the system's store on common distributions. Only the first usable file is used.
const SYSTEM_BUNDLES: [&str; 5] = [
    "etc/ssl/certs/ca-certificates.crt",
    "etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "etc/pki/tls/certs/ca-bundle.crt",
    "etc/ssl/ca-bundle.pem",
    "etc/ssl/cert.pem",
];
/// The directories in which OpenSSL and Go look for further certificates.
const SYSTEM_DIRECTORIES: [&str; 2] = ["etc/ssl/certs", "etc/pki/tls/certs"];
/// The directories from which `update-ca-certificates` and `update-ca-trust` add an administrator's
/// certificates to the system's store.
const ANCHOR_DIRECTORIES: [&str; 7] = [
    "usr/local/share/ca-certificates",
    "usr/share/ca-certificates",
    "etc/pki/ca-trust/source/anchors",
    "usr/share/pki/ca-trust-source/anchors",
    "etc/pki/trust/anchors",
    "usr/share/pki/trust/anchors",
    "etc/ca-certificates/trust-source/anchors",
];
/// The subdirectories of `/usr/share/ca-certificates` with a distribution's public CAs.
const PUBLIC_DIRECTORIES: [&str; 2] = ["mozilla", "trust-source"];
/// Maximum depth of the search for certificates in each of the `ANCHOR_DIRECTORIES`.
const MAX_ANCHOR_DEPTH: usize = 4;
/// Maximum number of bytes that are read from one file.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// The number of characters in a line of a PEM file.
const PEM_LINE_LENGTH: usize = 64;

pub(crate) type Certificate = CertificateDer<'static>;

/// The CA certificates of a machine.
pub struct MachineCertificates {
    /// The root directory of the machine.
    root: PathBuf,
    /// The certificates in the system's store.
    system: Vec<Certificate>,
    /// The certificates that `SSL_CERT_FILE` and `SSL_CERT_DIR` add.
    configured: Vec<Certificate>,
    all: OnceLock<Vec<Certificate>>,
}

impl MachineCertificates {
    /// Returns the certificates of this machine.
    pub fn current() -> &'static MachineCertificates {
        static CURRENT: LazyLock<MachineCertificates> = LazyLock::new(|| {
            let file = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty());
            let directories = std::env::var_os("SSL_CERT_DIR").unwrap_or_default();
            let directories: Vec<PathBuf> = std::env::split_paths(&directories).collect();
            MachineCertificates::read(Path::new("/"), file.as_ref().map(Path::new), &directories)
        });
        &CURRENT
    }

    fn read(root: &Path, file: Option<&Path>, directories: &[PathBuf]) -> MachineCertificates {
        let paths = SYSTEM_BUNDLES.iter().map(|path| root.join(path));
        let mut bundles = paths.map(|path| (read_certificates(&path), path));
        let (system, store) = bundles.find(|(bundle, _)| !bundle.is_empty()).unwrap_or_default();
        let read =
            |file: &Path| if file == store { system.clone() } else { read_certificates(file) };
        let mut configured = file.map(read).unwrap_or_default();
        if let Some(file) = file.filter(|_| configured.is_empty()) {
            let file = file.display();
            tracing::warn!("SSL_CERT_FILE is ignored, because {file} has no readable certificate");
        }
        let is_system = |path: &Path| SYSTEM_DIRECTORIES.iter().any(|name| root.join(name) == path);
        for directory in directories.iter().filter(|directory| !is_system(directory)) {
            configured.extend(read_directory(directory, 1));
        }
        // `SSL_CERT_FILE` and `SSL_CERT_DIR` often name the system's store, or a copy of it with
        // further certificates. In that case, only the further certificates count as configured.
        let listed: BTreeSet<&[u8]> = configured.iter().map(AsRef::as_ref).collect();
        if system.iter().all(|certificate| listed.contains(&certificate[..])) {
            let known: BTreeSet<&[u8]> = system.iter().map(AsRef::as_ref).collect();
            configured.retain(|certificate| !known.contains(&certificate[..]));
        }
        let configured = keep_usable(configured);
        MachineCertificates { root: root.to_owned(), system, configured, all: OnceLock::new() }
    }

    /// Returns all trusted certificates.
    pub(crate) fn all(&self) -> &[Certificate] {
        self.all.get_or_init(|| {
            let directories = SYSTEM_DIRECTORIES.iter().map(|path| self.root.join(path));
            let further = directories.flat_map(|directory| read_directory(&directory, 1));
            keep_usable(self.system.iter().chain(&self.configured).cloned().chain(further))
        })
    }

    /// Returns all trusted certificates in PEM format.
    pub fn to_pem(&self) -> String {
        self.all().iter().map(encode_pem).collect()
    }

    /// Returns the system's store in PEM format.
    pub fn system_pem(&self) -> String {
        self.system.iter().map(encode_pem).collect()
    }

    /// Returns whether `SSL_CERT_FILE` or `SSL_CERT_DIR` adds certificates to the system's store.
    pub fn has_configured(&self) -> bool {
        !self.configured.is_empty()
    }

    /// Returns the certificates that a newly installed system would not have, each in PEM format:
    /// those from `SSL_CERT_FILE` and `SSL_CERT_DIR`, and those that an administrator has added to
    /// the system's store.
    pub fn private_authorities(&self) -> Vec<String> {
        let directories = ANCHOR_DIRECTORIES.iter().map(|path| self.root.join(path));
        let anchors = directories.flat_map(|path| read_directory(&path, MAX_ANCHOR_DEPTH));
        // A certificate in these directories is only trusted once it is also in the system's store.
        let installed = anchors.filter(|anchor| self.system.contains(anchor));
        keep_usable(installed.chain(self.configured.clone())).iter().map(encode_pem).collect()
    }
}

/// Removes duplicates and malformed certificates. OpenSSL rejects a whole file if one of its
/// certificates is malformed.
fn keep_usable(certificates: impl IntoIterator<Item = Certificate>) -> Vec<Certificate> {
    let mut seen = BTreeSet::new();
    let is_usable = |certificate: &Certificate| {
        seen.insert(certificate.to_vec()) && RootCertStore::empty().add(certificate.clone()).is_ok()
    };
    certificates.into_iter().filter(is_usable).collect()
}

/// Reads all files in a directory, down to `depth` levels. Missing directories count as empty.
fn read_directory(directory: &Path, depth: usize) -> Vec<Certificate> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    // The system's directory has two links to each certificate.
    let mut seen = BTreeSet::new();
    paths.retain(|path| {
        path.metadata().is_ok_and(|file| file.is_dir() || seen.insert((file.dev(), file.ino())))
    });
    let mut found = Vec::new();
    for path in paths {
        if !path.is_dir() {
            found.extend(read_certificates(&path));
        } else if depth > 1 && !PUBLIC_DIRECTORIES.iter().any(|name| path.ends_with(name)) {
            found.extend(read_directory(&path, depth - 1));
        }
    }
    found
}

/// Reads the certificates of a file in PEM or DER format. An unreadable file has none.
fn read_certificates(path: &Path) -> Vec<Certificate> {
    let mut bytes = Vec::new();
    // Opening a named pipe would block.
    let file = path.is_file().then(|| File::open(path).ok()).flatten();
    if file.is_none_or(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes).is_err()) {
        return Vec::new();
    }
    let found: Vec<Certificate> = Certificate::pem_slice_iter(&bytes).flatten().collect();
    if found.is_empty() { keep_usable([Certificate::from(bytes)]) } else { found }
}

fn encode_pem(certificate: &Certificate) -> String {
    let text = STANDARD.encode(certificate);
    let mut pem = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for start in (0..text.len()).step_by(PEM_LINE_LENGTH) {
        pem.push_str(&text[start..text.len().min(start + PEM_LINE_LENGTH)]);
        pem.push('\n');
    }
    pem + "-----END CERTIFICATE-----\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, path: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = root.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path
    }

    fn generate() -> rcgen::CertifiedKey<rcgen::KeyPair> {
        rcgen::generate_simple_self_signed(["ca.example".to_owned()]).unwrap()
    }

    #[test]
    fn the_file_adds_its_certificates_to_the_store_but_not_its_key() {
        let (root, public, company) = (tempfile::tempdir().unwrap(), generate(), generate());
        let (root, public, pem) = (root.path(), public.cert.pem(), company.cert.pem());
        let store = write(root, SYSTEM_BUNDLES[0], &public);
        write(root, "usr/share/ca-certificates/mozilla/public.crt", &public);
        for file in [None, Some(&*store), Some(Path::new("/missing"))] {
            let machine = MachineCertificates::read(root, file, &[]);
            assert!(machine.private_authorities().is_empty() && !machine.has_configured());
            assert_eq!(machine.to_pem(), public);
        }
        let malformed = encode_pem(&Certificate::from(vec![1, 2, 3]));
        for other in [company.signing_key.serialize_pem(), public.clone(), malformed] {
            let file = write(root, "company.pem", other + &pem);
            let machine = MachineCertificates::read(root, Some(&file), &[]);
            assert_eq!(machine.private_authorities(), [pem.as_str()]);
            assert_eq!(machine.to_pem(), format!("{public}{pem}"));
        }
    }

    #[test]
    fn an_anchor_counts_after_the_store_was_updated() {
        let (public, company) = (generate().cert, generate().cert);
        for (path, content) in [
            ("usr/local/share/ca-certificates/company/root.crt", company.pem().into_bytes()),
            ("etc/pki/ca-trust/source/anchors/root.der", company.der().to_vec()),
        ] {
            let root = tempfile::tempdir().unwrap();
            let find = || MachineCertificates::read(root.path(), None, &[]).private_authorities();
            write(root.path(), path, content);
            write(root.path(), SYSTEM_BUNDLES[1], public.pem());
            assert!(find().is_empty());
            write(root.path(), SYSTEM_BUNDLES[1], public.pem() + &company.pem());
            assert_eq!(find(), [company.pem()]);
        }
    }
}
