//! Pulling from registries that require authentication, are overloaded or send wrong data.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;
use tenon_images::{ErrorKind, Phase, Platform, PullPolicy};

use crate::server::{Response, Server};
use crate::support::{Tar, TestImage, TestStore, descriptor, digest, read};

/// Returns an image with one layer of 600 kB, and the digest of that layer.
fn large_image() -> (TestImage, String) {
    let image = TestImage::with_file("0123456789".repeat(60_000));
    let layer = digest(&image.blobs()[2]);
    (image, layer)
}

fn ranges(server: &Server, layer: &str) -> Vec<String> {
    let requests = server.requests(layer).into_iter();
    requests.map(|mut request| request.headers.remove("range").unwrap_or_default()).collect()
}

#[tokio::test]
async fn the_pull_policy_decides_whether_the_registry_is_asked() {
    let base = || Tar::new().file("base", "").build();
    let first = TestImage::new([base(), Tar::new().file("file", "1").build()]);
    let (test, server) = (TestStore::new(), Server::start(&first, |_, response| response));
    let name = server.image();
    let pinned = format!("{}/app@{}", server.address, digest(&first.blobs()[0]));
    let progress = Mutex::new(Vec::new());
    let report = |current| progress.lock().unwrap().push(current);
    let image = test.store.ensure(&name, PullPolicy::IfNotPresent, &[], &report).await.unwrap();
    assert_eq!(image.digest, pinned);
    let last = *progress.lock().unwrap().last().unwrap();
    assert_eq!((last.phase, last.done), (Phase::Unpacking, last.total));

    let requests = server.requests("").len();
    for name in [&name, &pinned] {
        test.store.ensure(name, PullPolicy::IfNotPresent, &[], &|_| {}).await.unwrap();
    }
    test.pull(&name).await.unwrap();
    let new_requests = server.requests("").split_off(requests);
    assert_eq!(new_requests.iter().map(|request| &request.method).collect::<Vec<_>>(), ["HEAD"]);

    server.push(&TestImage::new([base(), Tar::new().file("file", "2").build()]));
    assert_eq!(read(&test.pull(&name).await.unwrap(), "file").unwrap(), "2");
    assert_eq!(server.requests(&digest(&first.blobs()[2])).len(), 1);
    assert_eq!(read(&test.store.find(&pinned).unwrap().unwrap(), "file").unwrap(), "1");
}

#[tokio::test]
async fn a_download_is_resumed_as_long_as_it_makes_progress() {
    let (test, (image, layer)) = (TestStore::new(), large_image());
    let server =
        Server::start(&image, |_, response| Response { cut_after: Some(80_000), ..response });
    test.pull(&server.image()).await.unwrap();
    let ranges = ranges(&server, &layer);
    assert_eq!((ranges.len(), &*ranges[0], &*ranges[7]), (8, "", "bytes=560000-"));
    assert!(test.entries("downloads").is_empty());
}

#[tokio::test]
async fn a_download_starts_again_if_the_range_is_ignored_or_the_first_part_was_wrong() {
    for ignores_range in [true, false] {
        let (test, (image, layer)) = (TestStore::new(), large_image());
        let whole = image.blobs().remove(2);
        let server = Server::start(&image, move |request, response| match request.repetition {
            0 if response.body == whole => {
                Response { cut_after: Some(1000), ..Response::new(200, vec![0; whole.len()]) }
            }
            1 if ignores_range => Response::new(200, &whole[..]),
            _ => response,
        });
        test.pull(&server.image()).await.unwrap();
        assert_eq!(
            ranges(&server, &layer),
            ["", "bytes=1000-", ""][..if ignores_range { 2 } else { 3 }]
        );
    }
}

#[tokio::test]
async fn a_cancelled_pull_is_resumed_by_the_next_one() {
    let (test, (image, layer)) = (TestStore::new(), large_image());
    let server = Server::start(&image, |request, response| match request.repetition {
        0 if response.body.len() > 500_000 => {
            Response { cut_after: Some(500_000), stalls: true, ..response }
        }
        _ => response,
    });
    let name = server.image();
    let partly_written = async {
        while !test.entries("downloads").iter().any(|file| file.metadata().unwrap().len() > 0) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        result = test.pull(&name) => panic!("the pull has ended: {result:?}"),
        () = partly_written => {}
    }
    assert!(test.store.list().unwrap().is_empty());
    test.pull(&name).await.unwrap();
    assert!(ranges(&server, &layer)[1].starts_with("bytes="));
}

#[tokio::test]
async fn two_pulls_of_one_image_download_each_layer_once() {
    let image = TestImage::new((0..5).map(|index| Tar::new().file("file", [index]).build()));
    let (test, server) = (TestStore::in_memory(), Server::start(&image, |_, response| response));
    let mut pulls = tokio::task::JoinSet::new();
    for _ in 0..2 {
        let (store, name) = (test.store.clone(), server.image());
        pulls.spawn(async move { store.ensure(&name, PullPolicy::Always, &[], &|_| {}).await });
    }
    assert!(pulls.join_all().await.iter().all(Result::is_ok));
    for layer in &image.blobs()[2..] {
        assert_eq!(server.requests(&digest(layer)).len(), 1);
    }
}

#[tokio::test]
async fn an_overloaded_registry_is_asked_five_times() {
    let (test, image) = (TestStore::new(), TestImage::with_file(""));
    let recovers = Server::start(&image, |request, response| match request.repetition {
        0 => Response::new(429, "").header("retry-after", "0"),
        1 => Response::new(500, ""),
        _ => response,
    });
    test.pull(&recovers.image()).await.unwrap();
    for (retry_after, requests) in [("0", 5), ("3600", 1)] {
        let busy = Server::start(&image, move |_, _| {
            Response::new(429, "").header("retry-after", retry_after)
        });
        let error = test.pull(&busy.image()).await.unwrap_err();
        assert!(error.is_retryable() && error.message.contains("429"), "{error:?}");
        assert_eq!(busy.requests("").len(), requests);
    }
}

#[tokio::test]
async fn an_expired_token_is_renewed_and_each_pull_secret_is_tried() {
    let test = TestStore::new();
    let valid_token = AtomicUsize::new(0);
    let server = Server::start(&TestImage::with_file(""), move |request, response| {
        let authorization = request.headers.get("authorization").map_or("", String::as_str);
        let token = valid_token.load(Ordering::SeqCst).to_string();
        if request.path.starts_with("/token?scope=repository%3Aapp%3Apull") {
            // The header contains `user:right` in base64.
            let status = if authorization == "Basic dXNlcjpyaWdodA==" { 200 } else { 401 };
            return Response::new(status, json!({"token": token}).to_string());
        }
        if authorization != format!("Bearer {token}") {
            let challenge = format!("Bearer realm=\"http://{}/token\"", request.headers["host"]);
            return Response::new(401, "").header("www-authenticate", challenge);
        }
        // Each token expires after one request.
        valid_token.fetch_add(1, Ordering::SeqCst);
        response
    });
    let secrets = ["wrong-password", "right"].map(|password| {
        let entry = json!({"username": "user", "password": password});
        json!({"auths": {&server.address: entry}}).to_string().into_bytes()
    });
    let name = server.image();
    let error =
        test.store.ensure(&name, PullPolicy::Always, &secrets[..1], &|_| {}).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Denied);
    assert!(!format!("{error:?}").contains("wrong-password"));
    test.store.ensure(&name, PullPolicy::Always, &secrets, &|_| {}).await.unwrap();
}

#[tokio::test]
async fn a_private_image_is_only_used_with_credentials_that_the_registry_has_accepted() {
    let test = TestStore::new();
    let server = Server::start(&TestImage::with_file("private"), |request, response| {
        // The headers contain `ann:right` and `bob:right` in base64.
        match request.headers.get("authorization").map(String::as_str) {
            Some("Basic YW5uOnJpZ2h0" | "Basic Ym9iOnJpZ2h0") => response,
            _ => Response::new(401, "").header("www-authenticate", "Basic realm=\"test\""),
        }
    });
    let ensure = async |reference: &str, policy, user: Option<&str>| {
        let secret = |user| json!({&server.address: {"username": user, "password": "right"}});
        let secrets = Vec::from_iter(user.map(|user| secret(user).to_string().into_bytes()));
        test.store.ensure(reference, policy, &secrets, &|_| {}).await
    };
    let name = server.image();
    let image = ensure(&name, PullPolicy::IfNotPresent, Some("ann")).await.unwrap();
    for reference in [&name, &image.digest, &image.id] {
        for policy in [PullPolicy::IfNotPresent, PullPolicy::Never, PullPolicy::Always] {
            for user in [None, Some("eve")] {
                let result = ensure(reference, policy, user).await;
                assert!(result.is_err(), "{reference} with {policy:?} for {user:?}");
            }
        }
        ensure(reference, PullPolicy::Never, Some("ann")).await.unwrap();
    }
    ensure(&name, PullPolicy::Never, Some("bob")).await.unwrap_err();
    ensure(&name, PullPolicy::IfNotPresent, Some("bob")).await.unwrap();
    ensure(&name, PullPolicy::Never, Some("bob")).await.unwrap();
}

#[tokio::test]
async fn the_target_of_a_redirect_receives_the_range_but_no_credentials() {
    let (test, (image, layer)) = (TestStore::new(), large_image());
    let storage =
        Server::start(&image, |_, response| Response { cut_after: Some(400_000), ..response });
    let target = storage.address.clone();
    let registry = Server::start(&image, move |request, response| {
        if !request.headers.contains_key("authorization") {
            Response::new(401, "").header("www-authenticate", "Basic realm=\"test\"")
        } else if request.path.contains("/blobs/") {
            Response::new(307, "").header("location", format!("http://{target}{}", request.path))
        } else {
            response
        }
    });
    let secret = json!({&registry.address: {"username": "user", "password": "right"}});
    let secrets = [secret.to_string().into_bytes()];
    test.store.ensure(&registry.image(), PullPolicy::Always, &secrets, &|_| {}).await.unwrap();
    assert_eq!(ranges(&storage, &layer), ["", "bytes=400000-"]);
    assert!(
        storage.requests("").iter().all(|request| !request.headers.contains_key("authorization"))
    );
}

#[tokio::test]
async fn data_that_does_not_match_its_digest_is_rejected() {
    let (test, image) = (TestStore::new(), TestImage::with_file("content"));
    let blobs = image.blobs();
    for (blob, subject) in
        blobs.iter().zip(["the manifest", "the image configuration", "the downloaded layer"])
    {
        let path = digest(blob);
        let server = Server::start(&image, move |request, mut response| {
            if request.path.ends_with(&path) {
                response.body[20] ^= 1;
            }
            response
        });
        let error =
            test.pull(&format!("{}/app@{}", server.address, digest(&blobs[0]))).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Invalid);
        assert!(error.message.contains(&format!("{subject} has the digest")), "{error}");
        test.assert_empty();
    }
}

#[tokio::test]
async fn layers_that_are_too_long_or_always_truncated_are_rejected() {
    let (test, (image, _)) = (TestStore::new(), large_image());
    for (length, kind, text) in [
        (700_000, ErrorKind::Invalid, "that the manifest specifies"),
        (1000, ErrorKind::Unavailable, "interrupted after 1000 of"),
    ] {
        let server = Server::start(&image, move |_, response| match response.body.len() {
            500_000.. => Response::new(200, vec![0; length]),
            _ => response,
        });
        let error = test.pull(&server.image()).await.unwrap_err();
        assert!(error.kind == kind && error.message.contains(text), "{error:?}");
    }
}

#[tokio::test]
async fn the_image_for_this_platform_is_selected_from_an_index() {
    let (test, image) = (TestStore::new(), TestImage::with_file("native"));
    let server = Server::start(&image, |_, response| response);
    let entry = |manifest: &[u8], os: &str, architecture: &str, variant: &str| {
        let mut entry = descriptor(manifest);
        entry["platform"] = json!({"os": os, "architecture": architecture, "variant": variant});
        entry
    };
    let native = Platform::current().architecture;
    let mut entries = vec![
        entry(b"", "unknown", "unknown", ""),
        entry(b"", "linux", "pdp11", ""),
        entry(b"", "windows", &native, ""),
        entry(b"", "linux", &native, "v9"),
    ];
    server.tag(json!({"manifests": entries}).to_string().into_bytes());
    let error = test.pull(&server.image()).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Platform);
    assert!(error.message.contains("built for linux/pdp11, windows/"), "{error}");

    entries.push(entry(&image.blobs()[0], "linux", &native, ""));
    let index = json!({"manifests": entries}).to_string().into_bytes();
    server.tag(index.clone());
    let pulled = test.pull(&server.image()).await.unwrap();
    assert_eq!(read(&pulled, "file").unwrap(), "native");
    assert!(pulled.digest.ends_with(&digest(&index)));
}

#[tokio::test]
async fn a_missing_tag_is_not_retried() {
    let server = Server::start(&TestImage::with_file(""), |_, response| response);
    let error = TestStore::new().pull(&format!("{}/app:2", server.address)).await.unwrap_err();
    assert!(
        error.kind == ErrorKind::NotFound && error.message.contains("manifest unknown"),
        "{error}"
    );
    assert_eq!(server.requests("").len(), 1);
}

#[tokio::test]
async fn an_image_of_docker_hub_comes_from_the_first_mirror_that_has_it() {
    let image = TestImage::with_file("mirrored");
    let empty = Server::start(&image, |_, _| Response::new(404, ""));
    let mirror = Server::start(&image, |_, response| response);
    let urls = [&empty, &mirror].map(|server| format!("http://{}/prefix", server.address));
    let test = TestStore::with(|options| options.mirrors = urls.to_vec());
    let pulled = test.pull("app:1").await.unwrap();
    assert_eq!(pulled.name, "docker.io/library/app:1");
    assert_eq!(mirror.requests("")[0].path, "/prefix/v2/library/app/manifests/1");
}
