//! Parses the URL path of a request.

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};

use crate::kinds::{self, ResourceKind, Subresource};

/// The resource at a path below `/api` or `/apis`.
#[derive(Clone, Debug)]
pub enum ApiResource {
    /// `/api`: the versions of the core group.
    Core,
    /// `/apis`: all groups except the core group.
    Groups,
    /// `/apis/GROUP`: the versions of a group.
    Group(String),
    /// `/apis/GROUP/VERSION` or `/api/v1`: the kinds of a version.
    Resources {
        /// The API group. Empty for the core group.
        group: String,
        version: String,
    },
    /// The objects of a kind, or one of them.
    Objects(ObjectPath),
}

/// The parsed URL path of a Kubernetes object or collection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ObjectPath {
    pub kind: &'static ResourceKind,
    /// The namespace. Empty for all namespaces, and for kinds without namespaces.
    pub namespace: String,
    /// The name of the object. Empty for all objects.
    pub name: String,
    /// The subresource of the object, for example `status`.
    #[serde(skip)]
    pub subresource: Option<&'static Subresource>,
}

/// Parses a path, which may be percent-encoded and may end with a slash. Returns `None` if the path
/// does not exist.
pub fn parse(path: &str) -> Option<ApiResource> {
    let path = path.strip_prefix('/')?;
    let path = path.strip_suffix('/').unwrap_or(path);
    let decoded = path.split('/').map(|part| percent_decode_str(part).decode_utf8());
    let parts = decoded.collect::<Result<Vec<_>, _>>().ok()?;
    let parts: Vec<&str> = parts.iter().map(|part| &**part).collect();
    if parts.iter().any(|part| part.is_empty()) {
        return None;
    }
    let (group, version, rest) = match &parts[..] {
        ["api"] => return Some(ApiResource::Core),
        ["apis"] => return Some(ApiResource::Groups),
        ["apis", group] => return Some(ApiResource::Group((*group).to_owned())),
        ["api", version, rest @ ..] => ("", *version, rest),
        ["apis", group, version, rest @ ..] => (*group, *version, rest),
        _ => return None,
    };
    if rest.is_empty() {
        let (group, version) = (group.to_owned(), version.to_owned());
        return Some(ApiResource::Resources { group, version });
    }
    let (namespace, rest) = match rest {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
        rest => ("", rest),
    };
    let (plural, rest) = rest.split_first()?;
    let kind = kinds::find(group, version, plural)?;
    // A request for a single object needs the namespace. Only a list can contain the objects of all
    // namespaces.
    let is_valid = match (kind.namespaced, namespace) {
        (true, "") => rest.is_empty(),
        (true, _) => true,
        (false, namespace) => namespace.is_empty(),
    };
    let (name, subresource) = match rest {
        [] => ("", None),
        [name] => (*name, None),
        [name, subresource] => (*name, Some(kind.subresource(subresource)?)),
        _ => return None,
    };
    let (namespace, name) = (namespace.to_owned(), name.to_owned());
    is_valid.then_some(ApiResource::Objects(ObjectPath { kind, namespace, name, subresource }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a path and returns the kind, namespace, name and subresource as text.
    fn describe_target(path: &str) -> String {
        match parse(path) {
            None => "not found".to_owned(),
            Some(ApiResource::Objects(ObjectPath { kind, namespace, name, subresource })) => {
                let subresource = subresource.map_or("", |it| it.name);
                format!("{} {namespace} {name} {subresource}", kind.resource())
                    .trim_end()
                    .to_owned()
            }
            Some(other) => format!("{other:?}"),
        }
    }

    #[test]
    fn paths_are_parsed() {
        for (path, target) in [
            ("/api", "Core"),
            ("/apis/", "Groups"),
            ("/apis/tekton.dev", "Group(\"tekton.dev\")"),
            ("/api/v1", "Resources { group: \"\", version: \"v1\" }"),
            ("/apis/tekton.dev/v1/taskruns", "taskruns.tekton.dev"),
            ("/apis/tekton.dev/v1/namespaces/a/taskruns/", "taskruns.tekton.dev a"),
            ("/apis/tekton.dev/v1/namespaces/a/taskruns/b%2Dc", "taskruns.tekton.dev a b-c"),
            (
                "/apis/tekton.dev/v1/namespaces/a/taskruns/b/status",
                "taskruns.tekton.dev a b status",
            ),
            ("/api/v1/namespaces/a/pods/b/log", "pods a b log"),
            ("/api/v1/namespaces", "namespaces"),
            ("/api/v1/namespaces/a", "namespaces  a"),
            ("/api/v1/namespaces/a/", "namespaces  a"),
            ("/api/v1/namespaces/a/namespaces", "not found"),
            ("/api/v1/namespaces/a/pods/b/exec", "pods a b exec"),
            ("/api/v1/namespaces/a/pods/b/proxy", "not found"),
            ("/api/v1/namespaces/a/pods/b/log/c", "not found"),
            ("/api/v1/pods/a", "not found"),
            ("/api/v1/nodes", "not found"),
            ("/apis/tekton.dev/v1//taskruns", "not found"),
            ("/apis/tekton.dev/v1/%ff", "not found"),
            ("/v1/runs", "not found"),
            ("", "not found"),
            ("/", "not found"),
        ] {
            assert_eq!(describe_target(path), target, "{path}");
        }
    }
}
