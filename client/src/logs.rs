//! Requests for log lines of steps, which are selected by their number or text.

use tenon_proto::control::v1::logs_client::LogsClient;
use tenon_proto::control::v1::{
    LogMarks, LogMarksRequest, LogPage, ReadLogRequest, SearchLogsRequest, SearchLogsResponse,
};
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::client::{Client, Repeat};
use crate::connect::MAX_MESSAGE;
use crate::error::{Error, Result};

fn logs(channel: Channel) -> LogsClient<Channel> {
    LogsClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

impl Client {
    /// Returns a page of numbered log lines of a step.
    pub async fn read_log(&self, message: ReadLogRequest) -> Result<LogPage> {
        self.call(Repeat::Always, message, |channel, request| async move {
            logs(channel).read(request).await
        })
        .await
    }

    /// Finds the notable lines in a step's log: errors, group headers and lines that explain the
    /// step's failure.
    pub async fn mark_log(&self, message: LogMarksRequest) -> Result<LogMarks> {
        self.call(Repeat::Always, message, |channel, request| async move {
            logs(channel).marks(request).await
        })
        .await
    }

    /// Searches a run's logs for a string. Calls `on_result` for each result until it returns
    /// `false`. The last result indicates whether the search is complete.
    ///
    /// The search is not retried after a connection error, because `on_result` has already received
    /// some results.
    pub async fn search_logs(
        &self,
        message: SearchLogsRequest,
        mut on_result: impl FnMut(SearchLogsResponse) -> bool,
    ) -> Result<()> {
        let mut results = self
            .call(Repeat::Always, message, |channel, request| async move {
                logs(channel).search(request).await
            })
            .await?;
        let node = self.connect_node(Instant::now()).await?;
        let to_error = |status: &tonic::Status| Error::of_status(&node.url, status);
        while let Some(result) = results.message().await.map_err(|status| to_error(&status))? {
            if !on_result(result) {
                break;
            }
        }
        Ok(())
    }
}
