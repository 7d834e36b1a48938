//! The requests to a cluster. Most methods of [`Client`] are derived from the `.proto` files.

use std::time::Duration;

use tenon_proto::control::v1::cluster_client::ClusterClient;
use tenon_proto::control::v1::{BackupChunk, BackupRequest, ClusterStatus, StatusRequest};
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::client::{Client, Repeat};
use crate::connect::{MAX_MESSAGE, connect, random};
use crate::error::{Error, Result};
use crate::notice::Notice;

/// Per-coordinator timeout when querying the other coordinators for the cluster status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Defines a [`Client`] method for each gRPC method that declares a retry rule. Each method tries
/// the coordinators in turn until one responds.
macro_rules! define_methods {
    ($(
        $doc:literal fn $name:ident($request:ty) -> $response:ty =
            $service:ty, $rpc:ident, $repeat:ident $(, $key:ident)?;
    )*) => {
        impl Client {$(
            #[doc = $doc]
            pub async fn $name(&self, message: $request) -> Result<$response> {
                $(
                    let mut message = message;
                    message.$key.get_or_insert_with(random_idempotency_key);
                )?
                self.call(Repeat::$repeat, message, |channel, request| async move {
                    let service = <$service>::new(channel).max_encoding_message_size(MAX_MESSAGE);
                    service.max_decoding_message_size(MAX_MESSAGE).$rpc(request).await
                })
                .await
            }
        )*}
    };
}

tenon_proto::client_methods!(define_methods);

fn cluster(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

impl Client {
    /// Returns the cluster status as seen by the responding coordinator. The client remembers the
    /// members' addresses for later requests.
    ///
    /// After [`Client::seek_leader`], the other members are also queried if that coordinator cannot
    /// reach a leader.
    pub async fn status(&self) -> Result<ClusterStatus> {
        let status: ClusterStatus = self
            .call(Repeat::Always, StatusRequest {}, |channel, request| async move {
                cluster(channel).status(request).await
            })
            .await?;
        self.add_nodes(status.members.iter().map(|member| member.url.clone()));
        let has_no_leader = status.leader == 0 && !status.cluster_id.is_empty();
        if has_no_leader
            && self.seeks_leader()
            && let Some(other) = self.status_of_others(&status).await
        {
            return Ok(other);
        }
        Ok(status)
    }

    /// Asks all other coordinators for the cluster status, and returns the first response that
    /// names a leader. Returns `None` if no other coordinator of the same cluster knows the leader.
    async fn status_of_others(&self, known: &ClusterStatus) -> Option<ClusterStatus> {
        let asked = self.current_node();
        let others = self.nodes().into_iter().filter(|url| *url != asked);
        let ask = |url: String| {
            let access = self.options().access.clone();
            Box::pin(async move {
                let answer = async {
                    let channel = connect(&url, &access).await.ok()?;
                    let request = access.create_request(StatusRequest {});
                    Some(cluster(channel).status(request).await.ok()?.into_inner())
                };
                let status =
                    tokio::time::timeout(STATUS_TIMEOUT, answer).await.ok().flatten().ok_or(())?;
                let knows_leader = status.leader != 0 && status.cluster_id == known.cluster_id;
                if knows_leader { Ok((url, status)) } else { Err(()) }
            })
        };
        let mut asked_others = others.map(ask).peekable();
        asked_others.peek()?;
        let (url, status) = futures_util::future::select_ok(asked_others).await.ok()?.0;
        let why = match known.not_ready_because.as_str() {
            "" => "it knows no leader",
            why => why,
        };
        let why = format!("{asked} has lost contact to its cluster: {why}");
        (self.options().on_notice)(Notice::Retrying { why });
        (self.options().on_notice)(Notice::Answering { url });
        Some(status)
    }

    /// Downloads a consistent backup of the cluster, and passes each part of it to `take`.
    ///
    /// A backup is not retried after a connection error, because `take` has already received some
    /// parts.
    pub async fn backup(
        &self,
        mut take: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> Result<(), BackupError> {
        let node = self.connect_node(Instant::now()).await?;
        let to_error = |status: &tonic::Status| Error::of_status(&node.url, status);
        let mut stream = cluster(node.channel.clone())
            .backup(self.options().access.create_request(BackupRequest {}))
            .await
            .map_err(|status| to_error(&status))?
            .into_inner();
        self.record_success(&node.url);
        while let Some(BackupChunk { data }) =
            stream.message().await.map_err(|status| to_error(&status))?
        {
            take(&data)?;
        }
        Ok(())
    }
}

/// The reason why a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The cluster has rejected the request, or the connection failed before the end of the backup.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// The backup could not be written.
    #[error("cannot write the backup: {0}")]
    Write(#[from] std::io::Error),
}

/// Generates a random idempotency key, which lets the cluster detect a retried request.
fn random_idempotency_key() -> String {
    format!("client-{:016x}{:016x}", random(), random())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idempotency_keys_are_valid_and_unique() {
        let (one, other) = (random_idempotency_key(), random_idempotency_key());
        assert_ne!(one, other);
        assert!(one.len() <= 128 && one.bytes().all(|byte| byte.is_ascii_graphic()));
    }
}
