//! Loads images from the output of `docker save` and from OCI layouts.

mod contents;
mod formats;

use std::path::Path;

use crate::blocking::run_blocking;
use crate::name::ImageName;
use crate::progress::ProgressTracker;
use crate::store::{LayerSource, ScratchDirectory};
use crate::{Error, ErrorKind, Image, ImageStore, Phase, Progress, Result};
use contents::Contents;

/// An archive that contains all files of its images.
pub(crate) struct Archive {
    images: Vec<formats::ArchivedImage>,
    /// The directory for the uncompressed copy of the archive.
    scratch: ScratchDirectory,
}

impl ImageStore {
    /// Loads all images from an archive or an OCI layout directory into the store. The archive can
    /// be compressed with gzip or zstd. The path `-` means stdin.
    ///
    /// If `name` is given, it overrides the stored names, and the archive must contain exactly one
    /// image. Returns one entry per image name, plus one per unnamed image.
    pub async fn load(
        &self,
        path: &Path,
        name: Option<&str>,
        progress: &(dyn Fn(Progress) + Send + Sync),
    ) -> Result<Vec<Image>> {
        let names = name.map(ImageName::parse).transpose()?.map(|name| vec![name]);
        let tracker = ProgressTracker::default();
        let load = async {
            let archive = self.open_archive(path, &tracker).await?;
            self.load_archive(archive, names, &tracker).await
        };
        let images = tracker.report(progress, load).await;
        let source = if path == Path::new("-") { Path::new("stdin") } else { path };
        images
            .map_err(|error| error.context(format!("cannot load images from {}", source.display())))
    }

    /// Reads the list of images in an archive.
    pub(crate) async fn open_archive(
        &self,
        path: &Path,
        tracker: &ProgressTracker,
    ) -> Result<Archive> {
        let (store, path) = (self.clone(), path.to_owned());
        let copied = tracker.start(Phase::Exporting, 0);
        run_blocking(move |cancellation| {
            let (scratch, options) = (store.create_scratch_directory()?, store.options());
            let spool = scratch.path.join("archive.tar");
            let contents = Contents::open(&path, &spool, options.limits, copied, cancellation)?;
            Ok(Archive { images: formats::find_images(&contents, &options.platform)?, scratch })
        })
        .await
    }

    /// Adds the images in an archive. If `names` is set, it replaces the names in the archive.
    pub(crate) async fn load_archive(
        &self,
        archive: Archive,
        names: Option<Vec<ImageName>>,
        tracker: &ProgressTracker,
    ) -> Result<Vec<Image>> {
        let Archive { images: mut archived, scratch } = archive;
        if let Some(names) = names {
            let [image] = &mut archived[..] else {
                let message = format!(
                    "the archive contains {} images, so they cannot get one name",
                    archived.len()
                );
                return Err(Error::new(ErrorKind::InvalidName, message));
            };
            image.names = names;
        }
        // Names only change after all images were unpacked without an error.
        let mut installed = Vec::new();
        for image in archived {
            let sources = image.layers.into_iter().map(LayerSource::File).collect();
            installed
                .push((self.install(image.configuration, sources, tracker).await?, image.names));
        }
        drop(scratch);
        let mut images = Vec::new();
        for (image, names) in installed {
            for name in &names {
                self.pull_records().record_public(&image.id)?;
                images.push(self.assign_name(image.clone(), name, None, None).await?);
            }
            images.extend(names.is_empty().then_some(image));
        }
        self.enforce_size_limit().await;
        Ok(images)
    }
}
