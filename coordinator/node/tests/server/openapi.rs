//! Tests the OpenAPI document that the server returns.

use super::*;

/// If this environment variable is set, the test writes the document instead of comparing it.
const REWRITE_VARIABLE: &str = "TENON_REWRITE";

async fn document() -> Value {
    let server = Server::start(Limits::default()).await;
    let document = server.get("/openapi.json").await.json();
    server.stop().await;
    document
}

#[test]
fn the_committed_document_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/openapi.json");
    let now =
        serde_json::to_string_pretty(&tenon_server::generate_openapi_document()).unwrap() + "\n";
    if std::env::var_os(REWRITE_VARIABLE).is_some() {
        std::fs::write(path, &now).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        committed == now,
        "docs/openapi.json is out of date: `just fix` updates it, or \
         {REWRITE_VARIABLE}=1 cargo test -p tenon-node --test whole openapi"
    );
}

#[tokio::test]
async fn references_are_valid_and_operation_ids_are_unique() {
    let document = document().await;
    let text = document.to_string();
    for reference in text.split("\"$ref\":\"#").skip(1) {
        let pointer = reference.split('"').next().unwrap();
        assert!(document.pointer(pointer).is_some(), "{pointer}");
    }
    let paths = document["paths"].as_object().unwrap();
    let operations = paths.values().flat_map(|path| path.as_object().unwrap().values());
    let mut ids: Vec<_> = operations.map(|it| it["operationId"].as_str().unwrap()).collect();
    let count = ids.len();
    ids.sort_unstable();
    ids.dedup();
    assert!(count > 50 && ids.len() == count, "{count} operations have {} ids", ids.len());
}
