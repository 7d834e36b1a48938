//! The gRPC service `tenon.executor.v1.Executors`: opens the sessions of executors.

use std::time::Duration;

use futures_util::TryStreamExt;
use tenon_fault::{Fault, Result, codes};
use tenon_node::{EXECUTOR_NAME, SessionChannels};
use tenon_proto::executor::v1::executor_message::Message;
use tenon_proto::executor::v1::executors_server::Executors;
use tenon_proto::executor::v1::{CoordinatorMessage, ExecutorMessage, Hello, Kind};
use tenon_replica::RESPONSE_TIMEOUT_MS;
use tenon_tekton::pipelinerun::TENON_API_VERSION;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::executor_streams::{CALL_CHANNEL_CAPACITY, forward_answers, forward_calls};
use super::{ResponseStream, Service, caller};
use crate::fault::to_status;

/// Maximum number of custom task kinds that one executor can handle.
const MAX_KINDS: usize = 256;
/// Maximum length, in bytes, of each name in an executor's hello message.
const MAX_NAME_BYTES: usize = 253;

#[tonic::async_trait]
impl Executors for Service {
    type ServeStream = ResponseStream<CoordinatorMessage>;

    async fn serve(
        &self,
        request: Request<Streaming<ExecutorMessage>>,
    ) -> Result<Response<Self::ServeStream>, Status> {
        let caller = caller(&request);
        let mut inbound = request.into_inner();
        let open = async {
            let hello = receive_hello(&mut inbound, self.api.limits.hello_timeout).await?;
            caller.add_audit_detail(format!("as executor {}", hello.name));
            self.api.node.begin_executor_session(hello, caller.namespaces()).await
        };
        let SessionChannels { to_node, from_node } =
            self.with_metrics("executor_session", open).await?;
        let shutdown = self.api.shutdown.clone();
        self.tasks.spawn(forward_answers(inbound, to_node, shutdown.clone()));
        let (to_executor, calls) = mpsc::channel(CALL_CHANNEL_CAPACITY);
        let timeout = Duration::from_millis(RESPONSE_TIMEOUT_MS);
        self.tasks.spawn(forward_calls(from_node, to_executor, timeout, shutdown));
        Ok(Response::new(Box::pin(ReceiverStream::new(calls).map_err(to_status))))
    }
}

async fn receive_hello(inbound: &mut Streaming<ExecutorMessage>, limit: Duration) -> Result<Hello> {
    let first = tokio::time::timeout(limit, inbound.message()).await;
    let wrong = |message: &str| Err(Fault::new(codes::INVALID_HELLO, message));
    let hello = match first {
        Ok(Ok(Some(ExecutorMessage { message: Some(Message::Hello(hello)) }))) => hello,
        Ok(Ok(_)) => return wrong("the first message of a session must be a hello"),
        Ok(Err(status)) => return wrong(status.message()),
        Err(_) => {
            return wrong("timeout while waiting for the first message of the session, a hello");
        }
    };
    if hello.name.is_empty() || hello.kinds.is_empty() {
        return wrong(
            "the hello of an executor must contain its name and the kinds of tasks that it \
             executes",
        );
    }
    if hello.kinds.len() > MAX_KINDS {
        return wrong("an executor can execute at most 256 kinds of tasks");
    }
    let is_no_name =
        |text: &String| text.len() > MAX_NAME_BYTES || text.chars().any(char::is_control);
    let is_no_kind = |kind: &Kind| is_no_name(&kind.api_version) || is_no_name(&kind.kind);
    if is_no_name(&hello.name) || is_no_name(&hello.software) || hello.kinds.iter().any(is_no_kind)
    {
        return wrong("names in the hello must have at most 253 bytes and no control characters");
    }
    if hello.kinds.iter().any(|kind| kind.api_version.is_empty() || kind.kind.is_empty()) {
        return wrong("each kind in the hello must have an apiVersion and a kind");
    }
    // Otherwise, an executor could pass approvals, or replace the built-in executor.
    let is_builtin = |kind: &Kind| kind.api_version == TENON_API_VERSION;
    if hello.name == EXECUTOR_NAME || hello.kinds.iter().any(is_builtin) {
        return wrong(&format!(
            "the name {EXECUTOR_NAME} and the kinds of {TENON_API_VERSION} are reserved for built-in \
             tasks: use another name and your own apiVersion"
        ));
    }
    Ok(hello)
}
