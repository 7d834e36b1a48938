//! Evaluates an arbitrary binding of Tekton Triggers for an arbitrary body. The first line of the
//! input is the binding's value, and the rest is the body. They may only change the text of a param.
#![no_main]

use libfuzzer_sys::fuzz_target;
use serde_json::{Value, json};
use tenon_triggers::{Reach, Request, TriggerResult, resolve, validate};

fn evaluate(value: &str, body: &str) -> TriggerResult {
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "TaskRun",
        "spec": {"params": [{"name": "text", "value": "$(tt.params.text)"}]},
    });
    let object = json!({
        "apiVersion": "triggers.tekton.dev/v1beta1",
        "kind": "EventListener",
        "metadata": {"name": "hooks"},
        "spec": {"triggers": [{
            "bindings": [{"name": "text", "value": value}],
            "template": {"spec": {"params": [{"name": "text"}], "resourcetemplates": [run]}},
        }]},
    });
    let listener = resolve(&object, &[], Reach::OwnNamespace);
    assert_eq!(validate(&object).is_empty(), listener.defects().is_empty());
    let headers = vec![("X-Event".to_owned(), "push".to_owned())];
    let request = Request { url: "/".to_owned(), headers, body: body.to_owned() };
    let event = listener.assume_signed(request, &Vec::new());
    listener.evaluate(&event, "event", &Vec::new()).remove(0).result
}

fn without_param(result: TriggerResult) -> Option<(Vec<Value>, Vec<Value>)> {
    let TriggerResult::Matched { mut runs, companions } = result else { return None };
    assert!(runs[0]["spec"]["params"][0]["value"].take().is_string());
    Some((runs, companions))
}

fuzz_target!(|text: &str| {
    let (value, body) = text.split_once('\n').unwrap_or((text, "{}"));
    let result = evaluate(value, body);
    assert_eq!(result, evaluate(value, body));
    if let Some(rest) = without_param(result) {
        assert_eq!(Some(rest), without_param(evaluate("", "{}")));
    }
});
