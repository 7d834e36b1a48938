//! Statistics of runs, in the format of Tekton Results.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value as Json, json};

use crate::filter::parse_time;

/// The label and annotation key that names the Git repository that triggered a run.
pub const REPOSITORY: &str = "pipelinesascode.tekton.dev/repository";

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// The fields of a record that statistics are computed from. Times are in milliseconds since the
/// epoch.
#[derive(Clone, Copy, Debug, Default)]
pub struct StatisticsSample<'a> {
    pub namespace: &'a str,
    /// The Pipeline name from Tekton's pipeline label.
    pub pipeline: Option<&'a str>,
    /// The value of the label or annotation [`REPOSITORY`].
    pub repository: Option<&'a str>,
    /// The `reason` of the object's first status condition.
    pub reason: Option<&'a str>,
    /// The time when the object was created.
    pub created: i64,
    /// The time when the run started.
    pub started: Option<i64>,
    /// The time when the run ended.
    pub ended: Option<i64>,
}

impl<'a> StatisticsSample<'a> {
    /// Reads the data for the statistics from an object.
    pub fn of(object: &'a Json) -> StatisticsSample<'a> {
        let metadata = &object["metadata"];
        let time = |text: &Json| text.as_str().and_then(parse_time);
        StatisticsSample {
            namespace: metadata["namespace"].as_str().unwrap_or_default(),
            pipeline: metadata["labels"]["tekton.dev/pipeline"].as_str(),
            repository: metadata["annotations"][REPOSITORY]
                .as_str()
                .or(metadata["labels"][REPOSITORY].as_str()),
            reason: object["status"]["conditions"][0]["reason"].as_str(),
            created: time(&metadata["creationTimestamp"]).unwrap_or_default(),
            started: time(&object["status"]["startTime"]),
            ended: time(&object["status"]["completionTime"]),
        }
    }
}

/// A statistic that a request can select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Statistic {
    Total,
    Succeeded,
    Failed,
    Cancelled,
    Running,
    Others,
    LastStart,
    AverageDuration,
    MinDuration,
    MaxDuration,
    TotalDuration,
}

const STATISTICS: [(&str, Statistic); 11] = [
    ("total", Statistic::Total),
    ("succeeded", Statistic::Succeeded),
    ("failed", Statistic::Failed),
    ("cancelled", Statistic::Cancelled),
    ("running", Statistic::Running),
    ("others", Statistic::Others),
    ("last_runtime", Statistic::LastStart),
    ("avg_duration", Statistic::AverageDuration),
    ("min_duration", Statistic::MinDuration),
    ("max_duration", Statistic::MaxDuration),
    ("total_duration", Statistic::TotalDuration),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    Namespace,
    Pipeline,
    Repository,
    /// Groups records by a unit of time, from `minute` to `year`.
    Time(Unit, TimeField),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Seconds(i64),
    Week,
    Month,
    Year,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimeField {
    Created,
    Started,
    Ended,
}

/// The statistics of all records that were added so far.
#[derive(Debug)]
pub struct RecordStatistics {
    statistics: Vec<(&'static str, Statistic)>,
    group: Option<Group>,
    /// The index of the statistic by which the groups are sorted, and whether the order is
    /// descending.
    order: Option<(usize, bool)>,
    /// The totals for each group, keyed by namespace and then by name.
    by_name: HashMap<String, HashMap<String, Totals>>,
    /// The totals for each time bucket, keyed by seconds since the epoch. Ungrouped statistics use
    /// a single entry with the key 0.
    by_time: BTreeMap<Option<i64>, Totals>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    all: i64,
    succeeded: i64,
    failed: i64,
    cancelled: i64,
    running: i64,
    others: i64,
    last_start: Option<i64>,
    /// The number of runs with a known duration. The following fields hold their minimum, maximum
    /// and total duration in milliseconds.
    with_duration: i64,
    min_duration: i64,
    max_duration: i64,
    total_duration: i64,
}

impl RecordStatistics {
    /// Parses the parameters `summary`, `group_by` and `order_by` of a request.
    pub fn new(summary: &str, group_by: &str, order_by: &str) -> Result<RecordStatistics, String> {
        let names = if summary.trim().is_empty() { "total" } else { summary };
        let known = |name: &str| STATISTICS.into_iter().find(|(known, _)| *known == name);
        let mut statistics = Vec::new();
        for name in names.split(',').map(str::trim) {
            let statistic = known(name).ok_or_else(|| {
                let all: Vec<&str> = STATISTICS.iter().map(|(name, _)| *name).collect();
                format!("invalid aggregate query: {name}; use {}", all.join(", "))
            })?;
            if !statistics.contains(&statistic) {
                statistics.push(statistic);
            }
        }
        let group = match group_by.trim() {
            "" => None,
            text => Some(Group::parse(text).ok_or_else(|| {
                format!(
                    "group_by does not recognize {text}; use namespace, pipeline, repository, or a time unit \
                     (minute, hour, day, week, month, year), optionally followed by startTime or completionTime"
                )
            })?),
        };
        let order = match (order_by.trim(), group) {
            ("", _) | (_, None) => None,
            (text, Some(_)) => Some(parse_order(text, &statistics)?),
        };
        Ok(RecordStatistics {
            statistics,
            group,
            order,
            by_name: HashMap::new(),
            by_time: BTreeMap::new(),
        })
    }

    /// Returns true if the statistics need only record counts and namespaces, and no other record
    /// data.
    pub fn only_counts(&self) -> bool {
        let is_count = |(_, statistic): &(_, Statistic)| *statistic == Statistic::Total;
        matches!(self.group, None | Some(Group::Namespace)) && self.statistics.iter().all(is_count)
    }

    /// Adds a record to the statistics.
    pub fn add(&mut self, sample: &StatisticsSample<'_>) {
        let name = match self.group {
            Some(Group::Namespace) => Some(""),
            Some(Group::Pipeline) => Some(sample.pipeline.unwrap_or_default()),
            Some(Group::Repository) => Some(sample.repository.unwrap_or_default()),
            None | Some(Group::Time(..)) => None,
        };
        let totals = match (name, self.group) {
            (Some(name), _) => group_totals(&mut self.by_name, sample.namespace, name),
            (None, Some(Group::Time(unit, time_field))) => {
                let time = match time_field {
                    TimeField::Created => Some(sample.created),
                    TimeField::Started => sample.started,
                    TimeField::Ended => sample.ended,
                };
                self.by_time.entry(time.map(|time| unit.begin(time.div_euclid(1000)))).or_default()
            }
            (None, _) => self.by_time.entry(Some(0)).or_default(),
        };
        totals.add(sample);
    }

    /// Returns one object with statistics for each group.
    pub fn finish(mut self) -> Vec<Map<String, Json>> {
        if self.group.is_none() {
            let totals = self.by_time.remove(&Some(0)).unwrap_or_default();
            return vec![self.to_json(&totals)];
        }
        let mut groups: Vec<(Json, Totals)> = Vec::new();
        for (namespace, names) in &self.by_name {
            let value = |name: &str| match self.group {
                Some(Group::Namespace) => namespace.clone(),
                _ => format!("{namespace}/{name}"),
            };
            groups.extend(names.iter().map(|(name, totals)| (value(name).into(), *totals)));
        }
        groups.extend(self.by_time.iter().map(|(begin, totals)| (json!(begin), *totals)));
        groups.sort_by(|(one, _), (other, _)| one.as_str().cmp(&other.as_str()));
        if let Some((at, largest_first)) = self.order {
            let statistic = self.statistics[at].1;
            groups.sort_by_key(|(_, totals)| {
                let number = totals.number(statistic);
                // Groups without a value for the statistic come last.
                (number.is_none(), number.map(|it| if largest_first { -it } else { it }))
            });
        }
        let shown = groups.iter().map(|(value, totals)| {
            let mut shown = self.to_json(totals);
            shown.insert("group_value".to_owned(), value.clone());
            shown
        });
        shown.collect()
    }

    fn to_json(&self, totals: &Totals) -> Map<String, Json> {
        let show = |statistic: Statistic| match (statistic, totals.number(statistic)) {
            (_, None) => Json::Null,
            (
                Statistic::AverageDuration
                | Statistic::MinDuration
                | Statistic::MaxDuration
                | Statistic::TotalDuration,
                Some(micros),
            ) => format_duration(micros).into(),
            (_, Some(number)) => number.into(),
        };
        self.statistics
            .iter()
            .map(|(name, statistic)| ((*name).to_owned(), show(*statistic)))
            .collect()
    }
}

fn group_totals<'a>(
    groups: &'a mut HashMap<String, HashMap<String, Totals>>,
    namespace: &str,
    name: &str,
) -> &'a mut Totals {
    // A name is only copied for the first record of its group.
    if !groups.contains_key(namespace) {
        groups.insert(namespace.to_owned(), HashMap::new());
    }
    let names = groups.get_mut(namespace).expect("the entry was inserted above");
    if !names.contains_key(name) {
        names.insert(name.to_owned(), Totals::default());
    }
    names.get_mut(name).expect("the entry was inserted above")
}

/// Parses a sort order such as `total DESC`. The field and the direction can appear in either
/// order.
fn parse_order(
    text: &str,
    statistics: &[(&'static str, Statistic)],
) -> Result<(usize, bool), String> {
    let error = || format!("order_by does not recognize {text}; use for example \"total DESC\"");
    let (one, other) = text.split_once(' ').ok_or_else(error)?;
    let direction = |text: &str| match text.trim() {
        "ASC" | "asc" => Some(false),
        "DESC" | "desc" => Some(true),
        _ => None,
    };
    let (name, largest_first) = match (direction(one), direction(other)) {
        (Some(direction), None) => (other.trim(), direction),
        (None, Some(direction)) => (one, direction),
        _ => return Err(error()),
    };
    let at = statistics.iter().position(|(known, _)| *known == name);
    let at = at.ok_or(format!("field name {name} is not allowed, must be one of summary"))?;
    Ok((at, largest_first))
}

impl Group {
    fn parse(text: &str) -> Option<Group> {
        let (unit, time_field) = text.split_once(' ').unwrap_or((text, ""));
        let time_field = match (unit, time_field.trim()) {
            ("namespace", "") => return Some(Group::Namespace),
            ("pipeline", "") => return Some(Group::Pipeline),
            ("repository", "") => return Some(Group::Repository),
            (_, "" | "creationTimestamp") => TimeField::Created,
            (_, "startTime") => TimeField::Started,
            (_, "completionTime") => TimeField::Ended,
            _ => return None,
        };
        let unit = match unit {
            "minute" => Unit::Seconds(MINUTE),
            "hour" => Unit::Seconds(HOUR),
            "day" => Unit::Seconds(DAY),
            "week" => Unit::Week,
            "month" => Unit::Month,
            "year" => Unit::Year,
            _ => return None,
        };
        Some(Group::Time(unit, time_field))
    }
}

impl Unit {
    /// Rounds a time down to the start of this time unit. Times are in seconds since the epoch.
    fn begin(self, seconds: i64) -> i64 {
        let begin = |seconds: i64, unit: i64| seconds.div_euclid(unit) * unit;
        match self {
            Unit::Seconds(unit) => begin(seconds, unit),
            // The epoch was a Thursday, and weeks begin on Monday.
            Unit::Week => begin(seconds + 3 * DAY, 7 * DAY) - 3 * DAY,
            Unit::Month | Unit::Year => {
                let time = jiff::Timestamp::from_second(seconds).unwrap_or_default();
                let date = time.to_zoned_datetime(jiff::tz::TimeZone::UTC).date();
                let days = match self {
                    Unit::Month => i64::from(date.day()) - 1,
                    _ => i64::from(date.day_of_year()) - 1,
                };
                begin(seconds, DAY) - days * DAY
            }
        }
    }
}

impl Totals {
    fn add(&mut self, sample: &StatisticsSample<'_>) {
        self.all += 1;
        match sample.reason {
            Some("Succeeded" | "Completed") => self.succeeded += 1,
            Some("Failed") => self.failed += 1,
            Some("Cancelled") => self.cancelled += 1,
            Some("Running") => self.running += 1,
            Some(_) => self.others += 1,
            None => {}
        }
        self.last_start = self.last_start.max(sample.started);
        if let (Some(started), Some(ended)) = (sample.started, sample.ended) {
            let duration = ended.saturating_sub(started);
            let is_first = self.with_duration == 0;
            self.min_duration = if is_first { duration } else { self.min_duration.min(duration) };
            self.max_duration = if is_first { duration } else { self.max_duration.max(duration) };
            self.total_duration = self.total_duration.saturating_add(duration);
            self.with_duration += 1;
        }
    }

    /// The value of a statistic. Durations are in microseconds, and the time of the last start is
    /// in seconds since the epoch.
    fn number(&self, statistic: Statistic) -> Option<i64> {
        let average = |millis: i64, count: i64| {
            (self.with_duration > 0)
                .then(|| millis.saturating_mul(1000).checked_div(count).unwrap_or_default())
        };
        match statistic {
            Statistic::Total => Some(self.all),
            Statistic::Succeeded => Some(self.succeeded),
            Statistic::Failed => Some(self.failed),
            Statistic::Cancelled => Some(self.cancelled),
            Statistic::Running => Some(self.running),
            Statistic::Others => Some(self.others),
            Statistic::LastStart => self.last_start.map(|last| last.div_euclid(1000)),
            Statistic::AverageDuration => average(self.total_duration, self.with_duration),
            Statistic::MinDuration => average(self.min_duration, 1),
            Statistic::MaxDuration => average(self.max_duration, 1),
            Statistic::TotalDuration => average(self.total_duration, 1),
        }
    }
}

/// Formats a duration as `HH:MM:SS`, with decimal places if necessary.
fn format_duration(micros: i64) -> String {
    let sign = if micros < 0 { "-" } else { "" };
    let micros = micros.unsigned_abs();
    let (seconds, rest) = (micros / 1_000_000, micros % 1_000_000);
    let whole = format!("{sign}{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    match rest {
        0 => whole,
        rest => format!("{whole}.{rest:06}").trim_end_matches('0').to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(
        pipeline: &'static str,
        reason: &'static str,
        began: i64,
        duration: i64,
    ) -> StatisticsSample<'static> {
        StatisticsSample {
            namespace: "team",
            pipeline: Some(pipeline),
            reason: Some(reason),
            created: began * 1000,
            started: Some(began * 1000),
            ended: (duration > 0).then_some((began + duration) * 1000),
            ..StatisticsSample::default()
        }
    }

    fn summarize(summary: &str, group_by: &str, order_by: &str) -> Json {
        let mut statistics = RecordStatistics::new(summary, group_by, order_by).unwrap();
        // The date is 2023-12-06, a Wednesday.
        let wednesday = 1_701_849_293;
        for sample in [
            sample("build", "Succeeded", wednesday, 60),
            sample("build", "Completed", wednesday + 10, 3),
            sample("build", "Failed", wednesday + DAY, 1),
            sample("deploy", "Running", wednesday - 40 * DAY, 0),
            sample("deploy", "PipelineRunTimeout", wednesday, 3600),
        ] {
            statistics.add(&sample);
        }
        json!(statistics.finish())
    }

    #[test]
    fn all_statistics_can_be_requested_at_once() {
        let all = "total,succeeded,failed,cancelled,running,others,last_runtime,avg_duration,min_duration,max_duration,\
                   total_duration";
        let expected = json!([{
            "total": 5, "succeeded": 2, "failed": 1, "cancelled": 0, "running": 1, "others": 1,
            "last_runtime": 1_701_935_693, "avg_duration": "00:15:16", "min_duration": "00:00:01",
            "max_duration": "01:00:00", "total_duration": "01:01:04",
        }]);
        assert_eq!(summarize(all, "", ""), expected);
        assert_eq!(summarize("", "", ""), json!([{"total": 5}]));
        let nothing = RecordStatistics::new("total,avg_duration", "", "").unwrap().finish();
        assert_eq!(json!(nothing), json!([{"total": 0, "avg_duration": null}]));
        assert_eq!(format_duration(76_218_750), "00:01:16.21875");
    }

    #[test]
    fn a_repeated_statistic_is_computed_once() {
        let repeated = RecordStatistics::new("total,failed,total", "", "").unwrap();
        assert_eq!(repeated.statistics.len(), 2);
    }

    #[test]
    fn records_can_be_grouped_and_sorted() {
        let group = |group_by, order_by| {
            let groups = summarize("total", group_by, order_by);
            let groups = groups.as_array().unwrap().iter();
            groups.map(|it| format!("{} {}", it["group_value"], it["total"])).collect::<Vec<_>>()
        };
        assert_eq!(group("namespace", ""), ["\"team\" 5"]);
        assert_eq!(group("pipeline", ""), ["\"team/build\" 3", "\"team/deploy\" 2"]);
        assert_eq!(group("pipeline", "total ASC"), ["\"team/deploy\" 2", "\"team/build\" 3"]);
        assert_eq!(group("pipeline", "desc total"), ["\"team/build\" 3", "\"team/deploy\" 2"]);
        assert_eq!(group("day", ""), ["1698364800 1", "1701820800 3", "1701907200 1"]);
        assert_eq!(group("week", "total DESC"), ["1701648000 4", "1698019200 1"]);
        assert_eq!(group("month startTime", ""), ["1696118400 1", "1701388800 4"]);
        assert_eq!(group("year completionTime", ""), ["null 1", "1672531200 4"]);
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for (summary, group_by, order_by, message) in [
            ("sum", "", "", "invalid aggregate query: sum"),
            ("total", "decade", "", "group_by does not recognize decade"),
            ("total", "pipeline startTime", "", "group_by does not recognize pipeline startTime"),
            ("total", "pipeline", "failed DESC", "field name failed is not allowed"),
            ("total", "pipeline", "total", "order_by does not recognize total"),
        ] {
            let error = RecordStatistics::new(summary, group_by, order_by).unwrap_err();
            assert!(error.starts_with(message), "{error}");
        }
    }
}
