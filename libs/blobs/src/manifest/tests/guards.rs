//! A manifest can neither reveal another snapshot nor make its readers exhaust time or memory.

use std::io::Read;
use std::path::Path;

use super::*;
use crate::{ContentReader, Error, Result, SnapshotFile, SnapshotFiles, list, list_first, save};

/// Returns a snapshot whose records are in these chunks.
fn snapshot_with_leaves(store: &ObjectStore, leaves: &[ChunkId]) -> SnapshotId {
    snapshot_of(store, 1, &leaves.iter().flat_map(|id| id.0).collect::<Vec<u8>>())
}

/// Stores records without checking any limit.
fn unchecked_snapshot(store: &ObjectStore, records: &[Record]) -> SnapshotId {
    let leaves: Vec<_> = stream(records).chunks(64 << 10).map(|leaf| keep(store, leaf)).collect();
    snapshot_with_leaves(store, &leaves)
}

/// Returns the records of `files` empty files below `depth` directories with long names.
fn deep_tree(depth: usize, files: usize) -> Vec<Record> {
    let mut records = vec![top()];
    records.extend(vec![directory(&[b'd'; 250]); depth]);
    records.extend((0..files).map(|number| file(format!("{number:08}").as_bytes(), 0)));
    records.extend(vec![Record::End; depth + 1]);
    records
}

#[track_caller]
fn assert_exceeds<T>(result: Result<T>, expected: &str) {
    match result.map(drop) {
        Err(Error::TooLarge { limit }) => {
            assert!(format!("{limit} for {}", limit.name).starts_with(expected), "{limit:?}");
        }
        other => panic!("expected the limit of {expected}, but got {other:?}"),
    }
}

#[test]
fn no_reader_returns_the_root_of_another_snapshot() {
    let store = store();
    let foreign = unchecked_snapshot(&store, &[top(), file(b"private", 0), Record::End]).0;
    let (id, of) = (foreign, (MAGIC.len() + 1 + 32) as u32);
    let part = Part { id, of, offset: of - 32, length: 32, hash: id };
    for segment in [Segment::Chunk { id, length: of }, Segment::Part(Box::new(part))] {
        let records = [top(), file(b"f", segment.length()), Record::Segment(segment), Record::End];
        let crafted = unchecked_snapshot(&store, &records);
        let dir = tempfile::tempdir().unwrap();
        let error = restore(crafted, dir.path(), &store, None, &Options::default()).unwrap_err();
        assert_eq!(error.code(), "blobs/missing-chunk");
        assert_eq!(std::fs::read(dir.path().join("f")).unwrap(), b"");

        let file = SnapshotFile::open(crafted, &store, Path::new("f")).unwrap().unwrap();
        let error = ContentReader::new(&store).read(&file).read(&mut [0; 64]).unwrap_err();
        assert!(error.to_string().contains("is missing"), "{error}");
    }

    // The root becomes the value of an extended attribute, between two chunks of the manifest.
    let xattrs = vec![(b"user.a".to_vec(), vec![0; of as usize])];
    let head = stream(&[Record::Directory { name: Vec::new(), meta: Meta { xattrs, ..meta() } }]);
    let head = keep(&store, &head[..head.len() - of as usize]);
    let end = keep(&store, &stream(&[Record::End]));
    let crafted = snapshot_with_leaves(&store, &[head, foreign, end]);
    let error = list(crafted, &store, &Options::default()).unwrap_err();
    assert_eq!(error.code(), "blobs/missing-chunk");
}

#[test]
fn files_that_begin_like_a_root_can_be_saved_and_restored() {
    let (store, home) = (store(), tempfile::tempdir().unwrap());
    let (original, copy) = (home.path().join("original"), home.path().join("copy"));
    std::fs::create_dir(&original).unwrap();
    let files = [("a", MAGIC.to_vec()), ("b", b"next".to_vec()), ("large", MAGIC.repeat(100_000))];
    for (name, content) in &files {
        std::fs::write(original.join(name), content).unwrap();
    }
    let id = save(&original, &store, None, &Options::default()).unwrap().id;
    restore(id, &copy, &store, None, &Options::default()).unwrap();
    for (name, content) in files {
        assert!(std::fs::read(copy.join(name)).unwrap() == content, "{name}");
    }
}

#[test]
fn long_paths_are_neither_read_nor_written_beyond_their_limit() {
    let (store, records) = (store(), deep_tree(400, 30_000));
    let id = unchecked_snapshot(&store, &records);
    assert_exceeds(list(id, &store, &Options::default()), "64 MiB for all paths");
    assert_exceeds(SnapshotFiles::open(id, &store), "64 MiB for all paths");

    let mut discard = |chunk: Bytes| Ok(ChunkId::of(&chunk));
    let mut writer = ManifestWriter::new(&mut discard);
    assert_exceeds(records.iter().try_for_each(|record| writer.push(record)), "64 MiB");
}

#[test]
fn a_listing_stops_at_its_number_of_entries_or_bytes() {
    let store = store();
    let first = |records: &[Record], max_entries, max_bytes| {
        let id = unchecked_snapshot(&store, records);
        let listing = list_first(id, &store, &Options::default(), max_entries, max_bytes).unwrap();
        (listing.entries.len(), listing.has_more)
    };
    assert_eq!(first(&deep_tree(0, 10), 10, 80), (10, false));
    assert_eq!(first(&deep_tree(0, 10), 9, 80), (9, true));
    assert_eq!(first(&deep_tree(400, 30_000), 10_000, 1 << 20), (10, true));
}

#[test]
fn a_workspace_with_300_000_files_can_be_listed_and_searched() {
    let store = store();
    let id = unchecked_snapshot(&store, &deep_tree(1, 300_000));
    let entries = list(id, &store, &Options::default()).unwrap();
    assert_eq!(entries.len(), 300_000);
    assert!(SnapshotFile::open(id, &store, &entries[299_999].path).unwrap().is_some());
}

#[test]
fn hard_links_cannot_multiply_the_memory_for_a_list_of_files() {
    let linked = Record::File { name: b"-".to_vec(), meta: meta(), size: 10_000, linked: true };
    let mut records = vec![top(), linked];
    records.extend(vec![Record::Segment(Segment::Hole { length: 1 }); 10_000]);
    let link = |number| Record::Link { name: format!("{number:08}").into_bytes(), to: 0 };
    records.extend((0..10_000).map(link).chain([Record::End]));
    let store = store();
    assert_exceeds(SnapshotFiles::open(unchecked_snapshot(&store, &records), &store), "128 MiB");
}

#[test]
fn a_manifest_that_repeats_a_chunk_ends_at_the_limit_for_records() {
    let store = store();
    let holes = stream(&[Record::Segment(Segment::Hole { length: 1 })]).repeat(1 << 19);
    let mut leaves = vec![keep(&store, &stream(&[top(), file(b"f", u64::MAX)]))];
    leaves.extend([keep(&store, &holes); 8000]);
    let id = snapshot_with_leaves(&store, &leaves);
    assert_exceeds(chunks_of(id, &store, &mut |_| {}), "10,000,000");
}

#[test]
fn only_changing_references_count_towards_the_limit_for_chunks() {
    let reference = |byte| Record::Segment(Segment::Chunk { id: ChunkId([byte; 32]), length: 1 });
    let (mut budget, references) = (SnapshotBudget::default(), [reference(0), reference(1)]);
    let mut charge = |index: usize| budget.charge_record(&references[index % 2], 34);
    (0..4_000_000).chain([1, 1]).try_for_each(&mut charge).unwrap();
    assert_exceeds(charge(0), "4,000,000 chunks");
}

#[test]
fn a_record_can_span_many_chunks_up_to_its_limit() {
    let store = store();
    let with_attributes = |count: usize| {
        let attribute = |number| (format!("user.{number:04}").into_bytes(), vec![7; MAX_XATTR]);
        let meta = Meta { xattrs: (0..count).map(attribute).collect(), ..meta() };
        let fifo = Record::Fifo { name: b"a".to_vec(), meta };
        let id = unchecked_snapshot(&store, &[top(), fifo, file(b"b", 0), Record::End]);
        list(id, &store, &Options::default())
    };
    assert_eq!(with_attributes(60).unwrap().len(), 2);
    assert_exceeds(with_attributes(200), "4 MiB");
}
