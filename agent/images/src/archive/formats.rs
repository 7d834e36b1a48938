//! Finds the images in the output of `docker save` and in OCI layouts.

use serde::Deserialize;

use super::contents::Contents;
use crate::digest::Digest;
use crate::layer::stream::FileSection;
use crate::manifest::{
    Configuration, Descriptor, MAX_INDEX_DEPTH, Manifest, nesting_error, parse_json,
};
use crate::name::ImageName;
use crate::{Error, Platform, Result};

/// The annotations that can contain the name of an image in an OCI layout, in order of precedence.
const NAME_ANNOTATIONS: [&str; 2] =
    ["io.containerd.image.name", "org.opencontainers.image.ref.name"];
/// Maximum number of images in one archive. Each loaded image keeps a file open.
const MAX_IMAGES: usize = 500;

/// An image in an archive.
pub(super) struct ArchivedImage {
    pub(super) names: Vec<ImageName>,
    pub(super) configuration: Configuration,
    /// The archives of the layers, starting with the bottom layer.
    pub(super) layers: Vec<FileSection>,
}

/// An entry in the file `manifest.json` that `docker save` writes.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerEntry {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

/// Returns the images for a platform. The result is never empty.
pub(super) fn find_images(contents: &Contents, platform: &Platform) -> Result<Vec<ArchivedImage>> {
    // Since Docker 25, `docker save` writes both files.
    if contents.find("manifest.json").is_some() {
        let entries: Vec<DockerEntry> =
            parse_json(&contents.read("manifest.json")?, "manifest.json")?;
        check_count(entries.len())?;
        return entries
            .into_iter()
            .map(|entry| read_docker_image(contents, entry, platform))
            .collect();
    }
    if contents.find("index.json").is_none() {
        return Err(Error::invalid("the archive contains neither manifest.json nor index.json").with_help(
            "use the output of `docker save` or `podman save`, or an OCI layout; if the archive contains another archive, extract that first",
        ));
    }
    let Manifest::Index(entries) = Manifest::parse(&contents.read("index.json")?)? else {
        return Err(Error::invalid("index.json is not an image index"));
    };
    check_count(entries.len())?;
    platform.select(&entries)?;
    let supported = entries.iter().filter(|entry| platform.supports(entry));
    supported.map(|entry| read_oci_image(contents, entry, platform)).collect()
}

fn check_count(images: usize) -> Result<()> {
    match images {
        1..=MAX_IMAGES => Ok(()),
        _ => Err(Error::invalid(format!(
            "the archive lists {images} images, but must contain 1 to {MAX_IMAGES}"
        ))),
    }
}

fn read_docker_image(
    contents: &Contents,
    entry: DockerEntry,
    platform: &Platform,
) -> Result<ArchivedImage> {
    let layers = entry.layers.unwrap_or_default();
    let configuration =
        Configuration::parse(&contents.read(&entry.config)?, layers.len(), Some(platform))?;
    // The name of the configuration file usually contains its digest.
    if let Some(expected) = entry.config.split(['/', '.', ':']).find_map(Digest::from_hex) {
        expected.verify(&configuration.id, "the image configuration")?;
    }
    Ok(ArchivedImage {
        names: entry
            .repo_tags
            .iter()
            .flatten()
            .map(|tag| ImageName::parse(tag))
            .collect::<Result<_>>()?,
        configuration,
        layers: layers.iter().map(|layer| contents.require(layer)).collect::<Result<_>>()?,
    })
}

fn read_oci_image(
    contents: &Contents,
    entry: &Descriptor,
    platform: &Platform,
) -> Result<ArchivedImage> {
    let blob_path = |digest: &Digest| format!("blobs/sha256/{}", digest.hex());
    let read_blob = |digest: &Digest, subject: &str| {
        let document = contents.read(&blob_path(digest))?;
        digest.verify(&Digest::compute(&document), subject).map(|()| document)
    };
    // The annotation often contains only a tag, such as `latest`, which is not an image name.
    let name = NAME_ANNOTATIONS.iter().find_map(|key| entry.annotations.get(*key));
    let name = name.filter(|name| name.contains([':', '/'])).map(|name| ImageName::parse(name));
    let mut digest = entry.digest.clone();
    let mut unconfirmed = (!(entry.has_platform() && platform.supports(entry))).then_some(platform);
    for _ in 0..MAX_INDEX_DEPTH {
        match Manifest::parse(&read_blob(&digest, "the manifest")?)? {
            Manifest::Index(entries) => {
                let entry = platform.select(&entries)?;
                unconfirmed = unconfirmed.filter(|_| !entry.has_platform());
                digest = entry.digest.clone();
            }
            Manifest::Image { config, layers } => {
                let document = read_blob(&config, "the image configuration")?;
                let sections =
                    layers.iter().map(|layer| contents.require(&blob_path(&layer.digest)));
                return Ok(ArchivedImage {
                    names: name.into_iter().collect::<Result<_>>()?,
                    configuration: Configuration::parse(&document, layers.len(), unconfirmed)?,
                    layers: sections.collect::<Result<_>>()?,
                });
            }
        }
    }
    Err(nesting_error())
}
