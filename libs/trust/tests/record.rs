//! Tests for the replicated record of tokens and certificates.

use tenon_trust::{
    ApiToken, Authority, AuthorityRecord, Change, ChangeError, ChangeResult, Grant, JoinToken,
    Millis, Role, SecretHash, Token, TokenKind, Trust,
};

const NOW: Millis = 1_800_000_000_000;
const DAY: Millis = 86_400_000;

struct TestCluster {
    trust: Trust,
    next_node: u64,
    now: Millis,
}

impl TestCluster {
    fn new() -> TestCluster {
        TestCluster { trust: Trust::default(), next_node: 4, now: NOW }
    }

    /// Applies a change twice, and checks that the second time returns the same result and changes
    /// nothing.
    fn apply(&mut self, change: Change) -> Result<ChangeResult, ChangeError> {
        let first = self.trust.apply(change.clone(), self.now, &mut self.next_node);
        let (record, next) = (self.trust.clone(), self.next_node);
        let second = self.trust.apply(change, self.now, &mut self.next_node);
        assert_eq!((first, &record, next), (second, &self.trust, self.next_node));
        let text = serde_json::to_string(&self.trust).unwrap();
        assert_eq!(serde_json::from_str::<Trust>(&text).unwrap(), self.trust);
        first
    }

    fn join_token(&mut self, node: bool, agent: Option<&str>) -> Token {
        let token = Token::random(TokenKind::Join, fingerprint()).unwrap();
        let record = JoinToken {
            node,
            agent: agent.map(str::to_owned),
            hash: SecretHash::of(&token.secret),
            created: self.now,
            expires: self.now + DAY,
            created_by: "ann".to_owned(),
            used: None,
        };
        self.apply(Change::AddJoinToken(token.id.clone(), record)).unwrap();
        token
    }

    fn join_agent(
        &mut self,
        token: &Token,
        agent: &str,
        serial: &str,
    ) -> Result<ChangeResult, ChangeError> {
        self.apply(Change::JoinAgent {
            token: token.id.clone(),
            hash: token.secret.hash(),
            agent: agent.to_owned(),
            serial: serial.to_owned(),
            until: self.now + 30 * DAY,
        })
    }

    fn join_node(&mut self, token: &Token, used_by: &str) -> Result<ChangeResult, ChangeError> {
        let (token, hash) = (token.id.clone(), token.secret.hash());
        self.apply(Change::JoinNode { token, hash, by: used_by.to_owned() })
    }
}

fn fingerprint() -> tenon_trust::Fingerprint {
    Authority::random(NOW).unwrap().0.fingerprint().unwrap()
}

#[test]
fn a_join_token_can_be_used_only_once() {
    let mut cluster = TestCluster::new();
    let token = cluster.join_token(false, None);
    assert_eq!(cluster.join_agent(&token, "a1", "01"), Ok(ChangeResult::Done));
    assert_eq!(cluster.join_agent(&token, "a2", "02"), Err(ChangeError::Used));
    let forged = Token { secret: cluster.join_token(false, None).secret, ..token.clone() };
    assert_eq!(cluster.join_agent(&forged, "a2", "02"), Err(ChangeError::UnknownToken));

    let late = cluster.join_token(false, None);
    cluster.now += DAY;
    assert_eq!(cluster.join_agent(&late, "a2", "02"), Err(ChangeError::Expired));
    // If the response was lost, the agent can repeat its request even after the token has expired.
    assert_eq!(cluster.join_agent(&token, "a1", "01"), Ok(ChangeResult::Done));
    let revoked = cluster.join_token(false, None);
    cluster.apply(Change::RemoveToken(revoked.id.clone())).unwrap();
    assert_eq!(cluster.join_agent(&revoked, "a2", "02"), Err(ChangeError::UnknownToken));
}

#[test]
fn only_coordinators_get_a_raft_id_when_they_join() {
    let mut cluster = TestCluster::new();
    let (node, agent) = (cluster.join_token(true, None), cluster.join_token(false, None));
    assert_eq!(cluster.join_node(&node, "x"), Ok(ChangeResult::Node(4)));
    assert_eq!(cluster.join_node(&node, "y"), Err(ChangeError::Used));
    assert_eq!(cluster.join_node(&agent, "x"), Err(ChangeError::Purpose("an agent")));
    let node = cluster.join_token(true, None);
    assert_eq!(cluster.join_agent(&node, "a1", "01"), Err(ChangeError::Purpose("a coordinator")));
    assert_eq!(cluster.join_node(&node, "z"), Ok(ChangeResult::Node(5)));
}

#[test]
fn the_user_of_a_join_token_is_recorded() {
    let mut cluster = TestCluster::new();
    let (node, agent) = (cluster.join_token(true, None), cluster.join_token(false, None));
    let used_by = |cluster: &TestCluster, token: &Token| {
        cluster.trust.joined_with(&cluster.trust.join_tokens[&token.id])
    };
    assert_eq!((used_by(&cluster, &node), used_by(&cluster, &agent)), (None, None));
    cluster.join_node(&node, "x").unwrap();
    cluster.join_agent(&agent, "a1", "01").unwrap();
    assert_eq!(used_by(&cluster, &node).unwrap(), "4");
    assert_eq!(used_by(&cluster, &agent).unwrap(), "a1");
    cluster.apply(Change::Revoke { agent: "a1".to_owned() }).unwrap();
    assert_eq!(used_by(&cluster, &agent).unwrap(), "a1");
}

#[test]
fn taking_over_an_agent_name_needs_a_token_for_that_name() {
    let mut cluster = TestCluster::new();
    let (first, unbound) = (cluster.join_token(false, None), cluster.join_token(false, None));
    cluster.join_agent(&first, "a1", "01").unwrap();
    assert_eq!(cluster.join_agent(&unbound, "a1", "02"), Err(ChangeError::NameTaken));
    assert!(cluster.trust.trusts_agent("a1", "01"));
    let other = cluster.join_token(false, Some("a9"));
    assert_eq!(cluster.join_agent(&other, "a1", "02"), Err(ChangeError::OtherName));
    let matching = cluster.join_token(false, Some("a1"));
    assert_eq!(cluster.join_agent(&matching, "a1", "03"), Ok(ChangeResult::Done));
    assert!(cluster.trust.trusts_agent("a1", "03") && !cluster.trust.trusts_agent("a1", "01"));
}

#[test]
fn certificates_stay_revoked_until_the_agent_joins_again() {
    let mut cluster = TestCluster::new();
    let token = cluster.join_token(false, None);
    cluster.join_agent(&token, "a1", "01").unwrap();
    let renew = |with: &str, serial: &str| Change::Renew {
        agent: "a1".to_owned(),
        with: with.to_owned(),
        serial: serial.to_owned(),
        until: NOW + 40 * DAY,
    };
    cluster.apply(renew("01", "02")).unwrap();
    assert!(cluster.trust.trusts_agent("a1", "01") && cluster.trust.trusts_agent("a1", "02"));
    cluster.apply(Change::Revoke { agent: "a1".to_owned() }).unwrap();
    // The certificate "77" is missing in the record but is revoked too.
    for serial in ["01", "02", "77"] {
        assert!(!cluster.trust.trusts_agent("a1", serial));
        assert_eq!(cluster.apply(renew(serial, "03")), Err(ChangeError::Revoked));
    }
    let again = cluster.join_token(false, None);
    cluster.join_agent(&again, "a1", "04").unwrap();
    assert!(cluster.trust.trusts_agent("a1", "04") && !cluster.trust.trusts_agent("a1", "02"));
    let nobody = Change::Revoke { agent: "a2".to_owned() };
    assert_eq!(cluster.apply(nobody), Err(ChangeError::UnknownAgent));
}

#[test]
fn api_tokens_are_valid_until_they_expire_or_are_revoked() {
    let mut cluster = TestCluster::new();
    let token = Token::random(TokenKind::Api, fingerprint()).unwrap();
    let record = ApiToken {
        name: "ci".to_owned(),
        hash: SecretHash::of(&token.secret),
        grant: Grant { role: Role::Submitter, namespaces: ["web".to_owned()].into() },
        created: NOW,
        expires: Some(NOW + DAY),
        created_by: "ann".to_owned(),
        parent: None,
        additional_grants: Vec::new(),
        owner: None,
    };
    cluster.apply(Change::AddToken(token.id.clone(), record.clone())).unwrap();
    assert_eq!(cluster.trust.api_token(&token), Some(&record));
    assert!(record.grant.covers("web") && !record.grant.covers("db"));
    assert_eq!(cluster.trust.current_grants(&record, NOW + DAY), None);
    let other = Token::random(TokenKind::Api, fingerprint()).unwrap();
    let forged = Token { secret: other.secret, ..token.clone() };
    assert_eq!(cluster.trust.api_token(&forged), None);
    assert!(cluster.trust.is_token_valid(&token.id, NOW));
    cluster.apply(Change::RemoveToken(token.id.clone())).unwrap();
    assert_eq!(cluster.trust.api_token(&token), None);
    assert!(!cluster.trust.is_token_valid(&token.id, NOW));
    let text = serde_json::to_string(&cluster.trust).unwrap();
    assert!(!text.contains(token.reveal().split('_').nth(2).unwrap()));
}

#[test]
fn session_tokens_are_revoked_together_with_their_parent() {
    let mut cluster = TestCluster::new();
    let record = |parent: Option<&str>| ApiToken {
        name: "ann".to_owned(),
        hash: SecretHash::of(&Token::random(TokenKind::Api, fingerprint()).unwrap().secret),
        grant: Grant { role: Role::Viewer, namespaces: [].into() },
        created: NOW,
        expires: None,
        created_by: "ann".to_owned(),
        parent: parent.map(str::to_owned),
        additional_grants: Vec::new(),
        owner: None,
    };
    cluster.apply(Change::AddToken("own".to_owned(), record(None))).unwrap();
    cluster.apply(Change::AddToken("browser".to_owned(), record(Some("own")))).unwrap();
    assert!(cluster.trust.is_token_valid("browser", NOW));
    cluster.apply(Change::RemoveToken("own".to_owned())).unwrap();
    assert!(!cluster.trust.is_token_valid("browser", NOW));
    // A session token cannot be added after its parent was revoked.
    let late = Change::AddToken("late".to_owned(), record(Some("own")));
    assert_eq!(cluster.apply(late), Err(ChangeError::UnknownToken));
}

#[test]
fn a_second_authority_is_refused() {
    let mut cluster = TestCluster::new();
    let record =
        |name: &str| AuthorityRecord { certificate: name.to_owned(), sealed_key: "00".to_owned() };
    cluster.apply(Change::Found(record("one"))).unwrap();
    assert_eq!(cluster.apply(Change::Found(record("two"))), Err(ChangeError::Founded));
}

#[test]
fn expired_tokens_and_certificates_are_deleted() {
    let mut cluster = TestCluster::new();
    for number in 0..20 {
        let token = cluster.join_token(false, None);
        cluster.join_agent(&token, &format!("a{number}"), &format!("{number:02}")).unwrap();
    }
    cluster.now += 40 * DAY;
    cluster.join_token(true, None);
    assert_eq!(cluster.trust.join_tokens.len(), 1);
    assert!(cluster.trust.agents.values().all(|agent| agent.serials.is_empty()));
}
