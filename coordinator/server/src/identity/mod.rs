//! The API for tokens, certificates and the sessions of browsers.

pub(crate) mod id_tokens;
pub(crate) mod session;
pub(crate) mod tokens;
pub(crate) mod trust;
