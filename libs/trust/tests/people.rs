//! Tests the record of people who use single sign-on.

use tenon_trust::{
    ApiToken, Change, ChangeError, Millis, NewSession, PendingLogin, PeopleChange, Person,
    SecretHash, TokenOwner, Trust,
};

const NOW: Millis = 1_000_000_000;
const HOUR: Millis = 3_600_000;

fn apply(trust: &mut Trust, change: PeopleChange) -> Result<(), ChangeError> {
    trust.apply(Change::People(change), NOW, &mut 1).map(drop)
}

fn person(grant: &str) -> Person {
    Person {
        name: "ann@example.com".to_owned(),
        issuer: "https://id.example.com".to_owned(),
        subject: "17".to_owned(),
        groups: Vec::new(),
        grants: [grant.parse().unwrap()].into_iter().collect(),
        sealed_refresh_token: None,
        refreshed: NOW,
        active_until: None,
    }
}

fn session(id: &str) -> NewSession {
    let hash = SecretHash::parse(&"0".repeat(64)).unwrap();
    NewSession { id: id.to_owned(), name: "browser".to_owned(), hash, lifetime: 12 * HOUR }
}

fn sign_in(trust: &mut Trust, id: &str, person: Person, token: &str) -> Result<(), ChangeError> {
    apply(
        trust,
        PeopleChange::SignIn {
            id: id.to_owned(),
            person: Box::new(person),
            session: session(token),
        },
    )
}

/// Returns a record in which Ann has the session `browser` and the personal token `script`.
fn ann_with_tokens(ann: Person) -> Trust {
    let mut trust = Trust::default();
    sign_in(&mut trust, "ann", ann, "browser").unwrap();
    let grant = "submitter".parse().unwrap();
    let token = ApiToken {
        owner: Some(TokenOwner { person: "ann".to_owned(), is_personal: true }),
        ..ApiToken::new("script".to_owned(), session("").hash, grant, NOW, "ann".to_owned())
    };
    trust.apply(Change::AddToken("script".to_owned(), token), NOW, &mut 1).unwrap();
    trust
}

fn roles(trust: &Trust, token: &str, now: Millis) -> Option<String> {
    Some(trust.current_grants(trust.tokens.get(token)?, now)?.to_string())
}

#[test]
fn tokens_follow_the_current_roles_of_their_owner() {
    let mut trust = ann_with_tokens(person("operator:web"));
    assert_eq!(roles(&trust, "browser", NOW).unwrap(), "operator:web");
    assert_eq!(roles(&trust, "script", NOW).unwrap(), "submitter:web");
    let person = Some(Box::new(person("viewer:docs")));
    apply(&mut trust, PeopleChange::Refresh { id: "ann".to_owned(), previous: NOW, person })
        .unwrap();
    assert_eq!(roles(&trust, "browser", NOW).unwrap(), "viewer:docs");
    assert_eq!(roles(&trust, "script", NOW).unwrap(), "viewer:docs");
}

#[test]
fn an_outdated_refresh_does_not_end_a_newer_sign_in() {
    let mut trust = ann_with_tokens(person("viewer"));
    let end = |previous| PeopleChange::Refresh { id: "ann".to_owned(), previous, person: None };
    apply(&mut trust, end(NOW - HOUR)).unwrap();
    assert_eq!(trust.tokens.len(), 2);
    apply(&mut trust, end(NOW)).unwrap();
    assert_eq!(trust, Trust::default());
}

#[test]
fn without_a_refresh_token_a_personal_token_needs_a_recent_sign_in() {
    let trust = ann_with_tokens(Person { active_until: Some(NOW + HOUR), ..person("viewer") });
    assert!(roles(&trust, "script", NOW).is_some());
    assert_eq!(roles(&trust, "script", NOW + HOUR), None);
}

#[test]
fn a_second_person_with_the_same_name_is_refused() {
    let mut trust = ann_with_tokens(person("viewer"));
    assert_eq!(
        sign_in(&mut trust, "other", person("admin"), "second"),
        Err(ChangeError::PersonNameTaken)
    );
}

#[test]
fn a_login_can_be_confirmed_by_only_one_person() {
    let mut trust = ann_with_tokens(person("viewer"));
    sign_in(&mut trust, "bob", Person { name: "bob".to_owned(), ..person("admin") }, "bob")
        .unwrap();
    let login = PendingLogin {
        session: session("cli"),
        host: "laptop".to_owned(),
        address: String::new(),
        expires: NOW + HOUR,
    };
    apply(&mut trust, PeopleChange::BeginLogin { code: "C".to_owned(), login }).unwrap();
    assert_eq!(roles(&trust, "cli", NOW), None);
    let confirm = |person: &str| PeopleChange::ConfirmLogin {
        code: "C".to_owned(),
        token: "cli".to_owned(),
        person: person.to_owned(),
        not_after: None,
    };
    apply(&mut trust, confirm("ann")).unwrap();
    apply(&mut trust, confirm("ann")).unwrap();
    assert_eq!(apply(&mut trust, confirm("bob")), Err(ChangeError::UnknownLogin));
    assert_eq!(roles(&trust, "cli", NOW).unwrap(), "viewer");
}

#[test]
fn a_confirmation_of_an_older_release_can_be_read() {
    let stored = r#"{"ConfirmLogin":{"code":"C","token":"cli","person":"ann"}}"#;
    let change: PeopleChange = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&change).unwrap(), stored);
}

#[test]
fn tokens_with_one_grant_keep_their_stored_format() {
    let hash = "0".repeat(64);
    let stored = format!(
        r#"{{"name":"ci","hash":"{hash}","role":"submitter","namespaces":["web"],"created":1,"created_by":"ann"}}"#
    );
    let token: ApiToken = serde_json::from_str(&stored).unwrap();
    assert_eq!(token.grants().to_string(), "submitter:web");
    assert_eq!(serde_json::to_string(&token).unwrap(), stored);
}
