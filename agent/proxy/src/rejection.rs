//! The responses with which the proxy itself rejects a request.

use http_body_util::{Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};

/// The body of a response: either a server's, or a message of the proxy.
pub(crate) type Body = Either<Incoming, Full<Bytes>>;

/// The reason why a request is not passed on. Steps print its message, so the message must not
/// contain the requested host: a secret value in it could have another case and remain unmasked.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub status: StatusCode,
    pub message: String,
    /// Whether the machine's proxy has caused the rejection. The task's report then includes the
    /// message, because most programs do not print the response to a CONNECT request.
    pub is_of_machine_proxy: bool,
}

impl Rejection {
    fn new(status: StatusCode, message: String) -> Rejection {
        Rejection { status, message, is_of_machine_proxy: false }
    }

    pub fn invalid(message: &str) -> Rejection {
        Rejection::new(StatusCode::BAD_REQUEST, message.to_owned())
    }

    pub fn refused(reason: &str) -> Rejection {
        Rejection::new(StatusCode::FORBIDDEN, format!("refused host: {reason}"))
    }

    pub fn unreachable(message: String) -> Rejection {
        Rejection::new(StatusCode::BAD_GATEWAY, message)
    }

    pub fn of_machine_proxy(problem: &str) -> Rejection {
        let rejection = Rejection::unreachable(format!("the machine's proxy {problem}"));
        Rejection { is_of_machine_proxy: true, ..rejection }
    }

    pub fn into_response(self) -> Response<Body> {
        let text = format!("Tenon's proxy: {}\n", self.message);
        let mut response = Response::new(Either::Right(Full::from(text)));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        // A client may already have sent data for the tunnel, which is not a further request.
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        response
    }
}
