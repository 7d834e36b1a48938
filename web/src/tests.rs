//! Tests of the responses to browsers.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use http_body_util::BodyExt;
use tower::ServiceExt;

use super::router;

async fn get(path: &str, header: (&str, &str)) -> Response {
    let request = Request::get(path).header(header.0, header.1).body(Body::empty()).unwrap();
    router(None).oneshot(request).await.unwrap()
}

async fn text(response: Response) -> String {
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[tokio::test]
async fn all_addresses_return_the_document_and_its_files_exist() {
    let index = get("/", ("accept", "text/html")).await;
    let policy = index.headers()["content-security-policy"].to_str().unwrap().to_owned();
    assert!(policy.contains("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    assert!(policy.contains("style-src 'sha256-"), "{policy}");
    let tag = index.headers()["etag"].to_str().unwrap().to_owned();
    let index = text(index).await;
    let pages = ["/runs/latest/build/test", "/repositories/shop/trends", "/agents/a1", "/inbox"];
    let old_pages = ["/runs/latest", "/triggers", "/waiting", "/queue", "/wall", "/signin"];
    let verdicts = [
        "/repositories/shop/pull-requests",
        "/repositories/shop/pulls/7",
        "/repositories/shop/commits/3f2a9c1",
    ];
    for page in pages.into_iter().chain(old_pages).chain(verdicts) {
        assert_eq!(text(get(page, ("accept", "text/html")).await).await, index, "{page}");
    }
    let known = get("/queue", ("if-none-match", &tag)).await;
    assert_eq!(known.status(), StatusCode::NOT_MODIFIED);

    let named: Vec<&str> = index.split('"').filter(|it| it.starts_with("/page/")).collect();
    assert!(named.len() >= 2, "{index}");
    for path in named {
        let plain = get(path, ("accept", "*/*")).await;
        assert_eq!(plain.status(), StatusCode::OK, "{path}");
        assert!(plain.headers()["cache-control"].to_str().unwrap().contains("immutable"));
        let packed = get(path, ("accept-encoding", "gzip, br")).await;
        assert_eq!(packed.headers()["content-encoding"], "gzip");
        let packed = packed.into_body().collect().await.unwrap().to_bytes();
        assert!(packed.starts_with(&[0x1f, 0x8b]), "{path}");
        assert!(packed.len() < text(plain).await.len() + 32, "{path}");
    }
}

#[tokio::test]
async fn the_files_for_the_first_page_have_at_most_60_kb() {
    let index = text(get("/", ("accept", "text/html")).await).await;
    let mut total = 0;
    for path in index.split('"').filter(|part| part.starts_with("/page/")).chain(["/"]) {
        let response = get(path, ("accept-encoding", "gzip")).await;
        total += response.into_body().collect().await.unwrap().to_bytes().len();
    }
    assert!(total <= 60_000, "the compressed files have {total} bytes");
}

#[tokio::test]
async fn the_response_announces_the_first_request_of_the_page() {
    let run = "01KD2F7S3ZJ4G2T9Q4W8X5Y6Z7";
    let step = format!("/runs/{run}/unit/test?attempt=2");
    for (page, asks) in [
        ("/", Some("/v1/repository-summaries".to_owned())),
        ("/runs", Some("/v1/runs?pageSize=100".to_owned())),
        ("/repositories/shop", Some("/v1/runs?repository=shop&pageSize=100".to_owned())),
        ("/repositories/shop/settings", None),
        ("/repositories/a%3Eb", None),
        (step.as_str(), Some(format!("/v1/runs/{run}/tasks"))),
        ("/queue", Some("/v1/queue".to_owned())),
        ("/?status=failed", None),
        ("/runs/latest", None),
        ("/signin", None),
    ] {
        let index = get(page, ("accept", "text/html")).await;
        let link = index.headers().get("link").map(|link| link.to_str().unwrap().to_owned());
        let want = asks.map(|path| format!("<{path}>; rel=preload; as=fetch; crossorigin"));
        assert_eq!(link, want, "{page}");
    }
}

#[tokio::test]
async fn files_of_another_version_are_not_cached() {
    let other = get("/page/0123456789abcdef/main.js", ("accept", "*/*")).await;
    assert_eq!(other.status(), StatusCode::OK);
    assert_eq!(other.headers()["cache-control"], "no-store");
    let none = get("/page/0123456789abcdef/none.js", ("accept", "*/*")).await;
    assert_eq!(none.status(), StatusCode::NOT_FOUND);
    assert_eq!(get("/other", ("accept", "*/*")).await.status(), StatusCode::NOT_FOUND);
}
