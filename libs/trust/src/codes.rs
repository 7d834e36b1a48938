//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const CONFLICT_AGENT_NAME: &str = "conflict/agent-name"; // Another agent with this name has a valid certificate.
pub const CONFLICT_AUTHORITY: &str = "conflict/authority"; // The cluster already has a certificate authority.
pub const CONFLICT_PERSON_NAME: &str = "conflict/person-name"; // Another person with the same name has access.

pub const DENIED_AGENT_NAME: &str = "denied/agent-name"; // The certificate or token does not allow this agent name.
pub const DENIED_EXPIRED: &str = "denied/expired"; // The join token has expired.
pub const DENIED_POOL_FULL: &str = "denied/pool-full"; // The pool has its maximum number of agents.
pub const DENIED_REVOKED: &str = "denied/revoked"; // The certificate was revoked.
pub const DENIED_TOKEN: &str = "denied/token"; // The token is unknown or was revoked.
pub const DENIED_TOKEN_PURPOSE: &str = "denied/token-purpose"; // The join token is for another kind of machine.
pub const DENIED_USED: &str = "denied/used"; // The join token was already used.

pub const INTERNAL_RANDOM: &str = "internal/random"; // The operating system provides no random numbers.

pub const INVALID_ADMIN_RESET: &str = "invalid/admin-reset"; // The file that resets the admin token is damaged or untrusted, and is ignored.
pub const INVALID_AGENT_NAME: &str = "invalid/agent-name"; // The name of the agent is invalid.
pub const INVALID_CERTIFICATE: &str = "invalid/certificate"; // A certificate is invalid.
pub const INVALID_CERTIFICATE_REQUEST: &str = "invalid/certificate-request"; // The certificate signing request is invalid.
pub const INVALID_PRIVATE_KEY: &str = "invalid/private-key"; // A private key is invalid.
pub const INVALID_TOKEN: &str = "invalid/token"; // The text is not a complete token of the expected kind.

pub const NOT_FOUND_AGENT: &str = "not-found/agent"; // The agent does not exist.
pub const NOT_FOUND_LOGIN: &str = "not-found/login"; // The code of the login is unknown, has expired or was used.

pub const STATE_IO: &str = "state/io"; // A file in the data directory cannot be accessed.

pub const UNAUTHENTICATED_PERSON: &str = "unauthenticated/person"; // The person's access has ended.
