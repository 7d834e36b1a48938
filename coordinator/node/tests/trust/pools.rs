//! Tests of agent pools over real connections: the limits of their tokens, and agents that leave.

use tenon_proto::agent::v1::Goodbye;
use tenon_proto::control::v1::{
    CreatePoolTokenRequest, GetAgentRequest, GetDemandRequest, ListPoolTokensRequest,
    RevokePoolTokensRequest,
};
use tenon_replica::command::Command;
use tenon_replica::coordinator::Coordinator;
use tenon_replica::wall_clock::now;

use super::*;

fn pool(max_agents: u32) -> CreatePoolTokenRequest {
    CreatePoolTokenRequest { pool: "spot".to_owned(), max_agents, ..Default::default() }
}

async fn join_error(url: &str, token: &str, name: &str) -> String {
    code(&join_as_agent(url, token, name).await.unwrap_err())
}

async fn session_error(url: &str, identity: &Identity, name: &str) -> String {
    from_status(&session(url, identity, hello(name, "x")).await.unwrap_err()).code
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pool_token_limits_the_names_number_and_labels_of_its_agents() {
    let (node, first) = SecureNode::found().await;
    let (url, admin) = (&node.url, user(&node.url, &first));
    let request = CreatePoolTokenRequest {
        slots: 2,
        labels: [("size".to_owned(), "small".to_owned())].into(),
        taints: vec!["spot".to_owned()],
        name_prefix: "spot-".to_owned(),
        networks: vec!["127.0.0.0/8".to_owned()],
        ..pool(2)
    };
    let token = admin.create_pool_token(request).await.unwrap().token;
    join_as_agent(url, &join_token(&admin, "agent").await, "spot-fixed").await.unwrap();

    let identity = join_as_agent(url, &token, "spot-1").await.unwrap();
    assert_eq!(join_error(url, &token, "other").await, "denied/agent-name");
    assert_eq!(join_error(url, &token, "").await, "denied/token-purpose");
    assert_eq!(join_error(url, &token, "spot-1").await, "conflict/agent-name");
    assert_eq!(join_error(url, &token, "spot-fixed").await, "conflict/agent-name");
    let single_use = join_token(&admin, "agent").await;
    assert_eq!(join_error(url, &single_use, "spot-1").await, "conflict/agent-name");
    join_as_agent(url, &token, "spot-2").await.unwrap();
    assert_eq!(join_error(url, &token, "spot-3").await, "denied/pool-full");

    let labels = [("size", "large"), ("deploy", "true")].map(|(k, v)| (k.to_owned(), v.to_owned()));
    let own_labels = Hello { labels: labels.into(), ..hello("spot-1", "x") };
    let _session = session(url, &identity, own_labels).await.unwrap();
    let agent = admin.get_agent(GetAgentRequest { name: "spot-1".to_owned() }).await.unwrap();
    assert_eq!((&*agent.labels["size"], &*agent.labels["tenon.dev/pool"]), ("small", "spot"));
    assert!(!agent.labels.contains_key("deploy"));
    assert_eq!((agent.slots, agent.taints), (2, vec!["spot:NoSchedule".to_owned()]));

    let elsewhere = CreatePoolTokenRequest { networks: vec!["10.0.0.0/8".to_owned()], ..pool(9) };
    let elsewhere = admin.create_pool_token(elsewhere).await.unwrap().token;
    assert_eq!(join_error(url, &elsewhere, "spot-3").await, "denied/network");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_pool_tokens_are_rejected_and_expired_ones_admit_no_agents() {
    let (node, first) = SecureNode::found().await;
    let admin = user(&node.url, &first);
    let label = |key: &str| [(key.to_owned(), "x".to_owned())].into();
    for request in [
        pool(0),
        CreatePoolTokenRequest { pool: "a b".to_owned(), ..pool(1) },
        CreatePoolTokenRequest { labels: label("kubernetes.io/hostname"), ..pool(1) },
        CreatePoolTokenRequest { taints: vec!["a:Sometimes".to_owned()], ..pool(1) },
        CreatePoolTokenRequest { networks: vec!["10.0.0.0/33".to_owned()], ..pool(1) },
        CreatePoolTokenRequest { name_prefix: "../".to_owned(), ..pool(1) },
        CreatePoolTokenRequest { seconds: u64::MAX, ..pool(1) },
        CreatePoolTokenRequest { certificate_seconds: 1, ..pool(1) },
    ] {
        let error = admin.create_pool_token(request.clone()).await.unwrap_err();
        assert_eq!(code(&error), "invalid/pool", "{request:?}");
    }
    let list = async || admin.list_pool_tokens(ListPoolTokensRequest {}).await.unwrap().tokens;
    assert_eq!(list().await, []);

    let brief = CreatePoolTokenRequest { seconds: 1, ..pool(1) };
    let token = admin.create_pool_token(brief).await.unwrap().token;
    wait_until("the expiry", async || (list().await[0].state == "expired").then_some(())).await;
    assert_eq!(join_error(&node.url, &token, "a1").await, "denied/expired");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_outlive_a_revoked_token_until_they_are_disconnected() {
    let (node, first) = SecureNode::found().await;
    let (url, admin) = (&node.url, user(&node.url, &first));
    let created = admin.create_pool_token(pool(5)).await.unwrap();
    let identity = join_as_agent(url, &created.token, "a1").await.unwrap();
    admin.revoke_token(RevokeTokenRequest { id: created.info.unwrap().id }).await.unwrap();
    assert_eq!(join_error(url, &created.token, "a2").await, "denied/token");

    let own = SigningRequest::new().unwrap();
    let agent = client(url, Access::of_machine(SharedIdentity::new(identity.clone())));
    let renewed = agent.renew(RenewRequest { certificate_request: own.request }).await.unwrap();
    let renewed = Identity::new(identity.authority_pem(), &renewed.certificate, &own.key).unwrap();
    assert!(renewed.certificate().until <= now().0 + 24 * 3_600_000);
    session(url, &renewed, hello("a1", "x")).await.unwrap();

    let request = RevokePoolTokensRequest { name: "spot".to_owned(), disconnect: true };
    admin.revoke_pool_tokens(request).await.unwrap();
    assert_eq!(session_error(url, &identity, "a1").await, "denied/revoked");
    assert_eq!(session_error(url, &renewed, "a1").await, "denied/revoked");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_demand_omits_tasks_that_wait_for_a_quota() {
    let (node, first) = SecureNode::found().await;
    let (admin, handle) = (user(&node.url, &first), node.node.as_ref().unwrap().handle());
    admin.submit(run_in("team")).await.unwrap();
    let wanted = async || admin.get_demand(GetDemandRequest::default()).await.unwrap().wanted;
    assert_eq!(wanted().await, 1);

    let work = handle.query(|it: &Coordinator| it.replica().engine().pending_work()).await;
    let Some(tenon_engine::work::Work::Place { attempt, .. }) = work.unwrap().pop() else {
        panic!("the task does not wait for an agent");
    };
    // The leader may replace the reason with its own, so the command is repeated.
    wait_until("the task to wait for its quota", async || {
        let (attempt, reason) = (attempt.clone(), "quota/tasks".to_owned());
        let defer = Command::Defer { time: now(), attempt, reason, message: String::new() };
        handle.perform(defer, Instant::now() + TEST_TIMEOUT).await.unwrap();
        (wanted().await == 0).then_some(())
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_that_come_and_go_leave_nothing_in_the_state() {
    let short_leases = |options: &mut NodeOptions| {
        (options.leases.lease_ms, options.leases.margin_ms) = (3_000, 0);
    };
    let (node, first) = SecureNode::found_with(short_leases).await;
    let (url, admin) = (&node.url, user(&node.url, &first));
    let handle = node.node.as_ref().unwrap().handle();
    let request = CreatePoolTokenRequest { remove_after_seconds: 5, ..pool(100) };
    let token = admin.create_pool_token(request).await.unwrap().token;
    let state = async || {
        let agents = |it: &Coordinator| (it.replica().meta().agents.clone(), it.agents().count());
        (handle.query(agents).await.unwrap(), handle.trust().borrow().as_ref().clone())
    };
    let before = state().await;

    let mut identities = Vec::new();
    for number in 0..45 {
        let name = format!("churn-{number}");
        let identity = join_as_agent(url, &token, &name).await.unwrap();
        // A third of the agents never connects, a third vanishes, and a third says goodbye.
        if number % 3 > 0 {
            let (outbox, mut inbox) = session(url, &identity, hello(&name, "x")).await.unwrap();
            if number % 3 == 2 {
                let message = Some(agent_message::Message::Goodbye(Goodbye {}));
                outbox.send(AgentMessage { message }).await.unwrap();
                while let Ok(Some(_)) = inbox.message().await {}
                // The name is free again immediately.
                join_as_agent(url, &token, &name).await.unwrap();
                assert_eq!(session_error(url, &identity, &name).await, "denied/revoked");
            }
        }
        identities.push((name, identity));
    }

    wait_until("the removal of all agents", async || (state().await == before).then_some(())).await;
    for (name, identity) in &identities[..3] {
        assert_eq!(session_error(url, identity, name).await, "denied/revoked");
    }
    let metrics = || handle.metrics().text(&handle.gauges());
    let series = "tenon_pool_idle_agents{pool=\"spot\"} 0";
    wait_until("the metrics of the pool", async || metrics().contains(series).then_some(())).await;
    assert!(!metrics().contains("churn-"));

    let request = RevokePoolTokensRequest { name: "spot".to_owned(), disconnect: false };
    admin.revoke_pool_tokens(request).await.unwrap();
    assert!(handle.trust().borrow().pools.is_empty());
    wait_until("metrics without the pool", async || (!metrics().contains("spot")).then_some(()))
        .await;
    node.stop().await;
}
