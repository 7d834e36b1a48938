//! Opens shells in the environment of a step, on the agent that has executed the step.

use futures_util::stream::{StreamExt as _, iter, poll_fn};
use tenon_proto::agent::v1::shell_input::What;
use tenon_proto::agent::v1::{ShellInput, ShellOutput, ShellRequest};
use tenon_proto::control::v1::shells_client::ShellsClient;
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::client::{Client, Repeat};
use crate::error::Result;

/// Capacity of the queue for outgoing shell input, in messages.
const INPUT_QUEUE_SIZE: usize = 16;

/// An open shell on an agent of the cluster. The shell is closed when this value is dropped.
pub struct Shell {
    /// Sends what the user types to the shell.
    pub typed: mpsc::Sender<ShellInput>,
    /// Receives the output of the shell. The last message contains the reason why the shell has
    /// ended.
    pub shown: Streaming<ShellOutput>,
}

impl Client {
    /// Opens a shell in the environment of a step, on an agent of the cluster.
    pub async fn shell(&self, request: ShellRequest) -> Result<Shell> {
        self.call(Repeat::IfRefused, request, |channel, request| async move {
            let (typed, mut input) = mpsc::channel(INPUT_QUEUE_SIZE);
            let request = request.map(|request| {
                let first = ShellInput { what: Some(What::Request(request)) };
                iter([first]).chain(poll_fn(move |context| input.poll_recv(context)))
            });
            let shown = ShellsClient::new(channel).open(request).await?;
            Ok(shown.map(|shown| Shell { typed, shown }))
        })
        .await
    }
}
