//! Tests that an agent only gets access to its own packs, and to those that its tasks may read.

use std::cell::RefCell;

use tenon_blobs::{PackList, PackName, PackWriter, SaveResult};
use tenon_proto::agent::v1::{
    CommitSnapshotRequest, CreatePacksRequest, GrantPacksRequest, OpenSnapshotRequest, PackTicket,
    ReadPackRequest, WritePackRequest,
};

use super::*;

/// The response to a request, or its error code.
type Outcome<T> = Result<T, String>;

fn outcome<T>(result: Result<tonic::Response<T>, tonic::Status>) -> Outcome<T> {
    result.map(tonic::Response::into_inner).map_err(|status| from_status(&status).code)
}

fn refused<T>(code: &str) -> Outcome<T> {
    Err(code.to_owned())
}

/// A snapshot that consists of one pack.
struct Packed {
    list: PackList,
    content: Vec<u8>,
    /// The chunk with the content of the snapshot's only file.
    chunk: EncodedChunk,
}

impl Packed {
    /// Packs a directory with one file, and gives the pack the name in `ticket`.
    fn new(file: &str, ticket: &PackTicket) -> Packed {
        let (dir, directory) = (TempDir::new().unwrap(), Directory::default());
        std::fs::write(dir.path().join("file"), file).unwrap();
        let SaveResult { description, .. } =
            save(dir.path(), &directory, None, &tenon_blobs::Options::default()).unwrap();
        let [chunk, root] = directory.chunks();
        let (writer, content) = (PackWriter::new(None), RefCell::new(Vec::new()));
        let write = |pack: prost::bytes::Bytes| {
            content.replace(pack.to_vec());
            Ok(PackName::from_bytes(&ticket.name).unwrap())
        };
        writer.put(std::slice::from_ref(&chunk), &write).unwrap();
        let list = writer.finish(&root, &description, &|_, _| Ok(None), &write).unwrap();
        Packed { list, content: content.into_inner(), chunk }
    }

    fn id(&self) -> String {
        self.list.snapshot().to_string()
    }
}

/// The requests of one agent.
struct Agent(Channel);

impl Agent {
    async fn join(secured: &Secured, name: &str) -> Agent {
        let access = Access::of_machine(SharedIdentity::new(secured.join(name).await));
        Agent(secured.dial(&access).await.unwrap())
    }

    fn blobs(&self) -> BlobsClient<Channel> {
        BlobsClient::new(self.0.clone())
    }

    /// Saves a snapshot. Returns it with the ticket for writing its pack.
    async fn save(&self, file: &str) -> (Packed, PackTicket) {
        let created = self.blobs().create_packs(CreatePacksRequest { count: 1 }).await;
        let ticket = outcome(created).unwrap().grants.remove(0).ticket.unwrap();
        let packed = Packed::new(file, &ticket);
        self.write(&ticket, &packed.content).await.unwrap();
        self.commit(&packed, &ticket, "").await.unwrap();
        (packed, ticket)
    }

    async fn open(&self, snapshot: &Packed) -> Outcome<Vec<u8>> {
        let request = OpenSnapshotRequest { snapshot: snapshot.id() };
        outcome(self.blobs().open_snapshot(request).await).map(|response| response.list)
    }

    /// Asks for a ticket to read the pack of `wanted`, as if it were a part of `snapshot`.
    async fn grant(&self, snapshot: &Packed, wanted: &Packed) -> Outcome<PackTicket> {
        let names = vec![wanted.list.packs()[0].name.0.to_vec()];
        let request = GrantPacksRequest { snapshot: snapshot.id(), names };
        let mut granted = outcome(self.blobs().grant_packs(request).await)?;
        Ok(granted.grants.remove(0).ticket.unwrap())
    }

    async fn read(&self, ticket: &PackTicket, wanted: &Packed) -> Outcome<Vec<u8>> {
        let length = wanted.list.packs()[0].size;
        let request = ReadPackRequest { ticket: Some(ticket.clone()), offset: 0, length };
        outcome(self.blobs().read_pack(request).await).map(|pack| pack.content.to_vec())
    }

    async fn write(&self, ticket: &PackTicket, content: &[u8]) -> Outcome<()> {
        let (ticket, content) = (Some(ticket.clone()), content.to_vec().into());
        outcome(self.blobs().write_pack(WritePackRequest { ticket, content }).await).map(drop)
    }

    async fn commit(&self, snapshot: &Packed, ticket: &PackTicket, base: &str) -> Outcome<()> {
        let request = CommitSnapshotRequest {
            snapshot: snapshot.id(),
            list: snapshot.list.encode(),
            tickets: vec![ticket.clone()],
            base: base.to_owned(),
        };
        outcome(self.blobs().commit_snapshot(request).await).map(drop)
    }
}

fn with_object_store(options: &mut NodeOptions) {
    node_options(options);
    options.blobs = Some(format!("file://{}/store", options.data_dir.display()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_can_neither_read_nor_replace_nor_commit_foreign_packs() {
    let server = Server::start_node(ServerOptions::default(), true, with_object_store).await;
    let secured = Secured::with_server(server).await;
    let owner = Agent::join(&secured, "owner").await;
    let stranger = Agent::join(&secured, "stranger").await;
    let (private, write_private) = owner.save("private").await;
    let read_private = owner.grant(&private, &private).await.unwrap();
    let (own, write_own) = stranger.save("own").await;
    let read_own = stranger.grant(&own, &own).await.unwrap();
    let renamed =
        |ticket: &PackTicket| PackTicket { name: read_private.name.clone(), ..ticket.clone() };

    assert_eq!(stranger.open(&private).await, refused("denied/snapshot"));
    assert_eq!(stranger.grant(&private, &private).await, refused("denied/snapshot"));
    assert_eq!(stranger.grant(&own, &private).await, refused("conflict/packs"));
    for ticket in [&read_private, &write_private, &renamed(&read_own), &renamed(&write_own)] {
        assert_eq!(stranger.read(ticket, &private).await, refused("conflict/packs"));
        assert_eq!(stranger.write(ticket, b"damage").await, refused("conflict/packs"));
    }
    assert_eq!(stranger.write(&read_own, b"damage").await, refused("conflict/packs"));
    assert!(stranger.blobs().get(ids(&private.chunk)).await.is_err());

    // This list names the foreign pack with its correct size, so only the ticket is missing.
    let forged = Packed::new("forgery", &write_private);
    assert_eq!(forged.list.packs(), private.list.packs());
    for ticket in [&write_private, &write_own, &renamed(&write_own)] {
        for base in ["", &own.id()] {
            assert_eq!(stranger.commit(&forged, ticket, base).await, refused("conflict/packs"));
        }
    }
    assert_eq!(
        stranger.commit(&forged, &write_own, &private.id()).await,
        refused("denied/snapshot")
    );
    assert_eq!(stranger.open(&forged).await, refused("denied/snapshot"));

    // A task that starts with the snapshot gives its agent access.
    let user = User::new(&secured, "submitter").await;
    user.start_run("a", private.list.snapshot()).await.unwrap();
    let restoring = Hello { protocol: 2, ..hello("stranger", "first") };
    let mut session = TestAgent::start_session(stranger.0.clone(), restoring).await.unwrap();
    next_start(&mut session).await;
    assert_eq!(stranger.open(&private).await, Ok(private.list.encode()));
    let ticket = stranger.grant(&private, &private).await.unwrap();
    assert_eq!(stranger.read(&ticket, &private).await.as_ref(), Ok(&private.content));
    stranger.blobs().get(ids(&private.chunk)).await.unwrap();
    drop(session);
    secured.server.stop().await;
}
