//! The arguments of `tenon images`, which manages the container images that Tenon stores itself.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use tenon_images::Engine;

use super::{Output, Size};

/// Manage the container images that steps use without Docker
///
/// With `--backend containers`, Tenon pulls and stores images itself. They are in the directory
/// `images` of the state directory, or in TENON_IMAGES_DIR. When they need more than
/// TENON_IMAGES_MAX_SIZE (default: 20GiB), Tenon removes the least recently used ones.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon images pull alpine:3\n  \
    tenon images load images.tar\n  \
    tenon images list\n  \
    tenon images prune --unused-for 30d")]
pub struct ImagesArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: ImagesCommand,
}

/// The subcommands of `tenon images`.
#[derive(Debug, Subcommand)]
pub enum ImagesCommand {
    List(ImagesListArgs),
    Pull(ImagesPullArgs),
    Load(ImagesLoadArgs),
    Remove(ImagesRemoveArgs),
    Prune(ImagesPruneArgs),
}

/// List the stored images, starting with the most recently used one
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon images list -o json")]
pub struct ImagesListArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Download the current version of images from their registries
///
/// Tenon uses the credentials of `docker login`. If a download is interrupted, the next pull
/// resumes it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon images pull alpine:3 ghcr.io/example/builder:2\n  \
    tenon images pull --from docker my-builder:dev")]
pub struct ImagesPullArgs {
    /// Names of the images, e.g. alpine:3
    #[arg(required = true, value_name = "IMAGE")]
    pub images: Vec<String>,

    /// Copy the images from a container engine on this machine instead of a registry: docker or
    /// podman
    #[arg(long, value_name = "ENGINE")]
    pub from: Option<Engine>,

    /// File with rules that replace image names, as for `tenon run` [default: the file in
    /// TENON_IMAGE_MAP]
    #[arg(long, value_name = "FILE")]
    pub image_map: Option<PathBuf>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Add the images in an archive, for example on a machine without a network
///
/// Tenon reads the output of `docker save` and `podman save`, and OCI layouts. Archives can be
/// compressed with gzip or zstd.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon images load images.tar.gz\n  \
    tenon images load build/oci --name my-builder:dev")]
pub struct ImagesLoadArgs {
    /// Archive to read, directory of an OCI layout, or - for stdin
    #[arg(value_name = "PATH")]
    pub path: PathBuf,

    /// Store the image under this name; the archive must contain only one image [default: the
    /// names in the archive]
    #[arg(long, value_name = "IMAGE")]
    pub name: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove images by their name or ID
///
/// If an image has several tags, removing a name only removes that tag. The command fails if a step
/// is using the image.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon images remove alpine:3")]
pub struct ImagesRemoveArgs {
    /// Names or IDs of the images, as `tenon images list` shows them
    #[arg(required = true, value_name = "IMAGE")]
    pub images: Vec<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove unused images and interrupted downloads to free disk space
///
/// Without options, the command removes the images that were not used for 7 days. It never removes
/// an image that a step is using.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon images prune\n  \
    tenon images prune --max-size 5GB\n  \
    tenon images prune --all")]
pub struct ImagesPruneArgs {
    /// Remove the images that were not used for this time, e.g. 12h or 30d
    #[arg(long, value_name = "DURATION", value_parser = crate::age::parse_age)]
    pub unused_for: Option<i64>,

    /// Remove the least recently used images until the others need at most this much disk space,
    /// e.g. 5GB
    #[arg(long, value_name = "SIZE")]
    pub max_size: Option<Size>,

    /// Remove all images that no step is using now
    #[arg(long)]
    pub all: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
