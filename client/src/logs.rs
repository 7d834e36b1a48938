//! Searches the logs of a run, and receives the results as a stream.

use tenon_proto::control::v1::logs_client::LogsClient;
use tenon_proto::control::v1::{SearchLogsRequest, SearchLogsResponse};
use tokio::time::Instant;

use crate::client::{Client, Repeat};
use crate::connect::MAX_MESSAGE;
use crate::error::{Error, Result};

impl Client {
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
                LogsClient::new(channel)
                    .max_decoding_message_size(MAX_MESSAGE)
                    .search(request)
                    .await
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
