//! Tests which users of a machine can use a cluster without tokens.

use tenon_tests::Tenon;
use tenon_tests::fleet::Fleet;

const OWNER: u32 = 65_534;
const STRANGER: u32 = 25_501;

/// Returns the response body that a user gets from the first coordinator.
fn fetch(fleet: &Fleet, user: u32, path: &str) -> String {
    let url = format!("{}{path}", fleet.coordinators[0].url);
    let mut curl = Tenon::host().of_user(user).program("curl");
    let output = curl.args(["--silent", "--noproxy", "*", "--max-time", "30", &url]).output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

#[test]
fn a_cluster_without_tokens_only_serves_its_owner_and_root() {
    let fleet = Fleet::start_on(Tenon::host().of_user(OWNER), 1, &[]);
    for path in ["/v1/runs", "/v1/events", "/api/v1/namespaces/default/configmaps", "/metrics"] {
        let refused = fetch(&fleet, STRANGER, path);
        assert!(refused.contains("only serves root and the user"), "{path}: {refused}");
    }
    let stranger = Tenon::host().of_user(STRANGER);
    let listed = stranger.tenon(&["runs", "list", "--server", &fleet.servers()]);
    assert!(listed.code != 0 && listed.stderr.contains("--insecure"), "{listed:?}");

    assert_eq!(fetch(&fleet, STRANGER, "/healthz"), fetch(&fleet, OWNER, "/healthz"));
    assert_eq!(fetch(&fleet, 0, "/v1/runs"), fetch(&fleet, OWNER, "/v1/runs"));
    fleet.ask(&["runs", "list"]).expect(0);
}

#[test]
fn an_insecure_cluster_serves_everybody() {
    let fleet = Fleet::start_on(Tenon::host(), 1, &["--insecure"]);
    Tenon::host()
        .of_user(STRANGER)
        .tenon(&["runs", "list", "--server", &fleet.servers()])
        .expect(0);
}
