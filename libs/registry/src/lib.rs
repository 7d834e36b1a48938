//! The client for container registries that the image store and the resolver `bundles` share: image
//! names, the machine's settings for registries, and the session that authenticates requests.
//!
//! Tenon only downloads manifests and blobs. The crate `oci-client` supports more features, but
//! would add 21 dependencies.

#![forbid(unsafe_code)]

mod endpoint;
mod image;
mod registries_conf;
mod session;
mod settings;

pub use endpoint::Endpoint;
pub use image::{DOCKER_HUB, Image, sha256_of};
pub use session::{MANIFEST_MEDIA_TYPES, RegistryCredentials, RegistrySession, error_reason};
pub use settings::RegistrySettings;
