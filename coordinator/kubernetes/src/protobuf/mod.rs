//! Parses request bodies in Kubernetes' protobuf format. Recent clients send core kinds only in
//! this format.
//!
//! A body begins with four fixed bytes, followed by an envelope that names the kind of the object.
//! Only the kinds that clients create in Tenon are supported. Unknown fields are ignored, as in
//! JSON.

mod messages;
mod rbac;

use prost::Message;
use serde_json::Value;

use crate::body;
use crate::status::Status;
use messages::{
    ConfigMap, DeleteOptions, Envelope, MetadataOnly, ResourceQuota, Secret,
    SelfSubjectAccessReview, SelfSubjectReview, SelfSubjectRulesReview, ServiceAccount,
};

/// The media type of Kubernetes' protobuf format.
pub const CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf";

/// The magic bytes at the start of every Kubernetes protobuf body.
const MAGIC: &[u8] = b"k8s\0";
/// Maximum number of fields and list items in a body. Two bytes can become a JSON object.
const MAX_FIELDS: usize = 100_000;

/// Converts a protobuf body to the equivalent JSON object.
pub fn read(body: &[u8]) -> Result<Value, Status> {
    let Some(envelope) = body.strip_prefix(MAGIC) else {
        return Err(Status::bad_request(
            "the request body is not in Kubernetes' protobuf format: it must begin with \"k8s\\0\"",
        ));
    };
    let envelope: Envelope = decode(envelope)?;
    if envelope.content_type == "application/json" {
        return body::json(&envelope.raw);
    }
    let identity = envelope.type_meta.unwrap_or_default();
    let raw = envelope.raw.as_slice();
    if count_fields(raw, true) > MAX_FIELDS {
        let message = format!("the request body exceeds the limit of {MAX_FIELDS} fields");
        return Err(Status::bad_request(message));
    }
    let mut object = match identity.kind.as_str() {
        "Namespace" | "CronJob" | "Ingress" | "Service" => decode::<MetadataOnly>(raw)?.into_json(),
        "Role" | "ClusterRole" => decode::<rbac::Role>(raw)?.into_json(),
        "RoleBinding" | "ClusterRoleBinding" => decode::<rbac::RoleBinding>(raw)?.into_json(),
        "Secret" => decode::<Secret>(raw)?.into_json(),
        "ConfigMap" => decode::<ConfigMap>(raw)?.into_json(),
        "ResourceQuota" => decode::<ResourceQuota>(raw)?.into_json(),
        "ServiceAccount" => decode::<ServiceAccount>(raw)?.into_json(),
        "SelfSubjectAccessReview" => decode::<SelfSubjectAccessReview>(raw)?.into_json(),
        "SelfSubjectRulesReview" => decode::<SelfSubjectRulesReview>(raw)?.into_json(),
        "SelfSubjectReview" => decode::<SelfSubjectReview>(raw)?.into_json(),
        "DeleteOptions" => decode::<DeleteOptions>(raw)?.into_json(),
        _ => return Err(Status::unsupported_media_type(&["application/json"])),
    };
    object["kind"] = identity.kind.into();
    object["apiVersion"] = identity.api_version.into();
    Ok(object)
}

/// Counts the fields of a message without decoding them. If `with_inner` is set, the fields of its
/// direct parts also count; no supported kind has lists below those.
fn count_fields(mut bytes: &[u8], with_inner: bool) -> usize {
    let number = |bytes: &mut &[u8]| prost::decode_length_delimiter(bytes).ok();
    let mut count = 0;
    while let Some(key) = number(&mut bytes) {
        // The lowest three bits of a key are the wire type.
        let length = match key & 7 {
            0 => number(&mut bytes).map(|_| 0),
            1 => Some(8),
            2 => number(&mut bytes),
            5 => Some(4),
            _ => Some(0),
        };
        let Some((inner, rest)) = length.and_then(|length| bytes.split_at_checked(length)) else {
            break;
        };
        count += 1 + if with_inner { count_fields(inner, false) } else { 0 };
        bytes = rest;
    }
    count
}

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, Status> {
    // The decoder's message contains field names, but no values.
    M::decode(bytes).map_err(|error| {
        Status::bad_request(format!("the request body is not valid protobuf: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    /// Encodes a field with wire type 2 (length-delimited).
    fn field(tag: u8, content: &[u8]) -> Vec<u8> {
        let length = u8::try_from(content.len()).unwrap();
        [&[tag << 3 | 2, length], content].concat()
    }

    fn body(api_version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
        let identity = [field(1, api_version.as_bytes()), field(2, kind.as_bytes())].concat();
        [MAGIC, &field(1, &identity), &field(2, raw), &field(3, b""), &field(4, b"")].concat()
    }

    #[test]
    fn bodies_are_converted_to_json() {
        let metadata = field(
            1,
            &[field(1, b"n"), field(11, &[field(1, b"a"), field(2, b"b")].concat())].concat(),
        );
        let data = field(2, &[field(1, b"key"), field(2, b"value")].concat());
        let shown = json!({"name": "n", "labels": {"a": "b"}});
        let attributes = field(
            1,
            &[
                field(1, b"default"),
                field(2, b"create"),
                field(3, b"tekton.dev"),
                field(5, b"taskruns"),
            ]
            .concat(),
        );
        for (raw, api_version, kind, expected) in [
            (metadata.clone(), "v1", "Namespace", json!({"metadata": shown})),
            (
                [&*metadata, &data, &field(3, b"Opaque")].concat(),
                "v1",
                "Secret",
                json!({"metadata": shown, "type": "Opaque", "data": {"key": "dmFsdWU="}}),
            ),
            (
                [&*metadata, &data].concat(),
                "v1",
                "ConfigMap",
                json!({"metadata": shown, "data": {"key": "value"}}),
            ),
            (
                [&*metadata, &field(3, &field(1, b"pull"))].concat(),
                "v1",
                "ServiceAccount",
                json!({"metadata": shown, "imagePullSecrets": [{"name": "pull"}]}),
            ),
            (
                field(2, &attributes),
                "authorization.k8s.io/v1",
                "SelfSubjectAccessReview",
                json!({"metadata": {}, "spec": {"resourceAttributes": {"namespace": "default", "verb": "create", "group": "tekton.dev", "resource": "taskruns"}}}),
            ),
            (
                field(2, &field(1, b"team")),
                "authorization.k8s.io/v1",
                "SelfSubjectRulesReview",
                json!({"metadata": {}, "spec": {"namespace": "team"}}),
            ),
            (vec![], "authentication.k8s.io/v1", "SelfSubjectReview", json!({"metadata": {}})),
            (
                [field(2, &field(1, b"u")), field(4, b"Background"), field(5, b"All")].concat(),
                "v1",
                "DeleteOptions",
                json!({"preconditions": {"uid": "u"}, "propagationPolicy": "Background", "dryRun": ["All"]}),
            ),
        ] {
            let mut expected = expected;
            expected["kind"] = kind.into();
            expected["apiVersion"] = api_version.into();
            assert_eq!(read(&body(api_version, kind, &raw)), Ok(expected));
        }
        assert_eq!(read(&body("v1", "Pod", b"")).unwrap_err().code, 415);
    }

    #[test]
    fn invalid_bytes_are_rejected() {
        for bytes in [
            b"".as_slice(),
            b"k8s",
            b"{}",
            b"k8s\0\xff\xff",
            &body("v1", "Secret", &[0x0a, 0xff, 0xff, 0xff, 0xff, 0x0f]),
        ] {
            assert_eq!(read(bytes).unwrap_err().code, 400, "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn no_input_causes_a_panic(raw: Vec<u8>, kind in "Secret|Namespace|DeleteOptions") {
            let whole = [MAGIC, &raw].concat();
            let _ = read(&whole);
            if raw.len() < 100 {
                let _ = read(&body("v1", &kind, &raw));
            }
        }
    }

    #[test]
    fn fields_are_counted_without_decoding() {
        let message = b"\x0a\x04\x6a\x00\x6a\x00\x12\x00\x20\x01";
        assert_eq!((count_fields(message, false), count_fields(message, true)), (3, 5));
    }
}
