//! The gRPC services `tenon.control.v1.Shells` and `tenon.agent.v1.Shells`. A shell consists of one
//! call from the user and one from the agent. The server forwards the messages between them.

use futures_util::{StreamExt, stream};
use tenon_fault::{Fault, codes};
use tenon_proto::agent::v1::shell_output::What as OutputKind;
use tenon_proto::agent::v1::shells_server::Shells as AgentShells;
use tenon_proto::agent::v1::{ShellInput, ShellOutput, shell_input};
use tenon_proto::control::v1::shells_server::Shells as UserShells;
use tonic::{Request, Response, Status, Streaming};

use super::{ResponseStream, Service, caller, request_context};
use crate::api::stopping_error;
use crate::fault::to_status;

#[tonic::async_trait]
impl UserShells for Service {
    type OpenStream = ResponseStream<ShellOutput>;

    async fn open(
        &self,
        request: Request<Streaming<ShellInput>>,
    ) -> Result<Response<Self::OpenStream>, Status> {
        let open = async {
            let context = request_context(&request)?;
            self.api.open_shell(request.into_inner(), &context).await
        };
        let agent = self.with_metrics("shell", open).await?;
        let state = Some((agent, self.api.shutdown.clone()));
        let output = stream::unfold(state, |state| async {
            let (mut agent, shutdown) = state?;
            let said = tokio::select! {
                biased;
                said = agent.output.message() => said.ok().flatten().ok_or_else(agent_lost_error),
                () = agent.ended.cancelled() => Err(agent_lost_error()),
                () = shutdown.cancelled() => Err(stopping_error()),
            };
            Some(match said {
                Ok(said) => {
                    let is_last =
                        matches!(said.what, Some(OutputKind::ExitCode(_) | OutputKind::Refused(_)));
                    (Ok(said), (!is_last).then_some((agent, shutdown)))
                }
                Err(fault) => (Err(to_status(fault)), None),
            })
        });
        Ok(Response::new(Box::pin(output)))
    }
}

#[tonic::async_trait]
impl AgentShells for Service {
    type ServeStream = ResponseStream<ShellInput>;

    async fn serve(
        &self,
        request: Request<Streaming<ShellOutput>>,
    ) -> Result<Response<Self::ServeStream>, Status> {
        let caller = caller(&request);
        let mut output = request.into_inner();
        let answer = async {
            let first = tokio::time::timeout(self.api.limits.hello_timeout, output.message()).await;
            let Ok(Ok(Some(ShellOutput { what: Some(OutputKind::Id(id)) }))) = first else {
                let message = "the first message of an agent's shell must be the ID of the shell \
                               request";
                return Err(Fault::new(codes::INVALID_SHELL, message));
            };
            self.api.shells.accept_agent_call(&id, &caller, output)
        };
        let mut user = self.with_metrics("agent_shell", answer).await?;
        let order =
            ShellInput { what: Some(shell_input::What::Order(std::mem::take(&mut user.order))) };
        // When the agent's call ends, this guard ends the user's call too.
        let guard = user.ended.clone().drop_guard();
        let input = stream::unfold((user, guard), |(mut user, guard)| async {
            let input = tokio::select! {
                biased;
                () = user.ended.cancelled() => None,
                input = user.input.message() => input.ok().flatten(),
            };
            // The user may only send terminal input. Orders for the agent come from this
            // coordinator alone.
            let input = input.filter(|it| matches!(it.what, Some(shell_input::What::Typed(_))))?;
            Some((Ok(input), (user, guard)))
        });
        Ok(Response::new(Box::pin(stream::iter([Ok(order)]).chain(input))))
    }
}

fn agent_lost_error() -> Fault {
    Fault::new(codes::GONE_SHELL, "the agent has stopped, or the connection to it is lost")
}
