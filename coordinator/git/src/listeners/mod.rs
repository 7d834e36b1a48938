//! The EventListeners of Tekton Triggers, which start runs for HTTP requests.
//!
//! Any coordinator authenticates a request, and stores it as a delivery. The leader evaluates the
//! triggers in a parser, starts their runs, and stores the results in the delivery. A new leader can
//! repeat these steps, because the idempotency key of each run is computed from the delivery.

mod configuration;
mod delivery;
mod index;
mod receive;
mod scheduled;
mod start_runs;
mod worker;

pub(crate) use self::configuration::ResolveListener;
pub use self::configuration::{ConfiguredListener, ListenerPermissions};
pub use self::delivery::ListenerDelivery;
pub(crate) use self::index::ListenerIndex;
pub(crate) use self::start_runs::EvaluateTriggers;

use std::fmt;

use tenon_fault::{Fault, codes};
use tenon_replica::replica::ObjectKey;

/// The kind of the listeners that users store through the Kubernetes API.
pub const EVENT_LISTENER: &str = "EventListener";
/// The kind under which the cluster stores the deliveries of listeners.
pub const LISTENER_DELIVERY: &str = "ListenerDelivery";
/// The kind under which the cluster stores what operators have allowed. The Kubernetes API cannot
/// change it.
pub const LISTENER_PERMISSIONS: &str = "ListenerPermissions";

/// The namespace and name of an EventListener.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenerName {
    pub namespace: String,
    pub name: String,
}

impl ListenerName {
    pub fn new(namespace: &str, name: &str) -> ListenerName {
        ListenerName { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Returns the key of the listener's object of this kind.
    pub fn key(&self, kind: &str) -> ObjectKey {
        ObjectKey::new(kind, &self.namespace, &self.name)
    }

    pub fn delivery_key(&self, id: &str) -> ObjectKey {
        ObjectKey::new(LISTENER_DELIVERY, &self.namespace, &format!("{}/{id}", self.name))
    }

    /// Returns the listener and the ID of a stored delivery.
    fn parse_delivery_key(key: &ObjectKey) -> Option<(ListenerName, &str)> {
        let (name, id) = key.name.rsplit_once('/').filter(|_| key.kind == LISTENER_DELIVERY)?;
        Some((ListenerName::new(&key.namespace, name), id))
    }

    /// Returns the error for a listener that does not exist.
    pub fn not_found(&self) -> Fault {
        let ListenerName { namespace, name } = self;
        let message = format!("EventListener {name:?} does not exist in namespace {namespace}");
        Fault::new(codes::NOT_FOUND_LISTENER, message)
            .hint("create it with `kubectl apply`; `tenon listeners list` lists all listeners")
    }

    /// Returns the address to which senders post, below the public URL of the cluster.
    pub fn url(&self, public_url: &str) -> String {
        format!("{public_url}/v1/listeners/{self}")
    }
}

impl fmt::Display for ListenerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}
