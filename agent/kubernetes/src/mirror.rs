//! A local copy of some objects of the cluster. The objects are listed once and then watched for
//! changes.
//!
//! Each watch ends after a few minutes, and the next one continues from the last resource version.
//! If this version is too old, the objects are listed again. Readers must compare states, because
//! several changes can arrive as one. If the cluster refuses watches, the list is polled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use serde_json::Value;
use tokio::sync::watch;

use super::api::{API_BACKOFF, Api, LineChunks, encode};
use super::error::{ApiError, ApiErrorKind};

/// The duration of one Kubernetes watch request, in seconds. It bounds how long a broken connection
/// can go unnoticed.
const WATCH_SECONDS: u64 = 240;
/// The extra time that the API server gets to close a watch request after [`WATCH_SECONDS`].
const WATCH_END_DELAY: Duration = Duration::from_secs(30);
/// The minimum interval between the starts of two Kubernetes watch requests.
const MIN_WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which the objects are listed if the cluster refuses to watch them.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often in a row a refused list is retried. A permission can be missing while a Role is replaced.
const REFUSED_LIST_RETRIES: u32 = 4;
/// The maximum size in bytes of an object in the cluster that is watched for changes.
const MAX_OBJECT_BYTES: usize = 64 << 20;

/// The watched objects of the cluster by name, or `None` if they were not listed yet.
pub(super) type Objects = Option<BTreeMap<String, Arc<Value>>>;

/// Keeps a local copy of Kubernetes objects up to date, until all users of the copy are dropped.
/// Fails if the cluster permanently refuses to list the objects.
pub(super) async fn mirror(
    api: Arc<Api>,
    path: String,
    selector: String,
    copy: watch::Sender<Objects>,
) -> Result<(), ApiError> {
    tokio::select! {
        error = update_until_refused(&api, &path, &selector, &copy) => Err(error),
        () = copy.closed() => Ok(()),
    }
}

async fn update_until_refused(
    api: &Api,
    path: &str,
    selector: &str,
    copy: &watch::Sender<Objects>,
) -> ApiError {
    let mut delays = API_BACKOFF.delays();
    let (mut version, mut refused_lists, mut has_warned) = (None, 0, false);
    loop {
        let begun = tokio::time::Instant::now();
        let Some(from) = version.clone() else {
            match list(api, path, selector, copy).await {
                Ok(listed) => (version, refused_lists) = (Some(listed), 0),
                Err(error) if !is_refusal(&error) => {
                    tracing::debug!(%path, %error, "the list has failed; retrying");
                    tokio::time::sleep(delays.next_delay()).await;
                }
                Err(error) if refused_lists == REFUSED_LIST_RETRIES => {
                    let resource = path.rsplit('/').next().unwrap_or_default();
                    let message = format!(
                        "cannot follow the run on Kubernetes; permit `list` and `watch` for \
                         {resource}: {error}"
                    );
                    return ApiError { message, ..error };
                }
                Err(_) => {
                    refused_lists += 1;
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
            continue;
        };
        match follow(api, path, selector, &from, &mut version, copy).await {
            Ok(()) => {
                delays.reset();
                tokio::time::sleep(MIN_WATCH_INTERVAL.saturating_sub(begun.elapsed())).await;
            }
            Err(error) if is_refusal(&error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%path, %error, "the watch is refused; polling instead");
                }
                version = None;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Err(error) => {
                tracing::debug!(%path, %error, "the watch has failed; retrying");
                if error.kind == ApiErrorKind::Gone {
                    version = None;
                }
                tokio::time::sleep(delays.next_delay()).await;
            }
        }
    }
}

fn is_refusal(error: &ApiError) -> bool {
    matches!(error.kind, ApiErrorKind::Forbidden | ApiErrorKind::NotFound | ApiErrorKind::Refused)
}

/// Replaces the copy with the current objects, and returns their resource version.
async fn list(
    api: &Api,
    path: &str,
    selector: &str,
    copy: &watch::Sender<Objects>,
) -> Result<String, ApiError> {
    let list = api.send_once(Method::GET, &format!("{path}?{selector}"), None).await?;
    let items = list["items"].as_array().into_iter().flatten();
    let objects = items.filter_map(|item| Some((name(item)?, Arc::new(item.clone()))));
    copy.send_replace(Some(objects.collect()));
    Ok(version_of(&list).unwrap_or_default())
}

/// Watches objects in the cluster for changes after the version `from`, until the request ends.
async fn follow(
    api: &Api,
    path: &str,
    selector: &str,
    from: &str,
    version: &mut Option<String>,
    copy: &watch::Sender<Objects>,
) -> Result<(), ApiError> {
    let watch = format!(
        "{path}?{selector}&watch=true&allowWatchBookmarks=true&timeoutSeconds={WATCH_SECONDS}\
         &resourceVersion={}",
        encode(from)
    );
    let mut events = LineChunks::new(api.open(Method::GET, &watch, None).await?);
    let until = tokio::time::Instant::now() + Duration::from_secs(WATCH_SECONDS) + WATCH_END_DELAY;
    loop {
        let Ok(some) = tokio::time::timeout_at(until, events.next(MAX_OBJECT_BYTES)).await else {
            return Ok(());
        };
        let Some(some) = some? else { return Ok(()) };
        for line in some.split(|&byte| byte == b'\n').filter(|line| !line.is_empty()) {
            let event: Value = serde_json::from_slice(line).map_err(|error| {
                ApiError::new(
                    ApiErrorKind::Unavailable,
                    format!("a watch event is not a JSON object: {error}"),
                )
            })?;
            take(&event, version, copy)?;
        }
    }
}

fn take(
    event: &Value,
    version: &mut Option<String>,
    copy: &watch::Sender<Objects>,
) -> Result<(), ApiError> {
    let object = &event["object"];
    let kind = event["type"].as_str().unwrap_or_default();
    if kind == "ERROR" {
        let code = object["code"].as_u64().and_then(|code| u16::try_from(code).ok());
        // After any error, the objects are listed again to get a consistent state.
        *version = None;
        return Err(ApiError::from_response(code.unwrap_or(500), object.to_string().as_bytes()));
    }
    if let Some(newer) = version_of(object) {
        *version = Some(newer);
    }
    let Some(name) = name(object).filter(|_| kind != "BOOKMARK") else { return Ok(()) };
    copy.send_modify(|objects| {
        let objects = objects.get_or_insert_default();
        match kind {
            "DELETED" => drop(objects.remove(&name)),
            _ => drop(objects.insert(name, Arc::new(object.clone()))),
        }
    });
    Ok(())
}

fn name(object: &Value) -> Option<String> {
    object["metadata"]["name"].as_str().map(str::to_owned)
}

fn version_of(object: &Value) -> Option<String> {
    object["metadata"]["resourceVersion"].as_str().map(str::to_owned)
}
