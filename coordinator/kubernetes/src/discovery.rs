//! Discovery documents: the groups, versions and kinds that the server provides.

use serde_json::{Value, json};

use crate::accept::DiscoveryFormat;
use crate::kinds::{ALL, ResourceKind, Subresource};

/// The minor version of Kubernetes that the server reports. `kubectl` prints a warning if its own
/// version differs too much.
const KUBERNETES_MINOR_VERSION: &str = "36";

/// The response to `/api`, and its content type.
pub fn core(format: DiscoveryFormat) -> (Value, &'static str) {
    match format {
        DiscoveryFormat::Aggregated(version) => aggregated_discovery(version, &[""]),
        DiscoveryFormat::Plain => {
            let addresses = json!([{"clientCIDR": "0.0.0.0/0", "serverAddress": ""}]);
            let response = json!({
                "kind": "APIVersions",
                "versions": versions(""),
                "serverAddressByClientCIDRs": addresses,
            });
            (response, "application/json")
        }
    }
}

/// The response to `/apis`, and its content type.
pub fn groups(format: DiscoveryFormat) -> (Value, &'static str) {
    let names = all_groups();
    match format {
        DiscoveryFormat::Aggregated(version) => aggregated_discovery(version, &names),
        DiscoveryFormat::Plain => {
            let groups: Vec<Value> = names.into_iter().filter_map(describe_group).collect();
            let response = json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups});
            (response, "application/json")
        }
    }
}

/// The response to `/apis/GROUP`, or `None` if the group does not exist.
pub fn group(group: &str) -> Option<Value> {
    let mut response = describe_group(group)?;
    response["kind"] = "APIGroup".into();
    response["apiVersion"] = "v1".into();
    Some(response)
}

/// The response to `/apis/GROUP/VERSION`, or to `/api/v1` if `group` is empty. Returns `None` if
/// the version does not exist.
pub fn resources(group: &str, version: &str) -> Option<Value> {
    let mut resources = Vec::new();
    for kind in kinds(group, version) {
        resources.push(json!({
            "name": kind.plural,
            "singularName": kind.singular,
            "namespaced": kind.namespaced,
            "kind": kind.kind,
            "verbs": kind.verbs,
            "shortNames": kind.short_names,
            "categories": kind.categories,
        }));
        resources.extend(supported_subresources(kind).map(|subresource| {
            json!({
                "name": format!("{}/{}", kind.plural, subresource.name),
                "singularName": "",
                "namespaced": kind.namespaced,
                "kind": kind.kind,
                "verbs": subresource.verbs,
            })
        }));
    }
    let api_version = kinds(group, version).next()?.api_version();
    Some(json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": api_version,
        "resources": resources,
    }))
}

/// The response to `/version`. `tenon` is the version of Tenon.
pub fn version(tenon: &str) -> Value {
    json!({
        "major": "1",
        "minor": KUBERNETES_MINOR_VERSION,
        "gitVersion": format!("v1.{KUBERNETES_MINOR_VERSION}.0+tenon.{tenon}"),
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    })
}

fn supported_subresources(kind: &ResourceKind) -> impl Iterator<Item = &'static Subresource> {
    kind.subresources.iter().filter(|subresource| !subresource.verbs.is_empty())
}

fn kinds(group: &str, version: &str) -> impl Iterator<Item = &'static ResourceKind> {
    ALL.iter().filter(move |kind| kind.group == group && kind.version == version)
}

/// All groups except the core group, in the order of [`ALL`].
fn all_groups() -> Vec<&'static str> {
    let mut groups: Vec<&str> = Vec::new();
    for kind in ALL.iter().filter(|kind| !kind.group.is_empty()) {
        if !groups.contains(&kind.group) {
            groups.push(kind.group);
        }
    }
    groups
}

/// The versions of a group. The preferred version is the first.
pub(crate) fn versions(group: &str) -> Vec<&'static str> {
    let mut versions: Vec<&str> = Vec::new();
    for kind in ALL.iter().filter(|kind| kind.group == group) {
        if !versions.contains(&kind.version) {
            versions.push(kind.version);
        }
    }
    versions
}

fn describe_group(group: &str) -> Option<Value> {
    if group.is_empty() {
        return None;
    }
    let versions = versions(group).into_iter();
    let versions: Vec<Value> = versions
        .map(|version| json!({"groupVersion": format!("{group}/{version}"), "version": version}))
        .collect();
    let preferred = versions.first()?.clone();
    Some(json!({"name": group, "versions": versions, "preferredVersion": preferred}))
}

fn aggregated_discovery(api: &'static str, groups: &[&str]) -> (Value, &'static str) {
    let items = groups.iter().map(|group| {
        let versions = versions(group).into_iter().map(|version| {
            let resources: Vec<Value> = kinds(group, version).map(describe_kind).collect();
            json!({"version": version, "resources": resources, "freshness": "Current"})
        });
        let versions: Vec<Value> = versions.collect();
        json!({"metadata": {"name": group, "creationTimestamp": null}, "versions": versions})
    });
    let items: Vec<Value> = items.collect();
    let response = json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": format!("apidiscovery.k8s.io/{api}"),
        "metadata": {},
        "items": items,
    });
    let content_type = match api {
        "v2" => "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
        _ => "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList",
    };
    (response, content_type)
}

fn describe_kind(kind: &ResourceKind) -> Value {
    let response = json!({"group": kind.group, "version": kind.version, "kind": kind.kind});
    let subresources = supported_subresources(kind).map(
        |subresource| json!({"subresource": subresource.name, "responseKind": response, "verbs": subresource.verbs}),
    );
    let subresources: Vec<Value> = subresources.collect();
    json!({
        "resource": kind.plural,
        "responseKind": response,
        "scope": if kind.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": kind.singular,
        "verbs": kind.verbs,
        "shortNames": kind.short_names,
        "categories": kind.categories,
        "subresources": subresources,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_and_aggregated_discovery_list_the_same_kinds() {
        assert_eq!(core(DiscoveryFormat::Plain).0["versions"], json!(["v1"]));
        let (groups, _) = groups(DiscoveryFormat::Plain);
        let tekton = &groups["groups"][0];
        assert_eq!(tekton["preferredVersion"]["groupVersion"], "tekton.dev/v1");
        assert_eq!(tekton["versions"].as_array().unwrap().len(), 3);
        assert_eq!(group("tekton.dev").unwrap()["name"], "tekton.dev");
        assert!(
            group("policy").is_none() && group("").is_none() && resources("policy", "v1").is_none()
        );
        let (all, content_type) = super::groups(DiscoveryFormat::Aggregated("v2"));
        assert!(content_type.contains(";v=v2;"));
        for item in all["items"].as_array().unwrap() {
            let group = item["metadata"]["name"].as_str().unwrap();
            for version in item["versions"].as_array().unwrap() {
                let plain = resources(group, version["version"].as_str().unwrap()).unwrap();
                let plain = plain["resources"].as_array().unwrap().iter();
                let plain: Vec<&Value> = plain
                    .map(|it| &it["name"])
                    .filter(|it| !it.as_str().unwrap().contains('/'))
                    .collect();
                let own = version["resources"].as_array().unwrap().iter();
                assert_eq!(plain, own.map(|it| &it["resource"]).collect::<Vec<_>>());
            }
        }
        let pods = &core(DiscoveryFormat::Aggregated("v2beta1")).0["items"][0]["versions"][0]["resources"]
            [1];
        assert_eq!(
            (&pods["resource"], &pods["subresources"][0]["subresource"]),
            (&"pods".into(), &"log".into())
        );
        assert_eq!(version("0.1.0")["gitVersion"], "v1.36.0+tenon.0.1.0");
    }
}
