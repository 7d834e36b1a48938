//! Generates the macros that list the API operations.
//!
//! Each macro takes the name of another macro, and calls it with the list. The code that a list
//! expands to is therefore in the crate that uses it.

use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind, ServiceDescriptor};

use super::Result;
use super::operation::{Operation, Options, comment, rust_path, snake_case};

/// The only service without options, so that executors can compile its file alone.
const EXECUTORS: &str = "tenon.executor.v1.Executors";

/// Returns the source code of all macros.
pub fn generate(pool: &DescriptorPool) -> Result<String> {
    let mut servers = String::new();
    let mut implementations = Vec::new();
    let mut all = Vec::new();
    for service in pool.services() {
        let server = service_path(&service, "server", "Server<_>");
        servers += &format!("{:?} => {server};\n", service.full_name());
        if service.full_name() == EXECUTORS {
            continue;
        }
        let operations = service.methods().map(Operation::new).collect::<Result<Vec<_>>>()?;
        if !Options::is_set(&service.options(), "tenon.handwritten") {
            implementations.push(implementation(&service, &operations));
        }
        all.extend(operations);
    }
    let permissions = all.iter().map(permission).collect();
    let client_methods = all.iter().filter_map(client_method).collect();
    let routes =
        all.iter().filter_map(|operation| Some(route(operation, operation.http.as_ref()?)));
    let routes = routes.collect::<Result<String>>()?;
    Ok([
        define("api_permissions", "the permissions of the gRPC methods", &[permissions]),
        define("client_methods", "the gRPC methods that have a retry rule", &[client_methods]),
        define("grpc_servers", "the names and server types of all gRPC services", &[servers]),
        define("grpc_services", "the methods of each derived gRPC service", &implementations),
        define("http_routes", "the HTTP routes that gRPC methods declare", &[routes]),
    ]
    .concat())
}

/// Defines a macro that calls its argument once with each list.
fn define(name: &str, content: &str, lists: &[String]) -> String {
    let calls: String = lists.iter().map(|list| format!("$expand! {{\n{list}}}\n")).collect();
    format!(
        "/// Calls the given macro with {content}.\n\
         #[macro_export]\nmacro_rules! {name} {{ ($expand:ident) => {{\n{calls}}} }}\n"
    )
}

/// Returns the path of an item that tonic generates, such as `fleet_client::FleetClient`.
fn service_path(service: &ServiceDescriptor, side: &str, suffix: &str) -> String {
    let package = rust_path(service.package_name());
    let name = service.name();
    format!("{package}::{}_{side}::{name}{suffix}", snake_case(name))
}

fn permission(operation: &Operation) -> String {
    let Operation { full_name, summary, options, .. } = operation;
    let [role, scope, effect] = ["role", "scope", "effect"].map(|field| options.variant(field));
    let reveals = options.text("reveals");
    format!("{full_name:?}, {summary:?}, {role}, {scope}, {effect}, {reveals:?};\n")
}

fn client_method(operation: &Operation) -> Option<String> {
    let Operation { method, name, comment, .. } = operation;
    let (repeat, note) = match operation.options.variant("retry").as_str() {
        "ALWAYS" => ("Always", ""),
        "IF_REFUSED" => ("IfRefused", "\n\nOnly retried if the cluster has not executed it."),
        "WITH_KEY" => (
            "Always, idempotency_key",
            "\n\nIf the request has no idempotency key, the client adds a random one. A retry \
             therefore has no further effect.",
        ),
        _ => return None,
    };
    let doc = format!("{comment}{note}");
    let client = service_path(method.parent_service(), "client", "Client<_>");
    let rpc = snake_case(method.name());
    Some(format!("{doc:?} fn {name}{} = {client}, {rpc}, {repeat};\n", operation.signature()))
}

fn implementation(service: &ServiceDescriptor, operations: &[Operation]) -> String {
    let mut unary = String::new();
    let mut streams = String::new();
    for operation in operations {
        let Operation { method, name, metric, options, .. } = operation;
        let head = format!("{}{} = {name}", snake_case(method.name()), operation.signature());
        if method.is_server_streaming() {
            streams += &format!("stream {head}, {}Stream;\n", method.name());
        } else {
            let run = options.text("run_field").map(|field| format!(", {field}"));
            unary += &format!("fn {head}, {metric:?}{};\n", run.unwrap_or_default());
        }
    }
    format!("{} {{\n{unary}{streams}}}\n", service_path(service, "server", ""))
}

fn route(operation: &Operation, http: &Options) -> Result<String> {
    let Operation { method, full_name, name, summary, details, .. } = operation;
    let route = http.text("route").unwrap_or_default();
    let Some((verb @ ("GET" | "POST" | "DELETE" | "PATCH"), pattern)) = route.split_once(' ')
    else {
        return Err(format!("{full_name}: the route {route:?} is not like `GET /v1/runs`").into());
    };
    let mut segments = Vec::new();
    let mut variables = String::new();
    let mut outside_query = http.texts("grpc_only");
    for segment in pattern.split('/') {
        let Some(inner) = segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) else {
            segments.push(segment.to_owned());
            continue;
        };
        let (variable, field) = inner.split_once(':').unwrap_or((inner, inner));
        segments.push(format!("{{{variable}}}"));
        variables += &format!("r#{field} = {variable:?},");
        outside_query.push(field.to_owned());
    }
    let request = method.input();
    let has_body = http.flag("body");
    let is_parameter = |field: &FieldDescriptor| {
        !has_body && !outside_query.iter().any(|name| name == field.name())
    };
    let query = request.fields().filter(is_parameter);
    let mut query: Vec<FieldDescriptor> = query.collect();
    // The path of a field in its file follows the order of declaration.
    query.sort_by(|one, other| one.path().cmp(other.path()));
    let query = query.iter().map(query_parameter).collect::<Result<String>>()?;
    let body = if has_body { rust_path(request.full_name()) } else { String::new() };
    let id = http.text("id").unwrap_or_else(|| camel_case(&operation.metric));
    let status = if http.flag("created") { "CREATED" } else { "OK" };
    Ok(format!(
        "{verb:?} {path:?} {id:?} {full_name:?} {summary:?} {details:?} \
         fn {name}{signature} = {status}, body({body}), path({variables}), query({query});\n",
        path = segments.join("/"),
        signature = operation.signature(),
    ))
}

fn query_parameter(field: &FieldDescriptor) -> Result<String> {
    let kind = match (field.kind(), field.is_list()) {
        (Kind::String, false) => "text",
        (Kind::String, true) => "texts",
        (Kind::Bool, false) => "flag",
        (Kind::Uint32 | Kind::Uint64, false) => "number",
        _ => {
            let name = field.full_name();
            let hint = "set `body: true`, or add the field to `grpc_only`";
            return Err(format!("{name}: a query parameter cannot have this type; {hint}").into());
        }
    };
    let comment = comment(&field.parent_file(), field.path(), field.full_name())?;
    let description = comment.trim_end_matches('.');
    Ok(format!("r#{} = {kind}({:?}, {description:?}),", field.name(), field.json_name()))
}

fn camel_case(snake_case: &str) -> String {
    let mut words = snake_case.split('_');
    let mut name = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        name.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        name.extend(letters);
    }
    name
}
