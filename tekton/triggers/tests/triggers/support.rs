//! Builds listeners and requests.

use serde_json::{Value, json};
use tenon_tekton::load::parse_tree;
use tenon_triggers::{Listener, Reach, Request, Secrets, TriggerResult, resolve};

pub const EVENT_ID: &str = "event-1";

/// Creates an object in the namespace `ci`. `spec` is YAML.
pub fn object(kind: &str, name: &str, spec: &str) -> Value {
    json!({
        "apiVersion": "triggers.tekton.dev/v1beta1",
        "kind": kind,
        "metadata": {"name": name, "namespace": "ci"},
        "spec": parse_tree(spec).unwrap(),
    })
}

/// The template `echo`, whose TaskRun has the param `text`.
pub fn echo_template() -> Value {
    let spec = "
        params: [{name: text}]
        resourceTemplates:
        - apiVersion: tekton.dev/v1
          kind: TaskRun
          metadata: {generateName: echo-}
          spec: {taskRef: {name: echo}, params: [{name: text, value: $(tt.params.text)}]}";
    object("TriggerTemplate", "echo", spec)
}

/// Resolves the listener `hooks` with the template `echo` and further objects.
pub fn listener(spec: &str, objects: &[Value]) -> Listener {
    let objects = [&[echo_template()], objects].concat();
    resolve(&object("EventListener", "hooks", spec), &objects, Reach::OwnNamespace)
}

/// Creates a listener with one trigger, which passes the binding `value` to the template `echo`.
pub fn echo_listener(interceptors: &Value, value: &str) -> Listener {
    let bindings = json!([{"name": "text", "value": value}]);
    let mut hooks = object("EventListener", "hooks", "{}");
    hooks["spec"]["triggers"] =
        json!([{"interceptors": interceptors, "bindings": bindings, "template": {"ref": "echo"}}]);
    resolve(&hooks, &[echo_template()], Reach::OwnNamespace)
}

pub fn request(headers: &[(&str, &str)], body: &str) -> Request {
    let headers = headers.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    Request { url: "/hook?env=test".to_owned(), headers: headers.collect(), body: body.to_owned() }
}

/// Returns the results for a request with a token.
pub fn results(listener: &Listener, request: Request) -> Vec<TriggerResult> {
    let secrets = Secrets::new();
    let event = listener.authenticate(request, &secrets, true).unwrap();
    listener
        .evaluate(&event, EVENT_ID, &secrets)
        .into_iter()
        .map(|outcome| outcome.result)
        .collect()
}

/// Returns the first param of the first run, or the reason why there is no run.
pub fn describe(result: &TriggerResult) -> String {
    match result {
        TriggerResult::Matched { runs, .. } => {
            runs[0]["spec"]["params"][0]["value"].as_str().unwrap().to_owned()
        }
        TriggerResult::NotMatched(reason) => format!("not matched: {reason}"),
        TriggerResult::Failed(reason) => format!("failed: {reason}"),
    }
}

#[track_caller]
pub fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}
