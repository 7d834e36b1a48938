//! Decides which users of this machine may use a coordinator that has no tokens.

use std::fs;

use tenon_fault::{Fault, codes};
use tokio::net::TcpStream;

use super::socket_owner::find_owner;

const ROOT: u32 = 0;
/// The kernel's default ID for the users that a user namespace does not map.
const DEFAULT_OVERFLOW_USER: u32 = 65_534;

/// The users whose connections have full access: the coordinator's own user, and root.
#[derive(Clone, Copy, Debug)]
pub struct LocalUsers {
    /// `None` if the kernel also reports this ID for other users.
    own: Option<u32>,
}

impl LocalUsers {
    pub fn of_this_process() -> LocalUsers {
        let own = rustix::process::geteuid().as_raw();
        LocalUsers { own: Some(own).filter(|own| !stands_for_unmapped_users(*own)) }
    }

    /// Returns whether the client of an accepted connection is one of these users.
    pub async fn own_client_of(self, stream: &TcpStream) -> bool {
        let (Ok(client), Ok(server)) = (stream.peer_addr(), stream.local_addr()) else {
            return false;
        };
        let is_admitted = find_owner(client, server).await.is_some_and(|user| self.contains(user));
        // After a reset, another user's socket can have the same addresses.
        is_admitted && stream.peer_addr().is_ok()
    }

    fn contains(self, user: u32) -> bool {
        user == ROOT || Some(user) == self.own
    }
}

fn stands_for_unmapped_users(user: u32) -> bool {
    let overflow = fs::read_to_string("/proc/sys/kernel/overflowuid").ok();
    let overflow = overflow.and_then(|text| text.trim().parse().ok());
    let maps_all = |map: String| map.split_whitespace().eq(["0", "0", "4294967295"]);
    user == overflow.unwrap_or(DEFAULT_OVERFLOW_USER)
        && !fs::read_to_string("/proc/self/uid_map").is_ok_and(maps_all)
}

/// Returns the error for the requests of all other users.
pub(super) fn other_user_error() -> Fault {
    let message = "this cluster has no tokens, so it only serves root and the user who has started \
                   its coordinator";
    Fault::new(codes::DENIED_LOCAL_USER, message).hint(
        "connect as that user. To share a cluster, create it with --tls and use tokens; to give \
         everybody on the machine full access, start the coordinator with --insecure",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_user_and_root_are_admitted() {
        let users = LocalUsers { own: Some(1000) };
        assert_eq!([0, 1000, 1001].map(|user| users.contains(user)), [true, true, false]);
    }
}
