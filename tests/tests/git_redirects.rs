//! Tests of Git servers that ask for a password, and then redirect.

use std::path::PathBuf;

use serde_json::{Value, json};
use tenon_tests::{CommandOutput, Tenon};

use crate::resolvers::git::{guarded, repository};
use crate::resolvers::server::{Server, git, reply};

const SECRET: &str =
    "{apiVersion: v1, kind: Secret, metadata: {name: access}, stringData: {token: tok/en+1}}";

/// Starts a server that requires a password, and redirects `/old` to `/r.git` on `new_server`.
fn start_redirecting(root: PathBuf, new_server: String) -> Server {
    let serve = guarded(root);
    Server::start(move |request| match request.path.strip_prefix("/old") {
        Some(rest) if !request.header("authorization").is_empty() => {
            let query = if request.query.is_empty() { "" } else { "?" };
            let location = format!("{new_server}/r.git{rest}{query}{}", request.query);
            reply(301, "").header("location", &location)
        }
        _ => serve(request),
    })
}

fn to_params(fields: &Value) -> Value {
    let fields = fields.as_object().unwrap().iter();
    fields.map(|(name, value)| json!({"name": name, "value": value})).collect()
}

/// Reads the repository `/old` with `git-clone` and with the resolver, each with the password in
/// the URL and in a Secret.
fn read_in_all_ways(tenon: &Tenon, server: &Server) -> [CommandOutput; 4] {
    let url = format!("{}/old", server.url);
    let url_with_password = url.replace("://", "://git:tok%2Fen+1@");
    let clone = |params: Value| {
        let native =
            json!({"resolver": "native", "params": to_params(&json!({"name": "git-clone"}))});
        json!({"taskSpec": {"steps": [{"name": "s", "ref": native, "params": to_params(&params)}]}})
    };
    let resolve = |mut params: Value| {
        params["pathInRepo"] = "tasks/hello.yaml".into();
        json!({"taskRef": {"resolver": "git", "params": to_params(&params)}})
    };
    [
        clone(json!({"url": url_with_password, "path": "source"})),
        clone(json!({"url": url, "path": "source", "secret": "access"})),
        resolve(json!({"url": url_with_password})),
        resolve(json!({"url": url, "gitToken": "access"})),
    ]
    .map(|spec| {
        let run = json!({
            "apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "r"}, "spec": spec,
        });
        tenon.run(&format!("{run}\n---\n{SECRET}"), &[])
    })
}

#[test]
fn a_password_does_not_follow_a_redirect_to_another_server() {
    let tenon = Tenon::host().with_env("TENON_OFFLINE", "false");
    let (root, _) = repository(&tenon);
    let public = root.clone();
    let other = Server::start(move |request| git(&public, request));
    let server = start_redirecting(root, other.url.clone());

    let outputs = read_in_all_ways(&tenon, &server);

    assert!(!other.asked().is_empty());
    for request in other.asked() {
        assert_eq!(request.header("authorization"), "", "{} {}", request.method, request.path);
    }
    for output in outputs {
        let text = format!("{}{}", output.stdout, output.stderr);
        assert!(output.code != 0 && text.contains("use the new URL"), "{text}");
    }
}

#[test]
fn a_repository_that_was_renamed_on_its_server_can_be_read() {
    let tenon = Tenon::host().with_env("TENON_OFFLINE", "false");
    let (root, _) = repository(&tenon);
    let server = start_redirecting(root, String::new());
    for output in read_in_all_ways(&tenon, &server) {
        output.expect(0);
    }
}
