//! The table of all HTTP routes. The router and the OpenAPI document are generated from it.
//!
//! Most routes are declared beside their `rpc` in a `.proto` file, and [`derived`] adds them. The
//! other modules declare the routes whose handlers are written by hand.

mod artifacts;
mod cluster;
mod derived;
mod id_tokens;
mod integrations;
mod people;
mod probes;
mod results;
mod runs;
mod trends;

use schemars::{JsonSchema, Schema, SchemaGenerator};

use super::Handler;
use super::query_parameters::Parameter;

/// A function that generates the JSON schema of a type.
type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// The content of a successful response.
pub enum ResponseContent {
    /// A JSON object with this schema.
    Json(SchemaOf),
    /// One JSON object with this schema per line.
    Lines(SchemaOf),
    /// Events as lines of JSON, or as Server-Sent Events.
    Events,
    /// Other content, with one of these media types.
    Other(&'static [&'static str]),
}

/// An HTTP route, which is one operation in the OpenAPI document.
pub struct Route {
    /// The HTTP method, such as `GET`.
    pub method: &'static str,
    /// The path, with variables in braces.
    pub path: &'static str,
    /// The `operationId` in the OpenAPI document.
    pub id: &'static str,
    /// The API method with the same permissions, such as `tenon.control.v1.Control/Submit`. Clients
    /// that may call this method may use the route.
    pub permission: &'static str,
    /// The summary in the OpenAPI document, on one line.
    pub description: &'static str,
    /// Further sentences for the OpenAPI document, if any.
    pub details: &'static str,
    /// The supported query parameters.
    pub parameters: &'static [Parameter],
    /// The schema of the JSON body, if the route has one.
    pub body: Option<SchemaOf>,
    /// Whether the body can also be YAML.
    pub takes_yaml: bool,
    /// The HTTP status codes of successful responses.
    pub statuses: &'static [u16],
    pub response: ResponseContent,
    /// The function that handles the requests.
    pub handler: Handler,
}

fn schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    // Only a test needs the schemas. Without this condition, their code adds 1 MB to the program.
    if cfg!(feature = "openapi-schemas") {
        generator.subschema_for::<T>()
    } else {
        Schema::default()
    }
}

/// Converts an async function to a [`Handler`].
macro_rules! handler {
    ($function:path) => {{
        fn handle(
            call: $crate::http::ApiCall,
        ) -> futures_util::future::BoxFuture<'static, tenon_fault::Result<axum::response::Response>>
        {
            Box::pin($function(call))
        }
        handle
    }};
}
use handler;

const GET: Route = Route {
    method: "GET",
    path: "",
    id: "",
    permission: "",
    description: "",
    details: "",
    parameters: &[],
    body: None,
    takes_yaml: false,
    statuses: &[200],
    response: ResponseContent::Other(&["text/plain"]),
    handler: handler!(super::probes::healthz),
};

const POST: Route = Route { method: "POST", ..GET };

/// Returns all routes of the API, except those of Kubernetes. The parts of the table are functions,
/// because constants would be compiled into the unit tests too.
pub fn routes() -> impl Iterator<Item = &'static Route> {
    let all = [
        derived::routes(),
        runs::routes(),
        trends::routes(),
        artifacts::routes(),
        integrations::routes(),
        cluster::routes(),
        people::routes(),
        id_tokens::routes(),
        results::routes(),
        probes::routes(),
    ];
    all.into_iter().flatten()
}
