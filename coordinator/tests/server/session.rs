//! Tests the sessions of browsers.

use axum::http::{Request, StatusCode};
use http_body_util::BodyExt;
use serde_json::Value;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt;

use super::Limits;
use super::permissions::Secured;

/// Sends a request. Returns the status, the cookie that the response sets, and the body.
async fn ask(
    channel: &Channel,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> (StatusCode, String, Value) {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let response = channel.clone().oneshot(request.body(Body::empty()).unwrap());
    let answer = tokio::time::timeout(super::TEST_TIMEOUT, response).await.unwrap().unwrap();
    let cookie = answer.headers().get("set-cookie").map(|it| it.to_str().unwrap().to_owned());
    let status = answer.status();
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    (status, cookie.unwrap_or_default(), serde_json::from_slice(&body).unwrap())
}

#[tokio::test]
async fn session_tokens_cannot_be_used_by_other_sites() {
    let secured = Secured::start(Limits::default()).await;
    let access = &secured.callers[&'S'];
    let channel = secured.dial(access).await.unwrap();
    let token = access.header().unwrap().to_str().unwrap().to_owned();
    let shown = [("authorization", token.as_str())];

    let (status, cookie, _) = ask(&channel, "POST", "/v1/session", &shown).await;
    assert_eq!(status, StatusCode::OK);
    assert!(cookie.contains("; Secure; HttpOnly; SameSite=Strict"), "{cookie}");
    let kept = ("cookie", cookie.split(';').next().unwrap());
    let (_, _, me) = ask(&channel, "GET", "/v1/whoami", &[kept]).await;
    assert_eq!((&me["name"], &me["role"]), (&"S, browser".into(), &"submitter".into()));
    let why = me["mayNot"]["createToken"].as_str().unwrap();
    assert!(why.contains("it requires the role admin"), "{why}");
    assert_eq!(me["mayNot"]["cancelRun"], Value::Null);

    let cancel = "/v1/runs/01JD3ZQ2T9F8V6K4M1N7P5R3S0/cancel";
    for foreign in [("origin", "https://evil.example"), ("sec-fetch-site", "same-site")] {
        let (_, _, fault) = ask(&channel, "POST", cancel, &[kept, foreign]).await;
        assert_eq!(fault["code"], "denied/cross-site", "{foreign:?}");
    }
    let own = ("sec-fetch-site", "same-origin");
    let (status, ..) = ask(&channel, "POST", cancel, &[kept, own]).await;
    assert_eq!(status, StatusCode::NOT_FOUND);

    // Signing out only revokes the token of the browser.
    let (_, _, fault) = ask(&channel, "DELETE", "/v1/session", &shown).await;
    assert_eq!(fault["code"], "conflict/no-session");
    let (status, cookie, _) = ask(&channel, "DELETE", "/v1/session", &[kept, own]).await;
    assert_eq!(status, StatusCode::OK);
    assert!(cookie.contains("Max-Age=0"), "{cookie}");
    let (status, ..) = ask(&channel, "GET", "/v1/whoami", &[kept]).await;
    assert_eq!(status, StatusCode::UNAUTHORIZED);
    let (status, ..) = ask(&channel, "GET", "/v1/whoami", &shown).await;
    assert_eq!(status, StatusCode::OK);
    secured.server.stop().await;
}
