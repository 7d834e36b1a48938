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

#[tokio::test]
async fn the_sessions_of_a_token_are_limited_and_cannot_prolong_themselves() {
    let secured = Secured::start(Limits::default()).await;
    let access = &secured.callers[&'V'];
    let channel = secured.dial(access).await.unwrap();
    let shown = [("authorization", access.header().unwrap().to_str().unwrap())];
    let expiries = || -> Vec<_> {
        let trust = secured.server.handle().trust().borrow().clone();
        trust
            .tokens
            .values()
            .filter(|token| token.parent.is_some())
            .map(|token| token.expires)
            .collect()
    };

    let (_, first, _) = ask(&channel, "POST", "/v1/session", &shown).await;
    let first = [("cookie", first.split(';').next().unwrap())];
    let created = tenon_server::access::now();
    let has_ticked = async || (tenon_server::access::now() > created).then_some(());
    super::wait_until("the clock to advance", has_ticked).await;
    assert_eq!(ask(&channel, "POST", "/v1/session", &first).await.0, StatusCode::OK);
    assert!(matches!(expiries()[..], [one, other] if one == other), "{:?}", expiries());

    let patient = [shown[0], ("request-timeout", "60")];
    let sign_ins = (0..55).map(|_| ask(&channel, "POST", "/v1/session", &patient));
    let responses = futures_util::future::join_all(sign_ins).await;
    assert!(responses.iter().all(|(status, ..)| *status == StatusCode::OK), "{responses:?}");
    assert_eq!(expiries().len(), 50);
    assert_eq!(ask(&channel, "GET", "/v1/whoami", &first).await.0, StatusCode::UNAUTHORIZED);
    secured.server.stop().await;
}
