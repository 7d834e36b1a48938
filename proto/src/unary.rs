//! Lets all unary gRPC methods share one copy of tonic's code.
//!
//! tonic is generic over the request and response types, so the compiler copies it for each method.
//! With more than 100 methods, the copies would add 3 MB to the program. `build.rs` therefore
//! changes the generated clients and servers, so that tonic only sees [`Encoded`] messages.

use prost::Message;
use prost::bytes::Bytes;
use tonic::codegen::BoxFuture;
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

/// A message of any type in the Protocol Buffers format.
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

/// Encodes the request of a client.
pub fn encode_request<T: Message>(request: Request<T>) -> Request<Encoded> {
    request.map(|message| Encoded::new(&message))
}

/// Decodes the response that a client has received.
pub fn decode_response<T: Message + Default>(
    response: Response<Encoded>,
) -> Result<Response<T>, Status> {
    let (metadata, message, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, message.decode()?, extensions))
}

type ResponseFuture = BoxFuture<Response<Encoded>, Status>;

/// A method of a server, which decodes its request and encodes its response.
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
