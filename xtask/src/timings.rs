//! Prints the steps of a task, their durations, and the slowest tests.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::command::target_dir;

/// The number of tests that the summary lists as the slowest ones.
const SLOWEST_TESTS: usize = 15;

/// The names and durations of all finished steps, for [`print_summary`].
static DURATIONS: Mutex<Vec<(String, Duration)>> = Mutex::new(Vec::new());

/// A step of a developer task, such as the build, whose duration is measured.
pub struct Step {
    name: String,
    start: Instant,
}

impl Step {
    /// Starts to measure a step, and prints its name.
    pub fn start(name: &str) -> Step {
        println!("==> {name}");
        Step::start_silently(name)
    }

    /// Starts to measure a step without printing its name, because other steps run at the same
    /// time.
    pub fn start_silently(name: &str) -> Step {
        Step { name: name.to_owned(), start: Instant::now() }
    }

    /// Ends the step, and prints how long it took.
    pub fn finish(self) {
        self.report(&self.name);
    }

    /// Prints an intermediate result of the step, and the time since its start.
    pub fn report(&self, result: &str) {
        let duration = self.start.elapsed();
        println!("    {result}: {:.1} s", duration.as_secs_f64());
        if let Ok(mut durations) = DURATIONS.lock() {
            durations.push((result.to_owned(), duration));
        }
    }
}

/// Prints the durations of all steps. If nextest ran the tests, the slowest tests are printed too.
pub fn print_summary(used_nextest: bool) {
    println!("==> durations in seconds");
    let durations = DURATIONS.lock().map(|durations| durations.clone()).unwrap_or_default();
    for (name, duration) in &durations {
        println!("{:>9.1}  {name}", duration.as_secs_f64());
    }
    if let Some(seconds) = processor_seconds() {
        println!("{seconds:>9.1}  processor time");
    }
    let report = std::fs::read_to_string(target_dir().join("nextest/default/junit.xml"));
    if let (true, Ok(report)) = (used_nextest, report) {
        println!("==> slowest tests in seconds");
        let tests = parse_junit_report(&report);
        for (name, seconds) in &tests[tests.len().saturating_sub(SLOWEST_TESTS)..] {
            println!("{seconds:>9.1}  {name}");
        }
    }
}

/// Returns the processor time in seconds that all finished child processes have used.
#[expect(unsafe_code, reason = "rustix has no `getrusage`")]
pub fn processor_seconds() -> Option<f64> {
    // SAFETY: rusage only contains integers, for which zero is a valid value.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid for the duration of the call.
    let is_known = unsafe { libc::getrusage(libc::RUSAGE_CHILDREN, &raw mut usage) } == 0;
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    is_known.then(|| seconds(usage.ru_utime) + seconds(usage.ru_stime))
}

/// Returns the names and durations of the tests in a JUnit report, sorted by duration.
fn parse_junit_report(report: &str) -> Vec<(String, f64)> {
    let attribute = |tag: &str, name: &str| {
        let (_, rest) = tag.split_once(&format!(" {name}=\""))?;
        rest.split_once('"').map(|(value, _)| value.to_owned())
    };
    let tags = report.split("<testcase").skip(1).filter_map(|rest| rest.split('>').next());
    let mut tests: Vec<_> = tags
        .filter_map(|tag| {
            let seconds = attribute(tag, "time")?.parse().ok()?;
            let name = format!("{} {}", attribute(tag, "classname")?, attribute(tag, "name")?);
            Some((name, seconds))
        })
        .collect();
    tests.sort_by(|(_, left), (_, right)| f64::total_cmp(left, right));
    tests
}

#[cfg(test)]
mod tests {
    use super::parse_junit_report;

    #[test]
    fn a_junit_report_is_sorted_by_duration() {
        let report = "<testsuites time=\"9\">\n<testcase name=\"a::b\" classname=\"tenon-cli\" timestamp=\"t\" time=\"1.250\">\n\
                      </testcase>\n<testcase name=\"c\" classname=\"tenon-tests::cli\" time=\"0.5\"/>";
        assert_eq!(
            parse_junit_report(report),
            [("tenon-tests::cli c".to_owned(), 0.5), ("tenon-cli a::b".to_owned(), 1.25)]
        );
    }
}
