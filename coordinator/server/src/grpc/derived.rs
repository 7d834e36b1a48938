//! Implements the gRPC services that their `.proto` files do not mark as handwritten.

use futures_util::future::BoxFuture;
use tonic::{Request, Response, Status};

use super::{ResponseStream, Service, request_context, streams};

/// Implements an async method of a gRPC service, in place of `#[async_trait]`.
///
/// In a function with bounds between lifetimes, the compiler does not reuse its proofs that a type is
/// `Send`, and examines all types of the coordinator again. This slows down the build, so
/// the future is created in an inner function without such bounds.
macro_rules! implement_method {
    ($name:ident($service:ident, $request:ident: $message:ty) -> $response:ty $body:block) => {
        fn $name<'service, 'future>(
            &'service self,
            request: Request<$message>,
        ) -> BoxFuture<'future, Result<Response<$response>, Status>>
        where
            'service: 'future,
        {
            fn call(
                $service: &Service,
                $request: Request<$message>,
            ) -> BoxFuture<'_, Result<Response<$response>, Status>> {
                Box::pin(async move { $body })
            }
            call(self, request)
        }
    };
}

/// Implements a gRPC service. Each method calls the method of `Api` and records metrics, or calls
/// the function in [`streams`] if its response is a stream.
macro_rules! implement_service {
    ($service:path {
        $(
            fn $rpc:ident($request:ty) -> $response:ty =
                $name:ident, $metric:literal $(, $run:ident)?;
        )*
        $(
            stream $stream_rpc:ident($stream_request:ty) -> $item:ty =
                $function:ident, $stream:ident;
        )*
    }) => {
        impl $service for Service {
            $(implement_method!($rpc(service, request: $request) -> $response {
                let answer = async {
                    let context = request_context(&request)?;
                    $(context.caller.add_audit_detail(format!("run {}", request.get_ref().$run));)?
                    service.api.$name(request.into_inner(), context).await
                };
                Ok(Response::new(service.with_metrics($metric, answer).await?))
            });)*

            $(
                type $stream = ResponseStream<$item>;

                implement_method!(
                    $stream_rpc(service, request: $stream_request) -> ResponseStream<$item> {
                        streams::$function(service, request).await
                    }
                );
            )*
        }
    };
}

tenon_proto::grpc_services!(implement_service);
