//! A simulated Kubernetes API server that replays recorded runs of a real Tekton
//! (`data/tekton-runs.ndjson`).
//!
//! A run that a test creates has the same course as the recorded run with this name. The server can
//! simulate problems: watches end, resource versions expire, logs break off, credentials expire,
//! and the server is temporarily unavailable.
//!
//! Each line of the recording is a change of the run or of a TaskRun, or the deletion of a Pod. The
//! output of the containers is generated here.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use http_body_util::{BodyExt as _, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

const RECORDED_RUNS: &str = include_str!("../data/tekton-runs.ndjson");
/// Single states of a real Tekton's objects. Each line has the name of a situation, a resource and an
/// object.
const SNAPSHOTS: &str = include_str!("../data/tekton-snapshots.ndjson");
/// The number of lines that each container prints. The last two lines follow when the container
/// ends.
pub const LINES: usize = 5;
/// The path in the address of the API server, as in a cluster that Rancher manages.
const SERVER_PATH: &str = "/k8s/clusters/played";
/// A namespace that only accepts Pods without privileges.
pub const RESTRICTED_NAMESPACE: &str = "restricted";
/// A namespace whose ResourceQuota forbids all Pods.
pub const FULL_NAMESPACE: &str = "full";

type Body = UnsyncBoxBody<Bytes, std::io::Error>;
/// The plural name of the resource, the namespace, and the name of the object.
type Key = (String, String, String);

/// The problems that the simulated API server causes.
#[derive(Clone, Copy, Debug, Default)]
pub struct SimulatedProblems {
    /// The number of events after which a watch ends.
    pub watch: Option<usize>,
    /// The number of resource versions that are kept. A watch from an older version fails.
    pub kept: Option<usize>,
    /// The number of lines after which a log breaks off in the middle of the next line. This
    /// happens twice for each log.
    pub log: Option<usize>,
}

#[derive(Default)]
struct State {
    version: u64,
    objects: BTreeMap<Key, Value>,
    /// The resource version, type and object of all watch events.
    events: Vec<(u64, &'static str, Key, Value)>,
    gone_pods: BTreeSet<String>,
    is_unavailable: bool,
    /// The port for connections with valid credentials.
    port: u16,
    /// The names of all objects that clients have watched individually.
    watched: BTreeSet<String>,
    /// The number of requests for each log.
    opened: HashMap<String, usize>,
    /// All requests that change objects.
    changes: Vec<String>,
}

pub struct SimulatedCluster {
    state: Arc<Mutex<State>>,
    version: watch::Sender<u64>,
    problems: SimulatedProblems,
    /// The time between two lines of the recording.
    pace: Duration,
    /// Whether the server waits until the client sets `spec.status`, instead of replaying the first
    /// change of this field.
    waits: bool,
    pub kubeconfig: PathBuf,
    tasks: Mutex<JoinSet<()>>,
    _home: tempfile::TempDir,
}

/// Returns the recorded lines of a run.
pub fn recorded(run: &str) -> Vec<(String, String, Value)> {
    let lines = RECORDED_RUNS.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mine = lines.skip_while(|line| line["run"] != run).skip(1);
    mine.take_while(Value::is_array)
        .map(|line| (text(&line[0]), text(&line[1]), line[2].clone()))
        .collect()
}

/// Returns the resources and objects of a recorded situation.
pub fn snapshot(situation: &str) -> impl Iterator<Item = (String, Value)> {
    let lines = SNAPSHOTS.lines().map(|line| serde_json::from_str(line).unwrap());
    lines.filter_map(move |(name, plural, object): (String, String, Value)| {
        (name == situation).then_some((plural, object))
    })
}

/// Applies a JSON merge patch to an object.
fn merge(object: &mut Value, change: &Value) {
    let Some(change) = change.as_object() else { return *object = change.clone() };
    if !object.is_object() {
        *object = json!({});
    }
    for (key, value) in change {
        match value {
            Value::Null => drop(object.as_object_mut().unwrap().remove(key)),
            value => merge(&mut object[key], value),
        }
    }
}

impl SimulatedCluster {
    pub async fn start(
        problems: SimulatedProblems,
        pace: Duration,
        waits: bool,
    ) -> Arc<SimulatedCluster> {
        let home = tempfile::tempdir().unwrap();
        let playback = Arc::new(SimulatedCluster {
            state: Arc::default(),
            version: watch::Sender::new(0),
            problems,
            pace,
            waits,
            kubeconfig: home.path().join("kubeconfig"),
            tasks: Mutex::default(),
            _home: home,
        });
        playback.renew_credentials().await;
        playback
    }

    /// Invalidates all credentials. Open connections continue.
    pub fn expire(&self) {
        self.state.lock().unwrap().port = 0;
    }

    /// Writes a kubeconfig file with valid credentials. A port number represents the credentials,
    /// because `kubectl` sends real ones only over TLS.
    pub async fn renew_credentials(self: &Arc<Self>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = Arc::downgrade(self);
        self.tasks.lock().unwrap().spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let server = server.clone();
                let answer = service_fn(move |request| {
                    let server = server.clone();
                    async move {
                        match server.upgrade() {
                            Some(server) if server.state.lock().unwrap().port != port => {
                                Ok(refuse(401, "Unauthorized"))
                            }
                            Some(server) => server.answer(request).await,
                            None => Ok(refuse(503, "gone")),
                        }
                    }
                });
                let http = hyper::server::conn::http1::Builder::new();
                connections.spawn(http.serve_connection(TokioIo::new(stream), answer));
            }
        });
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "played",
            "clusters": [{ "name": "played", "cluster": { "server": format!("http://127.0.0.1:{port}{SERVER_PATH}") } }],
            "users": [{ "name": "nobody", "user": {} }],
            "contexts": [{ "name": "played", "context": { "cluster": "played", "user": "nobody" } }],
        });
        self.state.lock().unwrap().port = port;
        std::fs::write(&self.kubeconfig, config.to_string()).unwrap();
    }

    /// Returns the names of all objects of a type.
    pub fn object_names(&self, plural: &str) -> Vec<String> {
        let state = self.state.lock().unwrap();
        state.objects.keys().filter(|key| key.0 == plural).map(|key| key.2.clone()).collect()
    }

    pub fn object(&self, plural: &str, name: &str) -> Option<Value> {
        let state = self.state.lock().unwrap();
        let mut found = state.objects.iter().filter(|(key, _)| key.0 == plural && key.2 == name);
        found.next().map(|(_, object)| object.clone())
    }

    /// Returns all requests so far that change objects.
    pub fn changes(&self) -> Vec<String> {
        self.state.lock().unwrap().changes.clone()
    }

    /// Makes the server unavailable or available. While it is unavailable, it answers with status
    /// 503, and open streams end.
    pub fn set_unavailable(&self, is_unavailable: bool) {
        self.state.lock().unwrap().is_unavailable = is_unavailable;
        self.version.send_modify(|_| {});
    }

    fn put(&self, kind: &'static str, key: Key, mut object: Value) -> Value {
        let mut state = self.state.lock().unwrap();
        state.version += 1;
        let version = state.version;
        object["metadata"]["resourceVersion"] = version.to_string().into();
        match kind {
            "DELETED" => drop(state.objects.remove(&key)),
            _ => drop(state.objects.insert(key.clone(), object.clone())),
        }
        state.events.push((version, kind, key, object.clone()));
        drop(state);
        self.version.send_replace(version);
        object
    }

    /// Stores an object that was not created by the agent.
    pub fn insert(&self, plural: &str, namespace: &str, object: Value) {
        let name = object["metadata"]["name"].as_str().unwrap().to_owned();
        self.put("ADDED", (plural.to_owned(), namespace.to_owned(), name), object);
    }

    /// Removes an object and all objects that it owns.
    pub fn remove(&self, plural: &str, namespace: &str, name: &str) -> bool {
        let key = (plural.to_owned(), namespace.to_owned(), name.to_owned());
        let Some(object) = self.state.lock().unwrap().objects.get(&key).cloned() else {
            return false;
        };
        self.put("DELETED", key, object.clone());
        let uid = &object["metadata"]["uid"];
        let owned: Vec<Key> = {
            let state = self.state.lock().unwrap();
            let owners = |it: &Value| {
                it["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default()
            };
            let is_owned = |it: &Value| {
                !owners(it).is_empty() && owners(it).iter().all(|owner| owner["uid"] == *uid)
            };
            state
                .objects
                .iter()
                .filter(|(_, it)| is_owned(it))
                .map(|(key, _)| key.clone())
                .collect()
        };
        for (plural, namespace, name) in owned {
            self.remove(&plural, &namespace, &name);
        }
        true
    }

    /// Waits until the condition holds, but at most six seconds.
    async fn until(&self, is_so: impl Fn(&State) -> bool) {
        let mut changed = self.version.subscribe();
        let wait = async {
            while !is_so(&self.state.lock().unwrap()) && changed.changed().await.is_ok() {}
        };
        let _ = tokio::time::timeout(Duration::from_secs(6), wait).await;
    }

    /// Replays the recorded changes of a run.
    async fn play(self: Arc<Self>, run: Key, of: String) {
        let rename = |name: &str| name.replacen(&of, &run.2, 1);
        // A real cluster needs some seconds before the first container runs.
        self.until(|state| state.watched.contains(&run.2)).await;
        for (kind, name, change) in recorded(&of) {
            tokio::time::sleep(self.pace).await;
            let Some(owner) = self.object(&run.0, &run.2) else { return };
            if kind == "pod" {
                // Wait until the logs of the Pod were requested. In a real cluster, there is enough
                // time for this.
                let pod = format!("{}/", rename(&name));
                self.until(|state| state.opened.keys().any(|log| log.starts_with(&pod))).await;
                self.state.lock().unwrap().gone_pods.insert(rename(&name));
                self.version.send_modify(|_| {});
                continue;
            }
            let text = change.to_string().replace(&format!("\"{of}-"), &format!("\"{}-", run.2));
            let change: Value = serde_json::from_str(&text).unwrap();
            if kind == "run" {
                let mut changed = self.version.subscribe();
                while self.waits
                    && change["spec"]["status"].is_string()
                    && self.object(&run.0, &run.2).is_some_and(|it| it["spec"]["status"].is_null())
                {
                    changed.changed().await.unwrap();
                }
                let Some(mut object) = self.object(&run.0, &run.2) else { return };
                merge(&mut object, &change);
                self.put("MODIFIED", run.clone(), object);
                continue;
            }
            let key = ("taskruns".to_owned(), run.1.clone(), rename(&name));
            let (kind, mut object) = match self.object("taskruns", &key.2) {
                Some(object) => ("MODIFIED", object),
                None => (
                    "ADDED",
                    json!({ "metadata": {
                        "name": key.2, "namespace": run.1, "uid": key.2,
                        "creationTimestamp": change["created"],
                        "labels": {
                            "tekton.dev/pipelineRun": run.2,
                            "tekton.dev/pipelineTask": change["task"],
                        },
                        "ownerReferences": [{
                            "kind": "PipelineRun", "name": run.2, "uid": owner["metadata"]["uid"],
                        }],
                    } }),
                ),
            };
            merge(&mut object, &change);
            self.put(kind, key, object);
        }
    }

    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        let method = request.method().clone();
        let uri = request.uri().clone();
        let query: HashMap<String, String> = uri
            .query()
            .unwrap_or_default()
            .split('&')
            .filter_map(|pair| pair.split_once('='))
            .map(|(key, value)| {
                (key.to_owned(), value.replace("%3D", "=").replace("%2F", "/").replace("%3A", ":"))
            })
            .collect();
        let body =
            request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if self.state.lock().unwrap().is_unavailable {
            return Ok(refuse(503, "etcd has no leader"));
        }
        let path = uri.path().strip_prefix(SERVER_PATH).unwrap_or_default();
        let path: Vec<&str> = path.trim_matches('/').split('/').collect();
        let rest = match path.as_slice() {
            ["api", "v1", "namespaces", rest @ ..] => rest,
            ["apis", "tekton.dev", "v1", "namespaces", rest @ ..] => rest,
            ["version"] => return Ok(give(200, &json!({ "gitVersion": "v1.36.2" }))),
            ["apis", "tekton.dev", "v1"] => {
                return Ok(give(200, &json!({ "kind": "APIResourceList" })));
            }
            ["apis", "authorization.k8s.io", ..] => {
                let allowed = body["spec"]["resourceAttributes"]["resource"] != "secrets";
                return Ok(give(201, &json!({ "status": { "allowed": allowed } })));
            }
            _ => return Ok(refuse(404, "the server could not find the requested resource")),
        };
        if method != Method::GET {
            self.state.lock().unwrap().changes.push(format!("{method} {} {body}", rest.join("/")));
        }
        Ok(match rest {
            ["forbidden", ..] | ["strict", "serviceaccounts", ..] => refuse(403, "no permission"),
            ["missing", ..] if method == Method::POST => {
                refuse(404, "namespaces \"missing\" not found")
            }
            [namespace, plural] if method == Method::POST => self.create(namespace, plural, body),
            ["no-watch", _] if query.contains_key("watch") => refuse(403, "no permission"),
            ["no-list", "pipelineruns"] => refuse(403, "no permission"),
            [namespace, plural] => self.list(namespace, plural, &query),
            [_, "pods", pod, "log"] => self.log(pod, &query),
            [namespace, plural, name] => self.one(&method, namespace, plural, name, &body),
            _ => refuse(404, "the server could not find the requested resource"),
        })
    }

    fn create(self: Arc<Self>, namespace: &str, plural: &str, mut object: Value) -> Response<Body> {
        let name = object["metadata"]["name"].as_str().unwrap().to_owned();
        let key = (plural.to_owned(), namespace.to_owned(), name.clone());
        if self.object(plural, &name).is_some() {
            return refuse(409, &format!("{plural} \"{name}\" already exists"));
        }
        let number = self.state.lock().unwrap().version;
        object["metadata"]["uid"] = format!("uid-{number}").into();
        match plural {
            "taskruns" => object["status"] = initial_status(namespace, &object),
            "persistentvolumeclaims" => object["spec"]["storageClassName"] = "local".into(),
            _ => {}
        }
        let object = self.put("ADDED", key.clone(), object);
        if plural == "pipelineruns" {
            let of = object["metadata"]["annotations"]["tenon.dev/run-name"].as_str();
            let playing = Arc::clone(&self).play(key, of.unwrap().to_owned());
            self.tasks.lock().unwrap().spawn(playing);
        }
        give(201, &object)
    }

    fn one(
        &self,
        method: &Method,
        namespace: &str,
        plural: &str,
        name: &str,
        body: &Value,
    ) -> Response<Body> {
        let Some(mut object) = self.object(plural, name) else {
            return refuse(404, &format!("{plural} \"{name}\" not found"));
        };
        let wanted =
            [&body["metadata"]["resourceVersion"], &body["preconditions"]["resourceVersion"]];
        let version = &object["metadata"]["resourceVersion"];
        if *method != Method::GET && wanted.iter().any(|it| !it.is_null() && *it != version) {
            return refuse(409, "the object has been modified");
        }
        match *method {
            Method::DELETE => drop(self.remove(plural, namespace, name)),
            Method::PATCH if object["status"]["completionTime"].is_string() => {
                return refuse(400, "admission webhook denied the request: it is over");
            }
            Method::PATCH => {
                merge(&mut object, body);
                let key = (plural.to_owned(), namespace.to_owned(), name.to_owned());
                object = self.put("MODIFIED", key, object);
            }
            _ => {}
        }
        give(200, &object)
    }

    fn list(
        self: Arc<Self>,
        namespace: &str,
        plural: &str,
        query: &HashMap<String, String>,
    ) -> Response<Body> {
        let (namespace, plural) = (namespace.to_owned(), plural.to_owned());
        let by_name = query
            .get("fieldSelector")
            .and_then(|it| it.strip_prefix("metadata.name="))
            .map(str::to_owned);
        let watched = by_name.clone();
        let by_label = query
            .get("labelSelector")
            .and_then(|it| it.split_once('='))
            .map(|(a, b)| (a.to_owned(), b.to_owned()));
        let fits = move |key: &Key, object: &Value| {
            key.0 == plural
                && key.1 == namespace
                && by_name.as_ref().is_none_or(|name| key.2 == *name)
                && by_label
                    .as_ref()
                    .is_none_or(|(label, value)| object["metadata"]["labels"][label] == *value)
        };
        let mut state = self.state.lock().unwrap();
        if !query.contains_key("watch") {
            let items: Vec<&Value> =
                state.objects.iter().filter(|(key, it)| fits(key, it)).map(|(_, it)| it).collect();
            return give(
                200,
                &json!({ "metadata": { "resourceVersion": state.version.to_string() }, "items": items }),
            );
        }
        let is_watched = watched.is_some_and(|name| state.watched.insert(name));
        let from: u64 = query["resourceVersion"].parse().unwrap();
        let oldest = state.version.saturating_sub(self.problems.kept.unwrap_or(usize::MAX) as u64);
        if from < oldest {
            let status =
                json!({ "kind": "Status", "code": 410, "message": "too old resource version" });
            let event = json!({ "type": "ERROR", "object": status });
            return give(200, &event);
        }
        drop(state);
        if is_watched {
            self.version.send_modify(|_| {});
        }
        let problems = self.problems;
        let server = Arc::clone(&self);
        let events = stream::unfold(
            (from, 0, self.version.subscribe()),
            move |(mut from, sent, mut changed)| {
                let (server, fits) = (Arc::clone(&server), fits.clone());
                async move {
                    loop {
                        {
                            let state = server.state.lock().unwrap();
                            if state.is_unavailable
                                || problems.watch.is_some_and(|most| sent >= most)
                            {
                                return None;
                            }
                            let next = state.events.iter().find(|(version, _, key, object)| {
                                *version > from && fits(key, object)
                            });
                            if let Some((version, kind, _, object)) = next {
                                let line =
                                    format!("{}\n", json!({ "type": kind, "object": object }));
                                return Some((
                                    Ok(Bytes::from(line)),
                                    (*version, sent + 1, changed),
                                ));
                            }
                            from = from.max(state.version);
                        }
                        changed.changed().await.ok()?;
                    }
                }
            },
        );
        flow(events.boxed())
    }

    /// Returns the start time of a container and whether it has ended. Returns `None` if it is not
    /// running yet.
    fn state_of(&self, pod: &str, container: &str) -> Option<(i64, bool)> {
        let state = self.state.lock().unwrap();
        let task_runs = state.objects.iter().filter(|(key, _)| key.0 == "taskruns");
        let attempts = task_runs.flat_map(|(_, it)| {
            let earlier = it["status"]["retriesStatus"].as_array().cloned().unwrap_or_default();
            earlier.into_iter().chain([it["status"].clone()])
        });
        let attempt = attempts.into_iter().find(|status| status["podName"] == pod)?;
        let start: jiff::Timestamp = attempt["startTime"].as_str()?.parse().ok()?;
        let steps = attempt["steps"].as_array()?;
        let step =
            steps.iter().find(|it| container.strip_prefix("step-") == it["name"].as_str())?;
        let is_over = step["terminated"].is_object();
        (is_over || step["running"].is_object()).then_some((start.as_millisecond(), is_over))
    }

    fn log(self: Arc<Self>, pod: &str, query: &HashMap<String, String>) -> Response<Body> {
        let is_gone = |server: &SimulatedCluster, pod: &str| {
            server.state.lock().unwrap().gone_pods.contains(pod)
        };
        if is_gone(&self, pod) {
            return refuse(404, &format!("pods \"{pod}\" not found"));
        }
        let container = query["container"].clone();
        let Some((start, _)) = self.state_of(pod, &container) else {
            return refuse(
                400,
                &format!("container \"{container}\" in pod \"{pod}\" is waiting to start"),
            );
        };
        let since = query
            .get("sinceTime")
            .map(|since| since.parse::<jiff::Timestamp>().unwrap().as_millisecond());
        let follow = query.get("follow").is_some_and(|follow| follow == "true");
        let breaks_after = {
            let mut state = self.state.lock().unwrap();
            let opened = state.opened.entry(format!("{pod}/{container}")).or_default();
            *opened += 1;
            self.problems.log.filter(|_| *opened <= 2)
        };
        self.version.send_modify(|_| {});
        let (server, pod) = (Arc::clone(&self), pod.to_owned());
        let lines = stream::unfold(
            (0, 0, self.version.subscribe()),
            move |(mut next, sent, mut changed)| {
                let (server, pod, container) =
                    (Arc::clone(&server), pod.clone(), container.clone());
                async move {
                    loop {
                        if next > LINES {
                            let broken = std::io::Error::other("the connection breaks off");
                            return Some((Err(broken), (LINES, 0, changed)));
                        }
                        if next == LINES || server.state.lock().unwrap().is_unavailable {
                            return None;
                        }
                        let is_over = is_gone(&server, &pod)
                            || server.state_of(&pod, &container).is_none_or(|it| it.1);
                        if next >= LINES - 2 && !is_over {
                            if !follow {
                                return None;
                            }
                            changed.changed().await.ok()?;
                            continue;
                        }
                        // Some lines have equal timestamps, and some are slightly older than the
                        // previous line.
                        let time = start + [0, 400, 399, 1400, 1400][next];
                        next += 1;
                        if since.is_some_and(|since| time < since) {
                            continue;
                        }
                        let at = jiff::Timestamp::from_millisecond(time).unwrap();
                        let line =
                            format!("{at} {container} of {pod} says {next}, not s3cr3t-word\n");
                        if breaks_after == Some(sent) {
                            let part = Bytes::from(line[..40].to_owned());
                            return Some((Ok(part), (LINES + 1, 0, changed)));
                        }
                        return Some((Ok(Bytes::from(line)), (next, sent + 1, changed)));
                    }
                }
            },
        );
        flow(lines.boxed())
    }
}

/// Returns the status of a TaskRun that a client has created. It ends immediately, unless a quota
/// forbids its Pod.
fn initial_status(namespace: &str, task_run: &Value) -> Value {
    if namespace == FULL_NAMESPACE {
        return snapshot("upload-quota").next().unwrap().1["status"].take();
    }
    let time = "2026-01-01T00:00:00Z";
    let steps = task_run["spec"]["taskSpec"]["steps"].as_array().unwrap();
    let has_privileges = |step: &Value| step["securityContext"]["runAsNonRoot"] != true;
    if namespace == RESTRICTED_NAMESPACE && steps.iter().any(has_privileges) {
        let message = "pods \"files\" is forbidden: violates PodSecurity \"restricted:latest\": runAsNonRoot != true";
        let condition = json!({ "type": "Succeeded", "status": "False", "message": message });
        return json!({ "conditions": [condition], "completionTime": time });
    }
    let steps: Vec<Value> =
        steps.iter().map(|step| json!({ "name": step["name"], "terminated": {} })).collect();
    json!({
        "conditions": [{ "type": "Succeeded", "status": "True" }],
        "podName": format!("{}-pod", task_run["metadata"]["name"].as_str().unwrap()),
        "startTime": time,
        "completionTime": time,
        "steps": steps,
    })
}

fn flow(lines: BoxStream<'static, Result<Bytes, std::io::Error>>) -> Response<Body> {
    Response::new(StreamBody::new(lines.map(|line| line.map(Frame::data))).boxed_unsync())
}

fn give(status: u16, object: &Value) -> Response<Body> {
    let text = Bytes::from(format!("{object}\n"));
    let mut answer = flow(stream::iter([Ok(text)]).boxed());
    *answer.status_mut() = StatusCode::from_u16(status).unwrap();
    answer
}

fn refuse(status: u16, message: &str) -> Response<Body> {
    give(
        status,
        &json!({ "kind": "Status", "status": "Failure", "message": message, "code": status }),
    )
}
