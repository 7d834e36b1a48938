//! Content negotiation: selects the response format for the header `Accept`.
//!
//! A client that asks for protobuf gets JSON, which every Kubernetes client can read.

use crate::status::Status;
use crate::table::{IncludedObject, TableFormat};

/// The format of a response that contains objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseFormat {
    /// The client requests complete objects as JSON.
    Json,
    /// A table with one row for each object, as `kubectl get` requests it.
    Table(TableFormat),
    /// The client requests only the metadata of objects, in this version of the API group
    /// `meta.k8s.io`.
    Metadata(&'static str),
}

/// The format of a response to `/api` or `/apis`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscoveryFormat {
    /// Lists only the API groups and their versions. The client fetches the resource kinds of each
    /// version separately.
    Plain,
    /// All groups, versions and kinds in one document, in this version of `apidiscovery.k8s.io`
    /// (`v2` or `v2beta1`).
    Aggregated(&'static str),
}

/// Negotiates the response format for objects. `accept` is the value of the `Accept` header and may
/// be empty.
pub fn objects(accept: &str, include: IncludedObject) -> Result<ResponseFormat, Status> {
    select_format(accept, |parameters| {
        let version = ["v1", "v1beta1"].into_iter().find(|known| *known == parameters.version);
        match (parameters.form, parameters.group, version) {
            ("", ..) => Some(ResponseFormat::Json),
            ("Table", "meta.k8s.io", Some(version)) => {
                Some(ResponseFormat::Table(TableFormat { version, include }))
            }
            ("PartialObjectMetadata" | "PartialObjectMetadataList", "meta.k8s.io", version) => {
                version.map(ResponseFormat::Metadata)
            }
            _ => None,
        }
    })
}

/// Negotiates the format of a discovery response. `accept` is the value of the `Accept` header and
/// may be empty.
pub fn discovery(accept: &str) -> Result<DiscoveryFormat, Status> {
    select_format(accept, |parameters| {
        match (parameters.form, parameters.group, parameters.version) {
            ("", ..) => Some(DiscoveryFormat::Plain),
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2") => {
                Some(DiscoveryFormat::Aggregated("v2"))
            }
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2beta1") => {
                Some(DiscoveryFormat::Aggregated("v2beta1"))
            }
            _ => None,
        }
    })
}

/// The parameters `as`, `g` and `v` of a media type in the header `Accept`.
#[derive(Clone, Copy, Default)]
struct MediaTypeParameters<'a> {
    form: &'a str,
    group: &'a str,
    version: &'a str,
}

/// Returns the format with the highest weight that `supported` accepts, or an error with code 406.
fn select_format<T>(
    accept: &str,
    supported: impl Fn(MediaTypeParameters<'_>) -> Option<T>,
) -> Result<T, Status> {
    let accept = if accept.trim().is_empty() { "*/*" } else { accept };
    let mut candidates: Vec<(f32, MediaTypeParameters<'_>)> =
        accept.split(',').filter_map(parse_media_type).collect();
    candidates.sort_by(|(left, _), (right, _)| right.total_cmp(left));
    candidates
        .into_iter()
        .find_map(|(_, parameters)| supported(parameters))
        .ok_or_else(|| Status::not_acceptable(&["application/json"]))
}

/// Parses one media type of the header, and returns its weight and parameters. Returns `None` if
/// the media type is unknown or its weight is 0.
fn parse_media_type(part: &str) -> Option<(f32, MediaTypeParameters<'_>)> {
    let mut parts = part.split(';').map(str::trim);
    let media_type = parts.next()?.to_ascii_lowercase();
    let media_types =
        ["application/json", "application/vnd.kubernetes.protobuf", "application/*", "*/*"];
    if !media_types.contains(&&*media_type) {
        return None;
    }
    let (mut weight, mut parameters) = (1.0, MediaTypeParameters::default());
    for (name, value) in parts.filter_map(|part| part.split_once('=')) {
        match name {
            "q" => weight = value.parse().unwrap_or(0.0),
            "as" => parameters.form = value,
            "g" => parameters.group = value,
            "v" => parameters.version = value,
            _ => {}
        }
    }
    (weight > 0.0).then_some((weight, parameters))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_supported_format_with_the_highest_weight_is_selected() {
        let table = |version| {
            ResponseFormat::Table(TableFormat { version, include: IncludedObject::Metadata })
        };
        for (accept, format) in [
            ("", Some(ResponseFormat::Json)),
            ("*/*", Some(ResponseFormat::Json)),
            ("application/json", Some(ResponseFormat::Json)),
            ("application/json;stream=watch", Some(ResponseFormat::Json)),
            ("application/vnd.kubernetes.protobuf,application/json", Some(ResponseFormat::Json)),
            ("application/vnd.kubernetes.protobuf", Some(ResponseFormat::Json)),
            (
                "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json",
                Some(table("v1")),
            ),
            ("application/json;as=Table;v=v1beta1;g=meta.k8s.io", Some(table("v1beta1"))),
            (
                "application/json;as=Table;v=v9;g=meta.k8s.io, application/json",
                Some(ResponseFormat::Json),
            ),
            (
                "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
                Some(ResponseFormat::Metadata("v1")),
            ),
            (
                "application/json;q=0.5;as=Table;v=v1;g=meta.k8s.io,application/json",
                Some(ResponseFormat::Json),
            ),
            ("text/html,application/xhtml+xml,*/*;q=0.8", Some(ResponseFormat::Json)),
            ("text/html", None),
            ("application/json;as=Table;v=v9;g=meta.k8s.io", None),
            ("application/json;q=0", None),
        ] {
            let found = objects(accept, IncludedObject::Metadata);
            assert_eq!(found.as_ref().ok(), format.as_ref(), "{accept}");
            assert!(found.is_ok() || found.is_err_and(|status| status.code == 406));
        }
    }

    #[test]
    fn discovery_uses_the_newest_version_that_the_client_accepts() {
        let both = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json";
        let old = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json";
        assert_eq!(discovery(both), Ok(DiscoveryFormat::Aggregated("v2")));
        assert_eq!(discovery(old), Ok(DiscoveryFormat::Aggregated("v2beta1")));
        assert_eq!(discovery("application/json, */*"), Ok(DiscoveryFormat::Plain));
        assert_eq!(discovery("image/png").unwrap_err().code, 406);
    }
}
