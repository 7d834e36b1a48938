//! Converts the log of a proxy to the report about an attempt's hosts.

use tenon_proto::agent::v1::{HostUse, RefusedHost};
use tenon_proxy::{HostLog, LoggedHost, Verdict};
use tenon_tekton::hosts::HostList;

use crate::record::AttemptMasker;

/// Returns the report, with all secret values masked. Programs often convert a host name to lower
/// case, so the values are also searched in that form.
pub(super) fn describe(log: &HostLog, is_recording: bool, masker: &AttemptMasker) -> HostUse {
    let mut report = HostUse { truncated: log.is_truncated, is_recording, ..HostUse::default() };
    if log.hosts.is_empty() {
        return report;
    }
    let (exact, lower_case) = (masker.current(), masker.for_lower_case());
    let mask = |text: &str| {
        if masker.has_overflowed() {
            return "***".to_owned();
        }
        lower_case.mask(&exact.mask(text).to_ascii_lowercase())
    };
    for LoggedHost { entry, verdict } in &log.hosts {
        let host = mask(entry);
        let is_entry = !host.contains('*') && host.parse::<HostList>().is_ok();
        if is_recording && is_entry && *verdict != Verdict::Forge {
            report.recorded.push(host.clone());
        }
        match verdict {
            Verdict::Allowed | Verdict::Forge => report.contacted.push(host),
            Verdict::Refused(reason) => {
                report.refused.push(RefusedHost { host, message: exact.mask(reason) });
            }
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_values_in_names_are_masked_in_any_case_and_never_recorded() {
        let masker = AttemptMasker::new(&[b"ghp_AbCdEf123456".to_vec()]);
        let entries = [
            "ghp_AbCdEf123456.evil.test",
            "x.ghp_abcdef123456.test",
            "Z2hwX0FiQ2RFZjEyMzQ1Ng.test",
            "PyPI.org",
        ];
        let log_host =
            |entry: &str| LoggedHost { entry: entry.to_owned(), verdict: Verdict::Allowed };
        let log = HostLog { hosts: entries.map(log_host).to_vec(), is_truncated: false };
        let report = describe(&log, true, &masker);
        assert_eq!(report.contacted[..2], ["***.evil.test", "x.***.test"]);
        assert!(report.contacted[2].starts_with("***"), "{report:?}");
        assert_eq!(report.recorded, ["pypi.org"]);
    }
}
