//! Access to the artifacts of a cluster.

use tenon_blobs::{ChunkStore, Options};
use tenon_confined::ConfinedDir;
use tenon_process::exit::Failure;
use tenon_process::signals::Signals;
use tenon_proto::control::v1::{
    Artifact, ArtifactStorage, GetArtifactStorageRequest, ListArtifactsRequest, NamespaceArtifacts,
    RemoveArtifactRequest, SetArtifactLimitsRequest,
};
use tenon_reporter::pretty::format_size;

use super::{ArtifactSource, Download};
use crate::args::ArtifactsLimitsArgs;
use crate::codes;
use crate::remote::{transfer, with_cluster};

/// The maximum number of artifacts that one request lists.
const MAX_PAGE_SIZE: usize = 10_000;

/// The artifacts of the cluster at the URLs in `server`.
pub struct ClusterArtifacts<'a> {
    pub server: &'a str,
}

impl ArtifactSource for ClusterArtifacts<'_> {
    fn list(
        &self,
        mut request: ListArtifactsRequest,
        limit: usize,
    ) -> Result<Vec<Artifact>, Failure> {
        with_cluster(self.server, async |remote| {
            let mut artifacts = Vec::new();
            loop {
                request.page_size = (limit - artifacts.len()).min(MAX_PAGE_SIZE) as u32;
                let page = remote.client.list_artifacts(request.clone()).await?;
                artifacts.extend(page.artifacts);
                if page.next_page_token.is_empty() || artifacts.len() >= limit {
                    return Ok(artifacts);
                }
                request.page_token = page.next_page_token;
            }
        })
    }

    fn download(&self, download: &Download, to: ConfinedDir) -> Result<(), Failure> {
        let subject = format!("artifact {}", download.artifact.name);
        with_cluster(self.server, async |mut remote| {
            remote.artifact = Some(download.artifact.id);
            let (download, mut signals) = (download.clone(), Signals::listen()?);
            let restore = move |store: &dyn ChunkStore, options: &Options| {
                download.restore(&to, store, options)
            };
            let progress = |bytes| format!("{subject}: {} downloaded", format_size(bytes));
            let done =
                transfer(&remote, false, &mut signals, Options::default(), restore, progress);
            done.await.map(drop).map_err(|error| error.into_failure(&subject))
        })
    }

    fn remove(&self, artifact: &Artifact) -> Result<(), Failure> {
        with_cluster(self.server, async |remote| {
            match remote.client.remove_artifact(RemoveArtifactRequest { id: artifact.id }).await {
                // The client may have repeated a request that had already succeeded.
                Err(error) if error.code() != codes::NOT_FOUND_ARTIFACT => Err(error.into()),
                _ => Ok(()),
            }
        })
    }

    fn usage(&self) -> Result<(Vec<NamespaceArtifacts>, Option<u64>), Failure> {
        with_cluster(self.server, async |remote| {
            let storage = remote.client.get_artifact_storage(GetArtifactStorageRequest {}).await?;
            Ok((storage.namespaces, Some(storage.max_namespace_bytes)))
        })
    }
}

/// Changes the limits that the user has specified, if any, and returns the current limits.
pub fn update_limits(server: &str, args: &ArtifactsLimitsArgs) -> Result<ArtifactStorage, Failure> {
    let request = SetArtifactLimitsRequest {
        max_artifact_bytes: args.per_artifact.map(|size| size.0),
        max_namespace_bytes: args.per_namespace.map(|size| size.0),
        max_cluster_bytes: args.per_cluster.map(|size| size.0),
        default_retention_days: args.default_days,
        max_retention_days: args.max_days,
    };
    with_cluster(server, async |remote| {
        Ok(match request == SetArtifactLimitsRequest::default() {
            true => remote.client.get_artifact_storage(GetArtifactStorageRequest {}).await?,
            false => remote.client.set_artifact_limits(request).await?,
        })
    })
}
