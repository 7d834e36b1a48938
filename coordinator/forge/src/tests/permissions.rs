//! Tests who may start runs, and how the permissions of users are read from the forges.

use super::*;

#[test]
fn author_and_pusher_need_permission() {
    let ids = |it: &Event| -> Vec<String> {
        it.users_to_check().iter().map(|user| user.id.to_owned()).collect()
    };
    let github = |action: &str, association: &str| {
        ids(&event(("x-github-event", "pull_request"), &github_request(action, "f/r", association)))
    };
    assert_eq!(github("synchronize", "NONE"), ["author", "me"]);
    assert_eq!(github("synchronize", "MEMBER"), ["me"]);
    assert_eq!(github("labeled", "NONE"), ["author"], "a label does not approve the commits");

    let gitlab = |by: u64, more: Value| {
        let mut attributes =
            json!({"action": "update", "author_id": 5, "last_commit": {"id": "c1"}});
        attributes.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let labels = json!({"previous": [], "current": [{"title": "e2e"}]});
        let body = json!({"user": {"id": by, "username": "me"}, "object_attributes": attributes, "changes": {"labels": labels}});
        ids(&event(("x-gitlab-event", "Merge Request Hook"), &body))
    };
    assert_eq!(gitlab(5, json!({"oldrev": "b1"})), ["5"]);
    assert_eq!(gitlab(6, json!({"oldrev": "b1"})), ["5", "6"]);
    assert_eq!(gitlab(6, json!({})), ["5"]);

    let cloud =
        json!({"actor": {"account_id": "a"}, "pullrequest": {"author": {"account_id": "b"}}});
    let updated = event(("x-event-key", "pullrequest:updated"), &cloud);
    assert_eq!(ids(&updated), ["b", "a"]);
    assert!(!updated.reports_push(), "an edit of the title sends the same event");
    assert_eq!(ids(&event(("x-event-key", "pullrequest:comment_created"), &cloud)), ["a"]);
    let server =
        json!({"actor": {"name": "a"}, "pullRequest": {"author": {"user": {"name": "b"}}}});
    assert_eq!(ids(&event(("x-event-key", "pr:from_ref_updated"), &server)), ["b", "a"]);
}

/// Returns Bitbucket Cloud's response with the permission of one user on a repository.
fn bitbucket_members(account: &str, permission: &str) -> Value {
    let user = json!({"type": "user", "account_id": account});
    json!({"values": [{"type": "repository_permission", "permission": permission, "user": user}]})
}

#[test]
fn permissions_are_read_from_responses() {
    for (forge, status, body, expected) in [
        (Forge::GitHub, 200, json!({"permission": "write"}), Permission::Write),
        (Forge::GitHub, 200, json!({"permission": "read"}), Permission::Read),
        (Forge::GitHub, 404, json!({"message": "dependabot is not a user"}), Permission::NoMember),
        (Forge::Gitea, 200, json!({"permission": "owner"}), Permission::Write),
        (Forge::Gitea, 403, json!({"message": "Only admins can query"}), Permission::Unknown),
        (Forge::GitLab, 200, json!({"access_level": 30}), Permission::Write),
        (Forge::GitLab, 200, json!({"access_level": 10}), Permission::Read),
        (Forge::GitLab, 200, json!({"id": 5}), Permission::Read),
        (Forge::GitLab, 200, json!("a page of a proxy"), Permission::Read),
        (Forge::GitLab, 404, json!({"message": "404 Not found"}), Permission::NoMember),
        (Forge::GitLab, 404, json!({"message": "404 Project Not Found"}), Permission::Unknown),
        (Forge::Bitbucket, 200, bitbucket_members("me", "write"), Permission::Write),
        (Forge::Bitbucket, 200, bitbucket_members("me", "admin"), Permission::Write),
        (Forge::Bitbucket, 200, bitbucket_members("me", "read"), Permission::Read),
        (Forge::Bitbucket, 200, bitbucket_members("other", "admin"), Permission::Read),
        (Forge::Bitbucket, 200, json!({"values": []}), Permission::Read),
        (Forge::Bitbucket, 403, json!({"type": "error"}), Permission::Unknown),
        (Forge::BitbucketServer, 200, json!({"values": [{"name": "me"}]}), Permission::Write),
        (Forge::BitbucketServer, 200, json!({"values": [{"name": "me2"}]}), Permission::Read),
    ] {
        assert_eq!(
            parse_permission(forge, "me", status, &body.to_string()),
            expected,
            "{forge} {body}"
        );
    }
}

#[test]
fn tokens_that_cannot_read_permissions_are_detected() {
    let missing =
        |forge, status, body: Value| find_missing_token_rights(forge, status, &body.to_string());
    let gitea = |admin: bool| json!({"permissions": {"admin": admin, "push": true, "pull": true}});
    assert!(missing(Forge::Gitea, 200, gitea(false)).is_some());
    assert!(missing(Forge::Gitea, 200, gitea(true)).is_none());
    assert!(missing(Forge::Bitbucket, 403, json!({})).unwrap().contains("scope account"));
    assert!(missing(Forge::Bitbucket, 200, json!({"values": []})).is_none());
    let url = "https://bitbucket.org/w/r";
    let server = RepositoryApi::new(Forge::Bitbucket, url, None, Some("t")).unwrap();
    let permissions = "https://api.bitbucket.org/2.0/workspaces/w/permissions/repositories/r";
    let asked = build_token_rights_call(&server).unwrap();
    assert_eq!(asked.url, format!("{permissions}?pagelen=1"));
    let asked = build_permission_call(&server, "557058:ann").unwrap();
    assert_eq!(asked.url, format!("{permissions}?q=user.account_id%3D%22557058%3Aann%22"));
}
