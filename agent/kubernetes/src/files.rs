//! Copies directories of this machine into a volume of the cluster before a run, and copies the
//! changed files back after the run.
//!
//! This needs no special permissions. The archive is divided into parts, and each part is stored as
//! a Secret. A TaskRun with one step unpacks them into the volume. Another TaskRun prints an
//! archive of the changed files to its log.

mod ignored;

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use serde_json::{Value, json};
use tenon_task::error::BackendError;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};

use super::api::{API_BACKOFF, Api, Resource, encode};
use super::archive::{self, DELETED_FILES, MAX_ARCHIVE_BYTES};
use super::error::{ApiError, ApiErrorKind};
use super::mirror::mirror;
use super::restricted;
use super::run::{RunLocation, is_over, labels_of};
use super::waits::{Awaited, WaitWatcher};

/// The number of bytes of an archive that are stored in one Secret. Kubernetes limits Secrets to 1
/// MiB.
const SECRET_PART_BYTES: usize = 512 << 10;
/// The maximum number of archive bytes that one step prints to its log. Kubernetes nodes rotate
/// logs at 10 MiB and serve only the newest file. The limit leaves room for base64 encoding.
const LOG_PART_BYTES: usize = 7 << 20;
/// The maximum size of a log that is read into memory. Only a manipulated step prints more.
const MAX_LOG_BYTES: usize = 2 * LOG_PART_BYTES;
/// The requested size of the volume that contains the copied directories of a run.
const VOLUME_SIZE: &str = "10Gi";
/// The default image of the steps that pack and unpack the files. It contains a shell and tar.
pub(super) const HELPER_IMAGE: &str = "busybox";
/// The name of the file that lists the changed files. If they are too large, the archive only
/// contains this list.
const CHANGED_FILES: &str = ".new";
/// The name of the file that marks a directory whose changes are only in the volume. It contains the
/// reason and the name of the volume.
pub const NOT_FETCHED_FILE: &str = ".tenon-not-fetched";
/// The timeout for copying the files that a run has changed back to this machine.
const COPY_BACK_TIMEOUT: Duration = Duration::from_secs(300);

/// The script that unpacks a run's uploaded directories into the volume.
///
/// The directories are named `0`, `1` and so on. The file `.was` lists the modification time, size,
/// mode and name of each original file.
const UNPACK_SCRIPT: &str = r#"set -e
export LC_ALL=C
cd "$(workspaces.files.path)"
cat "$(workspaces.parts.path)"/part-* | tar xzpof -
LIST | sort > .was
"#;
/// The script that packs the files which the run has changed, and lists those that it has deleted.
const PACK_SCRIPT: &str = r#"set -e
export LC_ALL=C
cd "$(workspaces.files.path)"
LIST | sort > .now
sort .was .was .now | uniq -u | cut -d' ' -f4- | sort > .new
cut -d' ' -f4- .was | sort > .names-was
cut -d' ' -f4- .now | sort > .names-now
sort .names-was .names-now .names-now | uniq -u > GONE
sed 'OMITTED' .new | tr '\n' '\0' | xargs -0 tar czf - GONE > .packed
if [ "$(stat -c %s .packed)" -gt LARGEST ]; then
  tar czf .packed .new
fi
"#;
/// The script that prints one part of the archive with the changed files. Each part is small enough
/// for a log file.
const PRINT_SCRIPT: &str = r#"tail -c +FROM "$(workspaces.files.path)/.packed" | head -c LENGTH | base64 -w 8000
"#;
/// The command that lists all files in the copied directories. It ignores names that contain a line
/// break.
const LIST_COMMAND: &str = r#"find [0-9]* ! -type d ! -path '*
*' -exec stat -c '%Z %s %f %n' {} +"#;

/// The settings of the TaskRuns that copy files.
#[derive(Clone, Copy)]
pub(super) struct Helper<'a> {
    pub image: &'a str,
    pub waits: &'a WaitWatcher<'a>,
}

fn script(text: &str) -> String {
    text.replace("LIST", LIST_COMMAND)
        .replace("GONE", DELETED_FILES)
        .replace("LARGEST", &MAX_ARCHIVE_BYTES.to_string())
}

/// Returns the step scripts of the TaskRun that sends changed files back from the cluster. The
/// first step packs the files into an archive, and each step prints one part of it. `omitted` is
/// empty or a result of [`ignored::omit_script`].
fn pack_scripts(omitted: &str) -> Vec<String> {
    let print = |from: usize| {
        let text = PRINT_SCRIPT.replace("FROM", &(from + 1).to_string());
        text.replace("LENGTH", &LOG_PART_BYTES.to_string())
    };
    let mut steps: Vec<String> =
        (0..MAX_ARCHIVE_BYTES).step_by(LOG_PART_BYTES).map(print).collect();
    steps[0].insert_str(0, &script(PACK_SCRIPT).replace("OMITTED", omitted));
    steps
}

/// Joins the parts of an archive, which several steps have printed to their logs, and decodes them.
fn decode_archive(logs: Vec<Vec<u8>>) -> io::Result<Vec<u8>> {
    let mut packed = Vec::new();
    for log in logs {
        let text: Vec<u8> = log.into_iter().filter(|byte| !byte.is_ascii_whitespace()).collect();
        STANDARD.decode_vec(text, &mut packed).map_err(io::Error::other)?;
    }
    Ok(packed)
}

/// Checks whether directories are small enough to be copied into a cluster.
pub fn check_directory_sizes(directories: &[PathBuf]) -> Result<(), BackendError> {
    pack(directories).map(drop).map_err(BackendError::from)
}

fn pack(directories: &[PathBuf]) -> Result<Vec<u8>, ApiError> {
    if has_unfetched_changes(directories) {
        let message = format!(
            "a workspace lacks the changes of an earlier run, as its file {NOT_FETCHED_FILE} \
             explains: repeat the whole run"
        );
        return Err(ApiError::new(ApiErrorKind::Refused, message));
    }
    archive::pack(directories).map_err(|error| match error.kind() {
        ErrorKind::FileTooLarge => {
            let message = format!(
                "the directories are too large: a run on a Kubernetes cluster can use at most {} \
                 MiB of compressed files",
                MAX_ARCHIVE_BYTES >> 20
            );
            ApiError::new(ApiErrorKind::Refused, message)
        }
        _ => ApiError::new(ApiErrorKind::Local, format!("cannot read a workspace: {error}")),
    })
}

impl RunLocation {
    /// Returns the name of the PersistentVolumeClaim for the volume with the copied directories of
    /// the run.
    fn volume_claim(&self) -> String {
        self.own_object_name("files")
    }

    fn part(&self, number: usize) -> String {
        Resource::Secrets
            .object_path(&self.namespace, &self.own_object_name(&format!("part-{number:03}")))
    }
}

/// Rewrites a run's workspaces that refer to local directories, so that they use the copies in the
/// cluster volume.
pub(super) fn use_volume(object: &mut Value, place: &RunLocation) {
    for binding in object["spec"]["workspaces"].as_array_mut().into_iter().flatten() {
        let Some(path) = super::run::workspace_directory(binding) else { continue };
        let number = place.directories.iter().position(|known| *known == path);
        let claim =
            json!({ "claimName": place.volume_claim(), "readOnly": binding["csi"]["readOnly"] });
        let mut sub_path = number.unwrap_or_default().to_string();
        if let Some(inner) = binding["subPath"].as_str().filter(|inner| !inner.is_empty()) {
            sub_path = format!("{sub_path}/{inner}");
        }
        *binding = json!({
            "name": binding["name"],
            "subPath": sub_path,
            "persistentVolumeClaim": claim,
        });
    }
}

/// Creates the volume for a run, and copies the directories of this machine into it. The TaskRun
/// that unpacks the files gets the service account and Pod template of the run.
pub(super) async fn copy_in(
    api: &Arc<Api>,
    place: &RunLocation,
    run: &Value,
    note: &Value,
    helper: Helper<'_>,
) -> Result<(), ApiError> {
    let directories = place.directories.clone();
    let packed = spawn_blocking(move || pack(&directories)).await;
    let packed =
        packed.map_err(|error| ApiError::new(ApiErrorKind::Local, error.to_string()))??;
    make_volume(api, place, note).await?;
    let parts: Vec<&[u8]> = packed.chunks(SECRET_PART_BYTES).collect();
    let mut sources = Vec::new();
    for (number, part) in parts.iter().enumerate() {
        let name = place.own_object_name(&format!("part-{number:03}"));
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": { "name": name, "labels": labels_of(place) },
            "data": { "part": STANDARD.encode(part) },
        });
        match api.post(&Resource::Secrets.collection_path(&place.namespace), &secret).await {
            Err(error) if error.kind != ApiErrorKind::Conflict => return Err(error),
            _ => {}
        }
        let items = json!([{ "key": "part", "path": format!("part-{number:03}") }]);
        sources.push(json!({ "secret": { "name": name, "items": items } }));
    }
    let parts_of_it = json!({ "name": "parts", "projected": { "sources": sources } });
    let unpacked =
        run_scripts(api, place, run, "in", helper, &[script(UNPACK_SCRIPT)], Some(parts_of_it))
            .await;
    unpacked.map_err(|error| ApiError {
        message: format!("cannot copy the files of the run to the cluster: {error}"),
        ..error
    })?;
    remove_parts(api, place, parts.len()).await
}

/// Creates the volume of a run. Kubernetes deletes it together with the run's note.
async fn make_volume(api: &Api, place: &RunLocation, note: &Value) -> Result<(), ApiError> {
    let uid = &note["metadata"]["uid"];
    let owner =
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "name": place.note(), "uid": uid });
    let claim = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {
            "name": place.volume_claim(),
            "labels": labels_of(place),
            "ownerReferences": [owner],
        },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "resources": { "requests": { "storage": VOLUME_SIZE } },
        },
    });
    let at = Resource::Claims.object_path(&place.namespace, &place.volume_claim());
    let made = match api.post(&Resource::Claims.collection_path(&place.namespace), &claim).await {
        Err(error) if error.kind == ApiErrorKind::Conflict => api.get(&at).await,
        made => made,
    }?;
    // The API server inserts the default StorageClass. Without a class, the volume would never be
    // created.
    let class = made["spec"]["storageClassName"].as_str().unwrap_or_default();
    if class.is_empty() && made["status"]["phase"] != "Bound" {
        let message = "cannot copy a directory to the cluster, because the cluster has no default \
            StorageClass: let a task fetch the files instead, or mark a StorageClass with \
            storageclass.kubernetes.io/is-default-class";
        return Err(ApiError::new(ApiErrorKind::Refused, message));
    }
    Ok(())
}

/// The result of applying an archive of changes.
#[derive(Debug, PartialEq, Eq)]
enum Applied {
    Changes,
    /// The changes were too large. Contains the script that omits the ignored files.
    TooLarge {
        omitted: String,
    },
}

fn apply_archive(logs: Vec<Vec<u8>>, directories: &[PathBuf]) -> io::Result<Applied> {
    let packed = decode_archive(logs)?;
    match archive::read_list(&packed, CHANGED_FILES)? {
        Some(list) => Ok(Applied::TooLarge { omitted: ignored::omit_script(&list, directories)? }),
        None => archive::unpack(&packed, directories).map(|()| Applied::Changes),
    }
}

/// Copies the files that the run has changed in the cluster back to the directories of this
/// machine. If they are too large, omits the ignored files, and returns a warning.
pub(super) async fn copy_back(
    api: &Arc<Api>,
    place: &RunLocation,
    helper: Helper<'_>,
) -> Result<Option<String>, ApiError> {
    let fetch = async {
        let run = api.get(&place.resource().object_path(&place.namespace, &place.name)).await?;
        let limit =
            format!("exceed the limit of {} MiB after compression", MAX_ARCHIVE_BYTES >> 20);
        let mut omitted = String::new();
        for what in ["out", "rest"] {
            let logs =
                run_scripts(api, place, &run, what, helper, &pack_scripts(&omitted), None).await?;
            let directories = place.directories.clone();
            let applied = spawn_blocking(move || apply_archive(logs, &directories)).await;
            let applied = applied.map_err(io::Error::other).flatten();
            match applied.map_err(|error| ApiError::new(ApiErrorKind::Local, error.to_string()))? {
                Applied::Changes if omitted.is_empty() => return Ok(None),
                Applied::Changes => {
                    return Ok(Some(format!(
                        "the files that match .tenonignore were not fetched, because all changed \
                         files together {limit}"
                    )));
                }
                Applied::TooLarge { omitted: script } if script.is_empty() => break,
                Applied::TooLarge { omitted: script } => omitted = script,
            }
        }
        let message = format!("they {limit}; list large directories in .tenonignore");
        Err(ApiError::new(ApiErrorKind::Refused, message))
    };
    let fetched = tokio::time::timeout(COPY_BACK_TIMEOUT, fetch).await;
    let fetched = match fetched {
        Ok(fetched) => fetched,
        Err(_) => {
            let mut message = "the cluster did not finish in time".to_owned();
            helper.waits.add_problem(None, &mut message).await;
            Err(ApiError::new(ApiErrorKind::Unavailable, message))
        }
    };
    fetched.map_err(|error| {
        let mut message = format!("cannot copy the changed files of the run back: {error}");
        let (namespace, claim, note) = (&place.namespace, place.volume_claim(), place.note());
        let kept = format!(
            "; they stay in the PersistentVolumeClaim {claim} until you run `kubectl delete \
             configmap {note} --namespace {namespace}`"
        );
        match mark_as_unfetched(&place.directories, &format!("{message}{kept}\n")) {
            Ok(()) => message.push_str(&kept),
            Err(error) => message.push_str(&format!("; cannot keep their volume: {error}")),
        }
        ApiError { message, ..error }
    })
}

fn mark_as_unfetched(directories: &[PathBuf], reason: &str) -> io::Result<()> {
    directories.iter().try_for_each(|path| {
        archive::open_workspace(path)?.write(NOT_FETCHED_FILE, reason.as_bytes(), 0o644)
    })
}

/// Returns whether the volume of a run has the only copy of its changes to these directories.
pub(super) fn has_unfetched_changes(directories: &[PathBuf]) -> bool {
    directories.iter().any(|path| {
        archive::open_workspace(path).and_then(|root| root.metadata(NOT_FETCHED_FILE)).is_ok()
    })
}

/// Runs scripts as the steps of a TaskRun that can access the volume of the run. Returns the output
/// of each step.
async fn run_scripts(
    api: &Arc<Api>,
    place: &RunLocation,
    run: &Value,
    what: &str,
    helper: Helper<'_>,
    scripts: &[String],
    parts: Option<Value>,
) -> Result<Vec<Vec<u8>>, ApiError> {
    let name = place.own_object_name(what);
    let prefix = if parts.is_some() {
        "the upload of the files waits: "
    } else {
        "the download of the changed files waits: "
    };
    let files = json!({
        "name": "files",
        "persistentVolumeClaim": { "claimName": place.volume_claim() },
    });
    let workspaces: Vec<Value> = [files].into_iter().chain(parts).collect();
    let declared: Vec<Value> = workspaces.iter().map(|it| json!({ "name": it["name"] })).collect();
    let steps = scripts.iter().enumerate().map(|(number, script)| {
        json!({
            "name": format!("files-{number}"),
            "image": helper.image,
            // By default, Kubernetes pulls an image without a tag each time.
            "imagePullPolicy": "IfNotPresent",
            "script": script,
        })
    });
    let steps: Vec<Value> = steps.collect();
    let spec = &run["spec"];
    let template = if place.is_task_run { spec } else { &spec["taskRunTemplate"] };
    let mut task_run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "TaskRun",
        "metadata": { "name": name, "namespace": place.namespace, "labels": labels_of(place) },
        "spec": {
            "workspaces": workspaces,
            "taskSpec": {
                "workspaces": declared,
                "steps": steps,
            },
        },
    });
    for key in ["serviceAccountName", "podTemplate"] {
        if !template[key].is_null() {
            task_run["spec"][key] = template[key].clone();
        }
    }
    let path = Resource::TaskRuns.object_path(&place.namespace, &name);
    let is_unprivileged = restricted::is_unprivileged(run);
    if is_unprivileged {
        restricted::remove_privileges(&mut task_run, run);
    }
    let mut done = run_to_end(api, place, &task_run, helper.waits, prefix).await?;
    if !is_unprivileged && is_refused_by_pod_security(&done) {
        api.delete(&path, &json!({})).await?;
        let mut delays = API_BACKOFF.delays();
        while exists(api, &path).await? {
            tokio::time::sleep(delays.next_delay()).await;
        }
        restricted::remove_privileges(&mut task_run, run);
        done = run_to_end(api, place, &task_run, helper.waits, prefix).await?;
    }
    let pod = done["status"]["podName"].as_str().unwrap_or_default();
    let log = |number: usize| {
        let pod = Resource::Pods.object_path(&place.namespace, pod);
        let path = format!("{pod}/log?container=step-files-{number}");
        async move { api.get_bytes(&path, MAX_LOG_BYTES).await }
    };
    let condition = &done["status"]["conditions"][0];
    if condition["status"] != "True" {
        // Only the first step can fail.
        let said = log(0).await.unwrap_or_default();
        let said = String::from_utf8_lossy(&said);
        let said = said.lines().last().or(condition["message"].as_str()).unwrap_or_default();
        let mut message = said.to_owned();
        let awaited = Awaited::task_run(&place.namespace, Arc::clone(&done));
        helper.waits.add_problem(Some(awaited), &mut message).await;
        return Err(ApiError::new(ApiErrorKind::Refused, message));
    }
    let mut logs = Vec::new();
    for number in 0..scripts.len() {
        logs.push(log(number).await?);
    }
    api.delete(&path, &json!({})).await?;
    Ok(logs)
}

/// Creates a TaskRun unless it already exists, and waits until it has ended. Returns its final
/// state.
async fn run_to_end(
    api: &Arc<Api>,
    place: &RunLocation,
    task_run: &Value,
    waits: &WaitWatcher<'_>,
    prefix: &str,
) -> Result<Arc<Value>, ApiError> {
    let name = task_run["metadata"]["name"].as_str().unwrap_or_default();
    let all = Resource::TaskRuns.collection_path(&place.namespace);
    match api.post(&all, task_run).await {
        Err(error) if error.kind != ApiErrorKind::Conflict => return Err(error),
        _ => {}
    }
    let (sender, mut copy) = watch::channel(None);
    let mut looking = JoinSet::new();
    let selector = format!("fieldSelector=metadata.name%3D{}", encode(name));
    looking.spawn(mirror(Arc::clone(api), all, selector, sender));
    let watched = copy.clone();
    let awaited = || {
        let object = Arc::clone(watched.borrow().as_ref()?.get(name)?);
        Some(Awaited::task_run(&place.namespace, object))
    };
    let ended = async {
        loop {
            let known = copy.borrow_and_update().as_ref().map(|all| all.get(name).cloned());
            match known {
                Some(Some(task_run)) if is_over(&task_run) => return Ok(task_run),
                Some(None) => {
                    let message = format!("TaskRun {name} was deleted");
                    return Err(ApiError::new(ApiErrorKind::Refused, message));
                }
                _ => {}
            }
            if copy.changed().await.is_err() {
                if let Some(Ok(Err(error))) = looking.join_next().await {
                    return Err(error);
                }
                let message = format!("cannot follow TaskRun {name}");
                return Err(ApiError::new(ApiErrorKind::Local, message));
            }
        }
    };
    waits.explain(prefix, awaited, ended).await
}

/// Returns whether a TaskRun has failed because its namespace does not accept Pods with privileges.
fn is_refused_by_pod_security(task_run: &Value) -> bool {
    let condition = &task_run["status"]["conditions"][0];
    let message = condition["message"].as_str().unwrap_or_default();
    condition["status"] != "True" && message.contains("violates PodSecurity")
}

async fn exists(api: &Api, path: &str) -> Result<bool, ApiError> {
    match api.get(path).await {
        Err(error) if error.kind == ApiErrorKind::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}

/// Removes the Secrets that hold the parts of an archive. They are removed in reverse order, so
/// that [`remove`] can still find the rest after an interruption.
async fn remove_parts(api: &Api, place: &RunLocation, count: usize) -> Result<(), ApiError> {
    for number in (0..count).rev() {
        api.delete(&place.part(number), &json!({})).await?;
    }
    Ok(())
}

/// Removes everything that was created in the cluster to copy the directories of a run, except for a
/// volume whose changes were not fetched.
pub(super) async fn remove(api: &Api, place: &RunLocation) -> Result<(), ApiError> {
    if place.directories.is_empty() {
        return Ok(());
    }
    for what in ["in", "out", "rest"] {
        let path = Resource::TaskRuns.object_path(&place.namespace, &place.own_object_name(what));
        api.delete(&path, &json!({ "propagationPolicy": "Background" })).await?;
    }
    let mut parts = 0;
    while exists(api, &place.part(parts)).await? {
        parts += 1;
    }
    remove_parts(api, place, parts).await?;
    if has_unfetched_changes(&place.directories) {
        return Ok(());
    }
    let claim = Resource::Claims.object_path(&place.namespace, &place.volume_claim());
    let mut delays = API_BACKOFF.delays();
    loop {
        match api.send_with_retries(Method::DELETE, &claim, None).await {
            // The run that used the volume is still being deleted.
            Err(error) if error.kind == ApiErrorKind::Conflict => {
                tokio::time::sleep(delays.next_delay()).await;
            }
            Err(error) if error.kind != ApiErrorKind::NotFound => return Err(error),
            _ => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
