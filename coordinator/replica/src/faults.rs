//! Converts the errors of this crate to errors of the API.

use tenon_fault::Fault;

use crate::codes;
use crate::coordinator::RequestError;
use crate::error::Error;
use crate::replica::ObjectKey;

impl ObjectKey {
    /// Creates the error for a request about a stored object that does not exist.
    pub fn not_found(&self) -> Fault {
        let ObjectKey { kind, namespace, name } = self;
        let message = format!("there is no {kind} {name:?} in namespace {namespace:?}");
        Fault::new(codes::NOT_FOUND_OBJECT, message)
    }

    /// Creates the error for a stored object that has changed since the client read it.
    pub fn changed(&self, version: u64) -> Fault {
        let ObjectKey { kind, namespace, name } = self;
        let message = format!(
            "{kind} {name:?} in namespace {namespace:?} has changed in the meantime; its version \
             is now {version}"
        );
        Fault::new(codes::CONFLICT_OBJECT_CHANGED, message)
            .hint("read the current version and change that one")
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Fault {
        match error {
            Error::Request(error) => error.into(),
            Error::Archive(_) => Fault::new(error.code(), error.to_string())
                .hint("check the connection to the object store; newer events are still available"),
            Error::Gap(ref gap) => Fault::events_gone(error.to_string(), gap.last_seq),
            error => Fault::new(codes::INTERNAL_FAULT, error.to_string()),
        }
    }
}

impl From<RequestError> for Fault {
    fn from(error: RequestError) -> Fault {
        let fault = Fault::new(error.code(), error.to_string());
        match error {
            RequestError::NoKey => fault.hint("start every coordinator with --secrets-key FILE"),
            _ => fault,
        }
    }
}
