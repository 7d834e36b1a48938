//! The suite `changes`: checks that files cost only what has changed, and measures some small
//! operations that depend on the size of a history.
//!
//! Each value is the ratio to a baseline that is measured in turn with it.

mod cluster;
mod everyday;
mod files;
mod operations;
mod project;
mod site;
mod workflow;

use self::project::Project;
use self::site::Site;
use super::measure::{Goal, Measure, median};
use crate::command::Result;
use crate::journeys::testbed::find_or_build_tenon;
use crate::release_package::PROFILE;
use crate::{debian_packages, docker_daemon, images};

const FILE_COUNTS: [usize; 2] = [5_000, 50_000];
/// The number of measurements of which the median is reported.
const ROUNDS: usize = 3;

type WithProject = fn(&Site, &Project<'_>) -> Result<Vec<Measure>>;
type Alone = fn(&Site) -> Result<Vec<Measure>>;

/// The measurements for each size of a project, with their names for `--only`.
const WITH_PROJECT: [(&str, WithProject); 6] = [
    ("upload", files::uploads),
    ("checkout", files::checkouts),
    ("inputs", files::unchanged_inputs),
    ("outputs", files::restored_outputs),
    ("everyday", everyday::measure),
    ("act", workflow::beside_act),
];
const ALONE: [(&str, Alone); 4] = [
    ("lists", operations::lists),
    ("waits", operations::waits),
    ("logs", operations::logs),
    ("validate", operations::validate),
];

/// Runs the selected measurements with the program in `TENON`, or with a new build.
pub fn run(options: &[String], ask: bool) -> Result<Vec<Measure>> {
    let (only, counts) = parse_options(options)?;
    let is_selected = |name: &str| only.is_empty() || only.contains(&name);
    let program = find_or_build_tenon(PROFILE)?;
    debian_packages::install_missing(ask, &[("busybox", "busybox-static"), ("zstd", "zstd")])?;
    let _daemon = docker_daemon::ensure_running(ask)?;
    images::build_only(&["busybox", "ubuntu"])?;
    let mut measures = Vec::new();
    let mut add = |name: &str, measure: &dyn Fn(&Site) -> Result<Vec<Measure>>| {
        eprintln!("==> {name}");
        let measured = Site::create(&program, "site", ask).and_then(|site| measure(&site));
        measures.extend(measured.unwrap_or_else(|error| {
            eprintln!("{error}");
            vec![Measure::failed(name, &error)]
        }));
    };
    let with_project: Vec<_> = WITH_PROJECT.into_iter().filter(|it| is_selected(it.0)).collect();
    for count in counts.into_iter().filter(|_| !with_project.is_empty()) {
        let home = Site::create(&program, "project", ask)?;
        let project = Project::create(&home, count)?;
        for (name, measure) in &with_project {
            add(&format!("{name}, {count} files"), &|site| measure(site, &project));
        }
    }
    for (name, measure) in ALONE.into_iter().filter(|it| is_selected(it.0)) {
        add(name, &measure);
    }
    Ok(measures)
}

/// Returns the names of the selected measurements, and the sizes of the projects.
fn parse_options(options: &[String]) -> Result<(Vec<&str>, Vec<usize>)> {
    let names = [&WITH_PROJECT.map(|it| it.0)[..], &ALONE.map(|it| it.0)].concat();
    let (mut only, mut counts) = (Vec::new(), FILE_COUNTS.to_vec());
    let mut options = options.iter().map(String::as_str);
    while let Some(option) = options.next() {
        let value = options.next().unwrap_or_default();
        match option {
            "--files" => counts = vec![value.parse().map_err(|_| "--files needs a number")?],
            "--only" if names.contains(&value) => only.push(value),
            "--only" => return Err(format!("--only needs one of {}", names.join(", "))),
            _ => return Err(format!("unknown option {option}")),
        }
    }
    Ok((only, counts))
}

/// Measures Tenon and a baseline in turn, in seconds, and returns the ratio of their medians.
fn compare(
    name: &str,
    mut ours: impl FnMut() -> Result<f64>,
    (baseline, mut theirs): (&str, impl FnMut() -> Result<f64>),
    goal: Goal,
) -> Result<Measure> {
    let rounds = (0..ROUNDS).map(|_| Ok((ours()?, theirs()?)));
    let (ours, theirs): (Vec<f64>, Vec<f64>) = rounds.collect::<Result<_>>()?;
    let (ours, theirs) = (median(ours), median(theirs));
    eprintln!("{name}: {ours:.3} s; {baseline}: {theirs:.3} s");
    Ok(Measure {
        name: format!("{name}: {ours:.3} s"),
        value: ours / theirs,
        unit: "×".into(),
        rival: Some((format!("{baseline}: {theirs:.3} s"), 1.0)),
        goal,
    })
}
