//! Implements the gRPC services that their `.proto` files do not mark as handwritten.

use tonic::{Request, Response, Status};

use super::{ResponseStream, Service, request_context, streams};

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
        #[tonic::async_trait]
        impl $service for Service {
            $(async fn $rpc(
                &self,
                request: Request<$request>,
            ) -> Result<Response<$response>, Status> {
                let answer = async {
                    let context = request_context(&request)?;
                    $(context.caller.add_audit_detail(format!("run {}", request.get_ref().$run));)?
                    self.api.$name(request.into_inner(), context).await
                };
                Ok(Response::new(self.with_metrics($metric, answer).await?))
            })*

            $(
                type $stream = ResponseStream<$item>;

                async fn $stream_rpc(
                    &self,
                    request: Request<$stream_request>,
                ) -> Result<Response<ResponseStream<$item>>, Status> {
                    streams::$function(self, request).await
                }
            )*
        }
    };
}

tenon_proto::grpc_services!(implement_service);
