//! Chaos tests with real processes: coordinators and agents are killed, suspended and disconnected
//! while users run pipelines. At the end, no run may be lost or executed twice, and all nodes must
//! have the same events. The module `infrastructure` breaks Docker, disks and the object store.
//!
//! The tests require root, `ip` and `iptables`, and Docker if steps run in it. They do not check
//! how long anything takes, except that everything must end within minutes after the last fault.

mod agent_faults;
mod agents;
mod around;
mod faults;
mod fence;
mod fleet;
mod history;
mod infrastructure;
mod kinds;
mod listeners;
mod network;
mod placements;
mod processes;
mod receiver;
mod subscriber;
mod suite;
mod users;
mod watch;

pub use suite::{Options, Outcome, Work, run};
use tenon_tests::random;

/// A message for people that describes why the test cannot continue.
pub type Failure = String;

/// The backend with which agents run steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// Docker containers.
    Docker,
    /// Processes of this machine.
    Host,
}

impl Backend {
    /// Returns the value of the option `--backend`.
    pub fn name(self) -> &'static str {
        match self {
            Backend::Docker => "docker",
            Backend::Host => "host",
        }
    }
}
