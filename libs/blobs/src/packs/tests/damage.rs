//! Tests of the verification of packs, and of the markers that record their damage.

use std::path::PathBuf;

use super::*;

impl Bucket {
    fn pack_file(&self, pack: &Pack) -> PathBuf {
        let name = pack.name.to_string();
        self.dir.path().join("packs").join(&name[..2]).join(&name)
    }

    fn verify(&self, id: SnapshotId) -> bool {
        self.store.verify_packs(id, &|| false).unwrap()
    }

    /// Checks a snapshot like another coordinator, which has read nothing yet.
    fn is_complete_for_others(&self, id: SnapshotId) -> bool {
        let other = ObjectStore::in_directory(self.dir.path()).unwrap();
        other.has_all_packs(id, &mut KnownPacks::default()).unwrap()
    }

    fn count_markers(&self) -> usize {
        self.store.list_files("packs/damaged").unwrap().len()
    }
}

fn flip_byte(file: &Path, offset: u32) {
    let mut content = fs::read(file).unwrap();
    content[offset as usize] ^= 0xff;
    fs::write(file, content).unwrap();
}

#[test]
fn a_damaged_chunk_only_affects_the_snapshots_that_need_it() {
    let (bucket, dir) = (Bucket::new(), directory_with(60));
    let first = bucket.save(dir.path(), None);
    write_files(dir.path(), 0..1, "second");
    let second = bucket.save(dir.path(), Some(&first));
    let (old, new) = (bucket.open(first.id).unwrap(), bucket.open(second.id).unwrap());
    let (id, place) = *old.table.iter().find(|(id, _)| !new.contains(id)).unwrap();
    let pack = old.list().packs()[place.pack as usize];
    assert!(new.list().packs().contains(&pack));
    assert!(bucket.verify(first.id));

    flip_byte(&bucket.pack_file(&pack), place.offset + place.length / 2);
    assert!(!bucket.verify(first.id));
    assert!(!bucket.is_complete_for_others(first.id));
    assert_eq!(bucket.store.filter_unpacked(first.id, &[id, first.id.0]).unwrap(), [id]);
    assert!(bucket.is_complete_for_others(second.id));
    bucket.assert_restores(second.id, dir.path());
    assert!(bucket.store.damaged_packs(new.list().packs()).unwrap().contains(&pack));
}

#[test]
fn a_damaged_table_counts_until_an_intact_pack_is_put_back() {
    let (bucket, dir) = (Bucket::new(), directory_with(3));
    let id = bucket.save(dir.path(), None).id;
    let pack = bucket.open(id).unwrap().list().packs()[0];
    assert_eq!(bucket.store.read_packed(id, &[id.0]).unwrap().len(), 1);
    flip_byte(&bucket.pack_file(&pack), pack.size - 10);
    bucket.let_days_pass(1);
    assert!(!bucket.verify(id));
    assert!(!bucket.is_complete_for_others(id));
    assert_eq!(bucket.store.filter_unpacked(id, &[id.0]).unwrap(), [id.0]);

    flip_byte(&bucket.pack_file(&pack), pack.size - 10);
    assert!(bucket.is_complete_for_others(id));
}

#[test]
fn a_marker_is_deleted_with_its_pack() {
    let (bucket, dir) = (Bucket::new(), directory_with(3));
    let id = bucket.save(dir.path(), None).id;
    let list = bucket.open(id).unwrap().list().clone();
    fs::write(bucket.pack_file(&list.packs()[0]), "truncated").unwrap();
    assert!(!bucket.verify(id));
    assert!(bucket.store.is_damaged(&list).unwrap());
    bucket.let_days_pass(3);
    bucket.sweep(&[id]);
    assert_eq!(bucket.count_markers(), 1);
    bucket.sweep(&[]);
    assert_eq!(bucket.count_markers(), 0);
}

#[test]
fn a_damaged_list_blocks_the_garbage_collection_until_the_snapshot_is_saved_again() {
    let (bucket, dir) = (Bucket::new(), directory_with(3));
    let id = bucket.save(dir.path(), None).id;
    let mut lists = fs::read_dir(bucket.dir.path().join(format!("snapshots/{id}"))).unwrap();
    flip_byte(&lists.next().unwrap().unwrap().path(), 20);
    bucket.let_days_pass(3);
    assert!(!bucket.verify(id));
    let error = bucket.store.sweep("own", [id].into()).unwrap_err();
    assert!(error.to_string().contains("is damaged"), "{error}");

    assert_eq!(bucket.save(dir.path(), None).id, id);
    assert_eq!(bucket.sweep(&[id]), 1, "the old pack");
    assert!(bucket.verify(id));
}
