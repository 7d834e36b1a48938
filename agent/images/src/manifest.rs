//! Parses the JSON documents that describe an image, and selects the image for a platform.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};

use crate::digest::Digest;
use crate::{Error, ErrorKind, ImageConfig, Result};

/// Maximum size of a manifest, an image index or an image configuration in bytes.
pub(crate) const MAX_DOCUMENT_SIZE: u64 = 8 << 20;
/// Maximum number of manifests to follow when resolving an image name through nested indexes.
pub(crate) const MAX_INDEX_DEPTH: usize = 4;
/// Maximum number of layers in an image. The names of all layers must fit into the options of one
/// `mount` call. Docker has almost the same limit.
const MAX_LAYERS: usize = 128;

/// An operating system and a processor architecture, with the names that Go and OCI use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Platform {
    /// The operating system, such as `linux`.
    pub os: String,
    /// The processor architecture, such as `amd64`.
    pub architecture: String,
    /// The version of the architecture, such as `v8`. It can be empty.
    pub variant: String,
}

impl Platform {
    /// Returns the platform of this machine.
    pub fn current() -> Platform {
        let (architecture, variant) = match std::env::consts::ARCH {
            "x86_64" => ("amd64", "v1"),
            "aarch64" => ("arm64", "v8"),
            "arm" => ("arm", "v7"),
            "x86" => ("386", ""),
            "powerpc64" => ("ppc64le", ""),
            "loongarch64" => ("loong64", ""),
            other => (other, ""),
        };
        Platform { os: "linux".into(), architecture: architecture.into(), variant: variant.into() }
    }

    /// Returns whether an image has the operating system and architecture of this platform. Missing
    /// values match every platform.
    fn matches(&self, image: &Platform) -> bool {
        (image.os.is_empty() || image.os.eq_ignore_ascii_case(&self.os))
            && (image.architecture.is_empty() || image.go_architecture() == self.architecture)
    }

    /// Returns Go's name for the architecture. Some images have the name that the kernel uses.
    fn go_architecture(&self) -> String {
        let name = self.architecture.to_ascii_lowercase();
        match name.as_str() {
            "x86_64" | "x86-64" => "amd64".to_owned(),
            "aarch64" => "arm64".to_owned(),
            "i386" => "386".to_owned(),
            "armhf" | "armel" => "arm".to_owned(),
            _ => name,
        }
    }

    /// Returns whether this platform can run the image of an entry in an image index.
    pub(crate) fn supports(&self, entry: &Descriptor) -> bool {
        self.matches(&entry.platform) && entry.platform.variant <= self.variant
    }

    /// Selects the entry of an image index that fits this platform best.
    pub(crate) fn select<'a>(&self, entries: &'a [Descriptor]) -> Result<&'a Descriptor> {
        // `max_by_key` returns the last of several equal entries, but the first one must be used.
        let supported = entries.iter().rev().filter(|entry| self.supports(entry));
        let best = supported.max_by_key(|entry| (entry.has_platform(), &entry.platform.variant));
        best.ok_or_else(|| self.mismatch(entries.iter().map(|entry| &entry.platform)))
    }

    /// Creates the error for an image that only exists for other platforms.
    pub(crate) fn mismatch<'a>(&self, available: impl Iterator<Item = &'a Platform>) -> Error {
        // Entries with the platform `unknown` are attestations, not images.
        let names: Vec<String> =
            available.filter(|other| other.os != "unknown").map(Platform::to_string).collect();
        let names =
            if names.is_empty() { "no known platform".to_owned() } else { names.join(", ") };
        let needed = format!("{}/{}", self.os, self.architecture);
        let message = format!("the image is built for {names}, but this machine needs {needed}");
        Error::new(ErrorKind::Platform, message)
            .with_help(format!("use an image that is built for {needed}"))
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.variant.is_empty() { "" } else { "/" };
        write!(formatter, "{}/{}{separator}{}", self.os, self.architecture, self.variant)
    }
}

/// A reference to a manifest, a configuration or a layer.
#[derive(Clone, Deserialize)]
pub(crate) struct Descriptor {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) platform: Platform,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) annotations: BTreeMap<String, String>,
}

impl Descriptor {
    /// Returns whether this entry of an image index names the architecture of its image.
    pub(crate) fn has_platform(&self) -> bool {
        !self.platform.architecture.is_empty()
    }
}

/// The manifest of a single image, or an index of several images.
pub(crate) enum Manifest {
    Image { config: Digest, layers: Vec<Descriptor> },
    Index(Vec<Descriptor>),
}

impl Manifest {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Manifest> {
        #[derive(Deserialize)]
        struct Document {
            config: Option<Descriptor>,
            layers: Option<Vec<Descriptor>>,
            manifests: Option<Vec<Descriptor>>,
        }
        match parse_json(bytes, "the manifest")? {
            Document { manifests: Some(entries), .. } => Ok(Manifest::Index(entries)),
            Document { config: Some(config), layers, .. } => {
                Ok(Manifest::Image { config: config.digest, layers: layers.unwrap_or_default() })
            }
            _ => Err(Error::invalid("the manifest has neither the OCI nor the Docker v2 format")
                .with_help("push the image again with a current tool")),
        }
    }
}

/// Creates the error for image indexes that are nested deeper than [`MAX_INDEX_DEPTH`].
pub(crate) fn nesting_error() -> Error {
    Error::invalid(format!("the image has more than {MAX_INDEX_DEPTH} levels of nested manifests"))
}

/// The content of an image's configuration file.
pub(crate) struct Configuration {
    /// The digest of the configuration file, which is the ID of the image.
    pub(crate) id: Digest,
    pub(crate) config: ImageConfig,
    /// The digests of the uncompressed layers, starting with the bottom layer.
    pub(crate) diff_ids: Vec<Digest>,
}

#[derive(Deserialize)]
struct ConfigurationDocument {
    #[serde(flatten)]
    platform: Platform,
    config: Option<ProcessDocument>,
    rootfs: Option<RootFsDocument>,
}

#[derive(Deserialize)]
struct RootFsDocument {
    diff_ids: Option<Vec<Digest>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ProcessDocument {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    user: Option<String>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
}

impl Configuration {
    /// Parses the configuration of an image whose manifest lists `layers` layers. Fails if the
    /// image cannot run on `platform`.
    ///
    /// `platform` is `None` if an image index has confirmed the platform. The index has precedence,
    /// because cross-compiled images often have the wrong architecture in their configuration.
    pub(crate) fn parse(
        bytes: &[u8],
        layers: usize,
        platform: Option<&Platform>,
    ) -> Result<Configuration> {
        let document: ConfigurationDocument = parse_json(bytes, "the image configuration")?;
        if let Some(platform) = platform.filter(|platform| !platform.matches(&document.platform)) {
            return Err(platform.mismatch([&document.platform].into_iter()));
        }
        let Some(rootfs) = document.rootfs else {
            return Err(Error::invalid(
                "the manifest describes an artifact, not a container image",
            ));
        };
        let diff_ids = rootfs.diff_ids.unwrap_or_default();
        if diff_ids.len() != layers {
            return Err(Error::invalid(format!(
                "the manifest lists {layers} layers, but the image configuration lists {}",
                diff_ids.len()
            )));
        }
        if layers > MAX_LAYERS {
            let message = format!("the image has {layers} layers, but the limit is {MAX_LAYERS}");
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        let process = document.config.unwrap_or_default();
        let config = ImageConfig {
            entrypoint: process.entrypoint.unwrap_or_default(),
            cmd: process.cmd.unwrap_or_default(),
            env: process.env.unwrap_or_default(),
            user: process.user.unwrap_or_default(),
            working_dir: process.working_dir.unwrap_or_default(),
            stop_signal: process.stop_signal.unwrap_or_default(),
            volumes: process.volumes.unwrap_or_default().into_keys().collect(),
        };
        Ok(Configuration { id: Digest::compute(bytes), config, diff_ids })
    }
}

/// Parses a JSON document. `subject` names the document in the error message.
pub(crate) fn parse_json<T: DeserializeOwned>(bytes: &[u8], subject: &str) -> Result<T> {
    serde_json::from_slice(bytes)
        .map_err(|error| Error::invalid(format!("{subject} is invalid: {error}")))
}

fn null_as_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}
