//! Tests that a coordinator that has lost its disk creates no new cluster at its old address.

use super::*;

/// Returns the command for the coordinator `c1` at the address of `url`.
fn at_old_address(tenon: &Tenon, url: &str, args: &[&str]) -> std::process::Command {
    let mut command = tenon.command(&[]);
    let address = url.split_once("://").unwrap().1;
    process::coordinator(&mut command, "c1", address, &tenon.dir().join("c1"));
    command.args(args);
    command
}

fn assert_refused(mut command: std::process::Command, reason: &str) {
    let output = finish(command.spawn().unwrap());
    let expected = ["[conflict/empty-data-dir]", reason, "--join", "tenon cluster restore"];
    assert!(expected.iter().all(|text| output.stderr.contains(text)), "{output:?}");
    assert!(output.code != 0 && output.stdout.is_empty(), "{output:?}");
}

#[test]
fn the_other_members_keep_a_coordinator_from_creating_a_new_cluster() {
    let mut cluster = Secured::start(3);
    let url = cluster.nodes.remove(0).url.clone();
    fs::remove_dir_all(cluster.dir("c1")).unwrap();
    let start = |args: &[&str]| at_old_address(&cluster.tenon, &url, args);
    assert_refused(start(&["--bootstrap", "--tls"]), "expects a member of its cluster");
    assert_refused(start(&["--tls"]), "neither --join nor --bootstrap");

    // A restart is also refused when no other member calls any more.
    cluster.ask(&["cluster", "remove", "c1"]).expect(0);
    assert_refused(start(&["--bootstrap", "--tls"]), "expects a member of its cluster");

    let token = cluster.ask(&["tokens", "join", "--node"]).expect(0).stdout;
    let join = start(&["--server", &cluster.nodes[0].url, "--join", token.trim()]);
    let _rejoined = Process::listening(join, "c1", &cluster.dir("c1.log")).unwrap();
    wait_until("the node to become a voter", || cluster.voters() == 3);
}

#[test]
fn members_without_tls_are_recognised_too() {
    let tenon = Tenon::host();
    let key = tenon.file("key", &"1f".repeat(32));
    let key = ["--secrets-key", key.to_str().unwrap()];
    let bootstrap = [&key[..], &["--bootstrap"]].concat();
    let (mut first, second) = (node(&tenon, "c1", &bootstrap), node(&tenon, "c2", &key));
    tenon.tenon(&["cluster", "add", &second.url, "--server", &first.url]).expect(0);
    first.kill();
    fs::remove_dir_all(tenon.dir().join("c1")).unwrap();
    assert_refused(at_old_address(&tenon, &first.url, &bootstrap), "expects a member");
}

#[test]
fn the_object_store_keeps_a_single_coordinator_from_creating_a_new_cluster() {
    let tenon = Tenon::host();
    let bucket = tenon.dir().join("bucket");
    fs::create_dir(&bucket).unwrap();
    let args = ["--bootstrap", "--blobs", &format!("file://{}", bucket.display())];
    let mut first = node(&tenon, "c1", &args);
    let records = || fs::read_dir(bucket.join("members")).into_iter().flatten().flatten();
    // An unfinished upload has a suffix.
    wait_until("the record", || records().any(|file| file.file_name().len() == 64));
    first.kill();
    fs::remove_dir_all(tenon.dir().join("c1")).unwrap();
    assert_refused(at_old_address(&tenon, &first.url, &args), "the object store lists");

    records().for_each(|file| fs::remove_file(file.path()).unwrap());
    let start = at_old_address(&tenon, &first.url, &args);
    let new = Process::listening(start, "c1", &tenon.dir().join("c1.log")).unwrap();
    tenon.tenon(&["runs", "list", "--server", &new.url]).expect(0);
}
