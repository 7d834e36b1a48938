//! Converts a request to a run, and creates the idempotency key that makes retries safe.

use sha2::{Digest, Sha256};
use tenon_engine::task_cache::recipe::{OFF, REFRESH};
use tenon_engine::{Time, cluster_run};
use tenon_fault::{Fault, Result, codes};
use tenon_intake::{self as intake, PreparedRun, RequestDraft, RequestOrigin};
use tenon_node::Handle;
use tenon_proto::control::v1::{Detail, SubmitRequest};
use tenon_query::fields;
use tenon_replica::command::IdempotencyKey;
use tenon_service::parser::PreparedDraft;
use tenon_service::settings::flags_for_run;
use tenon_service::{Cluster as _, StoredObjectReader};
use tenon_tekton::load::Source;

use super::resolved;
use crate::access::now;

/// The maximum length of a submitted file's name, in bytes. Linux has the same limit for paths.
const MAX_FILE_NAME_BYTES: usize = 4096;
/// The prefixes of the idempotency keys with which coordinators start runs themselves.
const COORDINATOR_KEY_PREFIXES: [&str; 3] = ["repository-", "schedule-", "task-"];

/// Pairs the client's idempotency key with a hash of the request, so that true retries can be told
/// apart from key reuse. Returns `None` if the client sent no key.
pub fn create_idempotency_key(
    key: Option<&str>,
    request: impl FnOnce() -> Vec<u8>,
) -> Result<Option<IdempotencyKey>> {
    let Some(key) = fields::key(key)? else { return Ok(None) };
    let hash = Sha256::digest(request());
    let request = hex::encode(hash);
    // A client must not take the key of a future run, which could then not start. No key of a client
    // contains a space.
    let is_reserved = COORDINATOR_KEY_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
    let key = if is_reserved { format!("client {key}") } else { key.to_owned() };
    Ok(Some(IdempotencyKey { key, request }))
}

/// Converts a request to the run that it describes. Also returns warnings for the user. Fails if
/// the request describes several runs.
pub fn prepare_run(
    node: &Handle,
    request: &SubmitRequest,
    largest: usize,
    shelf: &mut StoredObjectReader<'_>,
) -> Result<(PreparedRun, Vec<Detail>)> {
    let texts = request.files.iter().map(|it| it.text.len());
    let texts = texts.chain(request.resolved.iter().map(|it| it.text.len()));
    let bytes = request.manifest.len() + texts.sum::<usize>();
    if bytes > largest {
        let message = format!("the manifest has {bytes} bytes; the limit is {largest} bytes");
        return Err(Fault::new(codes::TOO_LARGE_MANIFEST, message).field("manifest"));
    }
    let flags = flags_for_run(node, request.feature_flags.clone())?;
    let mut sources = Vec::new();
    if !request.manifest.is_empty() {
        sources
            .push(Source { name: "manifest".to_owned(), text: request.manifest.as_str().into() });
    }
    for file in &request.files {
        if file.name.len() > MAX_FILE_NAME_BYTES {
            let message = format!("a file name exceeds the limit of {MAX_FILE_NAME_BYTES} bytes");
            return Err(Fault::new(codes::TOO_LARGE_MANIFEST, message).field("files"));
        }
        sources.push(Source { name: file.name.clone(), text: file.text.as_str().into() });
    }
    let resolved = request.resolved.iter().cloned().map(resolved::parse);
    let answers = resolved
        .collect::<Result<intake::FetchedReferencesByKey, _>>()
        .map_err(|why| Fault::new(codes::INVALID_RESOLVED, why).field("resolved"))?;
    let request = intake::RunRequest {
        inherited_directories: Vec::new(),
        repository: None,
        sources,
        pipeline: request.pipeline.clone(),
        task: request.task.clone(),
        run: request.run.map(|run| run as usize),
        params: request.params.iter().map(|it| (it.name.clone(), it.value.clone())).collect(),
        workspaces: request
            .workspaces
            .iter()
            .map(|it| (it.name.clone(), it.source.clone()))
            .collect(),
        namespace: fields::namespace(&request.namespace)?.to_owned(),
        timeout: request.timeout.clone(),
        traceparent: request.traceparent.clone(),
        tracestate: request.tracestate.clone(),
        parallel: match request.parallel {
            Some(0) => {
                let message = "the number of parallel tasks must be at least 1";
                return Err(Fault::new(codes::INVALID_PARALLEL, message).field("parallel"));
            }
            parallel => parallel,
        },
        cache: parse_cache_mode(request.cache.as_deref())?,
        records_hosts: request.record_hosts.unwrap_or(false),
        for_cluster: match request.backend.as_deref() {
            None | Some("") => None,
            Some(cluster_run::CLUSTER) => Some(true),
            Some(other) => {
                let message =
                    format!("unknown backend {other:?}; a cluster only supports \"cluster\"");
                return Err(Fault::new(codes::INVALID_BACKEND, message).field("backend"));
            }
        },
        flags,
        front: RequestOrigin::Api,
    };
    let mut draft = RequestDraft::new(request, Time(now()));
    draft.answers = answers;
    let PreparedDraft { draft, mut runs, warnings } = node.parsers().prepare_draft(draft, shelf)?;
    let mut prepared = runs.pop().ok_or(intake::Error::NothingToRun)?;
    draft.leave_to_cluster(&mut prepared);
    Ok((prepared, warnings))
}

/// Checks the field `cache` of a request, and returns the value for the annotation of the run.
pub(crate) fn parse_cache_mode(mode: Option<&str>) -> Result<Option<String>> {
    match mode {
        None | Some("") => Ok(None),
        Some(mode @ (OFF | REFRESH)) => Ok(Some(mode.to_owned())),
        Some(other) => {
            let message = format!("unknown value {other:?} for cache; use {OFF} or {REFRESH}");
            Err(Fault::new(codes::INVALID_CACHE, message).field("cache"))
        }
    }
}
