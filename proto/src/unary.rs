//! Keeps the program small by compiling tonic's code once for all unary gRPC methods. A unary
//! method has one request and one response.
//!
//! Normally, the compiler generates tonic's code again for each pair of request and response types.
//! For more than 100 methods, this takes about 3 MB. Instead, this module converts every message to
//! the single type [`Encoded`]. `build.rs` inserts the conversions into the generated gRPC code.

use prost::Message;
use prost::bytes::Bytes;
use tonic::codegen::BoxFuture;
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

/// The Protocol Buffers bytes of a gRPC request or response.
#[derive(Debug)]
pub struct Encoded(pub(crate) Bytes);

impl Encoded {
    fn new(message: &impl Message) -> Encoded {
        Encoded(message.encode_to_vec().into())
    }

    fn decode<T: Message + Default>(self) -> Result<T, Status> {
        T::decode(self.0).map_err(|error| crate::codec::invalid_message(&error))
    }
}

/// Serializes the message of a gRPC request before a client sends it. The metadata is unchanged.
pub fn encode_request<T: Message>(request: Request<T>) -> Request<Encoded> {
    request.map(|message| Encoded::new(&message))
}

/// Parses the bytes of a received gRPC response as a `T`. Fails if they are not a valid message.
pub fn decode_response<T: Message + Default>(
    response: Response<Encoded>,
) -> Result<Response<T>, Status> {
    let (metadata, message, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, message.decode()?, extensions))
}

type ResponseFuture = BoxFuture<Response<Encoded>, Status>;

/// The handler of a unary gRPC method, adapted to accept and return [`Encoded`] messages.
pub struct Method(Box<dyn FnMut(Request<Encoded>) -> ResponseFuture + Send>);

impl Method {
    /// Wraps a method that tonic has generated.
    pub fn new<T, S>(mut method: S) -> Method
    where
        T: Message + Default,
        S: UnaryService<T, Response: Message, Future: Send + 'static> + Send + 'static,
    {
        Method(Box::new(move |request| {
            let (metadata, extensions, message) = request.into_parts();
            let response = message
                .decode()
                .map(|message| method.call(Request::from_parts(metadata, extensions, message)));
            Box::pin(async { Ok(response?.await?.map(|message| Encoded::new(&message))) })
        }))
    }
}

impl UnaryService<Encoded> for Method {
    type Response = Encoded;
    type Future = ResponseFuture;

    fn call(&mut self, request: Request<Encoded>) -> ResponseFuture {
        (self.0)(request)
    }
}
