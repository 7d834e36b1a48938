//! The OpenTelemetry resource, which identifies the sender of data. The environment can change its
//! attributes.

use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;

/// The name that the SDK uses if the service has no name.
const UNNAMED_SERVICE: &str = "unknown_service";

/// Returns the OpenTelemetry resource that identifies Tenon. Environment variables can override the
/// service name.
pub(super) fn tenon_resource() -> Resource {
    create_resource(None)
}

/// Returns the OpenTelemetry resource for the coordinator at `url`. It distinguishes this
/// coordinator's metrics from those of other coordinators.
pub fn node_resource(url: &str) -> Resource {
    let place = url.split_once("://").map_or(url, |(_, place)| place);
    create_resource(Some(KeyValue::new("service.instance.id", place.to_owned())))
}

fn create_resource(instance: Option<KeyValue>) -> Resource {
    let version = KeyValue::new("service.version", env!("CARGO_PKG_VERSION"));
    let own = [KeyValue::new("service.name", "tenon"), version].into_iter().chain(instance);
    let found = Resource::builder().build();
    let said = found.iter().filter(|(_, value)| !value.as_str().starts_with(UNNAMED_SERVICE));
    let said = said.map(|(key, value)| KeyValue::new(key.clone(), value.clone()));
    // Later attributes override earlier ones.
    Resource::builder_empty().with_attributes(own).with_attributes(said).build()
}
