//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const DENIED_GROUPS: &str = "denied/groups"; // No rule gives the person a role.
pub const DENIED_ID_TOKEN: &str = "denied/id-token"; // The ID token of the identity provider is invalid.
pub const DENIED_SIGN_IN: &str = "denied/sign-in"; // The identity provider refuses the sign-in, or its response is not trusted.
pub const DENIED_TOO_MANY_GROUPS: &str = "denied/too-many-groups"; // The identity provider omitted the groups, because there are too many.
pub const INVALID_SIGN_IN_CONFIG: &str = "invalid/sign-in-config"; // The configuration of single sign-on is invalid.
pub const UNAVAILABLE_IDENTITY_PROVIDER: &str = "unavailable/identity-provider"; // A request to the identity provider failed.
