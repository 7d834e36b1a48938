//! Tests of signatures, tokens and the stored form of an event.

use ring::hmac;
use serde_json::json;
use tenon_triggers::{Event, Listener, Request, SecretKey, Secrets};

use crate::support::{EVENT_ID, assert_contains, describe, echo_listener, listener, request};

const SECRET: &str = "correct-horse";
const BODY: &str = r#"{"ref": "main"}"#;

fn secrets(value: &str) -> Secrets {
    let key = SecretKey { namespace: "ci".into(), name: "hook".into(), key: "value".into() };
    vec![(key, value.into())]
}

fn sign(hash: &str, secret: &str, body: &str) -> String {
    let algorithm =
        if hash == "sha1" { hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY } else { hmac::HMAC_SHA256 };
    let tag = hmac::sign(&hmac::Key::new(algorithm, secret.as_bytes()), body.as_bytes());
    tag.as_ref().iter().fold(format!("{hash}="), |text, byte| format!("{text}{byte:02x}"))
}

fn signed_listener(forge: &str) -> Listener {
    let secret =
        json!({"name": "secretRef", "value": {"secretName": "hook", "secretKey": "value"}});
    echo_listener(&json!([{"ref": {"name": forge}, "params": [secret]}]), "$(body.ref)")
}

/// Authenticates a request, and evaluates it after storing the event and the listener.
fn deliver(listener: &Listener, request: Request, is_authorized: bool) -> Option<Vec<String>> {
    let secrets = secrets(SECRET);
    let stored =
        serde_json::to_string(&listener.authenticate(request, &secrets, is_authorized)?).unwrap();
    assert!(!stored.contains(SECRET) && !stored.contains("sha256="), "{stored}");
    let event: Event = serde_json::from_str(&stored).unwrap();
    let listener: Listener = serde_json::from_value(json!(listener)).unwrap();
    Some(
        listener
            .evaluate(&event, EVENT_ID, &secrets)
            .iter()
            .map(|outcome| describe(&outcome.result))
            .collect(),
    )
}

#[test]
fn each_forge_needs_its_own_credential() {
    for (forge, header, valid, wrong) in [
        ("github", "X-Hub-Signature-256", sign("sha256", SECRET, BODY), sign("sha1", SECRET, BODY)),
        ("bitbucket", "x-hub-signature", sign("sha1", SECRET, BODY), sign("sha1", SECRET, "{}")),
        ("gitlab", "X-Gitlab-Token", SECRET.to_owned(), "correct".to_owned()),
    ] {
        let listener = signed_listener(forge);
        assert!(!listener.needs_token());
        assert_eq!(listener.secret_keys(), [secrets("").remove(0).0]);
        assert_eq!(
            deliver(&listener, request(&[(header, &valid)], BODY), false).unwrap(),
            ["main"]
        );
        // A token does not replace the secret.
        assert_eq!(deliver(&listener, request(&[(header, &wrong)], BODY), true), None, "{forge}");
        assert_eq!(
            deliver(&listener, request(&[("X-Other", &valid)], BODY), true),
            None,
            "{forge}"
        );
    }
}

#[test]
fn a_missing_or_empty_secret_authenticates_nothing() {
    let signature = sign("sha256", "", BODY);
    let request = request(&[("X-Hub-Signature-256", &signature), ("X-Gitlab-Token", "")], BODY);
    for forge in ["github", "gitlab"] {
        for secrets in [Secrets::new(), secrets("")] {
            assert_eq!(signed_listener(forge).authenticate(request.clone(), &secrets, true), None);
        }
    }
}

#[test]
fn the_secret_of_one_trigger_does_not_start_another() {
    let listener = listener(
        "triggers:
        - interceptors: [{gitlab: {secretRef: {secretName: hook, secretKey: value}}}]
          bindings: [{name: text, value: signed}]
          template: {ref: echo}
        - {bindings: [{name: text, value: open}], template: {ref: echo}}",
        &[],
    );
    assert!(listener.needs_token());
    assert_eq!(deliver(&listener, request(&[], BODY), false), None);

    let signed = deliver(&listener, request(&[("X-Gitlab-Token", SECRET)], BODY), false).unwrap();
    assert_eq!(signed[0], "signed");
    assert_contains(&signed[1], "not matched: the trigger has no secret");

    let with_token = deliver(&listener, request(&[], BODY), true).unwrap();
    assert_contains(&with_token[0], "not matched: the header X-Gitlab-Token is missing");
    assert_eq!(with_token[1], "open");
}

#[test]
fn a_stored_event_has_no_credential_headers() {
    let headers =
        [("Authorization", "Bearer abc"), ("Cookie", "a=b"), ("X-Pass", SECRET), ("X-Id", "7")];
    let listener = echo_listener(&json!([]), "$(header)");
    assert_eq!(deliver(&listener, request(&headers, BODY), true).unwrap(), [r#"{"X-Id":"7"}"#]);
}

#[test]
fn compare_secret_works_for_a_stored_event() {
    let comparing = |text: &str| {
        let filter = format!("{text}.compareSecret('value', 'hook')");
        echo_listener(&json!([{"cel": {"filter": filter}}]), "$(body.ref)")
    };
    let in_header = comparing("header.canonical('X-Pass')");
    assert!(!in_header.needs_token());
    assert_eq!(deliver(&in_header, request(&[("x-pass", SECRET)], BODY), false).unwrap(), ["main"]);
    assert_eq!(deliver(&in_header, request(&[("X-Pass", "guess")], BODY), true), None);
    let elsewhere = deliver(&in_header, request(&[("X-Other", SECRET)], BODY), false).unwrap();
    assert_contains(&elsewhere[0], "the filter is false");

    let bearer = comparing("header.canonical('Authorization').split(' ')[1]");
    let header = format!("Bearer {SECRET}");
    assert_eq!(
        deliver(&bearer, request(&[("Authorization", &header)], BODY), false).unwrap(),
        ["main"]
    );

    let in_query = comparing("requestURL.parseURL().query.key");
    let with_query = Request { url: format!("/?a=b&key={SECRET}"), ..request(&[], BODY) };
    assert_eq!(deliver(&in_query, with_query, false).unwrap(), ["main"]);
}

#[test]
fn a_placeholder_from_a_stored_event_is_no_credential() {
    let filter = "body.pass.compareSecret('value', 'hook')";
    let listener = echo_listener(&json!([{"cel": {"filter": filter}}]), "ok");
    assert!(listener.needs_token());
    let earlier =
        listener.authenticate(request(&[("X-Pass", SECRET)], "{}"), &secrets(SECRET), true);
    let placeholder = json!(earlier)["maskedHeaders"][0][1].as_str().unwrap().to_owned();
    let copy = request(&[("X-Pass", &placeholder)], &json!({"pass": placeholder}).to_string());
    assert_contains(&deliver(&listener, copy, true).unwrap()[0], "the filter is false");
}

#[test]
fn a_reason_contains_no_secret() {
    let listener = echo_listener(&json!([{"cel": {"filter": "body[body.pass] == 1"}}]), "ok");
    let secrets = secrets(SECRET);
    let event =
        listener.assume_signed(request(&[], &json!({"pass": SECRET}).to_string()), &secrets);
    let reason = describe(&listener.evaluate(&event, EVENT_ID, &secrets)[0].result);
    assert_contains(&reason, "the field \"***\" is missing");
}

#[test]
fn the_body_must_be_an_object_unless_the_listener_allows_others() {
    let strict = signed_listener("github");
    assert_eq!(strict.check_body(&request(&[], " {\"a\": [1]}\n")), Ok(()));
    for body in ["", "[]", "a=b", "{", "{} {}"] {
        assert!(strict.check_body(&request(&[], body)).is_err(), "{body}");
    }
    let mut lenient = crate::support::object("EventListener", "forms", "labelSelector: {}");
    lenient["metadata"]["annotations"] = json!({"tekton.dev/payload-validation": "false"});
    let lenient = tenon_triggers::resolve(&lenient, &[], tenon_triggers::Reach::OwnNamespace);
    assert_eq!(lenient.check_body(&request(&[], "a=b")), Ok(()));
    let too_large = " ".repeat(tenon_triggers::MAX_BODY_BYTES.as_usize() + 1);
    assert_contains(&lenient.check_body(&request(&[], &too_large)).unwrap_err().message, "25 MiB");
}
