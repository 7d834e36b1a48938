//! A simulated agent with a real session.

use tenon_blobs::SnapshotId;
use tenon_journal::output::{ChunkBuilder, Stream};
use tenon_proto::agent::v1::agents_client::AgentsClient;
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{
    AgentMessage, AttemptId, CoordinatorMessage, DirectoryCachesSaved, Ended, Ending, Hello,
    Output, Ran, Report, SavedDirectoryCache, StepEnded, StepStarted, WorkspaceUse, agent_message,
    ended,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// The agent's end of a session.
pub struct TestAgent {
    pub outbox: mpsc::Sender<AgentMessage>,
    pub inbox: Streaming<CoordinatorMessage>,
    number: u64,
}

pub fn hello(name: &str, incarnation: &str) -> Hello {
    Hello {
        name: name.to_owned(),
        slots: 8,
        backends: vec!["host".to_owned()],
        incarnation: incarnation.to_owned(),
        ..Hello::default()
    }
}

impl TestAgent {
    /// Connects to a node. The node responds with a welcome message or an error.
    pub async fn dial(url: &str, hello: Hello) -> Result<TestAgent, Status> {
        let endpoint = tonic::transport::Endpoint::new(url.to_owned()).unwrap();
        TestAgent::start_session(endpoint.connect().await.unwrap(), hello).await
    }

    /// Starts a session on an existing connection, which can have the agent's certificate.
    pub async fn start_session(
        channel: tonic::transport::Channel,
        hello: Hello,
    ) -> Result<TestAgent, Status> {
        let mut client = AgentsClient::new(channel);
        let (outbox, messages) = mpsc::channel(64);
        let said = AgentMessage { message: Some(agent_message::Message::Hello(hello)) };
        outbox.send(said).await.unwrap();
        let session = client.session(ReceiverStream::new(messages)).await?;
        Ok(TestAgent { outbox, inbox: session.into_inner(), number: 0 })
    }

    /// Restarts the numbers of the reports at 1.
    pub fn again(&mut self) -> &mut TestAgent {
        self.number = 0;
        self
    }

    pub async fn hear(&mut self) -> Result<Message, Status> {
        let message = tokio::time::timeout(super::TEST_TIMEOUT, self.inbox.message()).await;
        match message.expect("the node says nothing")? {
            Some(message) => Ok(message.message.expect("a message that says nothing")),
            None => Err(Status::ok("ended without a reason")),
        }
    }

    pub async fn say(&self, message: agent_message::Message) {
        self.outbox.send(AgentMessage { message: Some(message) }).await.unwrap();
    }

    pub async fn report(&mut self, attempt: &AttemptId, what: What) {
        self.number += 1;
        let report = Report {
            number: self.number,
            attempt: Some(attempt.clone()),
            time_ms: 1_000,
            what: Some(what),
        };
        let message = Some(agent_message::Message::Report(report));
        // If the session has ended, the test notices this by missing effects.
        let _ = self.outbox.send(AgentMessage { message }).await;
    }

    /// Reports that the step of an attempt has started.
    pub async fn begin(&mut self, attempt: &AttemptId) {
        self.report(attempt, What::Started(tenon_proto::agent::v1::Started {})).await;
        self.report(attempt, What::StepStarted(StepStarted { step: "say".to_owned() })).await;
    }

    /// Waits until the agent must start an attempt, and returns the ID of the attempt.
    pub async fn next_attempt(&mut self) -> AttemptId {
        loop {
            if let Message::Start(start) = self.hear().await.unwrap() {
                return start.attempt.unwrap();
            }
        }
    }

    /// Reports a line of output.
    pub async fn print(&mut self, attempt: &AttemptId, line: &str) {
        self.print_lines(attempt, &[line]).await;
    }

    /// Reports several lines of output in one chunk.
    pub async fn print_lines(&mut self, attempt: &AttemptId, lines: &[impl AsRef<str>]) {
        let mut chunk = ChunkBuilder::new();
        for line in lines {
            chunk.push(1_000, Stream::Stdout, false, line.as_ref()).unwrap();
        }
        let (lines, chunk) = chunk.finish();
        let output = Output { container: "say".to_owned(), sidecar: false, lines, chunk };
        self.report(attempt, What::Output(output)).await;
    }

    /// Reports that an attempt has succeeded, with three lines of output.
    pub async fn succeed(&mut self, attempt: &AttemptId) {
        self.end(attempt, 0).await;
    }

    pub async fn end(&mut self, attempt: &AttemptId, exit_code: i32) {
        self.end_with(attempt, exit_code, Vec::new()).await;
    }

    /// Reports the end of an attempt, with the state of its workspaces.
    pub async fn end_with(
        &mut self,
        attempt: &AttemptId,
        exit_code: i32,
        workspaces: Vec<WorkspaceUse>,
    ) {
        self.begin(attempt).await;
        self.print_lines(attempt, &["one", "two", "three"]).await;
        self.finish(attempt, exit_code, workspaces).await;
    }

    /// Reports that the running step and its attempt have ended.
    pub async fn finish(
        &mut self,
        attempt: &AttemptId,
        exit_code: i32,
        workspaces: Vec<WorkspaceUse>,
    ) {
        let ending = if exit_code == 0 { Ending::default() } else { Ending::Error };
        let end = StepEnded {
            step: "say".to_owned(),
            started_at_ms: Some(1_000),
            exit_code,
            ending: ending as i32,
            ..StepEnded::default()
        };
        self.report(attempt, What::StepEnded(end)).await;
        let outcome = Some(ended::Outcome::Ran(Ran {}));
        self.report(attempt, What::Ended(Ended { outcome, workspaces, ..Ended::default() })).await;
    }

    /// Reports a saved directory of 100 bytes, and waits until the report is applied.
    pub async fn save_directory(&mut self, attempt: &AttemptId, key: &str, id: SnapshotId) {
        let (key, snapshot) = (key.to_owned(), id.to_string());
        let caches = vec![SavedDirectoryCache { key, snapshot, bytes: 100, ..Default::default() }];
        self.report(attempt, What::DirectoryCachesSaved(DirectoryCachesSaved { caches })).await;
        loop {
            if let Message::Acknowledge(acknowledge) = self.hear().await.unwrap()
                && acknowledge.number == self.number
            {
                return;
            }
        }
    }

    /// Reports success for each attempt, until the session ends.
    pub async fn work(mut self) {
        while let Ok(message) = self.hear().await {
            if let Message::Start(start) = message {
                self.succeed(&start.attempt.unwrap()).await;
            }
        }
    }
}
