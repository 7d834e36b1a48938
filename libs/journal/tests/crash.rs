//! Synced records survive `kill -9`, a power failure and a full disk.
use crate::support;
use std::fs;
use std::path::Path;
use std::time::Duration;

use tenon_journal::{Error, Journal, Options, Reader};

fn options() -> Options {
    Options {
        segment_bytes: 20_000,
        compress_sealed: Some(1),
        buffer_limit: 4000,
        prepare_bytes: 3000,
        ..Options::default()
    }
}

fn record(index: u64) -> Vec<u8> {
    let length = (index.wrapping_mul(2_654_435_761) >> 7) % 400;
    format!("{index}:{}", "r".repeat(length as usize)).into_bytes()
}

#[test]
#[ignore = "other tests run it in their child processes"]
fn play_role() {
    let (name, dir) = support::current_role();
    match name.as_str() {
        "writer" => write_forever(&dir),
        "full tmpfs" => {
            support::mount_tmpfs(&dir.join("disk"), 400);
            check_full_disk(&dir.join("disk"));
        }
        "full ext4" => {
            support::mount_ext4(&dir.join("image"), &dir.join("disk"), 8);
            check_full_disk(&dir.join("disk"));
        }
        "power" => support::simulate_power_failures("writer", &dir, 8, check),
        other => panic!("no role {other}"),
    }
}

/// Appends and syncs records and acknowledges them, until the process is killed.
fn write_forever(dir: &Path) {
    let (journal, recovered) = Journal::open(dir, options()).unwrap();
    let mut next = recovered.last_index + 1;
    loop {
        for _ in 0..1 + next % 23 {
            assert_eq!(journal.append(&[&record(next)]).unwrap(), next);
            next += 1;
        }
        let durable = journal.sync().unwrap();
        assert_eq!(durable, next - 1);
        support::acknowledge(durable);
    }
}

/// Opens the journal, checks every record, and returns the last index.
fn check(dir: &Path) -> u64 {
    let (journal, recovered) = Journal::open(dir, options()).unwrap();
    let mut next = 1;
    for item in journal.iter(1) {
        let (index, payload) = item.unwrap();
        assert_eq!((index, payload), (next, record(next)));
        next += 1;
    }
    assert_eq!(recovered.last_index, next - 1);
    recovered.last_index
}

#[test]
fn synced_records_survive_kill_9() {
    let dir = tempfile::tempdir().unwrap();
    support::kill_repeatedly("writer", dir.path(), 20, check);
}

#[test]
fn reader_follows_another_process_until_it_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = support::WriterState::start("writer", dir.path());
    writer.wait_for(1);
    let mut reader = Reader::open(dir.path(), 1).unwrap();
    let mut next = 1;
    while next < 3000 {
        while let Some(found) = reader.next().unwrap() {
            assert_eq!((found.index, found.payload), (next, &record(next)[..]));
            next += 1;
        }
        // The writer blocks when its acknowledgements are not read.
        writer.wait_for(1);
        assert!(reader.wait(Duration::from_secs(20)).unwrap(), "nothing came for 20 seconds");
    }
    let last = writer.kill();
    while let Some(found) = reader.next().unwrap() {
        assert_eq!((found.index, found.payload), (next, &record(next)[..]));
        next += 1;
    }
    assert!(next > last, "{last} was acknowledged, the reader saw up to {}", next - 1);
}

#[test]
#[ignore = "system test: needs root"]
fn synced_records_survive_power_failure() {
    support::run_role_with_mounts("power");
}

#[test]
#[ignore = "system test: needs root"]
fn writing_continues_after_full_tmpfs() {
    support::run_role_with_mounts("full tmpfs");
}

#[test]
#[ignore = "system test: needs root"]
fn writing_continues_after_full_ext4() {
    support::run_role_with_mounts("full ext4");
}

fn check_full_disk(disk: &Path) {
    let (ballast, log) = (disk.join("ballast"), disk.join("log"));
    support::fill_up_to(&ballast, 200_000);
    let (journal, _) = Journal::open(&log, Options { compress_sealed: None, ..options() }).unwrap();
    let (mut next, mut durable) = (1, 0);
    let append = |next: &mut u64| {
        journal.append(&[&record(*next)]).map(|_| *next += 1)?;
        journal.sync()
    };
    let refused = loop {
        match append(&mut next) {
            Ok(last) => durable = last,
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, Error::NoSpace { .. }), "{refused:?}");
    assert_eq!(refused.code(), "journal/no-space");
    assert!(refused.to_string().contains("No space left"), "{refused}");
    // The journal refuses more records, but its memory use is bounded and all synced records can be
    // read.
    let refusals = (0..200).filter(|_| append(&mut next).is_err()).count();
    assert_eq!(refusals, 200);
    assert_eq!(journal.durable_index(), durable);
    let mut reader = Reader::open(&log, 1).unwrap();
    for index in 1..=durable {
        assert_eq!(reader.next().unwrap().unwrap().payload, record(index));
    }
    // When space is available again, the buffered records are written in order, without a gap.
    fs::remove_file(&ballast).unwrap();
    assert_eq!(journal.sync().unwrap(), next - 1);
    drop(journal);
    assert_eq!(check(&log), next - 1);
    println!("durable at the refusal: {durable}; after: {}", next - 1);
}
