//! Configures the interfaces in the network namespace of a task.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::AsRawFd;

use tenon_entrypoint::TapInterface;

use super::mounts::check;

/// The MTU of the tap interface in bytes. It matches the default of `pasta`, the user-mode
/// networking tool.
const TAP_MTU: libc::c_int = 65_520;
/// The ARP settings of the tap interface. The kernel retries an ARP request every 20 ms, for up to
/// 10 seconds.
const ARP_SETTINGS: [(&str, &str); 3] =
    [("retrans_time_ms", "20"), ("mcast_solicit", "500"), ("ucast_solicit", "500")];

/// Enables the loopback interface.
pub fn enable_loopback() -> io::Result<()> {
    enable(&control_socket()?, "lo")
}

/// Creates a tap interface with an address and a default route, to which pasta attaches later.
///
/// Steps can use the interface immediately: the kernel queues their packets until pasta responds to
/// its ARP requests. Therefore steps do not need to wait until pasta has started.
pub fn create_tap(tap: &TapInterface) -> io::Result<()> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    let mut request = new_request(&tap.name);
    request.ifr_ifru.ifru_flags = (libc::IFF_TAP | libc::IFF_NO_PI) as libc::c_short;
    ioctl(&device, libc::TUNSETIFF as _, &mut request)?;
    // SAFETY: this request takes a number and does not access memory.
    check(unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETPERSIST, 1_usize) }.into())?;
    drop(device);

    let socket = control_socket()?;
    request.ifr_ifru.ifru_mtu = TAP_MTU;
    ioctl(&socket, libc::SIOCSIFMTU as _, &mut request)?;
    request.ifr_ifru.ifru_addr = socket_address(tap.address);
    ioctl(&socket, libc::SIOCSIFADDR as _, &mut request)?;
    request.ifr_ifru.ifru_addr = socket_address(Ipv4Addr::new(255, 255, 255, 0));
    ioctl(&socket, libc::SIOCSIFNETMASK as _, &mut request)?;
    enable(&socket, &tap.name)?;
    // SAFETY: an all-zero `rtentry` is valid.
    let mut route: libc::rtentry = unsafe { std::mem::zeroed() };
    route.rt_dst = socket_address(Ipv4Addr::UNSPECIFIED);
    route.rt_genmask = socket_address(Ipv4Addr::UNSPECIFIED);
    route.rt_gateway = socket_address(tap.gateway);
    route.rt_flags = libc::RTF_UP | libc::RTF_GATEWAY;
    ioctl(&socket, libc::SIOCADDRT as _, &mut route)?;
    for (name, value) in ARP_SETTINGS {
        // If /proc/sys is read-only, the first packet of a task can take one second longer.
        let _ = fs::write(format!("/proc/sys/net/ipv4/neigh/{}/{name}", tap.name), value);
    }
    Ok(())
}

/// Returns a socket through which interfaces can be configured.
fn control_socket() -> io::Result<UdpSocket> {
    UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
}

fn enable(socket: &UdpSocket, interface: &str) -> io::Result<()> {
    let mut request = new_request(interface);
    request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
    ioctl(socket, libc::SIOCSIFFLAGS as _, &mut request)
}

fn new_request(interface: &str) -> libc::ifreq {
    // SAFETY: an all-zero `ifreq` is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (place, byte) in request.ifr_name.iter_mut().zip(interface.bytes()) {
        *place = byte as libc::c_char;
    }
    request
}

fn socket_address(address: Ipv4Addr) -> libc::sockaddr {
    let mut sa_data = [0; 14];
    // The first two bytes are the port.
    sa_data[2..6].copy_from_slice(&address.octets().map(|byte| byte as libc::c_char));
    libc::sockaddr { sa_family: libc::AF_INET as libc::sa_family_t, sa_data }
}

fn ioctl<T>(file: &impl AsRawFd, request: libc::Ioctl, argument: &mut T) -> io::Result<()> {
    // SAFETY: each caller in this file passes the struct that belongs to its request.
    check(unsafe { libc::ioctl(file.as_raw_fd(), request, std::ptr::from_mut(argument)) }.into())
}
