//! Image names, and their full and short forms.

use crate::digest::Digest;
use crate::{Error, ErrorKind, Result};

const DOCKER_HUB: &str = "docker.io";

/// A valid image name with a tag or a digest.
#[derive(Clone, Debug)]
pub(crate) struct ImageName(pub(crate) tenon_registry::Image);

impl ImageName {
    pub(crate) fn parse(text: &str) -> Result<ImageName> {
        let invalid = |problem: &str| {
            Error::new(ErrorKind::InvalidName, format!("invalid image name {text:?}: {problem}"))
                .with_help("use the form [REGISTRY/]NAME[:TAG][@DIGEST], such as alpine:3")
        };
        if text.starts_with(['.', '/']) {
            return Err(invalid("it is the path of a file")
                .with_help("`tenon images load PATH` adds the images in an archive"));
        }
        let mut name = ImageName(tenon_registry::Image::parse_name(text).map_err(invalid)?);
        if name.is_on_docker_hub() && !name.0.repository.contains('/') {
            name.0.repository.insert_str(0, "library/");
        }
        Ok(name)
    }

    pub(crate) fn is_on_docker_hub(&self) -> bool {
        self.0.registry == tenon_registry::DOCKER_HUB
    }

    /// Returns the name with its registry, such as `docker.io/library/busybox:latest`. If the name
    /// has a digest, the tag is omitted.
    pub(crate) fn full(&self) -> String {
        let separator = if self.0.digest.is_some() { '@' } else { ':' };
        format!("{}{separator}{}", self.repository(), self.0.version())
    }

    /// Returns the full name with a digest instead of the tag.
    pub(crate) fn with_digest(&self, digest: &Digest) -> String {
        format!("{}@{digest}", self.repository())
    }

    /// Returns the full name without the tag and the digest.
    pub(crate) fn repository(&self) -> String {
        let registry = if self.is_on_docker_hub() { DOCKER_HUB } else { &self.0.registry };
        format!("{registry}/{}", self.0.repository)
    }
}

/// Removes the default registry and namespace from a full image name, as Docker does. For example,
/// `docker.io/library/busybox:1` becomes `busybox:1`.
pub fn short_name(full: &str) -> &str {
    let Some(path) = full.strip_prefix("docker.io/") else { return full };
    path.strip_prefix("library/").filter(|name| !name.contains('/')).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_a_name_have_the_same_full_form() {
        for text in ["busybox", "docker.io/busybox", "index.docker.io/library/busybox:latest"] {
            let full = ImageName::parse(text).unwrap().full();
            assert_eq!(full, "docker.io/library/busybox:latest");
            assert_eq!(short_name(&full), "busybox:latest");
        }
        for text in ["", "Upper", "a/../b", "./a.tar", "a:b c", "a@sha256:00"] {
            assert_eq!(ImageName::parse(text).unwrap_err().kind, ErrorKind::InvalidName, "{text}");
        }
    }
}
