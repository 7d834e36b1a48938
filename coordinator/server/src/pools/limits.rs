//! Validates the request for a new pool token, and applies the default values.

use std::collections::BTreeMap;

use tenon_engine::plan::Taint;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::CreatePoolTokenRequest;
use tenon_tekton::validate::label_faults;
use tenon_trust::{POOL_LABEL, PoolLimits, Subject, parse_network};

const MINUTE: u64 = 60;
const DAY: u64 = 24 * 60 * MINUTE;
/// The maximum number of labels, of taints and of networks in one pool token.
const MAX_ENTRIES: usize = 64;
/// The minimum lifetime of a certificate in seconds, which leaves an agent time to renew it.
const MIN_CERTIFICATE_SECONDS: u64 = 10;

/// Returns the limits that a request for a pool token specifies.
pub(super) fn parse_limits(request: &CreatePoolTokenRequest) -> Result<PoolLimits> {
    if request.pool.is_empty() || !label_faults(POOL_LABEL, &request.pool).is_empty() {
        return Err(invalid("pool", format!("invalid pool name {:?}", request.pool))
            .hint("use 1 to 63 letters, digits and dashes, such as linux-large"));
    }
    if request.max_agents == 0 {
        return Err(invalid("maxAgents", "a pool must allow at least one agent"));
    }
    let prefix = &request.name_prefix;
    if !prefix.is_empty() && Subject::check_agent(prefix).is_err() {
        return Err(invalid("namePrefix", format!("invalid name prefix {prefix:?}"))
            .hint("use letters, digits, dots, dashes and underscores"));
    }
    if request.labels.len().max(request.taints.len()).max(request.networks.len()) > MAX_ENTRIES {
        let message = format!("a pool can have at most {MAX_ENTRIES} labels, taints and networks");
        return Err(Fault::new(codes::TOO_LARGE_POOL, message));
    }
    let certificate_seconds = or_default(request.certificate_seconds, DAY);
    if !(MIN_CERTIFICATE_SECONDS..=30 * DAY).contains(&certificate_seconds) {
        let message = "the lifetime of certificates must be between 10 seconds and 30 days";
        return Err(invalid("certificateSeconds", message));
    }
    let remove_after_seconds = or_default(request.remove_after_seconds, 5 * MINUTE);
    if remove_after_seconds > 30 * DAY {
        let message = "agents that are down must be removed after at most 30 days";
        return Err(invalid("removeAfterSeconds", message));
    }
    Ok(PoolLimits {
        max_agents: request.max_agents,
        slots: request.slots,
        labels: parse_labels(request)?,
        taints: request.taints.iter().map(|it| normalize_taint(it)).collect::<Result<_>>()?,
        name_prefix: prefix.clone(),
        networks: request.networks.iter().map(|it| normalize_network(it)).collect::<Result<_>>()?,
        certificate_seconds,
        remove_after_seconds,
    })
}

/// Returns the lifetime of the requested token in seconds.
pub(super) fn token_lifetime(request: &CreatePoolTokenRequest) -> Result<u64> {
    match or_default(request.seconds, 90 * DAY) {
        seconds if seconds <= 366 * DAY => Ok(seconds),
        _ => Err(invalid("seconds", "a pool token can be valid for at most 366 days")),
    }
}

fn or_default(seconds: u64, default: u64) -> u64 {
    if seconds == 0 { default } else { seconds }
}

fn invalid(field: &str, message: impl Into<String>) -> Fault {
    Fault::new(codes::INVALID_POOL, message).field(field)
}

/// Validates the requested labels, and adds the label with the name of the pool.
fn parse_labels(request: &CreatePoolTokenRequest) -> Result<BTreeMap<String, String>> {
    for (key, value) in &request.labels {
        let is_reserved = [POOL_LABEL, "kubernetes.io/hostname"].contains(&key.as_str())
            || key.starts_with("tenon.dev/backend-");
        let reserved = is_reserved.then(|| "Tenon sets this label itself".to_owned());
        if let Some(reason) = reserved.or_else(|| label_faults(key, value).into_iter().next()) {
            return Err(invalid("labels", format!("invalid label {key:?}: {reason}")));
        }
    }
    let mut labels = request.labels.clone();
    labels.insert(POOL_LABEL.to_owned(), request.pool.clone());
    Ok(labels)
}

fn normalize_taint(text: &str) -> Result<String> {
    let error = |reason: String| invalid("taints", format!("invalid taint {text:?}: {reason}"));
    let taint: Taint = text.parse().map_err(error)?;
    match label_faults(&taint.key, &taint.value).into_iter().next() {
        Some(reason) => Err(error(reason)),
        None => Ok(taint.to_string()),
    }
}

fn normalize_network(text: &str) -> Result<String> {
    parse_network(text).map(|network| network.trunc().to_string()).ok_or_else(|| {
        invalid("networks", format!("invalid network {text:?}"))
            .hint("use an IP address or CIDR notation, such as 10.0.0.0/8")
    })
}
