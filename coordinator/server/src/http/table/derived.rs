//! The HTTP routes that the `.proto` files declare with the option `tenon.http`.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tenon_fault::Result;

use super::{GET, ResponseContent, Route, handler, schema};
use crate::http::parameters::FromQuery;
use crate::http::{ApiCall, json, query_parameters};

/// Defines routes whose handlers fill a request from the body, the path and the query, call the
/// method of `Api`, and respond with JSON.
macro_rules! define_routes {
    ($(
        $method:literal $path:literal $id:literal $permission:literal
        $summary:literal $details:literal
        fn $name:ident($request:ty) -> $response:ty = $status:ident,
        body($($body:ty)?),
        path($($path_field:ident = $variable:literal,)*),
        query($($field:ident = $kind:ident($parameter:literal, $description:literal),)*);
    )*) => {
        $(
            #[allow(
                unused_mut,
                unused_assignments,
                clippy::field_reassign_with_default,
                reason = "each route uses only some parts of a request"
            )]
            async fn $name(mut call: ApiCall) -> Result<Response> {
                let mut request = <$request>::default();
                $(request = call.json::<$body>().await?;)?
                $(call.set_from_path($variable, &mut request.$path_field)?;)*
                $(request.$field = FromQuery::from_query(&mut call.query, $parameter)?;)*
                let response = call.api.$name(request, call.context).await?;
                Ok((StatusCode::$status, json(&response)).into_response())
            }
        )*

        pub fn routes() -> &'static [Route] {
            const {
                &[$(Route {
                    method: $method,
                    path: $path,
                    id: $id,
                    permission: $permission,
                    description: $summary,
                    details: $details,
                    parameters: &[$(query_parameters::$kind($parameter, $description)),*],
                    $(body: Some(schema::<$body>),)?
                    statuses: &[StatusCode::$status.as_u16()],
                    response: ResponseContent::Json(schema::<$response>),
                    handler: handler!($name),
                    ..GET
                }),*]
            }
        }
    };
}

tenon_proto::http_routes!(define_routes);
