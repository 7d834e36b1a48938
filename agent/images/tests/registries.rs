//! Pulling through gateways and mirrors, and from registries that differ from Docker Hub.

use std::fs;

use serde_json::json;
use tenon_images::{ErrorKind, Platform, PullPolicy, RegistrySettings};

use crate::server::{Request, Response, Server};
use crate::support::{TestImage, TestStore, descriptor, read};

fn secret_for(server: &Server) -> Vec<Vec<u8>> {
    let secret = json!({&server.address: {"username": "user", "password": "right"}});
    vec![secret.to_string().into_bytes()]
}

fn authorization(request: &Request) -> &str {
    request.headers.get("authorization").map_or("", String::as_str)
}

/// Responds like a registry that issues anonymous tokens only for the repository `inner/app`.
fn require_token(request: &Request, response: Response) -> Response {
    if request.path.starts_with("/token") {
        let has_scope = request.path.contains("scope=repository%3Ainner%2Fapp%3Apull");
        return Response::new(200, json!({"token": has_scope.to_string()}).to_string());
    }
    if authorization(request) == "Bearer true" {
        return response;
    }
    let realm = format!("http://{}/token", request.headers["host"]);
    let challenge = format!("Bearer realm=\"{realm}\",scope=\"repository:inner/app:pull\"");
    Response::new(401, "").header("www-authenticate", challenge)
}

#[tokio::test]
async fn a_token_is_also_requested_for_the_scope_of_the_challenge() {
    let server = Server::start(&TestImage::with_file(""), require_token);
    TestStore::new().pull(&server.image()).await.unwrap();
}

#[tokio::test]
async fn the_target_of_a_redirect_gets_an_anonymous_token() {
    let (test, image) = (TestStore::new(), TestImage::with_file("moved"));
    let target = Server::start(&image, require_token);
    let address = target.address.clone();
    let gateway = Server::start(&image, move |request, _| {
        if !authorization(request).starts_with("Basic") {
            return Response::new(401, "").header("www-authenticate", "Basic realm=\"test\"");
        }
        Response::new(307, "").header("location", format!("http://{address}{}", request.path))
    });
    let (name, secrets) = (gateway.image(), secret_for(&gateway));
    let pulled = test.store.ensure(&name, PullPolicy::Always, &secrets, &|_| {}).await.unwrap();
    assert_eq!(read(&pulled, "file").unwrap(), "moved");
    let has_scheme = |server: &Server, scheme| {
        server.requests("").iter().any(|request| authorization(request).starts_with(scheme))
    };
    assert!(!has_scheme(&target, "Basic") && !has_scheme(&gateway, "Bearer"));
}

#[tokio::test]
async fn neither_a_redirect_nor_a_challenge_leads_to_another_host_without_tls() {
    for (status, header, value) in [
        (307, "location", "http://store.invalid/manifest"),
        (401, "www-authenticate", "Bearer realm=\"http://auth.invalid/token\""),
    ] {
        let server = Server::start(&TestImage::with_file(""), move |_, _| {
            Response::new(status, "").header(header, value)
        });
        let error = TestStore::new().pull(&server.image()).await.unwrap_err();
        assert!(error.message.contains("is not configured as insecure"), "{error}");
    }
}

#[tokio::test]
async fn a_refresh_needs_the_registry_only_for_an_image_that_came_from_it() {
    let (test, image) = (TestStore::new(), TestImage::with_file(""));
    let server = Server::start(&image, |request, response| {
        let is_repeated = request.path.contains("/manifests/") && request.repetition > 0;
        if is_repeated { Response::new(503, "") } else { response }
    });
    let name = server.image();
    let refresh = || test.store.ensure(&name, PullPolicy::Refresh, &[], &|_| {});
    refresh().await.unwrap();
    assert_eq!(refresh().await.unwrap_err().kind, ErrorKind::Unavailable);
    test.load(&image.docker_archive(&name)).await.unwrap();
    refresh().await.unwrap();
}

#[tokio::test]
async fn the_error_explains_why_the_credentials_were_rejected() {
    let server = Server::start(&TestImage::with_file(""), |request, _| {
        let reason = if authorization(request).is_empty() { "anonymous" } else { "token expired" };
        Response::new(401, json!({"errors": [{"message": reason}]}).to_string())
            .header("www-authenticate", "Basic realm=\"test\"")
    });
    let (test, name, secrets) = (TestStore::new(), server.image(), secret_for(&server));
    let error = test.store.ensure(&name, PullPolicy::Always, &secrets, &|_| {}).await.unwrap_err();
    let expected = "(token expired); the credentials came from an image pull secret";
    assert!(error.message.ends_with(expected), "{error}");
}

#[tokio::test]
async fn a_public_image_is_pulled_with_a_warning_if_the_login_is_rejected() {
    let server = Server::start(&TestImage::with_file(""), |request, response| {
        if authorization(request).starts_with("Basic") {
            return Response::new(401, json!({"details": "wrong password"}).to_string());
        }
        require_token(request, response)
    });
    let (test, name, secrets) = (TestStore::new(), server.image(), secret_for(&server));
    let image = test.store.ensure(&name, PullPolicy::Always, &secrets, &|_| {}).await.unwrap();
    assert!(image.warning.unwrap().contains("wrong password"));
}

#[tokio::test]
async fn only_a_missing_image_is_reported_as_not_found() {
    for (status, body, kind) in [
        (404, "", ErrorKind::NotFound),
        (412, "", ErrorKind::Denied),
        (400, "", ErrorKind::Invalid),
        (403, r#"{"errors": [{"message": "denied"}]}"#, ErrorKind::Denied),
        (403, "<html>Blocked</html>", ErrorKind::Blocked),
        (200, "<html>Please sign in</html>", ErrorKind::Blocked),
    ] {
        let server =
            Server::start(&TestImage::with_file(""), move |_, _| Response::new(status, body));
        assert_eq!(TestStore::new().pull(&server.image()).await.unwrap_err().kind, kind);
    }
}

#[tokio::test]
async fn the_platform_in_an_index_overrides_the_configuration() {
    let (test, mut image) = (TestStore::new(), TestImage::with_file(""));
    image.config["architecture"] = json!("pdp11");
    let server = Server::start(&image, |_, response| response);
    let mut entry = descriptor(&image.blobs()[0]);
    server.tag(json!({"manifests": [entry]}).to_string().into_bytes());
    assert_eq!(test.pull(&server.image()).await.unwrap_err().kind, ErrorKind::Platform);
    entry["platform"] = json!({"os": "linux", "architecture": Platform::current().architecture});
    server.tag(json!({"manifests": [entry]}).to_string().into_bytes());
    test.pull(&server.image()).await.unwrap();
}

#[tokio::test]
async fn an_architecture_can_have_the_name_that_the_kernel_uses() {
    let mut image = TestImage::with_file("");
    image.config["architecture"] = json!(std::env::consts::ARCH);
    TestStore::new().load(&image.docker_archive("test:1")).await.unwrap();
}

#[tokio::test]
async fn a_mirror_of_podman_serves_the_images_of_a_blocked_registry() {
    let image = TestImage::with_file("mirrored");
    let [origin, mirror] = [(); 2].map(|()| Server::start(&image, |_, response| response));
    let config = tempfile::tempdir().unwrap();
    let file = config.path().join("registries.conf");
    let (from, to) = (&origin.address, &mirror.address);
    let rule =
        format!("location = '{from}'\nblocked = true\nmirror = [{{location = '{to}/cache'}}]");
    fs::write(&file, format!("[[registry]]\n{rule}")).unwrap();
    let settings = RegistrySettings::read(config.path(), None, Some(&file));
    let test = TestStore::with(|options| options.registries = settings);
    assert_eq!(test.pull(&origin.image()).await.unwrap().name, origin.image());
    assert_eq!(mirror.requests("")[0].path, "/v2/cache/app/manifests/1");
    let error = test.pull(&format!("{from}/app:2")).await.unwrap_err();
    assert!(error.kind == ErrorKind::Blocked && error.message.contains("also failed"), "{error}");
    assert!(origin.requests("").is_empty());
}
