//! Tickets, with which an agent proves that a coordinator has let it read or write a pack.
//!
//! A ticket is signed with the secrets key, so that every coordinator can check it without storing
//! anything. It is only valid for one object store, because `--blobs` can change during a transfer.

use std::time::Duration;

use tenon_blobs::{ChunkId, PackAccess, PackName};
use tenon_fault::Result;
use tenon_proto::agent::v1::PackTicket;
use tenon_replica::wall_clock::now;

use super::Holder;
use crate::Handle;

/// Issues and checks the tickets of one caller for one kind of access.
pub(super) struct Tickets {
    /// The text that is signed together with each pack and time.
    subject: String,
}

impl Handle {
    /// Returns the tickets of `holder`, which is `None` in a cluster without authentication.
    pub(super) fn tickets(&self, holder: Option<&Holder>, access: PackAccess) -> Result<Tickets> {
        let member = self.require_member()?;
        let store = member.blobs.shared().map_or("", |store| store.address().trim_end_matches('/'));
        let key = if holder.is_some() { self.secrets_key()? } else { String::new() };
        let (kind, name) = holder.map_or(("anybody", ""), Holder::kind_and_name);
        let access = if access == PackAccess::Read { "read" } else { "write" };
        Ok(Tickets { subject: format!("{key} ticket {access} {store} {kind} {name}") })
    }
}

impl Tickets {
    pub fn issue(&self, name: PackName) -> PackTicket {
        let issued_ms = now().0;
        let signature = self.sign(name, issued_ms).0.to_vec();
        PackTicket { name: name.0.to_vec(), issued_ms, signature }
    }

    /// Returns the pack of a ticket, unless the ticket is invalid or older than `max_age`.
    pub fn check(&self, ticket: &PackTicket, max_age: Duration) -> Option<PackName> {
        let name = PackName::from_bytes(&ticket.name)?;
        let is_recent = u128::from(now().0.abs_diff(ticket.issued_ms)) <= max_age.as_millis();
        // The time for comparing the hashes of the signatures reveals nothing about the right one.
        let is_signed =
            ChunkId::of(&ticket.signature) == ChunkId::of(&self.sign(name, ticket.issued_ms).0);
        (is_recent && is_signed).then_some(name)
    }

    fn sign(&self, name: PackName, issued_ms: i64) -> ChunkId {
        // BLAKE3 is not subject to length extension, so a secret prefix authenticates the text.
        ChunkId::of(format!("{} {name} {issued_ms}", self.subject).as_bytes())
    }
}
