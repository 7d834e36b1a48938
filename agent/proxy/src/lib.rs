//! The HTTP proxy through which a task with a list of hosts reaches other machines.
//!
//! Such a task has no network besides its loopback interface. Its entrypoints accept connections on
//! that interface, and pass them to this proxy. The proxy checks each requested host against the lists,
//! resolves the name itself, checks the address, and connects to exactly that address. It decrypts
//! nothing, and never resolves a name that it refuses.
//!
//! All clients are hostile, so the proxy limits their connections, buffers and recorded hosts.

#![forbid(unsafe_code)]

mod addresses;
mod connection;
mod forward;
mod handover;
mod host_log;
mod lookup;
mod rejection;
mod request;
mod route;
mod server;
mod socket;
mod tunnel;

pub use addresses::{AddressRange, AddressRules};
pub use host_log::{HostLog, LoggedHost, MAX_LOGGED_HOSTS, Verdict};
pub use route::{MACHINE_HOST, Settings};
pub use server::{MAX_CONNECTIONS, Proxy, ProxyThread};
