//! Finds the run of this machine that the user has named.

use tenon_history::{Error, Store, Summary};
use tenon_input::Project;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::run_name::RunName;

use crate::codes;

/// Finds a run of this machine by its ID, the beginning of its ID, or its name. The word `latest`
/// selects the newest run of the current project.
pub fn find_run(store: &Store, text: &str) -> Result<Summary, Failure> {
    if let Some(name) = RunName::parse(text) {
        let message = format!("{name} is a run of a cluster, but no cluster is selected");
        return Err(Failure::new(Exit::Usage, message)
            .code(codes::NOT_FOUND_RUN)
            .hint("sign in with `tenon login URL`, or set --server URL or TENON_SERVER"));
    }
    let project = Project::current();
    let is_of_project = |run: &Summary| project.as_ref().is_none_or(|it| it.contains(run));
    match (store.find_preferred(text, is_of_project), &project) {
        (Err(error @ Error::NotFound(_)), Some(project)) if text == "latest" => {
            let message =
                format!("no run was started in {} [{}]", project.directory(), error.code());
            Err(Failure::new(Exit::Usage, message).hint(
                "`tenon runs list --all` lists the runs of all projects, which you can select by their ID",
            ))
        }
        // The text may be what a shell has left of an unquoted `shop/ci #4`.
        (Ok(run), _) if text.contains('/') => {
            terminal::note(&format!(
                "{text} is run {} of this machine; for a run of a cluster, write {text}#NUMBER and \
                 use --server",
                run.id
            ));
            Ok(run)
        }
        (Err(error @ (Error::NotFound(_) | Error::Empty(_))), _) if text.contains('/') => {
            Err(Failure::from(error).hint(format!(
                "for a run of a cluster, write {text}#NUMBER without a space, and use --server"
            )))
        }
        (found, _) => Ok(found?),
    }
}
