//! Makes the programs in a container trust the private CAs of the agent's machine.
//!
//! If the container may change its image's store of certificates, the CAs are added there, as
//! `update-ca-certificates` would add them. All programs then find them, and later changes of the
//! store take effect. Otherwise, environment variables point to an extended copy of the store.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tenon_entrypoint::Certificates;

/// The paths of the store on the common distributions. The first existing file counts.
const STORES: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// The directories from which distributions rebuild their store, as pairs of parent and
/// subdirectory. The first pair whose parent exists is used.
const ANCHOR_DIRECTORIES: [(&str, &str); 4] = [
    ("/etc/pki/ca-trust/source", "anchors"),
    ("/etc/pki/trust", "anchors"),
    ("/etc/ca-certificates/trust-source", "anchors"),
    ("/usr/local/share", "ca-certificates"),
];
/// Maximum size of an image's store in bytes. Larger files are ignored.
const MAX_STORE_BYTES: u64 = 4 << 20;

type Environment = BTreeMap<OsString, OsString>;

/// Adds the CAs to the container, and sets the variables that `env` does not have yet.
pub fn install(certificates: &Certificates, env: &mut Environment) -> io::Result<()> {
    let directory = Path::new(&certificates.directory);
    let image = if certificates.may_change_image { ImageFiles::find() } else { None };
    let store = STORES.iter().find_map(|path| Some((Path::new(path), read_store(path)?)));
    let content = store.as_ref().map_or(certificates.fallback.as_str(), |(_, content)| content);
    let missing = certificates.added.iter().filter(|pem| !content.contains(pem.as_str()));
    let missing: String = missing.map(String::as_str).collect();
    let extended = [content, "\n", &missing].concat();
    if let Some(image) = &image {
        // The anchors only matter if the step rebuilds the store, for which it needs the same
        // rights.
        let _ = image.add_anchors(&certificates.added);
    }
    let is_extended = |path: &&Path| {
        missing.is_empty() || image.as_ref().is_some_and(|image| image.replace(path, &extended))
    };
    let bundle = match store.as_ref().map(|(path, _)| *path).filter(is_extended) {
        Some(store) => store.to_owned(),
        None => {
            let copy = write(&directory.join("ca-certificates.crt"), &extended)?;
            // APT, Git and Cargo read the image's store, but do not always use `SSL_CERT_FILE`.
            let setting = format!("Acquire::https::CaInfo \"{}\";\n", copy.display());
            set_default(env, "APT_CONFIG", &write(&directory.join("apt.conf"), &setting)?);
            set_default(env, "GIT_SSL_CAINFO", &copy);
            set_default(env, "CARGO_HTTP_CAINFO", &copy);
            copy
        }
    };
    // Python's requests, pip, uv and Node.js have their own lists of CAs.
    set_default(env, "SSL_CERT_FILE", &bundle);
    // In Python's requests, `REQUESTS_CA_BUNDLE` would override a `CURL_CA_BUNDLE` of the task.
    if !env.contains_key(OsStr::new("CURL_CA_BUNDLE")) {
        set_default(env, "REQUESTS_CA_BUNDLE", &bundle);
    }
    let added = write(&directory.join("private-ca.crt"), &certificates.added.concat())?;
    set_default(env, "NODE_EXTRA_CA_CERTS", &added);
    Ok(())
}

fn set_default(env: &mut Environment, name: &str, path: &Path) {
    env.entry(name.into()).or_insert_with(|| path.into());
}

fn read_store(path: &str) -> Option<String> {
    // Opening a named pipe would block.
    fs::metadata(path).ok().filter(|file| file.is_file() && file.len() <= MAX_STORE_BYTES)?;
    let mut bytes = Vec::new();
    fs::File::open(path).ok()?.take(MAX_STORE_BYTES).read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    text.contains("-----BEGIN CERTIFICATE-----").then_some(text)
}

/// Creates or replaces a file that all users can read, and returns its path. Unlike a change of the
/// old file, a rename does not make overlayfs copy and sync that file.
fn write(path: &Path, content: &str) -> io::Result<PathBuf> {
    let draft = path.with_extension("tenon-draft");
    let mut file = fs::File::create_new(&draft)?;
    file.write_all(content.as_bytes())
        .and_then(|()| file.set_permissions(Permissions::from_mode(0o644)))
        .and_then(|()| fs::rename(&draft, path))
        .inspect_err(|_| _ = fs::remove_file(&draft))?;
    Ok(path.to_owned())
}

/// Changes files of the image, but never those in volumes, which outlive the container.
struct ImageFiles {
    /// All mount points except the root.
    mount_points: Vec<PathBuf>,
}

impl ImageFiles {
    fn find() -> Option<ImageFiles> {
        let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
        let paths = mounts.lines().filter_map(|line| line.split(' ').nth(4));
        let paths = paths.filter(|path| *path != "/").map(|path| path.replace("\\040", " "));
        Some(ImageFiles { mount_points: paths.map(PathBuf::from).collect() })
    }

    /// Resolves the links in a path. Returns `None` if the path is missing or in a volume.
    fn resolve(&self, path: &Path) -> Option<PathBuf> {
        let path = fs::canonicalize(path).ok()?;
        (!self.mount_points.iter().any(|mount| path.starts_with(mount))).then_some(path)
    }

    /// Replaces the content of a file, and returns whether this was possible.
    fn replace(&self, path: &Path, content: &str) -> bool {
        self.resolve(path).is_some_and(|path| write(&path, content).is_ok())
    }

    fn add_anchors(&self, certificates: &[String]) -> Option<()> {
        let find = |(parent, name): &(&str, &str)| Some(self.resolve(parent.as_ref())?.join(name));
        let directory = ANCHOR_DIRECTORIES.iter().find_map(find)?;
        fs::create_dir_all(&directory).ok()?;
        let directory = self.resolve(&directory)?;
        for (index, pem) in certificates.iter().enumerate() {
            write(&directory.join(format!("tenon-{index}.crt")), pem).ok()?;
        }
        Some(())
    }
}
