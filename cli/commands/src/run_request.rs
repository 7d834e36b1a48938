//! Converts the options of `tenon run` to a request that the crate `intake` understands.

use std::path::PathBuf;

use clap::Parser;
use tenon_intake::{RequestOrigin, RunRequest};
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::Source;

use crate::args::RunArgs;

/// The default values of all flags of `tenon run`.
#[derive(Parser)]
pub struct RunDefaults {
    #[command(flatten)]
    pub run: RunArgs,
}

/// Creates a request to start runs from the arguments of `tenon run` and the pipeline files.
pub fn create_request(
    args: &RunArgs,
    flags: &FeatureFlags,
    sources: Vec<Source>,
) -> Result<RunRequest, Failure> {
    let params = args.param.iter().map(|text| {
        parse_pair(text).filter(|(key, _)| !key.is_empty()).ok_or_else(|| {
            Failure::new(Exit::Usage, format!("-p {text}: not of the form KEY=VALUE"))
                .hint("for example -p revision=main")
        })
    });
    let workspaces = args.workspace.iter().map(|text| {
        parse_pair(text).filter(|(name, source)| !name.is_empty() && !source.is_empty()).ok_or_else(
            || {
                Failure::new(Exit::Usage, format!("-w {text}: not of the form NAME=SOURCE")).hint(
                    "SOURCE is a directory, emptyDir, claim:NAME, configmap:NAME or secret:NAME",
                )
            },
        )
    });
    Ok(RunRequest {
        inherited_directories: Vec::new(),
        repository: None,
        sources,
        pipeline: args.pipeline.clone(),
        task: args.task.clone(),
        run: None,
        params: params.collect::<Result<_, _>>()?,
        workspaces: workspaces.collect::<Result<_, _>>()?,
        namespace: args.namespace.clone().unwrap_or_else(|| "default".to_owned()),
        timeout: args.timeout.clone(),
        parallel: args.parallel,
        cache: args.cache.mode().map(str::to_owned),
        records_hosts: args.record_hosts,
        for_cluster: None,
        // Programs that are started as part of a trace receive its context in this variable.
        traceparent: std::env::var("TRACEPARENT").ok(),
        tracestate: std::env::var("TRACESTATE").ok(),
        flags: flags.clone(),
        front: RequestOrigin::CommandLine,
    })
}

fn parse_pair(text: &str) -> Option<(String, String)> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// Creates a request that only contains the files and workspaces with which the user changes a stored
/// run. `inherited` contains the directories to which the steps of that run could write.
pub fn create_change_request(
    files: &[PathBuf],
    workspaces: &[String],
    inherited: &[PathBuf],
) -> Result<RunRequest, Failure> {
    let bound = [&tenon_input::bound_directories(workspaces), inherited].concat();
    let args = RunArgs { workspace: workspaces.to_vec(), ..RunDefaults::parse_from(["run"]).run };
    let sources = if files.is_empty() {
        Vec::new()
    } else {
        tenon_input::read_sources_of_run(files, &bound)?
    };
    create_request(&args, &FeatureFlags::default(), sources)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(words: &[&str]) -> Result<RunRequest, Failure> {
        let args = RunDefaults::parse_from([&["run"], words].concat()).run;
        create_request(&args, &FeatureFlags::default(), Vec::new())
    }

    #[test]
    fn params_and_workspaces_are_split_at_the_first_equals_sign() {
        let request = parsed(&["-p", "a=x=y", "-w", "src=."]).unwrap();
        assert_eq!(request.params, [("a".to_owned(), "x=y".to_owned())]);
        assert_eq!(request.workspaces, [("src".to_owned(), ".".to_owned())]);
        for (flag, bad) in [("-p", "novalue"), ("-p", "=x"), ("-w", "src"), ("-w", "src=")] {
            assert_eq!(parsed(&[flag, bad]).unwrap_err().exit, Exit::Usage, "{bad}");
        }
    }
}
