//! Tests of the rules for the members of a connection.

use super::*;

fn acme() -> Connection {
    let rule = |pattern: &str, namespace: Option<&str>| SelectionRule {
        pattern: pattern.to_owned(),
        namespace: namespace.map(str::to_owned),
    };
    Connection {
        name: "acme".to_owned(),
        url: "https://git.test/acme".to_owned(),
        forge: Some(Forge::Gitea),
        token: Some("token".to_owned()),
        namespace: "acme".to_owned(),
        rules: vec![rule("web-*", Some("web")), rule("*", None)],
        excluded: ["*-old*".to_owned()].into(),
        shared: ["lib-*".to_owned()].into(),
        created_ms: 1,
        ..Connection::default()
    }
}

fn listed(id: u64, path: &str) -> ListedRepository {
    ListedRepository { id, path: path.to_owned(), ..ListedRepository::default() }
}

#[test]
fn the_first_matching_rule_names_the_namespace() {
    let paths = ["Web-Shop", "api", "team/api", "web-old", "api-older"];
    let connection = acme();
    let expected = [Some("web"), Some("acme"), Some("acme"), None, None];
    assert_eq!(paths.map(|path| connection.select(path)), expected);
    assert!(!matches_pattern("ab*ba", "aba") && matches_pattern("a**b*c", "abbc"));
}

#[test]
fn only_repositories_of_the_organisation_are_shared() {
    assert!(acme().shares("https://git.test/ACME/lib-a.git"));
    for url in [
        "https://git.test/acme/app",
        "https://git.test/acme2/lib-a",
        "http://git.test/acme/lib-a",
        "https://git.test/acme/lib-a/../app",
        "https://git.test/acme/lib-a/%2e%2e/app",
    ] {
        assert!(!acme().shares(url), "{url}");
    }
}

#[test]
fn a_member_gets_credentials_only_from_its_own_connection() {
    let own = Repository { token: Some("own".to_owned()), ..Repository::default() };
    let stored = acme().admit(own, &listed(7, "app"));
    assert_eq!(stored.token, None);
    let completed = acme().complete(stored.clone());
    assert_eq!(completed.token.as_deref(), Some("token"));
    assert_eq!(completed.to_stored().token, None);
    assert_eq!(Connection { created_ms: 2, ..acme() }.complete(stored).token, None);
}

#[test]
fn a_member_follows_its_id_and_not_its_path() {
    let stored = acme().admit(Repository::default(), &listed(7, "app"));
    let update = |listing: &[ListedRepository]| acme().update_member(stored.clone(), listing);
    assert!(update(&[]) == stored);
    assert_eq!(
        update(&[listed(8, "app"), listed(7, "shop")]).url,
        "https://git.test/acme/shop.git"
    );

    let replaced = update(&[listed(8, "app")]);
    assert!(replaced.is_replaced() && acme().complete(replaced.clone()).token.is_none());

    // On another server, the ID 7 can belong to any repository.
    let moved = Connection { url: "https://new.test/acme".to_owned(), ..acme() };
    let listing = [listed(7, "other"), listed(9, "app")];
    assert_eq!(moved.complete(stored.clone()).forge_id, None);
    assert_eq!(moved.update_member(stored.clone(), &listing).forge_id, Some(9));
    assert!(moved.update_member(replaced, &listing).is_replaced());
}

#[test]
fn a_namespace_cannot_get_the_credentials_by_adding_a_url() {
    let obstacle = |namespace: &str, has_restricted_addresses| {
        let namespace = namespace.to_owned();
        let added = Repository { namespace, has_restricted_addresses, ..Repository::default() };
        acme().find_obstacle_to_join(&added, &listed(7, "web-shop"))
    };
    assert!(obstacle("eve", true).unwrap().ends_with("--select 'web-shop=eve'"));
    assert_eq!((obstacle("web", true), obstacle("eve", false)), (None, None));
}

#[test]
fn a_gitlab_group_lists_its_subgroups_but_no_foreign_projects() {
    let url = "https://git.test/lab/my-org/team".to_owned();
    let api = Some("https://git.test/lab/api/v4".to_owned());
    let group = Connection { url, api, forge: Some(Forge::GitLab), ..acme() }.to_placeholder();
    let api = OrganisationApi::new(&group).unwrap();
    let call = api.build_list_call(1);
    assert!(call.url.starts_with("https://git.test/lab/api/v4/groups/my%2Dorg%2Fteam/projects?"));
    let page = br#"[{"id": 1, "path_with_namespace": "my-org/team/sub/app"},
        {"id": 2, "path_with_namespace": "my-org/teamx/app"}]"#;
    let paths: Vec<_> = api.parse_page(page).unwrap().into_iter().map(|one| one.path).collect();
    assert_eq!(paths, ["sub/app"]);
    assert_eq!(api.parse_page(b"<html>"), None);
}

#[test]
fn a_repository_is_examined_again_after_a_change() {
    let mut state = ConnectionState { created_ms: 1, ..ConnectionState::default() };
    let mut record = |stamp: &str, now_ms| {
        let listing = [ListedRepository { stamp: stamp.to_owned(), ..listed(7, "app") }];
        state.record_listing(&acme(), &listing, now_ms, |_| None);
        let activity = state.repositories.get_mut(&7).unwrap();
        (std::mem::replace(&mut activity.is_examined, true), activity.active_until_ms > now_ms)
    };
    let hour = 3_600_000;
    assert_eq!(record("a", hour), (false, false));
    assert_eq!(record("a", 2 * hour), (true, false));
    assert_eq!(record("b", 3 * hour), (false, true));
    assert_eq!(record("b", 4 * hour), (true, false));
}

#[test]
fn the_token_of_a_connection_only_serves_the_member_and_the_shared_repositories() {
    let tokens = |run_token: Option<&str>| {
        let run_token = run_token.map(str::to_owned);
        let acme = Connection { run_token, shared_paths: ["lib-a".to_owned()].into(), ..acme() };
        let member = acme.complete(acme.admit(Repository::default(), &listed(7, "app")));
        assert_eq!(member.for_fork().token_for_steps(), None);
        let [own, shared, other] = ["app", "lib-a.git", "lib-a/../vault"]
            .map(|path| member.token_for_url(&format!("{}/{path}", acme.url)));
        [member.token_for_steps(), own, shared, other].map(|it| it.unwrap_or("none")).join(" ")
    };
    assert_eq!(tokens(None), "none token token none");
    assert_eq!(tokens(Some("run")), "run token token run");
}

#[test]
fn a_mirror_or_fork_is_only_added_if_a_pattern_names_it() {
    let mut naming = acme();
    naming.rules.push(SelectionRule { pattern: "Lib".to_owned(), namespace: None });
    let placeholder = naming.to_placeholder();
    let api = OrganisationApi::new(&placeholder).unwrap();
    for (fields, kind, is_archived) in [
        (r#""mirror": true"#, Some("mirror"), false),
        (r#""mirror_url": "https://other.test/lib""#, Some("mirror"), false),
        (r#""fork": true"#, Some("fork"), false),
        (r#""forked_from_project": {"id": 1}"#, Some("fork"), false),
        (r#""fork": false, "mirror_url": null, "marked_for_deletion_on": null"#, None, false),
        (r#""archived": true"#, None, true),
        (r#""marked_for_deletion_on": "2027-01-01""#, None, true),
    ] {
        let body = format!(r#"{{"id": 7, "full_name": "acme/lib", {fields}}}"#);
        let listed = api.parse_repository(body.as_bytes()).unwrap().unwrap();
        let obstacle = acme().find_obstacle_to_add(&listed);
        assert_eq!(obstacle.as_ref().and_then(|why| why.split([' ', ',']).nth(3)), kind, "{body}");
        assert_eq!((naming.find_obstacle_to_add(&listed), listed.is_archived), (None, is_archived));
    }
    assert_eq!(api.parse_repository(br#"{"id": 7, "full_name": "eve/lib"}"#).unwrap(), None);
}

#[test]
fn permissions_for_another_app_end_when_a_repository_joins() {
    let app = |key: &str| Some(App { key: key.to_owned(), ..App::default() });
    let connection = Connection { app: app("real"), ..acme() };
    for (key, count) in [("real", 1), ("other", 0)] {
        let mut own = Repository { app: app(key), ..Repository::default() };
        own.set_run_permission("contents=write").unwrap();
        let joined = connection.admit(own, &listed(7, "app"));
        assert_eq!(connection.admit(joined, &listed(7, "shop")).run_permissions.len(), count);
    }
}
