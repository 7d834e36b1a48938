//! The commands `tenon runs remove` and `tenon runs prune`, which delete runs.

use std::collections::BTreeMap;

use serde_json::json;
use tenon_history::PrunePolicy;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_reporter::pretty::format_size;

use crate::args::{RunsPruneArgs, RunsRemoveArgs};
use crate::output::print_output;
use crate::run_source::{RemovableRun, RunSource, is_in_progress};
use crate::{age, codes};

pub fn execute_remove(runs: &dyn RunSource, args: &RunsRemoveArgs) -> Result<Exit, Failure> {
    let found = args.runs.iter().map(|run| Ok(RemovableRun { run: runs.find(run)?, bytes: None }));
    let found = found.collect::<Result<Vec<_>, Failure>>()?;
    if let Some(RemovableRun { run, .. }) = found.iter().find(|past| is_in_progress(&past.run)) {
        let message = format!("run {} is still in progress", run.name_or_id());
        return Err(Failure::new(Exit::Usage, message)
            .code(codes::CONFLICT_RUN_ACTIVE)
            .hint("wait for its end, or cancel it with `tenon runs cancel`"));
    }
    let removal = runs.remove(found, args.force)?;
    print_output(args.output, &json!({"runs": removal.removed}), || format_runs(&removal.removed))?;
    match removal.kept.into_iter().next() {
        Some((_, failure)) => Err(failure),
        None => Ok(Exit::Success),
    }
}

fn format_runs(runs: &[RemovableRun]) -> String {
    let line = |RemovableRun { run, bytes: size }: &RemovableRun| {
        let size = size.map(|size| format!("{:>8}  ", format_size(size))).unwrap_or_default();
        let name = if run.name.is_empty() { "?" } else { run.shown_name() };
        format!("{}  {size}{name}\n", run.id)
    };
    runs.iter().map(line).collect()
}

/// Converts the arguments of `tenon runs prune` to rules that select old runs. Fails if the user
/// has given no rule.
fn parse_policy(args: &RunsPruneArgs) -> Result<PrunePolicy, Failure> {
    if args.keep.is_none() && args.older_than.is_none() {
        return Err(Failure::new(Exit::Usage, "no runs are selected for removal")
            .hint("set --keep N, --older-than DURATION or both"));
    }
    let before = args.older_than.as_ref().map(|text| {
        let age = age::parse_age(text)
            .map_err(|why| Failure::new(Exit::Usage, format!("--older-than {text}: {why}")))?;
        Ok::<_, Failure>(terminal::now().plus_millis(-age))
    });
    Ok(PrunePolicy { keep: args.keep, before: before.transpose()? })
}

pub fn execute_prune(runs: &dyn RunSource, args: &RunsPruneArgs) -> Result<Exit, Failure> {
    let past = runs.find_removable(parse_policy(args)?)?;
    let removal = match args.dry_run {
        true => runs.preview_removal(past)?,
        false => runs.remove(past, false)?,
    };
    let removed = &removal.removed;
    let mut stay: BTreeMap<&str, usize> = BTreeMap::new();
    removal.kept.iter().for_each(|(code, _)| *stay.entry(code).or_default() += 1);
    let value = json!({"dryRun": args.dry_run, "runs": removed, "stay": stay});
    print_output(args.output, &value, || {
        let verb = if args.dry_run { "would be removed" } else { "removed" };
        let size = removed.iter().filter_map(|past| past.bytes).reduce(|sum, size| sum + size);
        let size = size.map(|size| format!(", {}", format_size(size))).unwrap_or_default();
        format!("{}{} runs {verb}{size}\n", format_runs(removed), removed.len())
    })?;
    for (code, count) in stay {
        terminal::note(&format!("{count} runs are kept [{code}]"));
    }
    Ok(Exit::Success)
}
