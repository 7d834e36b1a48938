//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_proto::codes::*;

pub const DENIED_PROXY_AUTHENTICATION: &str = "denied/proxy-authentication"; // The proxy requires credentials, or rejects them.
pub const DENIED_PROXY_CERTIFICATE: &str = "denied/proxy-certificate"; // The certificate behind the proxy is not from the cluster's authority.
pub const DENIED_PROXY_TUNNEL: &str = "denied/proxy-tunnel"; // The proxy refuses a tunnel to the coordinator.
pub const INTERNAL_ANSWER: &str = "internal/answer"; // The coordinator has sent an invalid response.
pub const INVALID_ACCESS: &str = "invalid/access"; // The client's token or certificates cannot be used.
pub const INVALID_PROXY: &str = "invalid/proxy"; // The URL of the proxy is invalid.
pub const INVALID_SERVER: &str = "invalid/server"; // The address of the coordinator is missing or invalid.
pub const UNAVAILABLE_CLUSTER: &str = "unavailable/cluster"; // The cluster did not respond before the client's deadline.
pub const UNAVAILABLE_PROXY: &str = "unavailable/proxy"; // The proxy is unreachable, or cannot reach the coordinator.
pub const UNAVAILABLE_SERVER_CERTIFICATE: &str = "unavailable/server-certificate"; // The client cannot verify that the server belongs to the cluster.
pub const UNSUPPORTED_GRPC: &str = "unsupported/grpc"; // A reverse proxy in front of the cluster does not pass gRPC.
