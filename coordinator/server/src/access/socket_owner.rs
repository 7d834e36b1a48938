//! Asks the kernel which user owns the client's end of a TCP connection within this machine.
//!
//! The netlink protocol `sock_diag` looks up a single socket. Some kernels and sandboxes lack it, so
//! the slower tables in `/proc/net` are the fallback. Both report the user 0 for a socket that its
//! process has closed, so only sockets with an inode count.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// The type of a `sock_diag` request and of its successful response.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
/// The size of a netlink header followed by `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The offsets of the remote port, the user and the inode in a netlink message with `inet_diag_msg`.
const REMOTE_PORT_OFFSET: usize = 22;
const USER_OFFSET: usize = 80;
const INODE_OFFSET: usize = 84;

/// Returns the user ID of the open socket that connects `client` to `server`, or `None` if this
/// machine has no such socket.
pub async fn find_owner(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let (client, server) = (to_canonical(client), to_canonical(server));
    if let Some(user) = ask_netlink(client, server) {
        return Some(user);
    }
    tokio::task::spawn_blocking(move || search_tables(client, server)).await.ok()?
}

/// Converts an IPv4-mapped address, because the two ends can use different address families.
fn to_canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

fn ask_netlink(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let (flags, protocol) = (SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, netlink::SOCK_DIAG);
    let socket =
        net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(protocol)).ok()?;
    // The kernel queues its response before this call returns.
    net::send(&socket, &encode_request(client, server)?, SendFlags::empty()).ok()?;
    let mut buffer = [0_u8; 512];
    let (length, _) = net::recv(&socket, &mut buffer[..], RecvFlags::empty()).ok()?;
    let response = buffer.get(..length)?;
    let number = |offset: usize| Some(u32::from_ne_bytes(*response.get(offset..)?.first_chunk()?));
    // Without a match, the kernel returns a listener on the client's port, which has no remote port.
    let is_match = response.get(4..)?.starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes())
        && response.get(REMOTE_PORT_OFFSET..)?.starts_with(&server.port().to_be_bytes())
        && number(INODE_OFFSET)? != 0;
    number(USER_OFFSET).filter(|_| is_match)
}

fn encode_request(client: SocketAddr, server: SocketAddr) -> Option<Vec<u8>> {
    let family = if client.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let octets = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let (sequence_and_sender, all_states) = ([0; 8], [0xff; 4]);
    let (any_interface, no_cookie) = ([0; 4], [0xff; 8]);
    let fields: [&[u8]; _] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[u8::try_from(family.as_raw()).ok()?, IPPROTO_TCP, 0, 0],
        &all_states,
        &client.port().to_be_bytes(),
        &server.port().to_be_bytes(),
        &octets(client),
        &octets(server),
        &any_interface,
        &no_cookie,
    ];
    Some(fields.concat())
}

/// Blocks the thread.
fn search_tables(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().flat_map(File::open);
    let mut rows = tables.flat_map(|table| BufReader::new(table).lines().map_while(Result::ok));
    rows.find_map(|row| {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [_, local, remote, _, _, _, _, user, _, inode, ..] = columns[..] else { return None };
        let is_match =
            parse_address(local)? == client && parse_address(remote)? == server && inode != "0";
        user.parse().ok().filter(|_| is_match)
    })
}

/// Parses an address such as `0100007F:1B9E`. Each 32-bit word has the byte order of the machine.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let written = hex::decode(ip).ok()?;
    let words = written.as_chunks::<4>().0.iter();
    let octets: Vec<u8> = words.flat_map(|word| u32::from_be_bytes(*word).to_ne_bytes()).collect();
    let ip = match <[u8; 4]>::try_from(&octets[..]) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&octets[..]).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::*;

    fn own_user() -> u32 {
        rustix::process::geteuid().as_raw()
    }

    #[tokio::test]
    async fn a_socket_has_an_owner_until_it_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let (_accepted, client) = listener.accept().unwrap();
        assert_eq!(find_owner(client, server).await, Some(own_user()));
        assert_eq!(search_tables(client, server), Some(own_user()));

        let map = |port| SocketAddr::from((Ipv4Addr::LOCALHOST.to_ipv6_mapped(), port));
        assert_eq!(find_owner(map(client.port()), map(server.port())).await, Some(own_user()));

        drop(stream);
        assert_eq!(find_owner(client, server).await, None);
    }

    #[tokio::test]
    async fn a_listener_on_the_port_of_a_client_is_not_its_socket() {
        let [client, server] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        assert_eq!(
            find_owner(client.local_addr().unwrap(), server.local_addr().unwrap()).await,
            None
        );
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn the_tables_have_addresses_of_both_families() {
        for (text, address) in [
            ("0100007F:1B9E", "127.0.0.1:7070"),
            ("0000000000000000FFFF00000100007F:1B9E", "127.0.0.1:7070"),
            ("00000000000000000000000001000000:0050", "[::1]:80"),
        ] {
            assert_eq!(parse_address(text), address.parse().ok());
        }
    }
}
