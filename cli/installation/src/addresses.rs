//! Finds host names that only exist inside a Kubernetes cluster.

use std::collections::BTreeSet;

use tenon_tekton::load::MAX_NAME_BYTES;

use crate::category::Category;
use crate::command_line::name_or;
use crate::objects::{Installation, text};
use crate::report::{Finding, with_objects};

/// The EventListener behind a host name such as `el-NAME.NAMESPACE.svc`.
pub struct ListenerAddress {
    pub name: String,
    pub namespace: Option<String>,
}

impl ListenerAddress {
    /// Parses a host name that an object in `namespace` uses.
    pub fn parse(
        host: &str,
        namespace: Option<&str>,
        installation: &Installation,
    ) -> Option<ListenerAddress> {
        let labels: Vec<&str> = host.strip_prefix("el-")?.split('.').collect();
        let (name, namespace) = match labels[..] {
            [name] => (name, namespace),
            [name, namespace] | [name, namespace, "svc", ..] => (name, Some(namespace)),
            _ => return None,
        };
        let listener = installation.find("EventListener", name, namespace);
        let namespace = namespace.or_else(|| listener?.namespace.as_deref());
        Some(ListenerAddress { name: name.to_owned(), namespace: namespace.map(str::to_owned) })
    }

    /// Returns the URL of the listener on Tenon.
    pub fn url(&self) -> String {
        let namespace = name_or(self.namespace.as_deref().unwrap_or("default"), "NAMESPACE");
        format!("COORDINATOR/v1/listeners/{namespace}/{}", name_or(&self.name, "NAME"))
    }
}

pub fn steps(installation: &Installation) -> Vec<Finding> {
    let (mut services, mut service_users) = (BTreeSet::new(), Vec::new());
    let (mut listeners, mut listener_users) = (BTreeSet::new(), Vec::new());
    // No part of a Secret may appear in the report.
    for object in installation.of_category(Category::Supported).filter(|o| o.kind != "Secret") {
        let namespace = object.namespace.as_deref();
        let texts = object.fields().into_iter().filter_map(|(_, value)| text(value));
        for (host, is_in_url) in texts.flat_map(find_hosts) {
            let is_service = is_service_host(host);
            let listener = ListenerAddress::parse(host, namespace, installation).filter(|found| {
                let is_known = installation.find("EventListener", &found.name, None).is_some();
                is_service || is_known || is_in_url && !host.contains('.')
            });
            if let Some(listener) = listener {
                listeners.insert(format!("{host} becomes {}", listener.url()));
                listener_users.push(object);
            } else if is_service {
                services.insert(host.to_owned());
                service_users.push(object);
            }
        }
    }
    let services = Finding::new(
        "service-addresses",
        "These names only resolve inside Kubernetes. Replace them with addresses that your agents \
         can reach, or let the agents' DNS server resolve them.",
    )
    .details(services)
    .about(service_users);
    let listeners = Finding::new(
        "listener-addresses",
        "Replace these addresses of listeners. Unless the trigger checks a secret, the request \
         also needs the header \"Authorization: Bearer TOKEN\" with a submitter's token.",
    )
    .details(listeners)
    .about(listener_users);
    with_objects([services.blocking(), listeners.blocking()])
}

/// Returns the words of a text that could be host names, and whether each one follows `://`. They
/// can contain variables such as `$(params.namespace)`.
fn find_hosts(text: &str) -> impl Iterator<Item = (&str, bool)> {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !"-._$(){}".contains(c);
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let parts = lines.flat_map(|line| line.split("://").enumerate());
    let words = parts.flat_map(move |(part, text)| {
        let words = text.split(is_separator).enumerate();
        words.map(move |(index, word)| (word, part > 0 && index == 0))
    });
    words.filter(|(word, _)| word.len() <= MAX_NAME_BYTES).map(|(word, is_in_url)| {
        // The word can be the default in `${HOST:-name}`, or the end of `$(curl name)`.
        let word = word.trim_start_matches(['-', '(', '{']).trim_end_matches('.');
        let word = if word.contains(['(', '{']) { word } else { word.trim_end_matches([')', '}']) };
        (word, is_in_url)
    })
}

/// Returns whether a host is a Service, other than the API server.
fn is_service_host(host: &str) -> bool {
    let service = host.strip_suffix(".cluster.local").unwrap_or(host).strip_suffix(".svc");
    service.is_some_and(|service| {
        service.contains('.') && !service.starts_with('.') && service != "kubernetes.default"
    })
}
