//! Tests that only a coordinator with a current state rejects credentials.

use std::time::Duration;

use super::*;

/// Returns the error code with which one coordinator refuses a token, or `None` if it accepts it.
async fn refusal(url: &str, token: &str) -> Option<String> {
    let access = Access::of_user(Some(token), None).unwrap();
    // A coordinator needs two seconds to find out that it cannot catch up.
    let options = Options { access, deadline: Duration::from_secs(6), ..Options::default() };
    match Client::new(&[url], options).unwrap().who_am_i(Default::default()).await.err()? {
        tenon_client::Error::Deadline { last, .. } => Some(code(&last)),
        error => Some(code(&error)),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_that_has_not_caught_up_rejects_no_credentials() {
    let (first, token) = SecureNode::found().await;
    let admin = user(&first.url, &token);
    let second = SecureNode::join(&first.url, &join_token(&admin, "node").await).await;
    let not_ready = Some("unavailable/not-ready".to_owned());

    // The new coordinator has no state yet, so clients continue at the next address.
    assert_eq!(refusal(&second.url, &token).await, not_ready);
    let access = Access::of_user(Some(&token), None).unwrap();
    let both = Client::new(&[&second.url, &first.url], Options { access, ..Options::default() });
    both.unwrap().list_runs(ListRunsRequest::default()).await.unwrap();

    let own = second.node.as_ref().unwrap().handle().identity().unwrap();
    let add = AddMemberRequest { url: second.url.clone(), ..AddMemberRequest::default() };
    client(&first.url, Access::of_machine(own)).add(add).await.unwrap();
    let new_token = token_for(&admin, "viewer", "team").await;
    assert_eq!(refusal(&second.url, &new_token).await, None);
    let authority = Token::parse(TokenKind::Api, &token).unwrap().authority;
    let unknown = Token::random(TokenKind::Api, authority).unwrap().reveal();
    assert_eq!(refusal(&second.url, &unknown).await.as_deref(), Some("unauthenticated/token"));

    // Without a leader, it cannot know whether the token is new.
    first.stop().await;
    assert_eq!(refusal(&second.url, &unknown).await, not_ready);
    second.stop().await;
}
