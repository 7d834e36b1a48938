//! Reading a journal in small ranges must not read its files again and again.

use tenon_journal::disk::sim::{OperationKind, SimDisk};
use tenon_journal::{Journal, Options, Verify};

const RECORDS: u64 = 16_000;
const RECORD_BYTES: usize = 500;
const SEGMENT_BYTES: u64 = 4 << 20;

fn record(index: u64, version: u8) -> Vec<u8> {
    let mut record = index.to_le_bytes().to_vec();
    record.resize(RECORD_BYTES + usize::from(version), version);
    record
}

/// Returns a journal after a restart, which has not read its older segments.
fn reopened_journal(disk: &SimDisk) -> Journal {
    let open = || {
        let (segment_bytes, verify, disk) = (SEGMENT_BYTES, Verify::Tail, disk.mount());
        let options = Options { segment_bytes, verify, disk, ..Options::default() };
        Journal::open("/log", options).unwrap().0
    };
    let journal = open();
    append(&journal, 1, 0);
    drop(journal);
    let journal = open();
    disk.record_operations(true);
    journal
}

fn append(journal: &Journal, first: u64, version: u8) {
    for index in first..=RECORDS {
        journal.append(&[&record(index, version)]).unwrap();
    }
    journal.sync().unwrap();
}

fn take_read_bytes(disk: &SimDisk) -> u64 {
    let operations = disk.take_operations().into_iter();
    operations.filter(|done| done.kind == OperationKind::Read).map(|done| done.bytes).sum()
}

#[test]
fn consecutive_ranges_read_each_file_once() {
    let disk = SimDisk::new(1);
    let journal = reopened_journal(&disk);
    let mut next = 1;
    while next <= RECORDS {
        for (index, payload) in journal.read_range(next, 64 << 10).unwrap() {
            assert_eq!((index, payload), (next, record(next, 0)));
            next += 1;
        }
    }
    let (read, stored) = (take_read_bytes(&disk), disk.used());
    assert!(read < stored * 5 / 4, "{read} of {stored} bytes");
}

#[test]
fn an_old_segment_is_searched_only_once() {
    let disk = SimDisk::new(1);
    let journal = reopened_journal(&disk);
    journal.read_range(7000, 1).unwrap();
    assert!(take_read_bytes(&disk) > SEGMENT_BYTES / 2);
    assert_eq!(journal.read_range(6000, 1).unwrap(), [(6000, record(6000, 0))]);
    assert!(take_read_bytes(&disk) < SEGMENT_BYTES / 8);

    // The known offsets must not outlive the records.
    journal.truncate_suffix(3000).unwrap();
    append(&journal, 3000, 1);
    assert_eq!(journal.read_range(6000, 1).unwrap(), [(6000, record(6000, 1))]);
}
