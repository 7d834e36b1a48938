//! Measures the memory and CPU time of processes.

use std::fs;
use std::net::TcpListener;

use tenon_tests::process::Process;

use crate::Result;

/// The positions of `utime` and `cutime` in `/proc/PID/stat`, counted from 0 after the process name.
const OWN_TIME_FIELD: usize = 11;
const CHILDREN_TIME_FIELD: usize = 13;

/// The resources that a process uses.
pub trait ResourceUsage {
    /// Resident memory in MB.
    fn resident(&self) -> Result<f64>;
    /// Resident memory without the pages of the program and of other files, in MB.
    fn anonymous(&self) -> Result<f64>;
    /// The highest resident memory since the start, in MB.
    fn peak_resident(&self) -> Result<f64>;
    /// Returns the CPU time that the process has used, in seconds.
    fn processor_time(&self) -> Result<f64>;
}

impl ResourceUsage for Process {
    fn resident(&self) -> Result<f64> {
        read_megabytes(self.child.id(), "VmRSS:")
    }

    fn anonymous(&self) -> Result<f64> {
        read_megabytes(self.child.id(), "RssAnon:")
    }

    fn peak_resident(&self) -> Result<f64> {
        read_megabytes(self.child.id(), "VmHWM:")
    }

    fn processor_time(&self) -> Result<f64> {
        read_seconds(self.child.id(), OWN_TIME_FIELD)
    }
}

/// Returns the CPU time of all child processes whose end this process has awaited, in seconds.
pub fn children_processor_time() -> Result<f64> {
    read_seconds(std::process::id(), CHILDREN_TIME_FIELD)
}

/// Adds the user time in a field of `/proc/PID/stat` and the system time that follows it.
fn read_seconds(process: u32, field: usize) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))
        .map_err(|error| format!("the process is gone: {error}"))?;
    // The process name is in parentheses and can contain spaces.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields).split_whitespace();
    let ticks: Vec<f64> =
        fields.skip(field).take(2).filter_map(|field| field.parse().ok()).collect();
    let a_second = rustix::param::clock_ticks_per_second() as f64;
    match ticks[..] {
        [user, system] => Ok((user + system) / a_second),
        _ => Err(format!("not what /proc/PID/stat is: {stat}")),
    }
}

/// Returns the highest resident memory of this process since its start, in MB.
pub fn own_peak_resident() -> Result<f64> {
    read_megabytes(std::process::id(), "VmHWM:")
}

fn read_megabytes(process: u32, key: &str) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))
        .map_err(|error| format!("the process is gone: {error}"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(key));
    let kilobytes = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    kilobytes.map(|kilobytes| kilobytes / 1024.0).ok_or_else(|| format!("no {key} in its status"))
}

/// Returns TCP ports that are currently free.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    let listeners: Vec<TcpListener> = (0..count)
        .map(|_| TcpListener::bind("127.0.0.1:0"))
        .collect::<std::io::Result<_>>()
        .map_err(|error| format!("find a free port: {error}"))?;
    listeners
        .iter()
        .map(|listener| listener.local_addr().map(|address| address.port()))
        .collect::<std::io::Result<_>>()
        .map_err(|error| error.to_string())
}
