//! Requests about artifacts, which are files that tasks have saved for later download.

use tenon_proto::agent::v1::Chunks;
use tenon_proto::control::v1::artifacts_client::ArtifactsClient;
use tenon_proto::control::v1::{
    ArtifactStorage, GetArtifactChunksRequest, GetArtifactRequest, GetArtifactResponse,
    GetArtifactStorageRequest, ListArtifactsRequest, ListArtifactsResponse, RemoveArtifactRequest,
    RemoveArtifactResponse, SetArtifactLimitsRequest,
};
use tonic::transport::Channel;

use crate::calls::calls;
use crate::client::{Client, Repeat};
use crate::connect::MAX_MESSAGE;
use crate::error::Result;

fn artifacts(channel: Channel) -> ArtifactsClient<Channel> {
    ArtifactsClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

calls! {
    /// Returns a page of artifacts, newest first.
    list_artifacts: ListArtifactsRequest => ListArtifactsResponse, artifacts, Always;
    /// Returns an artifact with the list of its files.
    get_artifact: GetArtifactRequest => GetArtifactResponse, artifacts, Always;
    /// Returns up to 16 chunks of the snapshot of an artifact.
    get_artifact_chunks: GetArtifactChunksRequest => Chunks, artifacts, Always;
    /// Removes an artifact. Fails with `not-found/artifact` if it was already removed.
    remove_artifact: RemoveArtifactRequest => RemoveArtifactResponse, artifacts, Always;
    /// Returns the limits for artifacts, and the storage that each namespace uses.
    get_artifact_storage: GetArtifactStorageRequest => ArtifactStorage, artifacts, Always;
    /// Changes the limits for the size and the retention of new artifacts.
    set_artifact_limits: SetArtifactLimitsRequest => ArtifactStorage, artifacts, Always;
}
