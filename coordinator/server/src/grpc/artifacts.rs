//! The gRPC service `tenon.control.v1.Artifacts`.

use tenon_proto::agent::v1::Chunks;
use tenon_proto::control::v1::artifacts_server::Artifacts;
use tenon_proto::control::v1::{
    ArtifactStorage, GetArtifactChunksRequest, GetArtifactRequest, GetArtifactResponse,
    GetArtifactStorageRequest, ListArtifactsRequest, ListArtifactsResponse, RemoveArtifactRequest,
    RemoveArtifactResponse, SetArtifactLimitsRequest,
};

implement_service! {
    Artifacts:
    list_artifacts: ListArtifactsRequest => ListArtifactsResponse,
    get_artifact: GetArtifactRequest => GetArtifactResponse,
    get_artifact_chunks: GetArtifactChunksRequest => Chunks,
    remove_artifact: RemoveArtifactRequest => RemoveArtifactResponse,
    get_artifact_storage: GetArtifactStorageRequest => ArtifactStorage,
    set_artifact_limits: SetArtifactLimitsRequest => ArtifactStorage,
}
