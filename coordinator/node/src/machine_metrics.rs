//! Metrics of the machine, and the export of all metrics with OpenTelemetry.

mod cluster;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenon_consensus::Role;
use tenon_fault::Result;
use tenon_replica::archive::RECORDS;
use tenon_replica::metrics::MachineMeasurement;
use tenon_replica::replica::ObjectKey;
use tenon_replica::wall_clock::now;
use tenon_reporter::otlp::{MetricsExporter, interval};
use tenon_service::{ObjectChange, stored};
use tenon_trust::CertificateExpiries;
use tokio::time::Instant;

use super::Handle;

/// The interval between measurements of the machine's resources.
const MEASURE_INTERVAL: Duration = Duration::from_secs(15);

/// The latest backup that a client has confirmed as complete.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct LastBackup {
    /// The time of the backup, in seconds since 1970.
    time: u64,
}

fn last_backup_key() -> ObjectKey {
    ObjectKey::new("Backup", "", "last")
}

impl Handle {
    /// Measures the machine and the cluster regularly, until the node stops.
    pub async fn measure_machine(self) {
        tokio::join!(self.measure_resources(), self.measure_cluster());
    }

    async fn measure_resources(&self) {
        let mut last_backup = 0;
        loop {
            match self.read_last_backup().await {
                Ok(time) => last_backup = time,
                Err(error) => tracing::debug!(%error, "cannot read the time of the last backup"),
            }
            let disk = self.member().map(|member| member.standing.storage.disk());
            let disk = disk.filter(|disk| disk.total > 0);
            let measured = MachineMeasurement {
                disk_free: disk.map(|disk| disk.free),
                disk_size: disk.map(|disk| disk.total),
                archive_backlog: self.archive_backlog().await,
                connection_warnings: self
                    .repositories()
                    .count_connections_with_warnings(self.as_cluster())
                    .await
                    .unwrap_or(0),
                lost_files: self.count_lost_files().await,
                certificates: expiry_seconds(&self.certificate_expiries()),
                last_backup,
            };
            self.metrics().machine.show(measured);
            self.measure_quotas().await;
            tokio::time::sleep(MEASURE_INTERVAL).await;
        }
    }

    /// Returns the number of completed event log parts that are waiting to be archived, or 0 if
    /// this node is not the leader.
    async fn archive_backlog(&self) -> u64 {
        let leads = self.member().is_some_and(|it| it.standing.raft().role == Role::Leader);
        if self.options().archive.is_none() || !leads {
            return 0;
        }
        let backlog = self.query(|coordinator| {
            let meta = coordinator.replica().meta();
            let archived = meta.retention.shelved_to().max(meta.first_record);
            (meta.next_record / RECORDS).saturating_sub(archived / RECORDS)
        });
        backlog.await.unwrap_or_default()
    }

    /// Returns the time of the cluster's latest backup in seconds since 1970, or 0 if there is none.
    async fn read_last_backup(&self) -> Result<u64> {
        if self.member().is_none() {
            return Ok(0);
        }
        let stored = stored::read::<LastBackup>(self.clone(), last_backup_key()).await?;
        Ok(stored.and_then(|stored| stored.value).unwrap_or_default().time)
    }

    /// Stores the current time as that of the latest backup.
    pub async fn record_complete_backup(&self, deadline: Instant) -> Result<()> {
        let backup = LastBackup { time: now().0.unsigned_abs() / 1000 };
        let change = stored::change(last_backup_key(), &backup, 0)?;
        self.change_object(ObjectChange { expected: None, ..change }, deadline).await.map(drop)
    }

    /// Exports all metrics periodically until the node stops. If an export fails, that data point
    /// is lost, but the counters keep accumulating.
    pub async fn export_metrics(self, exporter: MetricsExporter) {
        let mut fails = false;
        loop {
            tokio::time::sleep(interval()).await;
            if let Err(error) = self.measure_active_runs().await {
                tracing::debug!(%error, "cannot count the active runs");
            }
            let figures = self.metrics().read(&self.gauges());
            let sent = exporter.export(&figures).await;
            self.metrics().push(if sent.is_ok() { "taken" } else { "failed" });
            if let Err(error) = &sent
                && !fails
            {
                tracing::warn!(%error, "cannot export metrics; will retry");
            }
            fails = sent.is_err();
        }
    }
}

/// Returns the earliest expiry time of each kind of certificate, in seconds since 1970.
fn expiry_seconds(expiries: &CertificateExpiries) -> BTreeMap<&'static str, u64> {
    let first_agent = expiries.agents.values().copied().min();
    let kinds =
        [("node", expiries.node), ("authority", expiries.authority), ("agent", first_agent)];
    let seconds = |millis: i64| u64::try_from(millis / 1000).unwrap_or_default();
    kinds.into_iter().filter_map(|(kind, at)| Some((kind, seconds(at?)))).collect()
}

#[cfg(test)]
mod format_tests {
    use super::*;
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};

    #[test]
    fn backup_times_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[("object-Backup", rewrite::<LastBackup>)]);
    }
}
