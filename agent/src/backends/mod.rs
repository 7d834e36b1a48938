//! The implementations of [`crate::backend::Backend`]. No backend imports another one.
//!
//! | module | values of `--backend` |
//! |---|---|
//! | [`docker`] | `docker` |
//! | [`linux`] | `containers` and `host` |
//! | [`kubernetes`] | `cluster` |

pub mod docker;
pub mod kubernetes;
pub mod linux;
