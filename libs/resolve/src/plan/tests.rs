//! Tests of plans for valid and invalid references.

use std::collections::BTreeMap;

use super::*;

fn reference(resolver: &str, params: &str) -> Reference {
    let params = params.split(' ').filter(|pair| !pair.is_empty()).map(|pair| {
        let (name, text) = pair.split_once('=').unwrap();
        (name.to_owned(), text.to_owned())
    });
    Reference { resolver: resolver.to_owned(), params: params.collect() }
}

fn with(settings: &[(&str, &str)], resolver: &str, params: &str) -> Result<FetchPlan> {
    let mut all = ResolverSettings::default();
    settings.iter().for_each(|(name, value)| all.set(name, value).unwrap());
    plan(&reference(resolver, params), &all, &BTreeMap::new())
}

#[track_caller]
fn assert_error(resolver: &str, params: &str, message: &str) {
    let error = with(&[], resolver, params).unwrap_err();
    assert!(error.message.contains(message), "{params}: {error}");
}

fn git(params: &str) -> GitFile {
    match with(&[], "git", params).unwrap() {
        FetchPlan::Git(file) => file,
        other => panic!("{other:?}"),
    }
}

#[test]
fn repositories_are_planned() {
    let file = git("url=https://h/r revision=v1 pathInRepo=/a/b.yaml gitToken=s");
    assert_eq!((file.url.as_str(), file.revision.as_str()), ("https://h/r", "v1"));
    assert_eq!(file.path, "a/b.yaml");
    assert_eq!(file.token.unwrap().key, "token");
    let file = git("url=https://me:s%40cret+1@h:8443/r.git pathInRepo=a");
    assert_eq!((file.url.as_str(), file.revision.as_str()), ("https://h:8443/r.git", "main"));
    assert_eq!(file.login.as_ref().unwrap(), &("me".to_owned(), "s@cret+1".to_owned()));
    assert!(!format!("{file:?}").contains("cret"));
    for url in ["git@h:o/r", "ssh://git@h:22/r", "git://h/r", "ftp://h/r"] {
        assert_eq!(git(&format!("url={url} pathInRepo=a")).url, url);
    }
    for url in [
        "/etc",
        "file:///etc",
        "ext::sh",
        "-u@h:x",
        "u@-oProxyCommand=x:y",
        "https://",
        "ssh://-oProxyCommand=x/y",
        "git@h",
    ] {
        assert_error("git", &format!("url={url} pathInRepo=a"), "invalid git repository url");
    }
    assert_error("git", "pathInRepo=a", "params: url");
    assert_error("git", "url=https://h/r", "missing required git resolver params: pathInRepo");
    assert_error("git", "url=https://h/r pathInRepo=a/../b", "must not contain '..' components");
    assert_error(
        "git",
        "url=https://h/r pathInRepo=a revision=--upload-pack=x",
        "must not begin with '-'",
    );
    assert_error("git", "url=https://h/r pathInRepo=a revision=a:b", "invalid revision");
    assert_error(
        "git",
        "url=https://h/r pathInRepo=a configKey=x",
        "no git resolver configuration found",
    );
    assert_error("git", "url=git@h:r pathInRepo=a gitToken=s", "gitToken is for http");
    let settings = [("git.default-url", "https://h/a"), ("git.two.default-url", "https://h/b")];
    for (key, url) in [("", "https://h/a"), ("configKey=two", "https://h/b")] {
        let found = with(&settings, "git", &format!("pathInRepo=a {key}")).unwrap();
        assert!(format!("{found:?}").contains(url));
    }
}

#[test]
fn git_servers_are_planned() {
    let file = |params: &str| match with(&[], "git", params).unwrap() {
        FetchPlan::Forge(file) => file.addresses().map(|url| url.to_string()),
        other => panic!("{other:?}"),
    };
    let common = "org=o repo=r revision=a/b pathInRepo=x/y.yaml token=s";
    assert_eq!(
        file(common),
        [
            "https://api.github.com/repos/o/r/contents/x/y.yaml?ref=a%2Fb",
            "https://api.github.com/repos/o/r/commits/a%2Fb",
            "https://api.github.com/repos/o/r",
        ]
    );
    assert_eq!(
        file(&format!("{common} scmType=gitlab serverURL=https://g.example/")),
        [
            "https://g.example/api/v4/projects/o%2Fr/repository/files/x%2Fy.yaml?ref=a%2Fb",
            "https://g.example/api/v4/projects/o%2Fr/repository/commits/a%2Fb",
            "https://g.example/api/v4/projects/o%2Fr",
        ]
    );
    assert_eq!(
        file(&format!("{common} scmType=gitea serverURL=https://g.example"))[1],
        "https://g.example/api/v1/repos/o/r/git/commits/a%2Fb"
    );
    assert_eq!(
        file(&format!("{common} scmType=stash serverURL=https://b.example"))[0],
        "https://b.example/rest/api/1.0/projects/o/repos/r/raw/x/y.yaml?at=a%2Fb"
    );
    assert_error("git", "url=https://h/r repo=r", "cannot specify both 'url' and 'repo'");
    assert_error("git", "repo=r pathInRepo=a", "'org' is required when 'repo' is specified");
    assert_error("git", "repo=r org=o pathInRepo=a", "cannot get API token");
    let settings = [("git.api-token-secret-name", "s")];
    let own = "repo=r org=o pathInRepo=a serverURL=https://evil.example";
    assert!(with(&settings, "git", own).unwrap_err().message.contains("requires the param token"));
}

#[test]
fn hubs_are_planned() {
    let package =
        |settings: &[(&str, &str)], params: &str| match with(settings, "hub", params).unwrap() {
            FetchPlan::Hub(package) => package,
            other => panic!("{other:?}"),
        };
    let found = package(&[], "name=git-clone version=0.6");
    let base = &found.bases[0];
    let versions =
        "https://artifacthub.io/api/v1/packages/tekton-task/tekton-catalog-tasks/git-clone";
    assert_eq!(found.versions(base).as_str(), versions);
    assert_eq!(found.file(base, "0.6.0").as_str(), format!("{versions}/0.6.0"));
    let found = package(&[], "name=a version=1 type=tekton url=http://h/x/ kind=pipeline");
    let base = &found.bases[0];
    assert_eq!(found.versions(base).as_str(), "http://h/x/v1/resource/Tekton/pipeline/a");
    assert_eq!(
        found.file(base, "1.2.0").as_str(),
        "http://h/x/v1/resource/Tekton/pipeline/a/1.2/yaml"
    );
    let found =
        package(&[("hub.artifact-hub-urls", "https://a, https://b")], "name=../x version=latest");
    assert_eq!(found.bases.len(), 2);
    assert!(found.constraint.is_none());
    assert!(found.versions(&found.bases[0]).as_str().ends_with("/..%2Fx"));
    assert_error("hub", "name=a", "missing required hub resolver params: version");
    assert_error("hub", "", "missing required hub resolver params: name, version");
    assert_error(
        "hub",
        "name=a version=1 kind=x",
        "kind param must be one of: task, pipeline, stepaction",
    );
    assert_error(
        "hub",
        "name=a version=1 kind=stepaction",
        "failed to resolve catalog name with kind: stepaction",
    );
    assert_error("hub", "name=a version=1 type=x", "type param must be artifact or tekton");
    assert_error(
        "hub",
        "name=a version=1 url=ftp://h",
        "url must use http or https scheme: ftp://h",
    );
    assert_error("hub", "name=a version=1 type=tekton", "Tekton Hub's address");
}

#[test]
fn urls_are_planned() {
    let digest = "a".repeat(64);
    let found = with(&[], "http", &format!("url=https://h/x digest=sha256:{digest}")).unwrap();
    assert!(found.is_pinned());
    assert_error("http", "", "missing required http resolver params: url");
    assert_error("http", "url=ftp://h", "url ftp://h is not a valid http(s) url");
    assert_error("http", "url=x", "cannot parse url x");
    assert_error(
        "http",
        "url=https://h http-username=a",
        "param http-password-secret when using http-username",
    );
    assert_error("http", "url=https://h http-password-secret=a", "param http-username when using");
    assert_error("http", "url=https://h http-username=", "value http-username cannot be empty");
    assert_error("http", "url=https://h digest=sha256:12", "invalid digest");
}

#[test]
fn bundles_are_planned() {
    let digest = format!("sha256:{}", "a".repeat(64));
    let image = |text: &str| bundle::parse_image(text).map(|image| image.to_string());
    for (text, shown) in [
        ("registry.example/tasks/init:0.2", "registry.example/tasks/init:0.2"),
        ("localhost:5000/a", "localhost:5000/a:latest"),
        ("busybox", "index.docker.io/library/busybox:latest"),
        ("docker.io/o/a:1", "index.docker.io/o/a:1"),
    ] {
        assert_eq!(image(text).unwrap(), shown);
    }
    assert_eq!(image(&format!("r.io/a:1@{digest}")).unwrap(), format!("r.io/a@{digest}"));
    for text in [
        "r.io/A",
        "r.io/a:-x",
        "r.io/a@sha256:1",
        "r.io/a/../b",
        "",
        "r.io/",
        "r.io/a b",
        "r.io/a?x",
    ] {
        assert!(image(text).unwrap_err().message.contains("invalid bundle reference"), "{text}");
    }
    assert_error("bundles", "name=a", "parameter \"bundle\" required");
    assert_error("bundles", "bundle=a", "parameter \"name\" required");
    assert!(with(&[], "bundles", &format!("name=a bundle=r.io/a@{digest}")).unwrap().is_pinned());
    assert!(!with(&[], "bundles", "name=a bundle=r.io/a:1").unwrap().is_pinned());
}

#[test]
fn clusters_are_planned() {
    let object = "name=git-clone namespace=openshift-pipelines";
    let error = with(&[], "cluster", object).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Off);
    assert!(error.help.unwrap().contains("cluster.context"));
    let context = ("cluster.context", "kind");
    assert!(with(&[context], "cluster", object).is_ok());
    assert_error("cluster", "", "missing required cluster resolver params: name, namespace");
    assert_error("cluster", "name=../../x namespace=a", "not a valid name of an object");
    for (setting, word) in [
        (("cluster.blocked-namespaces", "a,openshift-pipelines"), "blocked"),
        (("cluster.blocked-namespaces", "*"), "blocked"),
        (("cluster.allowed-namespaces", "a"), "not allowed"),
    ] {
        let error = with(&[context, setting], "cluster", object).unwrap_err();
        assert!(error.message.contains(word), "{error}");
    }
}

#[test]
fn commands_of_the_user_take_precedence() {
    assert_eq!(with(&[], "mine", "").unwrap_err().kind, ErrorKind::Off);
    let commands = BTreeMap::from([("git".to_owned(), "x".to_owned())]);
    let found = plan(&reference("git", ""), &ResolverSettings::default(), &commands).unwrap();
    assert_eq!(found, FetchPlan::Command("x".to_owned()));
    assert!(cache_mode(&reference("git", "cache=sometimes")).is_err());
}
