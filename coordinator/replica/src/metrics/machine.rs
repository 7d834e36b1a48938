//! Metrics that a coordinator measures every few seconds: disk space, certificates, archive and
//! last backup. These measurements take too long to make them for each metrics request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;
use tenon_proto::control::v1::LostFiles;

/// The results of one measurement of disk space, certificates and backups. Unknown values do not
/// appear in the metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachineMeasurement {
    /// The free space in bytes on the disk that contains the data directory.
    pub disk_free: Option<u64>,
    /// The total size in bytes of the disk that contains the data directory.
    pub disk_size: Option<u64>,
    /// The number of complete parts of the event log that must still be copied to the archive. Only
    /// the leader counts them.
    pub archive_backlog: u64,
    /// The expiry of each kind of certificate as Unix time, keyed by `node`, `authority` or
    /// `agent`. The `agent` entry is the earliest expiry among all agents.
    pub certificates: BTreeMap<&'static str, u64>,
    /// The Unix time of the last complete backup, or 0 if there was none.
    pub last_backup: u64,
    /// The number of connections to organisations that have a warning.
    pub connection_warnings: u64,
    /// The number of claims, artifacts and cached tasks whose files are lost.
    pub lost_files: Option<LostFiles>,
}

/// The results of the latest measurement, which appear in the metrics.
#[derive(Clone, Default)]
pub struct Machine(Arc<Mutex<MachineMeasurement>>);

type GaugeDefinition = (&'static str, &'static str, fn(&MachineMeasurement) -> Option<u64>);

const GAUGES: [GaugeDefinition; 8] = [
    ("tenon_disk_free_bytes", "Free space on the disk of the data directory", |it| it.disk_free),
    ("tenon_disk_size_bytes", "Total size of the disk of the data directory", |it| it.disk_size),
    (
        "tenon_archive_backlog_parts",
        "Complete parts of the event log that are not archived yet",
        |it| Some(it.archive_backlog),
    ),
    (
        "tenon_backup_last_timestamp_seconds",
        "Unix time of the last backup, or 0 if there was none",
        |it| Some(it.last_backup),
    ),
    (
        "tenon_connections_with_warnings",
        "Connections to organisations with a problem, such as a token that expires within 14 days",
        |it| Some(it.connection_warnings),
    ),
    ("tenon_lost_claims", "Claims whose files are lost", |measured| {
        Some(measured.lost_files?.claims)
    }),
    ("tenon_lost_artifacts", "Artifacts whose files are lost", |measured| {
        Some(measured.lost_files?.artifacts)
    }),
    ("tenon_lost_cached_tasks", "Cached tasks whose files are lost", |measured| {
        Some(measured.lost_files?.cached_tasks)
    }),
];

/// Name and help text of the gauge for the expiry times of certificates. It has one value for each
/// kind of certificate.
pub(super) const CERTIFICATE_GAUGE: (&str, &str) = (
    "tenon_certificate_expiry_timestamp_seconds",
    "Unix time at which certificates expire, by kind: node, authority or agent",
);

impl Machine {
    /// Registers the gauges for disk space, certificates and backups. They report the latest
    /// measurement.
    pub(super) fn new(meter: &Meter) -> Machine {
        let machine = Machine::default();
        for (name, help, value) in GAUGES {
            let shown = machine.clone();
            let gauge = meter.u64_observable_gauge(name).with_description(help);
            let observe = move |seen: &dyn opentelemetry::metrics::AsyncInstrument<u64>| {
                if let Some(value) = value(&shown.lock()) {
                    seen.observe(value, &[]);
                }
            };
            gauge.with_callback(observe).build();
        }
        let shown = machine.clone();
        let (name, help) = CERTIFICATE_GAUGE;
        let gauge = meter.u64_observable_gauge(name).with_description(help);
        let observe = move |seen: &dyn opentelemetry::metrics::AsyncInstrument<u64>| {
            for (kind, expires) in &shown.lock().certificates {
                seen.observe(*expires, &[KeyValue::new("certificate", *kind)]);
            }
        };
        gauge.with_callback(observe).build();
        machine
    }

    /// Sets the results of the latest measurement.
    pub fn show(&self, measured: MachineMeasurement) {
        *self.lock() = measured;
    }

    fn lock(&self) -> MutexGuard<'_, MachineMeasurement> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
