//! The protobuf messages of Roles and RoleBindings, which their cluster-wide kinds also use.

use prost::Message;
use serde_json::Value;

use super::messages::{ObjectMeta, object, with_metadata};

#[derive(Message)]
pub struct Role {
    #[prost(message, optional, tag = "1")]
    metadata: Option<ObjectMeta>,
    #[prost(message, repeated, tag = "2")]
    rules: Vec<PolicyRule>,
}

#[derive(Message)]
struct PolicyRule {
    #[prost(string, repeated, tag = "1")]
    verbs: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    api_groups: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    resources: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    resource_names: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    non_resource_urls: Vec<String>,
}

impl Role {
    pub fn into_json(self) -> Value {
        let rules = self.rules.into_iter().map(|rule| {
            object([
                ("verbs", rule.verbs.into()),
                ("apiGroups", rule.api_groups.into()),
                ("resources", rule.resources.into()),
                ("resourceNames", rule.resource_names.into()),
                ("nonResourceURLs", rule.non_resource_urls.into()),
            ])
        });
        with_metadata(self.metadata, [("rules", rules.collect())])
    }
}

#[derive(Message)]
pub struct RoleBinding {
    #[prost(message, optional, tag = "1")]
    metadata: Option<ObjectMeta>,
    #[prost(message, repeated, tag = "2")]
    subjects: Vec<Subject>,
    #[prost(message, optional, tag = "3")]
    role_ref: Option<RoleRef>,
}

#[derive(Message)]
struct Subject {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    api_group: String,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    namespace: String,
}

#[derive(Message)]
struct RoleRef {
    #[prost(string, tag = "1")]
    api_group: String,
    #[prost(string, tag = "2")]
    kind: String,
    #[prost(string, tag = "3")]
    name: String,
}

impl RoleBinding {
    pub fn into_json(self) -> Value {
        let subjects = self.subjects.into_iter().map(|subject| {
            object([
                ("kind", subject.kind.into()),
                ("apiGroup", subject.api_group.into()),
                ("name", subject.name.into()),
                ("namespace", subject.namespace.into()),
            ])
        });
        let RoleRef { api_group, kind, name } = self.role_ref.unwrap_or_default();
        let role =
            object([("apiGroup", api_group.into()), ("kind", kind.into()), ("name", name.into())]);
        with_metadata(self.metadata, [("subjects", subjects.collect()), ("roleRef", role)])
    }
}
