//! Converts between the checks of commits and the statuses of a delivery. The API lists statuses by
//! delivery, and releases up to format 4 have stored them there.

use tenon_forge::{CommitState, Delivery, Event, Stage, StatusReport};

use crate::selection::Selection;
use crate::state::{CommitChecks, Coverage, Place, ShownStatus, Verdict};
use crate::statuses::Entry;
use crate::store::{Store, update_commit};

/// The statuses and reruns that belong to one event of a delivery.
#[derive(Default)]
pub struct DeliveryProgress {
    pub reports: Vec<StatusReport>,
    /// For each rerun, the name of its check, its ID, and the ID of the preceding run.
    pub reruns: Vec<[String; 3]>,
    /// Whether a run has not ended, or a status was neither accepted nor rejected yet.
    pub is_unfinished: bool,
}

impl CommitChecks {
    /// Returns the progress of the checks that an event has selected.
    pub fn progress_of(&self, delivery: &Delivery, event: &Event) -> DeliveryProgress {
        let mut progress = DeliveryProgress::default();
        let Some(suite) = self.suite_of(event) else { return progress };
        let own = || suite.checks.iter().filter(|(_, check)| check.delivery == delivery.id);
        for (name, check) in own().filter(|(_, check)| check.carried_from.is_empty()) {
            progress.is_unfinished |= !check.verdict.is_final();
            let pairs = check.runs.iter().zip(check.runs.iter().skip(1));
            progress.reruns.extend(pairs.map(|(of, id)| [name.clone(), id.clone(), of.clone()]));
        }
        let is_own = |entry: &Entry<'_>| {
            let check = entry.check.and_then(|name| suite.checks.get(name));
            std::ptr::eq(entry.suite, suite)
                && *check.map_or(&suite.delivery, |check| &check.delivery) == delivery.id
        };
        let has_summary = (suite.delivery == delivery.id || own().next().is_some())
            && self.deciding_suites().contains(&suite);
        let is_blocked = self.shown.values().any(|shown| !shown.rejection.is_empty());
        let entries = self.entries_by_name();
        let mut statuses = self.derive_statuses(&[]);
        statuses.sort_by_key(|status| status.is_summary);
        for status in statuses {
            let has_entry = entries.get(&status.name).is_some_and(|all| all.iter().any(is_own));
            let has_place = status.key == self.key_of(&status.name, &Place::of(&suite.event));
            if !has_place || !(has_entry || status.is_summary && has_summary) {
                continue;
            }
            progress.is_unfinished |= !self.shows(&status) && !is_blocked;
            let shown = self.shown.get(&status.key).cloned().unwrap_or_default();
            progress.reports.push(StatusReport {
                name: status.name,
                commit: self.commit.clone(),
                is_skipped: status.verdict.is_skipped,
                told: if shown.rejection.is_empty() {
                    shown.state
                } else {
                    Some(status.verdict.state)
                },
                refused: shown.rejection,
                ..StatusReport::default()
            });
        }
        progress
    }
}

/// Copies the statuses that an earlier release has stored in a delivery to the checks of their
/// commits. The deliveries must be imported in the order of their arrival.
pub async fn import_reports<S: Store>(store: &S, delivery: &Delivery) -> Result<(), S::Error> {
    let prefix = store.repository().commit_status_name(None);
    for event in &delivery.events {
        let is_of_event = |report: &&StatusReport| {
            (&report.commit, &report.branch, report.request)
                == (&event.commit, &event.source_branch, event.number)
        };
        let reports: Vec<&StatusReport> = delivery.reports.iter().filter(is_of_event).collect();
        if reports.is_empty() {
            continue;
        }
        let selection = to_selection(delivery, event, &reports, &prefix);
        let results: Vec<_> = reports.iter().map(|report| (&report.run, &report.text)).collect();
        let identity = format!("{} {} {results:?}", delivery.id, event.source_key());
        let change = |checks: &mut CommitChecks| {
            if !checks.imported.insert(tenon_forge::hash(identity.as_bytes())) {
                return;
            }
            let is_new = checks.suites.is_empty() && checks.shown.is_empty();
            checks.is_dormant = (is_new || checks.is_dormant) && delivery.stage == Stage::Done;
            selection.apply(checks, store.repository());
            if let Some(suite) = checks.suite_of_mut(event) {
                suite.registration.clone_from(&delivery.registration);
            }
            // Another delivery may have overwritten a status, so its state stays unknown.
            for report in reports.iter().filter(|report| report.name.starts_with(&prefix)) {
                let shown = ShownStatus {
                    name: report.name.clone(),
                    place: Place::of(event),
                    id: report.shown_as.clone(),
                    ..ShownStatus::default()
                };
                checks.shown.insert(checks.key_of(&shown.name, &shown.place), shown);
            }
        };
        update_commit(store, &event.commit, change).await?;
    }
    Ok(())
}

fn to_selection(
    delivery: &Delivery,
    event: &Event,
    reports: &[&StatusReport],
    prefix: &str,
) -> Selection {
    let is_main = reports.iter().any(|report| report.is_of_main_branch);
    let mut selection = Selection {
        event: event.clone(),
        delivery: delivery.id.clone(),
        is_current: true,
        forge: delivery.forge,
        main_branch: is_main.then(|| event.target_branch.clone()),
        is_admitted: true,
        has_matches: true,
        targets_main: is_main,
        coverage: if event.selects_all() { Coverage::Complete } else { Coverage::Partial },
        ..Selection::default()
    };
    let suffix = format!(" ({})", event.describe_source());
    for report in reports {
        let name = report.name.strip_suffix(&suffix).unwrap_or(&report.name);
        let name =
            name.strip_prefix(prefix).unwrap_or(name).split_once(" / ").map(|(_, name)| name);
        let state = report.verdict.unwrap_or(CommitState::Failed);
        let verdict =
            Verdict { is_skipped: report.is_skipped, ..Verdict::new(state, &report.text) };
        match (name, &report.run, state) {
            (Some(name), Some(run), _) => {
                let check = selection.add(name, Verdict::default());
                check.runs = delivery.list_reruns_until(run);
                (check.keep, check.secret_help) = (report.keep, report.secret_help.clone());
                if let Some(state) = report.told.filter(|state| state.is_final()) {
                    let text = "the run has ended";
                    check.verdict = Verdict::new(state, text).with_page(format!("/runs/{run}"));
                }
            }
            (Some(name), None, _) => {
                selection.add(name, verdict);
            }
            (None, _, CommitState::Succeeded) => selection.approval = Some(verdict.text),
            (None, _, CommitState::Failed) => selection.coverage = Coverage::Failed(verdict),
            (None, ..) => {
                (selection.coverage, selection.is_admitted) =
                    (Coverage::Unapproved(verdict), false);
            }
        }
    }
    selection
}
