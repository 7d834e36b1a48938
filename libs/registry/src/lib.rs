//! The client for container registries that the image store and the resolver `bundles` share: image
//! names, the machine's settings for registries, and the session that authenticates requests.
//!
//! The crate `oci-client` cannot replace it: it does not request a token from the target of a
//! redirect, and does not exchange the identity tokens of `docker login`. It also refuses
//! authentication servers on other hosts, except for Docker Hub's, unless they are configured.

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
