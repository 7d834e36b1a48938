//! The files of the web page, which are part of the program or are read from a directory.
//!
//! JavaScript modules are served unchanged. The embedded HTML document contains the style sheet, so
//! that a browser can paint the page without another request.

use std::borrow::Cow;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};

/// The HTML document that is served for every route of the web UI.
pub const INDEX: &str = "index.html";
/// The style sheet of the page.
const STYLE_SHEET: &str = "style.css";
/// The element in the HTML document that refers to the style sheet.
const STYLE_LINK: &str = "<link rel=\"stylesheet\" href=\"/page/VERSION/style.css\">";
/// The placeholder for the version in the HTML document.
const VERSION_PLACEHOLDER: &str = "VERSION";

macro_rules! files {
    ($($name:literal)*) => {
        [$(Embedded::new($name, include_bytes!(concat!("../page/", $name)))),*]
    };
}

/// The files in the `page/` directory, embedded in the binary.
static EMBEDDED: [Embedded; 79] = files![
    "actions.js"
    "activity.js"
    "agents.js"
    "ansi.js"
    "api.js"
    "approval.js"
    "artifacts.js"
    "audit.js"
    "base.js"
    "caches.js"
    "cacheuse.js"
    "hostuse.js"
    "chart.js"
    "clocks.js"
    "cluster.js"
    "commands.js"
    "compare.js"
    "components.js"
    "connect.js"
    "connections.js"
    "contributors.js"
    "criticalpath.js"
    "excerpt.js"
    "facts.js"
    "files.js"
    "format.js"
    "graph.js"
    "groups.js"
    "history.js"
    "home.js"
    "icons/bad.svg"
    "icons/good.svg"
    "icons/idle.svg"
    "inbox.js"
    "index.html"
    "keys.js"
    "layout.js"
    "lines.js"
    "loader.js"
    "log.js"
    "login.js"
    "logrow.js"
    "main.js"
    "navigation.js"
    "origin.js"
    "pages.js"
    "pane.js"
    "people.js"
    "pipeline.js"
    "pools.js"
    "pulls.js"
    "queue.js"
    "quotas.js"
    "refs.js"
    "repository.js"
    "reproduce.js"
    "route.js"
    "run.js"
    "runs.js"
    "schedules.js"
    "secrets.js"
    "sections.js"
    "settings.js"
    "signin.js"
    "start.js"
    "states.js"
    "style.css"
    "tasklist.js"
    "tasks.js"
    "tests.js"
    "tokens.js"
    "trends.js"
    "vendor/LICENSE.htm"
    "vendor/LICENSE.preact"
    "vendor/hooks.js"
    "vendor/htm.js"
    "vendor/preact.js"
    "verdict.js"
    "wall.js"
];

/// A static file embedded in the binary.
struct Embedded {
    name: &'static str,
    bytes: &'static [u8],
    /// The gzip-compressed content, computed lazily on the first request.
    gzipped: OnceLock<Vec<u8>>,
}

impl Embedded {
    const fn new(name: &'static str, bytes: &'static [u8]) -> Embedded {
        Embedded { name, bytes, gzipped: OnceLock::new() }
    }
}

/// The HTML document and other values that are derived from the embedded files on the first request.
struct GeneratedFiles {
    version: String,
    /// The hash of the style sheet for the Content-Security-Policy header.
    style: String,
    index: Content,
}

static GENERATED: LazyLock<GeneratedFiles> = LazyLock::new(|| {
    let text = |name: &str| {
        let bytes = find_embedded(name).map(|file| file.bytes).unwrap_or_default();
        String::from_utf8_lossy(bytes).into_owned()
    };
    let version = compute_version();
    let style = text(STYLE_SHEET);
    let index = text(INDEX).replace(STYLE_LINK, &format!("<style>{style}</style>"));
    GeneratedFiles {
        style: format!("'sha256-{}'", STANDARD.encode(Sha256::digest(&style))),
        index: Content::compressed(index.replace(VERSION_PLACEHOLDER, &version)),
        version,
    }
});

/// The content of a file.
pub struct Content {
    /// The uncompressed content.
    pub plain: Cow<'static, [u8]>,
    /// The content compressed with gzip, if the file never changes.
    pub gzipped: Option<Cow<'static, [u8]>>,
}

impl Content {
    fn compressed(text: String) -> Content {
        let gzipped = Some(gzip(text.as_bytes()).into());
        Content { plain: text.into_bytes().into(), gzipped }
    }

    /// Returns the same content without copying the data.
    fn borrow(&'static self) -> Content {
        let borrow_bytes = |bytes: &'static Cow<'static, [u8]>| Cow::Borrowed(&**bytes);
        Content {
            plain: borrow_bytes(&self.plain),
            gzipped: self.gzipped.as_ref().map(borrow_bytes),
        }
    }
}

/// The location of the web UI's static files: a directory on disk, or `None` for the files embedded
/// in the binary.
pub struct Files(Option<PathBuf>);

impl Files {
    /// Serves the web UI's files from `dir`, or from the embedded copies if `dir` is `None`.
    pub fn new(dir: Option<PathBuf>) -> Files {
        Files(dir)
    }

    /// Returns the version segment of static file URLs. It changes with the content, so browsers
    /// can cache the files safely. Files served from a directory have a fixed version and are not
    /// cached.
    pub fn version(&self) -> &str {
        if self.0.is_some() { "changing" } else { &GENERATED.version }
    }

    /// Returns whether the files are served from a directory on disk and can therefore change at
    /// runtime.
    pub fn can_change(&self) -> bool {
        self.0.is_some()
    }

    /// The allowed sources of style sheets for the Content-Security-Policy header.
    pub fn styles(&self) -> &str {
        if self.0.is_some() { "'self'" } else { &GENERATED.style }
    }

    /// The content of a file of the web page, or `None` if the file does not exist.
    pub fn get(&self, name: &str) -> Option<Content> {
        match (&self.0, name) {
            (Some(dir), INDEX) => {
                let text = String::from_utf8(read(dir, name)?).ok()?;
                let plain = text.replace(VERSION_PLACEHOLDER, self.version()).into_bytes().into();
                Some(Content { plain, gzipped: None })
            }
            (Some(dir), _) => Some(Content { plain: read(dir, name)?.into(), gzipped: None }),
            (None, INDEX) => Some(GENERATED.index.borrow()),
            (None, _) => {
                let file = find_embedded(name)?;
                let gzipped = file.gzipped.get_or_init(|| gzip(file.bytes)).as_slice();
                Some(Content { plain: file.bytes.into(), gzipped: Some(gzipped.into()) })
            }
        }
    }
}

fn find_embedded(name: &str) -> Option<&'static Embedded> {
    EMBEDDED.iter().find(|file| file.name == name)
}

/// Reads a file in a directory. Hidden files and files outside of the directory cannot be read.
fn read(dir: &Path, name: &str) -> Option<Vec<u8>> {
    let is_inside = name.split('/').all(|part| !part.is_empty() && !part.starts_with('.'));
    std::fs::read(dir.join(name)).ok().filter(|_| is_inside)
}

/// Computes the version from the names and contents of all embedded files.
fn compute_version() -> String {
    let mut hash = Sha256::new();
    for file in &EMBEDDED {
        hash.update(file.name);
        hash.update(file.bytes.len().to_le_bytes());
        hash.update(file.bytes);
    }
    hex::encode(&hash.finalize()[..8])
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    // Writing to a vector cannot fail.
    let gzipped = encoder.write_all(bytes).and_then(|()| encoder.finish());
    gzipped.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn names_below(dir: &Path, prefix: &str, names: &mut BTreeSet<String>) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let entry = entry.unwrap();
            let name = format!("{prefix}{}", entry.file_name().into_string().unwrap());
            match entry.file_type().unwrap().is_dir() {
                true => names_below(&entry.path(), &format!("{name}/"), names),
                false => {
                    names.insert(name);
                }
            }
        }
    }

    #[test]
    fn every_file_in_the_directory_page_is_embedded() {
        let mut on_disk = BTreeSet::new();
        names_below(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/page")), "", &mut on_disk);
        // Only the type checker reads these files.
        on_disk.retain(|name| !name.ends_with(".d.ts"));
        let listed: BTreeSet<String> = EMBEDDED.iter().map(|file| file.name.to_owned()).collect();
        assert_eq!(listed, on_disk);
    }

    #[test]
    fn modules_are_served_unchanged() {
        let files = Files::new(None);
        for module in EMBEDDED.iter().filter(|file| file.name.ends_with(".js")) {
            assert!(*files.get(module.name).unwrap().plain == *module.bytes, "{}", module.name);
        }
    }

    #[test]
    fn the_document_contains_the_style_sheet() {
        let index = String::from_utf8(GENERATED.index.plain.to_vec()).unwrap();
        assert!(index.contains("<style>") && !index.contains("style.css"), "{index}");
    }

    #[test]
    fn vendored_files_are_unchanged() {
        let sums = include_str!("../vendored.sha256");
        for line in sums.lines() {
            let (sum, name) = line.split_once("  ").unwrap();
            let bytes = find_embedded(name).unwrap().bytes;
            assert_eq!(hex::encode(Sha256::digest(bytes)), sum, "{name}");
        }
        let vendored = EMBEDDED.iter().filter(|file| file.name.starts_with("vendor/"));
        assert_eq!(vendored.count(), sums.lines().count());
    }

    #[test]
    fn files_outside_of_the_directory_cannot_be_read() {
        let files = Files::new(Some(Path::new(env!("CARGO_MANIFEST_DIR")).join("page")));
        assert!(files.get("main.js").is_some());
        for name in ["../Cargo.toml", "vendor/../../Cargo.toml", "/etc/hostname", "", "vendor"] {
            assert!(files.get(name).is_none(), "{name}");
        }
    }
}
