//! Names of images.

/// The default registry for image names that do not specify one.
pub const DOCKER_HUB: &str = "index.docker.io";

/// The parts of an image name. Cache keys of resolvers include its `Debug` output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The host of the registry, with an optional port.
    pub registry: String,
    /// The path of the repository in the registry.
    pub repository: String,
    /// The tag. The default is `latest`.
    pub tag: String,
    /// The digest: `sha256:` and 64 hexadecimal digits. It takes precedence over the tag.
    pub digest: Option<String>,
}

impl Image {
    /// Parses an image name of the form `[HOST[:PORT]/]PATH[:TAG][@DIGEST]`. The error describes
    /// the invalid part.
    pub fn parse_name(text: &str) -> Result<Image, &'static str> {
        let (name, digest) = match text.split_once('@') {
            None => (text, None),
            Some((name, digest)) => {
                let hex = sha256_of(digest)
                    .ok_or("the digest must be sha256: and 64 hexadecimal digits")?;
                (name, Some(format!("sha256:{}", hex.to_ascii_lowercase())))
            }
        };
        let (name, tag) = match name.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => (name, tag),
            _ => (name, "latest"),
        };
        let is_host = |first: &str| first.contains(['.', ':']) || first == "localhost";
        let (registry, path) = match name.split_once('/') {
            Some((first, path)) if is_host(first) => (first, path.to_owned()),
            Some(_) => (DOCKER_HUB, name.to_owned()),
            None => (DOCKER_HUB, format!("library/{name}")),
        };
        let registry = if registry == "docker.io" { DOCKER_HUB } else { registry };
        let plain = |text: &str, more: &str| {
            !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || more.contains(c))
        };
        if !path.split('/').all(|part| plain(part, "._-") && part != "." && part != "..")
            || path.contains(|c: char| c.is_ascii_uppercase())
        {
            return Err("the name may only contain lowercase letters, digits and ._-/");
        }
        if !plain(tag, "._-") || tag.len() > 128 || tag.starts_with(['.', '-']) {
            return Err("the tag may only contain letters, digits and ._-");
        }
        if !plain(registry, ".-:[]") || registry.starts_with('-') {
            return Err("the name of the registry is invalid");
        }
        Ok(Image { registry: registry.to_owned(), repository: path, tag: tag.to_owned(), digest })
    }

    /// The digest if there is one, otherwise the tag.
    pub fn version(&self) -> &str {
        self.digest.as_deref().unwrap_or(&self.tag)
    }

    /// The name of the repository with its registry, without the tag and digest.
    pub fn name(&self) -> String {
        format!("{}/{}", self.registry, self.repository)
    }
}

impl std::fmt::Display for Image {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let sign = if self.digest.is_some() { '@' } else { ':' };
        write!(f, "{}{sign}{}", self.name(), self.version())
    }
}

/// The hexadecimal hash in a digest, or `None` if the version is a tag.
pub fn sha256_of(version: &str) -> Option<&str> {
    let digits = version.strip_prefix("sha256:")?;
    (digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(digits)
}
