//! The command `tenon images`: lists, adds and removes the container images of this machine.

mod output;
mod progress;

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use tenon_images::{
    ImageStore, Ownership, PruneFilter, PruneResult, PullPolicy, StoreOptions, short_name,
    store_directory,
};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;

use crate::args::{
    ImagesCommand, ImagesLoadArgs, ImagesPruneArgs, ImagesPullArgs, ImagesRemoveArgs,
};
use crate::backend::read_image_map;
use crate::log;
use progress::ProgressLine;

/// How long an image must be unused before `tenon images prune` removes it by default.
const DEFAULT_UNUSED_MS: i64 = 7 * 24 * 3600 * 1000;

/// Executes a subcommand of `tenon images`.
pub fn images(command: &ImagesCommand, state_dir: &Path) -> Result<Exit, Failure> {
    // Logging is needed to show the warnings about unusable certificates and registry settings.
    log::start_logging(log::LogLevel::Warn);
    let options = StoreOptions::from_environment()?;
    let store = ImageStore::open(&store_directory(state_dir), Ownership::detect(), options)?;
    match command {
        ImagesCommand::List(args) => output::print_list(args.output, &store.list()?)?,
        ImagesCommand::Pull(args) => tenon_process::runtime()?.block_on(pull(&store, args))?,
        ImagesCommand::Load(args) => tenon_process::runtime()?.block_on(load(&store, args))?,
        ImagesCommand::Remove(args) => remove(&store, args)?,
        ImagesCommand::Prune(args) => prune(&store, args)?,
    }
    Ok(Exit::Success)
}

async fn pull(store: &ImageStore, args: &ImagesPullArgs) -> Result<(), Failure> {
    let map_of_runs = std::env::var_os("TENON_IMAGE_MAP").filter(|path| !path.is_empty());
    let map = read_image_map(args.image_map.clone().or(map_of_runs.map(PathBuf::from)).as_deref())?;
    let names: Vec<String> =
        args.images.iter().map(|name| map.replace(name).unwrap_or_else(|| name.clone())).collect();
    // An invalid name must fail the command before the first download starts.
    for name in &names {
        store.find(name)?;
    }
    let mut images = Vec::new();
    for name in &names {
        let line = ProgressLine::new(name);
        let report = |progress| line.update(progress);
        images.push(match args.from {
            Some(engine) => store.import(engine, name, &report).await?,
            None => store.ensure(name, PullPolicy::Always, &[], &report).await?,
        });
    }
    for warning in images.iter().filter_map(|image| image.warning.as_ref()) {
        terminal::note(&format!("warning: {warning}"));
    }
    output::print_added(args.output, "pulled", &images, &store.list()?)
}

async fn load(store: &ImageStore, args: &ImagesLoadArgs) -> Result<(), Failure> {
    let is_stdin = args.path == Path::new("-");
    if is_stdin && std::io::stdin().is_terminal() {
        return Err(Failure::new(Exit::Usage, "cannot read an image archive from a terminal")
            .hint("specify a file, or use a pipe: docker save IMAGE | tenon images load -"));
    }
    let line =
        ProgressLine::new(&if is_stdin { "stdin".into() } else { args.path.to_string_lossy() });
    let images =
        store.load(&args.path, args.name.as_deref(), &|progress| line.update(progress)).await?;
    drop(line);
    output::print_added(args.output, "loaded", &images, &store.list()?)?;
    if images.iter().any(|image| image.name == image.id) {
        terminal::note("an image in the archive has no name; load it with --name to give it one");
    }
    Ok(())
}

fn remove(store: &ImageStore, args: &ImagesRemoveArgs) -> Result<(), Failure> {
    let mut total = PruneResult::default();
    for name in &args.images {
        let result = match store.remove(name) {
            Ok(result) => result,
            Err(error) if total.removed.is_empty() => return Err(error.into()),
            Err(error) => return output::print_removed(args.output, &total).and(Err(error.into())),
        };
        if result.removed.is_empty() {
            terminal::note(&format!(
                "removed the tag {}; the image has other tags",
                short_name(name)
            ));
        }
        total.removed.extend(result.removed);
        total.freed_bytes += result.freed_bytes;
        total.remaining_bytes = result.remaining_bytes;
    }
    output::print_removed(args.output, &total)
}

fn prune(store: &ImageStore, args: &ImagesPruneArgs) -> Result<(), Failure> {
    let unused_for = args.unused_for.or(args.max_size.is_none().then_some(DEFAULT_UNUSED_MS));
    let unused_since_ms = match args.all {
        true => Some(i64::MAX),
        false => unused_for.map(|age| terminal::now().0.saturating_sub(age)),
    };
    let max_bytes = args.max_size.map(|size| size.0);
    let result = store.prune(PruneFilter { unused_since_ms, max_bytes, incomplete: true })?;
    output::print_removed(args.output, &result)
}
