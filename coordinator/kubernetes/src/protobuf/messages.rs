//! Protobuf messages with the field numbers of Kubernetes, and their conversion to JSON.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use prost::Message;
use serde_json::{Map, Value, json};

/// Creates a JSON object from all fields that are not empty.
pub fn object<const N: usize>(fields: [(&str, Value); N]) -> Value {
    let is_absent = |value: &Value| match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    };
    let fields = fields.into_iter().filter(|(_, value)| !is_absent(value));
    fields.map(|(name, value)| (name.to_owned(), value)).collect::<Map<_, _>>().into()
}

fn string_map(map: BTreeMap<String, String>) -> Value {
    map.into_iter().map(|(key, value)| (key, value.into())).collect::<Map<_, _>>().into()
}

fn base64_map(map: BTreeMap<String, Vec<u8>>) -> Value {
    let entries = map.into_iter().map(|(key, value)| (key, STANDARD.encode(value).into()));
    entries.collect::<Map<_, _>>().into()
}

/// The protobuf envelope around every request body. The `raw` field contains the encoded object.
#[derive(Message)]
pub struct Envelope {
    #[prost(message, optional, tag = "1")]
    pub type_meta: Option<TypeMeta>,
    #[prost(bytes = "vec", tag = "2")]
    pub raw: Vec<u8>,
    #[prost(string, tag = "4")]
    pub content_type: String,
}

#[derive(Message)]
pub struct TypeMeta {
    #[prost(string, tag = "1")]
    pub api_version: String,
    #[prost(string, tag = "2")]
    pub kind: String,
}

#[derive(Message)]
pub struct ObjectMeta {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub generate_name: String,
    #[prost(string, tag = "3")]
    pub namespace: String,
    #[prost(string, tag = "5")]
    pub uid: String,
    #[prost(string, tag = "6")]
    pub resource_version: String,
    #[prost(message, optional, tag = "8")]
    pub creation_timestamp: Option<Time>,
    #[prost(btree_map = "string, string", tag = "11")]
    pub labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "12")]
    pub annotations: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "13")]
    pub owner_references: Vec<OwnerReference>,
    #[prost(string, repeated, tag = "14")]
    pub finalizers: Vec<String>,
}

#[derive(Message)]
pub struct Time {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
}

#[derive(Message)]
pub struct OwnerReference {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(string, tag = "4")]
    pub uid: String,
    #[prost(string, tag = "5")]
    pub api_version: String,
    #[prost(bool, optional, tag = "6")]
    pub controller: Option<bool>,
    #[prost(bool, optional, tag = "7")]
    pub block_owner_deletion: Option<bool>,
}

/// Converts the metadata of an object. The result is an object even if the metadata is missing.
fn metadata(metadata: Option<ObjectMeta>) -> Value {
    let it = metadata.unwrap_or_default();
    let created = it.creation_timestamp.and_then(|time| Timestamp::from_second(time.seconds).ok());
    let owners = it.owner_references.into_iter().map(|owner| {
        object([
            ("kind", owner.kind.into()),
            ("name", owner.name.into()),
            ("uid", owner.uid.into()),
            ("apiVersion", owner.api_version.into()),
            ("controller", owner.controller.into()),
            ("blockOwnerDeletion", owner.block_owner_deletion.into()),
        ])
    });
    object([
        ("name", it.name.into()),
        ("generateName", it.generate_name.into()),
        ("namespace", it.namespace.into()),
        ("uid", it.uid.into()),
        ("resourceVersion", it.resource_version.into()),
        ("creationTimestamp", created.map(|time| time.to_string()).into()),
        ("labels", string_map(it.labels)),
        ("annotations", string_map(it.annotations)),
        ("ownerReferences", owners.collect()),
        ("finalizers", it.finalizers.into()),
    ])
}

/// Creates a JSON object from the metadata and the other fields.
pub fn with_metadata<const N: usize>(
    meta: Option<ObjectMeta>,
    fields: [(&str, Value); N],
) -> Value {
    let mut json = object(fields);
    json["metadata"] = metadata(meta);
    json
}

/// An object of which only the metadata matters to Tenon.
#[derive(Message)]
pub struct MetadataOnly {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
}

impl MetadataOnly {
    pub fn into_json(self) -> Value {
        with_metadata(self.metadata, [])
    }
}

#[derive(Message)]
pub struct Secret {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
    #[prost(btree_map = "string, bytes", tag = "2")]
    pub data: BTreeMap<String, Vec<u8>>,
    #[prost(string, tag = "3")]
    pub r#type: String,
    #[prost(btree_map = "string, string", tag = "4")]
    pub string_data: BTreeMap<String, String>,
    #[prost(bool, optional, tag = "5")]
    pub immutable: Option<bool>,
}

impl Secret {
    pub fn into_json(self) -> Value {
        let fields = [
            ("data", base64_map(self.data)),
            ("type", self.r#type.into()),
            ("stringData", string_map(self.string_data)),
            ("immutable", self.immutable.into()),
        ];
        with_metadata(self.metadata, fields)
    }
}

#[derive(Message)]
pub struct ConfigMap {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
    #[prost(btree_map = "string, string", tag = "2")]
    pub data: BTreeMap<String, String>,
    #[prost(btree_map = "string, bytes", tag = "3")]
    pub binary_data: BTreeMap<String, Vec<u8>>,
    #[prost(bool, optional, tag = "4")]
    pub immutable: Option<bool>,
}

impl ConfigMap {
    pub fn into_json(self) -> Value {
        let fields = [
            ("data", string_map(self.data)),
            ("binaryData", base64_map(self.binary_data)),
            ("immutable", self.immutable.into()),
        ];
        with_metadata(self.metadata, fields)
    }
}

#[derive(Message)]
pub struct ServiceAccount {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
    #[prost(message, repeated, tag = "2")]
    pub secrets: Vec<SecretReference>,
    #[prost(message, repeated, tag = "3")]
    pub image_pull_secrets: Vec<LocalReference>,
    #[prost(bool, optional, tag = "4")]
    pub automount_service_account_token: Option<bool>,
}

/// The Kubernetes type `ObjectReference`, reduced to the only field that a ServiceAccount uses.
#[derive(Message)]
pub struct SecretReference {
    #[prost(string, tag = "3")]
    pub name: String,
}

#[derive(Message)]
pub struct LocalReference {
    #[prost(string, tag = "1")]
    pub name: String,
}

impl ServiceAccount {
    pub fn into_json(self) -> Value {
        let secrets = self.secrets.into_iter().map(|it| json!({"name": it.name}));
        let pulls = self.image_pull_secrets.into_iter().map(|it| json!({"name": it.name}));
        let fields = [
            ("secrets", secrets.collect()),
            ("imagePullSecrets", pulls.collect()),
            ("automountServiceAccountToken", self.automount_service_account_token.into()),
        ];
        with_metadata(self.metadata, fields)
    }
}

#[derive(Message)]
pub struct ResourceQuota {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
    #[prost(message, optional, tag = "2")]
    pub spec: Option<ResourceQuotaSpec>,
}

#[derive(Message)]
pub struct ResourceQuotaSpec {
    #[prost(btree_map = "string, message", tag = "1")]
    pub hard: BTreeMap<String, Quantity>,
    #[prost(string, repeated, tag = "2")]
    pub scopes: Vec<String>,
}

#[derive(Message, PartialEq)]
pub struct Quantity {
    #[prost(string, tag = "1")]
    pub text: String,
}

impl ResourceQuota {
    pub fn into_json(self) -> Value {
        let ResourceQuotaSpec { hard, scopes } = self.spec.unwrap_or_default();
        let hard = hard.into_iter().map(|(resource, limit)| (resource, limit.text)).collect();
        let spec = object([("hard", string_map(hard)), ("scopes", scopes.into())]);
        with_metadata(self.metadata, [("spec", spec)])
    }
}

#[derive(Message)]
pub struct SelfSubjectAccessReview {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
    #[prost(message, optional, tag = "2")]
    pub spec: Option<AccessReviewSpec>,
}

#[derive(Message)]
pub struct AccessReviewSpec {
    #[prost(message, optional, tag = "1")]
    pub resource_attributes: Option<ResourceAttributes>,
    #[prost(message, optional, tag = "2")]
    pub non_resource_attributes: Option<NonResourceAttributes>,
}

#[derive(Message)]
pub struct ResourceAttributes {
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub verb: String,
    #[prost(string, tag = "3")]
    pub group: String,
    #[prost(string, tag = "4")]
    pub version: String,
    #[prost(string, tag = "5")]
    pub resource: String,
    #[prost(string, tag = "6")]
    pub subresource: String,
    #[prost(string, tag = "7")]
    pub name: String,
}

#[derive(Message)]
pub struct NonResourceAttributes {
    #[prost(string, tag = "1")]
    pub path: String,
    #[prost(string, tag = "2")]
    pub verb: String,
}

impl SelfSubjectAccessReview {
    pub fn into_json(self) -> Value {
        let spec = self.spec.unwrap_or_default();
        let resource = spec.resource_attributes.map(|it| {
            object([
                ("namespace", it.namespace.into()),
                ("verb", it.verb.into()),
                ("group", it.group.into()),
                ("version", it.version.into()),
                ("resource", it.resource.into()),
                ("subresource", it.subresource.into()),
                ("name", it.name.into()),
            ])
        });
        let other = spec
            .non_resource_attributes
            .map(|it| object([("path", it.path.into()), ("verb", it.verb.into())]));
        let spec = object([
            ("resourceAttributes", resource.into()),
            ("nonResourceAttributes", other.into()),
        ]);
        with_metadata(self.metadata, [("spec", spec)])
    }
}

#[derive(Message)]
pub struct SelfSubjectRulesReview {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
    #[prost(message, optional, tag = "2")]
    pub spec: Option<RulesReviewSpec>,
}

#[derive(Message)]
pub struct RulesReviewSpec {
    #[prost(string, tag = "1")]
    pub namespace: String,
}

impl SelfSubjectRulesReview {
    pub fn into_json(self) -> Value {
        let spec = object([("namespace", self.spec.unwrap_or_default().namespace.into())]);
        with_metadata(self.metadata, [("spec", spec)])
    }
}

#[derive(Message)]
pub struct SelfSubjectReview {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
}

impl SelfSubjectReview {
    pub fn into_json(self) -> Value {
        with_metadata(self.metadata, [])
    }
}

#[derive(Message)]
pub struct DeleteOptions {
    #[prost(int64, optional, tag = "1")]
    pub grace_period_seconds: Option<i64>,
    #[prost(message, optional, tag = "2")]
    pub preconditions: Option<Preconditions>,
    #[prost(string, tag = "4")]
    pub propagation_policy: String,
    #[prost(string, repeated, tag = "5")]
    pub dry_run: Vec<String>,
}

#[derive(Message)]
pub struct Preconditions {
    #[prost(string, tag = "1")]
    pub uid: String,
    #[prost(string, tag = "2")]
    pub resource_version: String,
}

impl DeleteOptions {
    pub fn into_json(self) -> Value {
        let preconditions = self.preconditions.map(|it| {
            object([("uid", it.uid.into()), ("resourceVersion", it.resource_version.into())])
        });
        object([
            ("gracePeriodSeconds", self.grace_period_seconds.into()),
            ("preconditions", preconditions.into()),
            ("propagationPolicy", self.propagation_policy.into()),
            ("dryRun", self.dry_run.into()),
        ])
    }
}
