//! Requests that need a majority of the coordinators: commands, read barriers and probes.

use bytes::Bytes;
use tenon_fault::{Fault, Result};
use tenon_proto::control::v1::ProbeResponse;
use tenon_replica::command::Command;
use tenon_replica::coordinator::Coordinator;
use tenon_replica::replica::Reply;
use tenon_replica::wall_clock::now;
use tenon_service::{Cluster, to_wall_clock};
use tokio::time::Instant;

use super::Handle;
use super::membership::stopping_error;

impl Handle {
    /// Executes a command, such as the cancellation of a run. Returns when a majority of the
    /// coordinators has stored the command.
    pub async fn perform(&self, mut command: Command, deadline: Instant) -> Result<()> {
        self.require_member()?;
        if command.is_checked() {
            self.read_barrier(deadline).await?;
            let check = move |it: &Coordinator| {
                command.check(it)?;
                Ok::<_, Fault>(command)
            };
            command = self.query(check).await.ok_or_else(stopping_error)??;
        }
        self.request(command.into(), to_wall_clock(deadline)).await?.into_result().map(drop)
    }

    /// Waits until reads on this coordinator include every write that was acknowledged before the call.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<()> {
        <dyn Cluster>::read_barrier(self, deadline).await
    }

    /// Writes a log entry without effect, to check that the cluster has a quorum.
    pub async fn probe(&self, payload: Bytes, deadline: Instant) -> Result<ProbeResponse> {
        let member = self.require_member()?;
        let began = std::time::Instant::now();
        let probe = Command::Probe { time: now(), payload: payload.to_vec() };
        match self.request(probe.into(), to_wall_clock(deadline)).await? {
            Reply::Done { index } => Ok(ProbeResponse {
                index,
                term: member.standing.term(),
                micros: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
            }),
            other => Err(Fault::internal(format!("unexpected response to a probe: {other:?}"))),
        }
    }
}
