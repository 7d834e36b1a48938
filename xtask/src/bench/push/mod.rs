//! The suite `push`: measures the time from `git push` to the final commit status, compared with the
//! same commands in a fresh local clone with warm dependencies.
//!
//! The projects are on a real Gitea, which sends webhooks to a cluster with three agents. The steps
//! use the toolchain images of the journeys. The timeline of each push is printed to stderr.

mod applications;
mod caches;
mod cluster;
mod gitea;
mod image;
mod project;
mod start;
mod timeline;

use std::path::Path;

use self::cluster::Cluster;
use super::measure::{Goal, Measure};
use crate::command::Result;
use crate::docker_daemon;
use crate::journeys::testbed::{Testbed, cache_dir, find_or_build_tenon};
use crate::release_package::PROFILE;

type Measurement = fn(&Cluster<'_>, Effort) -> Result<Vec<Measure>>;

/// The measurements, with their names for `--only` and the images that they need.
const MEASUREMENTS: [(&str, &[&str], Measurement); 7] = [
    ("start", &["busybox"], start::measure),
    ("rust", &["rust"], |cluster, effort| applications::RUST.measure(cluster, effort)),
    ("node", &["node"], |cluster, effort| applications::NODE.measure(cluster, effort)),
    ("readme", &["busybox"], caches::change_of_readme),
    ("image", &["buildah", "python-slim"], image::rebuild),
    ("large-cache", &["debian"], caches::large_cache),
    ("parallel", &["busybox"], caches::parallel_tasks),
];

/// The amount of work in each measurement.
#[derive(Clone, Copy)]
struct Effort {
    repetitions: usize,
    /// The number of files in the large cache, in thousands.
    thousands_of_files: u32,
}

const FULL: Effort = Effort { repetitions: 5, thousands_of_files: 50 };
const QUICK: Effort = Effort { repetitions: 1, thousands_of_files: 5 };

/// The options of the suite.
struct Options<'a> {
    only: Vec<&'a str>,
    effort: Effort,
    /// Another build of Tenon, whose results are shown beside those that have no comparison.
    baseline: Option<&'a Path>,
}

/// Runs the selected measurements with the program in `TENON`, or with a new build.
pub fn run(options: &[String], ask: bool) -> Result<Vec<Measure>> {
    let options = parse_options(options)?;
    let tenon = find_or_build_tenon(PROFILE)?;
    let _daemon = docker_daemon::ensure_running(ask)?;
    let baseline = options.baseline.map(|program| measure_program(program, &options, ask));
    let baseline = baseline.transpose()?.unwrap_or_default();
    let mut measures = measure_program(&tenon, &options, ask)?;
    for measure in measures.iter_mut().filter(|measure| measure.rival.is_none()) {
        let same = baseline.iter().find(|other| other.name == measure.name);
        measure.rival = same.map(|other| ("the baseline".to_owned(), other.value));
    }
    Ok(measures)
}

fn measure_program(tenon: &Path, options: &Options<'_>, ask: bool) -> Result<Vec<Measure>> {
    let (only, effort) = (&options.only, options.effort);
    let mut selected = MEASUREMENTS.to_vec();
    selected.retain(|(name, ..)| only.is_empty() || only.contains(name));
    let images: Vec<&str> = selected.iter().flat_map(|(_, images, _)| *images).copied().collect();
    let testbed = Testbed::start(&cache_dir()?, &images, ask)?;
    testbed.install(tenon)?;
    let cluster = Cluster::start(&testbed, ask)?;
    let mut measures = Vec::new();
    for (name, _, measure) in selected {
        eprintln!("==> {name}");
        match cluster.use_agents(&cluster::AGENTS).and_then(|()| measure(&cluster, effort)) {
            Ok(measured) => measures.extend(measured),
            Err(error) => {
                eprintln!("{error}");
                measures.push(Measure::failed(name, &error));
            }
        }
    }
    Ok(measures)
}

fn parse_options(options: &[String]) -> Result<Options<'_>> {
    let names = MEASUREMENTS.map(|(name, ..)| name);
    let mut only = Vec::new();
    let mut effort = FULL;
    let mut baseline = None;
    let mut options = options.iter().map(String::as_str);
    while let Some(option) = options.next() {
        match option {
            "--quick" => effort = QUICK,
            "--baseline" => {
                baseline = Some(Path::new(options.next().ok_or("--baseline needs a program")?));
            }
            "--only" => only.push(
                options
                    .next()
                    .filter(|name| names.contains(name))
                    .ok_or_else(|| format!("--only needs one of {}", names.join(", ")))?,
            ),
            _ => return Err(format!("unknown option {option}")),
        }
    }
    Ok(Options { only, effort, baseline })
}

/// Creates a duration in seconds whose goal is `factor` times that of a rival, plus `extra`.
fn compare(name: String, value: f64, rival: (&str, f64), factor: f64, extra: f64) -> Measure {
    let limit = ((rival.1 * factor + extra) * 100.0).floor() / 100.0;
    let rival = Some((rival.0.to_owned(), rival.1));
    Measure { name, value, unit: "s".into(), rival, goal: Goal::AtMost(limit) }
}
