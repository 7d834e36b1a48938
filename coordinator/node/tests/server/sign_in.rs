//! Tests how long the sessions and tokens of people work, with a simulated identity provider.

use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::{get, post};
use tenon_client::Access;
use tenon_server::access::now;
use tenon_signin::SignIn;
use tenon_trust::{Change, Millis, NewSession, PeopleChange, Person, SecretHash, Token, TokenKind};
use tokio::sync::watch;

use super::permissions::Secured;
use super::*;

const HOUR: Millis = 3_600_000;

/// Writes a configuration with one provider, which gives a role to the group `staff`.
fn write_config(path: &std::path::Path, issuer: &str, role: &str) {
    let rules = [json!({"group": "staff", "role": role})];
    let providers = [json!({"name": "a", "issuer": issuer, "clientId": "t", "rules": rules})];
    let text = json!({"refreshInterval": "1s", "providers": providers}).to_string();
    std::fs::write(path, text).unwrap();
}

/// A coordinator with single sign-on, and its identity provider.
struct World {
    secured: Secured,
    issuer: String,
    /// The error with which the provider responds to a refresh.
    refresh_error: watch::Sender<Option<&'static str>>,
    /// The directory that contains `sign-in.yaml`.
    dir: TempDir,
    _provider: JoinSet<std::io::Result<()>>,
}

impl World {
    async fn start(refresh_error: Option<&'static str>) -> World {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let body = |value: Value| ([("content-type", "application/json")], value.to_string());
        let discovery = body(json!({
            "issuer": issuer,
            "authorization_endpoint": format!("{issuer}/authorize"),
            "token_endpoint": format!("{issuer}/token"),
            "jwks_uri": format!("{issuer}/keys"),
            "userinfo_endpoint": format!("{issuer}/userinfo"),
        }));
        let (refresh_error, current) = watch::channel(refresh_error);
        let token = async move || match *current.borrow() {
            Some(error) => (StatusCode::BAD_REQUEST, body(json!({"error": error}))),
            None => (StatusCode::OK, body(json!({"access_token": "a"}))),
        };
        let routes = Router::new()
            .route("/.well-known/openid-configuration", get(discovery))
            .route("/token", post(token))
            .route("/userinfo", get(body(json!({"sub": "17", "groups": ["staff"]}))));
        let mut provider = JoinSet::new();
        provider.spawn(axum::serve(listener, routes).into_future());

        let dir = TempDir::new().unwrap();
        let config = dir.path().join("sign-in.yaml");
        write_config(&config, &issuer, "viewer");
        let sign_in = Some(Arc::new(SignIn::load(&config).unwrap()));
        let options = ServerOptions { sign_in, ..ServerOptions::default() };
        let secured = Secured::with_server(Server::start_with_options(options, true).await).await;
        World { secured, issuer, refresh_error, dir, _provider: provider }
    }

    /// Starts a session of one hour for Ann, whose groups were last read at `refreshed`. The record
    /// has no time for a suspension, like those of older releases.
    async fn sign_in(&self, refreshed: Millis) -> Access {
        let refresh_token = self.secured.server.handle().encrypt_text("refresh token", "r");
        let person = Box::new(Person {
            name: "ann".to_owned(),
            issuer: self.issuer.clone(),
            subject: "17".to_owned(),
            groups: vec!["staff".to_owned()],
            grants: ["viewer".parse().unwrap()].into_iter().collect(),
            sealed_refresh_token: Some(refresh_token.unwrap()),
            refreshed,
            active_until: None,
        });
        let token = Token::random(TokenKind::Api, self.secured.authority.fingerprint().unwrap());
        let token = token.unwrap();
        let (id, hash) = (token.id.clone(), SecretHash::of(&token.secret));
        let session = NewSession { id, name: "browser".to_owned(), hash, lifetime: HOUR };
        let change = PeopleChange::SignIn { id: "ann".to_owned(), person, session };
        self.secured.change(Change::People(change)).await;
        Access::of_user(Some(&token.reveal()), None).unwrap()
    }

    /// Waits until a request with a token gets this status, and returns the response.
    async fn wait_for_status(&self, access: &Access, wanted: u16) -> Value {
        wait_until(&format!("status {wanted}"), async || {
            let (status, body) = self.secured.send(access, "GET", "/v1/whoami", &Value::Null).await;
            (status == wanted).then_some(body)
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_are_suspended_while_no_refresh_has_succeeded_for_a_session_lifetime() {
    // Dex responds with this error to the refresh token of a person who has left.
    let world = World::start(Some("invalid_request")).await;
    let ann = world.sign_in(now() - 13 * HOUR).await;
    let refusal = world.wait_for_status(&ann, 401).await;
    assert!(refusal["message"].as_str().unwrap().contains("is suspended"), "{refusal}");

    world.refresh_error.send_replace(None);
    world.wait_for_status(&ann, 200).await;
    world.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_refresh_token_suspends_personal_tokens_until_the_next_sign_in() {
    let world = World::start(None).await;
    let ann = world.sign_in(now()).await;
    let request = json!({"name": "script", "role": "viewer"});
    let (_, created) = world.secured.send(&ann, "POST", "/v1/personal-tokens", &request).await;
    let script = Access::of_user(Some(&crate::support::text(&created["token"])), None).unwrap();

    world.refresh_error.send_replace(Some("invalid_grant"));
    let refusal = world.wait_for_status(&script, 401).await;
    assert!(refusal["message"].as_str().unwrap().contains("is suspended"), "{refusal}");

    world.refresh_error.send_replace(None);
    world.sign_in(now()).await;
    world.wait_for_status(&script, 200).await;
    world.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_ends_with_the_session_that_has_confirmed_it() {
    let world = World::start(None).await;
    let ann = world.sign_in(now()).await;
    let request = json!({"secretHash": "0".repeat(64), "host": "laptop"});
    let (_, login) = world.secured.send(&ann, "POST", "/v1/logins", &request).await;
    let path = format!("/v1/logins/{}", crate::support::text(&login["code"]));
    let (status, confirmed) =
        world.secured.send(&ann, "POST", &path, &json!({"confirmed": true})).await;
    assert_eq!(status, 200, "{confirmed}");

    let trust = world.secured.server.handle().trust().borrow().clone();
    let expiries: Vec<_> = trust.tokens_of("ann").map(|(_, token)| token.expires).collect();
    assert!(matches!(expiries[..], [one, other] if one == other), "{expiries:?}");
    world.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_rules_apply_to_a_session_without_a_restart() {
    let world = World::start(None).await;
    let ann = world.sign_in(now()).await;
    assert_eq!(world.wait_for_status(&ann, 200).await["role"], "viewer");

    write_config(&world.dir.path().join("sign-in.yaml"), &world.issuer, "operator");
    wait_until("the new role", async || {
        let (_, user) = world.secured.send(&ann, "GET", "/v1/whoami", &Value::Null).await;
        (user["role"] == "operator").then_some(())
    })
    .await;
    world.secured.server.stop().await;
}

#[test]
fn an_unusable_configuration_keeps_the_rules_and_is_reported_once() {
    let issuer = "https://id.example";
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("sign-in.yaml");
    write_config(&path, issuer, "viewer");
    let sign_in = SignIn::load(&path).unwrap();
    let roles = || sign_in.providers[0].config().grants_for_group("staff").to_string();
    let assert_rejected = |expected: &str| {
        assert_eq!(sign_in.reload_rules(), Ok(false));
        let error = sign_in.reload_rules().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(sign_in.reload_rules(), Ok(false));
        assert_eq!(roles(), "viewer");
    };

    write_config(&path, issuer, "owner");
    assert_rejected("a rule cannot give the role");
    write_config(&path, "https://other.example", "admin");
    assert_rejected("restart the coordinator");
    std::fs::remove_file(&path).unwrap();
    assert_rejected("cannot read");

    // A version that only one read has seen may be incomplete, so it is never applied.
    write_config(&path, issuer, "admin");
    assert_eq!(sign_in.reload_rules(), Ok(false));
    write_config(&path, issuer, "operator");
    assert_eq!(sign_in.reload_rules(), Ok(false));
    assert_eq!(roles(), "viewer");
    assert_eq!(sign_in.reload_rules(), Ok(true));
    assert_eq!(roles(), "operator");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_logins_observe_the_limit_of_an_address() {
    let world = World::start(None).await;
    let ann = world.sign_in(now()).await;
    let request = json!({"secretHash": "0".repeat(64), "host": "laptop"});
    let begin = || world.secured.send(&ann, "POST", "/v1/logins", &request);
    for _ in 0..49 {
        assert_eq!(begin().await.0, 200);
    }
    let responses = futures_util::future::join_all((0..10).map(|_| begin())).await;
    assert_eq!(responses.iter().filter(|(status, _)| *status == 200).count(), 1);
    world.secured.server.stop().await;
}
