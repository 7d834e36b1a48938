//! Computes the start times of scheduled runs from cron expressions and time zones.
//!
//! The result only depends on the [`Schedule`] and the given time, except that the time zone rules
//! come from the machine. If a planned run is started twice, [`Schedule::key`] identifies the
//! duplicate.

#![forbid(unsafe_code)]

use serde::{Deserialize, Serialize};

use cronexpr::{Crontab, FallbackTimezoneOption, MakeTimestamp, ParseOptions, parse_crontab_with};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

/// The policy for when a scheduled run is due while the previous run is still in progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Overlap {
    /// Both runs are executed at the same time.
    Allow,
    /// The new run is not started.
    #[default]
    Skip,
    /// The previous run is cancelled.
    Replace,
}

/// A schedule, as it is stored in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Schedule {
    /// The name of the schedule, which is unique within its namespace.
    pub name: String,
    /// The namespace of the schedule and its runs.
    pub namespace: String,
    /// The cron expression with five fields: minute, hour, day of the month, month, and day of the
    /// week.
    pub cron: String,
    /// The time zone, such as `Europe/Berlin`. An empty text means UTC.
    pub zone: String,
    /// The names and contents of the YAML files to run.
    pub files: Vec<(String, String)>,
    /// The pipeline of a repository that the schedule starts instead of `files`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<RepositorySource>,
    /// The request that the schedule posts instead of submitting `files`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub post: Option<ListenerPost>,
    /// The file of the repository in `source` that declares the schedule. `None` if a user has added
    /// the schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declaration: Option<Declaration>,
    /// The names and values of the params for the runs.
    pub params: Vec<(String, String)>,
    /// The file from which the schedule was created, with its repository or machine. Empty if
    /// unknown.
    pub origin: String,
    /// The action to take if the previous run of the schedule is still in progress.
    pub overlap: Overlap,
    /// Whether to start a run late if the cluster was down at its scheduled time. If several runs
    /// were missed, only the latest is started.
    pub catches_up: bool,
    /// Whether the schedule is paused, so that no runs start.
    pub paused: bool,
    /// The creation time, in milliseconds since the Unix epoch. It distinguishes the schedule from
    /// earlier ones with the same name.
    pub created_ms: i64,
    /// The time up to which the schedule has been processed, in milliseconds since the Unix epoch.
    /// Every run due by then was either started or skipped.
    pub done_ms: i64,
    /// The name of the latest run that the schedule has started.
    pub run: Option<String>,
    /// The reason why no run was started at the latest planned time.
    pub message: String,
}

/// A pipeline in the latest commit of a repository's branch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RepositorySource {
    /// The name of the repository.
    pub repository: String,
    /// The full name of the branch. Empty for the main branch.
    pub git_ref: String,
    /// The name of the PipelineRun in the repository's files.
    pub pipeline: String,
    /// Whether an operator has added the schedule, so that it may set params for any branch.
    pub is_from_operator: bool,
}

/// The file in the main branch of a repository that declares a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Declaration {
    /// The path of the file in the repository.
    pub file: String,
    /// The time at which the repository was added. It distinguishes repositories with the same name.
    pub registered_ms: i64,
    /// The error in the latest commit, because of which the schedule keeps its earlier times.
    pub problem: String,
}

/// A request to an EventListener in the namespace of the schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerPost {
    /// The name of the EventListener.
    pub listener: String,
    /// The names and values of the HTTP headers.
    pub headers: Vec<(String, String)>,
    pub body: String,
}

/// The action that a schedule requires at a certain time. All times are in milliseconds since the
/// Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScheduleAction {
    /// Start the run that was planned for this time.
    Run(i64),
    /// Skip all runs scheduled up to this time. They were missed, and catching up is disabled for
    /// the schedule.
    Missed(i64),
    /// Do nothing until this time. `None` if no further run is planned.
    Wait(Option<i64>),
}

/// Maximum length of a cron expression with its time zone in bytes. It is parsed for each check.
const MAX_CRON_LENGTH: usize = 1 << 10;

/// How late a run may start without counting as missed, in milliseconds. This leaves the cluster
/// enough time to elect a new leader.
const MAX_DELAY_MS: i64 = 60_000;
const HOUR_MS: i64 = 3_600_000;
/// The look-back windows for finding the most recent scheduled time, in milliseconds. Trying the
/// shortest window first avoids iterating over many occurrences of a frequent schedule.
const SEARCH_PERIODS_MS: [i64; 4] =
    [HOUR_MS, 24 * HOUR_MS, 32 * 24 * HOUR_MS, 9 * 366 * 24 * HOUR_MS];

/// Maximum number of hours by which clocks are set forward or back, for example for daylight saving
/// time.
const MAX_CLOCK_CHANGE_HOURS: i64 = 3;

/// The planned times of a schedule.
enum PlannedTimes {
    /// The schedule fires in every hour of the day, so daylight saving time does not affect it.
    EveryHour(Crontab),
    /// The schedule fires at specific hours in the given time zone. The crontab itself is evaluated
    /// as if local time were UTC.
    Local(Crontab, TimeZone),
}

/// The time from which [`check_cron`] searches for a match. It is the start of the leap year 2024.
const SEARCH_START_MS: i64 = 1_704_067_200_000;

/// Fails if a cron expression or its time zone is invalid, or if the expression never matches. Without
/// a time zone, it reads nothing from the machine.
pub fn check_cron(cron: &str, zone: &str) -> Result<(), String> {
    let schedule = Schedule { cron: cron.to_owned(), ..Schedule::default() };
    let first =
        PlannedTimes::EveryHour(schedule.parse_crontab(zone)?).next_after(SEARCH_START_MS)?;
    first.map(drop).ok_or_else(|| format!("the schedule {cron:?} never matches any time"))
}

impl Schedule {
    /// Validates the cron expression and the time zone. Returns the first planned time, or `None`
    /// if the expression never matches.
    pub fn check(&self) -> Result<Option<i64>, String> {
        self.planned_times()?.next_after(self.created_ms)
    }

    /// Returns the action that the schedule requires at the time `now_ms`.
    pub fn due(&self, now_ms: i64) -> Result<ScheduleAction, String> {
        let planned_times = self.planned_times()?;
        let since = if self.done_ms == 0 { self.created_ms } else { self.done_ms };
        if since > now_ms.saturating_add(HOUR_MS) && !self.paused {
            // The clock of a previous leader was far ahead.
            return Ok(ScheduleAction::Missed(now_ms));
        }
        let planned = planned_times.next_after(since)?;
        if self.paused || planned.is_none_or(|planned| planned > now_ms) {
            return Ok(ScheduleAction::Wait(planned.filter(|_| !self.paused)));
        }
        let newest = planned_times.latest(since, now_ms)?;
        Ok(match self.catches_up || now_ms - newest <= MAX_DELAY_MS {
            true => ScheduleAction::Run(newest),
            false => ScheduleAction::Missed(newest),
        })
    }

    /// Returns the idempotency key for the run at a planned time. It prevents the run from being
    /// started twice.
    pub fn key(&self, planned_ms: i64) -> String {
        format!("schedule-{}-{}-{planned_ms}", self.name, self.created_ms)
    }

    /// Returns whether the schedules were created from different files. Returns `false` if one of
    /// the files is unknown.
    pub fn has_other_origin(&self, other: &Schedule) -> bool {
        !self.origin.is_empty() && !other.origin.is_empty() && self.origin != other.origin
    }

    fn planned_times(&self) -> Result<PlannedTimes, String> {
        let crontab = self.parse_crontab(&self.zone)?;
        let is_every_hour = self.cron.split_whitespace().nth(1) == Some("*");
        Ok(match TimeZone::get(self.zone.trim()) {
            Ok(zone) if !is_every_hour => PlannedTimes::Local(self.parse_crontab("")?, zone),
            _ => PlannedTimes::EveryHour(crontab),
        })
    }

    fn parse_crontab(&self, zone: &str) -> Result<Crontab, String> {
        if self.cron.len() + zone.len() > MAX_CRON_LENGTH {
            return Err(format!(
                "the cron expression and time zone exceed the limit of {MAX_CRON_LENGTH} bytes"
            ));
        }
        let mut options = ParseOptions::default();
        options.fallback_timezone_option = FallbackTimezoneOption::UTC;
        let fields = self.cron.split_whitespace().count();
        if fields != 5 {
            return Err(format!(
                "the cron expression {:?} has {fields} fields instead of five: minute, hour, day of the month, month, day of the week",
                self.cron
            ));
        }
        let text = format!("{} {}", self.cron.trim(), zone.trim());
        parse_crontab_with(text.trim(), options).map_err(|error| {
            // The last line contains the error. The lines before it mark its position.
            let error = error.to_string();
            let why = error.lines().last().unwrap_or_default().trim_start_matches([' ', '^']);
            format!("invalid cron expression or time zone {text:?}: {why}")
        })
    }
}

impl PlannedTimes {
    /// Returns the first planned time after `after_ms`. `None` if there is none, because a date such
    /// as 30 February never occurs.
    fn next_after(&self, after_ms: i64) -> Result<Option<i64>, String> {
        let after = Timestamp::from_millisecond(after_ms).map_err(|error| error.to_string())?;
        let next = match self {
            PlannedTimes::EveryHour(crontab) => next_match(crontab, after),
            PlannedTimes::Local(crontab, zone) => next_local(crontab, zone, after),
        };
        Ok(next.map(Timestamp::as_millisecond))
    }

    /// Returns the latest planned time between `since` and `now_ms`. There must be at least one.
    fn latest(&self, since: i64, now_ms: i64) -> Result<i64, String> {
        let mut found = since;
        for back in SEARCH_PERIODS_MS {
            found = since.max(now_ms - back);
            let begin = found;
            while let Some(planned) = self.next_after(found)?.filter(|planned| *planned <= now_ms) {
                found = planned;
            }
            if found > begin {
                break;
            }
        }
        Ok(found)
    }
}

fn next_match(crontab: &Crontab, after: Timestamp) -> Option<Timestamp> {
    crontab.find_next(MakeTimestamp(after)).ok().map(|found| found.timestamp())
}

/// Returns the first time after `after` that matches the crontab in the local time of `zone`.
///
/// When clocks go forward, a skipped time is shifted forward by the same amount. When clocks go
/// back, only the first occurrence of a repeated time counts.
fn next_local(crontab: &Crontab, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    // The crontab does not know about clock changes, because it is in UTC. The local time is
    // therefore treated as a time in UTC.
    let from_local = |local: DateTime| TimeZone::UTC.to_timestamp(local).ok();
    let start = zone.to_datetime(after) - SignedDuration::from_hours(MAX_CLOCK_CHANGE_HOURS);
    let mut local = from_local(start)?;
    let mut next: Option<Timestamp> = None;
    loop {
        local = match next_match(crontab, local) {
            Some(found) => found,
            None => return next,
        };
        // A skipped time can be replaced with one that is later than the next match.
        if next.is_some_and(|next| from_local(zone.to_datetime(next)) < Some(local)) {
            return next;
        }
        let planned = zone.to_timestamp(TimeZone::UTC.to_datetime(local)).ok()?;
        if planned > after && next.is_none_or(|next| planned < next) {
            next = Some(planned);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time 2026-12-20T02:59:30Z.
    const NOW: i64 = 1_797_735_570_000;
    const MINUTE: i64 = 60_000;

    fn schedule(cron: &str, zone: &str) -> Schedule {
        let (cron, zone) = (cron.to_owned(), zone.to_owned());
        Schedule { cron, zone, created_ms: NOW, name: "nightly".to_owned(), ..Schedule::default() }
    }

    #[test]
    fn each_planned_run_is_due_once() {
        let mut nightly = schedule("0 3 * * *", "");
        let three = NOW + MINUTE / 2;
        assert_eq!(nightly.due(NOW), Ok(ScheduleAction::Wait(Some(three))));
        assert_eq!(nightly.due(three), Ok(ScheduleAction::Run(three)));
        assert_eq!(
            nightly.due(three + 20_000),
            Ok(ScheduleAction::Run(three)),
            "a new leader is a bit late"
        );
        nightly.done_ms = three;
        assert_eq!(
            nightly.due(three + 20_000),
            Ok(ScheduleAction::Wait(Some(three + 24 * HOUR_MS)))
        );
        assert_eq!(
            nightly.due(NOW),
            Ok(ScheduleAction::Wait(Some(three + 24 * HOUR_MS))),
            "the clock jumped back"
        );
        nightly.paused = true;
        assert_eq!(nightly.due(three + 48 * HOUR_MS), Ok(ScheduleAction::Wait(None)));
    }

    #[test]
    fn a_schedule_recovers_after_a_clock_was_far_ahead() {
        let mut nightly = schedule("0 3 * * *", "");
        let three = NOW + MINUTE / 2;
        nightly.done_ms = three + 100 * 24 * HOUR_MS;
        assert_eq!(nightly.due(NOW), Ok(ScheduleAction::Missed(NOW)));
        nightly.done_ms = NOW;
        assert_eq!(nightly.due(NOW), Ok(ScheduleAction::Wait(Some(three))));
        nightly.created_ms = three + 100 * 24 * HOUR_MS;
        assert_eq!(nightly.due(three), Ok(ScheduleAction::Run(three)));
    }

    #[test]
    fn only_the_latest_missed_run_is_started_late() {
        for cron in ["* * * * *", "0 * * * *", "0 3 * * *", "0 3 1 * *", "0 3 1 1 *"] {
            let mut missed = schedule(cron, "");
            let later = NOW + 400 * 24 * HOUR_MS + HOUR_MS / 2;
            let Ok(ScheduleAction::Missed(newest)) = missed.due(later) else {
                // A schedule that runs every minute is never late.
                assert_eq!(cron, "* * * * *");
                continue;
            };
            missed.catches_up = true;
            assert_eq!(missed.due(later), Ok(ScheduleAction::Run(newest)), "{cron}");
            missed.done_ms = newest;
            assert!(
                matches!(missed.due(later), Ok(ScheduleAction::Wait(Some(next))) if next > later),
                "{cron}"
            );
        }
    }

    #[test]
    fn times_respect_the_time_zone() {
        let berlin = schedule("0 4 * * *", "Europe/Berlin");
        assert_eq!(berlin.check(), Ok(Some(NOW + MINUTE / 2)));
        for (cron, zone) in
            [("0 3 * *", ""), ("61 * * * *", ""), ("", ""), ("0 3 * * *", "Mars/Base"), ("x", "")]
        {
            assert!(schedule(cron, zone).check().is_err(), "{cron} {zone}");
        }
        assert_eq!(schedule("0 0 30 2 *", "").check(), Ok(None));
    }

    /// Returns all planned times on a day as local times.
    fn planned_on(cron: &str, zone: &str, day: &str) -> String {
        let schedule = schedule(cron, zone);
        let zone = TimeZone::get(zone).unwrap();
        let midnight: DateTime = format!("{day}T00:00:00").parse().unwrap();
        let start = zone.to_timestamp(midnight).unwrap().as_millisecond() - 1;
        let planned_times = schedule.planned_times().unwrap();
        let next = |after: &i64| planned_times.next_after(*after).unwrap();
        let planned = std::iter::successors(next(&start), next);
        let local = planned.map(|planned| {
            Timestamp::from_millisecond(planned).unwrap().to_zoned_datetime(zone.clone())
        });
        let of_day = local.take_while(|local| local.date() == midnight.date());
        of_day.map(|local| local.strftime("%H:%M%:z").to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_nightly_run_starts_once_when_clocks_change() {
        let (forward, back) = ("2027-03-28", "2027-10-31");
        for (cron, day, planned) in [
            ("30 2 * * *", forward, "03:30+02:00"),
            ("30 2 * * *", back, "02:30+02:00"),
            ("0 3 * * *", forward, "03:00+02:00"),
            ("0 3 * * *", back, "03:00+01:00"),
            ("10,35 2 * * *", forward, "03:10+02:00 03:35+02:00"),
            ("0 1-3 * * *", forward, "01:00+01:00 03:00+02:00"),
            ("0 1-3 * * *", back, "01:00+02:00 02:00+02:00 03:00+01:00"),
            // A run that starts every hour also starts in the additional hour.
            ("30 * 28,31 * *", forward, &*hours(&[0, 1], "+01:00", &[3], "+02:00")),
            ("30 * 28,31 * *", back, &*hours(&[0, 1, 2], "+02:00", &[2], "+01:00")),
        ] {
            let found = planned_on(cron, "Europe/Berlin", day);
            assert!(found.starts_with(planned), "{cron} {day}: {found}");
            assert!(found == planned || cron.starts_with("30 *"), "{cron} {day}: {found}");
        }
        // Clocks on this island are only changed by half an hour.
        let found = planned_on("10,35 2 * * *", "Australia/Lord_Howe", "2027-10-03");
        assert_eq!(found, "02:35+11:00 02:40+11:00");
    }

    fn hours(before: &[u32], offset: &str, after: &[u32], new_offset: &str) -> String {
        let before = before.iter().map(|hour| format!("{hour:02}:30{offset}"));
        let after = after.iter().map(|hour| format!("{hour:02}:30{new_offset}"));
        before.chain(after).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_planned_time_has_a_unique_key() {
        let one = schedule("0 3 * * *", "");
        let other = Schedule { created_ms: NOW + 1, ..one.clone() };
        assert_eq!(one.key(5), one.key(5));
        assert!(one.key(5) != one.key(6) && one.key(5) != other.key(5));
    }
}
