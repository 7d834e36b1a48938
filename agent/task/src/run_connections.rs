//! Records the runs whose steps can pass open files to the steps of other runs.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;

use crate::directories::make_dir;
use crate::entrypoint_binary;
use crate::pod::{PodPlan, runs_dir};
use crate::running_attempt::Attempt;

/// The name of a marker in a run's directory. It exists if the run's steps can communicate with
/// those of other runs, for example through a shared claim.
pub const CONNECTED_MARKER: &str = "connected";

/// Records which runs an attempt connects through shared claims, the machine's directories or its
/// network.
pub fn note_connections(attempt: &Attempt<'_>, plan: &PodPlan) -> io::Result<()> {
    let data_dir = &attempt.options.data_dir;
    let (runs, program_dir) = (runs_dir(data_dir), entrypoint_binary::directory(data_dir));
    let own = runs.join(&attempt.id.run_id);
    let private: [&Path; 4] = [&own, attempt.dir.root(), attempt.dir.private(), &program_dir];
    let sources = plan.containers().flat_map(|it| &it.binds).map(|bind| &bind.source);
    let shared: Vec<_> =
        sources.filter(|it| !private.iter().any(|dir| it.starts_with(dir))).collect();
    if shared.is_empty() && !plan.host_network {
        return Ok(());
    }
    let owners = shared.iter().filter_map(|it| it.strip_prefix(&runs).ok()?.iter().next());
    let mut connected: BTreeSet<PathBuf> = owners.map(|owner| runs.join(owner)).collect();
    connected.insert(own);
    connected.iter().try_for_each(|run| make_dir(&run.join(CONNECTED_MARKER), 0o700))
}

/// Records that a task or shell of a run uses the network of the machine, because it cannot have its
/// own. It can then pass open files to other runs through abstract sockets.
pub fn note_shared_network(data_dir: &Path, run_id: &str) -> io::Result<()> {
    match ConfinedDir::open(&runs_dir(data_dir).join(run_id)) {
        // A run without a directory already counts as connected.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        run => run?.find_or_create(CONNECTED_MARKER).map(drop),
    }
}
