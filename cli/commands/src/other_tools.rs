//! Suggests the right `tenon` command or flag to users who type one of another tool: tkn, kubectl,
//! act, GitLab Runner, Woodpecker, Drone, Argo or Nomad.

/// Suggests the `tenon` equivalent of a subcommand from another tool, such as `tkn`. `next` holds
/// the remaining arguments. Returns `None` if the subcommand is not recognised.
pub fn command(word: &str, next: &[String]) -> Option<String> {
    let is_start = next.first().is_some_and(|word| word == "start");
    let name = next.get(1).filter(|name| is_start && !name.starts_with('-'));
    let name = name.map_or("NAME", String::as_str);
    Some(match word {
        "pipeline" | "pipelines" | "p" => format!("`tenon run --pipeline {name}`, and `tenon list`"),
        "task" | "tasks" | "t" => format!("`tenon run --task {name}`, and `tenon list`"),
        "pipelinerun" | "pipelineruns" | "pr" | "taskrun" | "taskruns" | "tr" => {
            "`tenon runs`, and `tenon logs`".to_owned()
        }
        "start" | "apply" | "create" | "submit" | "build" | "job" | "execute" => {
            "`tenon run -f FILE`".to_owned()
        }
        "push" | "pull_request" => format!("`tenon run --event {word}`"),
        "lint" | "check" | "verify" => "`tenon validate -f FILE`".to_owned(),
        "ps" | "ls" | "get" | "history" | "status" => "`tenon runs list`".to_owned(),
        "delete" | "rm" => "`tenon runs remove RUN`".to_owned(),
        "clean" | "gc" => "`tenon runs prune`".to_owned(),
        "exec" | "ssh" | "attach" => "`tenon shell`".to_owned(),
        "up" | "down" => format!("`tenon dev {word}`, for a development cluster on this machine"),
        "server" => "`tenon coordinator`".to_owned(),
        "worker" | "runner" => "`tenon agent`".to_owned(),
        "config" => "`tenon help-config`".to_owned(),
        "login" => {
            "the environment variables TENON_SERVER and TENON_TOKEN, which select the cluster and your account".to_owned()
        }
        _ => return None,
    })
}

/// Suggests the `tenon run` alternative to a flag from another tool, such as `--env`.
pub fn flag(word: &str) -> Option<&'static str> {
    Some(match word {
        "--env" | "-e" | "--env-file" | "--var" => {
            "set environment variables in the `env` of a step, and params with -p NAME=VALUE"
        }
        "--secret-file" => {
            "--secret NAME=@FILE creates a Secret from a file, and --secret NAME=VARIABLE from an environment variable"
        }
        "--dry-run" | "--dryrun" | "-n" => "`tenon validate` checks files without running them",
        "--pr" | "--pull-request" => "--event pull_request runs what a pull request would start",
        "--list" | "-l" => "`tenon list` shows what the files define",
        "--job" | "-j" => "--task NAME runs one task",
        "--showlog" | "--logs" => "omit it: the output of the steps is always shown",
        "--use-param-defaults" => "omit it: params without a value always use their defaults",
        "--last" | "-L" | "--use-pipelinerun" | "--use-taskrun" => {
            "`tenon runs rerun latest` repeats the latest run"
        }
        "--serviceaccount" | "-s" => {
            "set `taskRunTemplate: {serviceAccountName: NAME}` in the `spec` of a run object"
        }
        "--verbose" | "-v" | "-vv" => "-o json shows all events, and --debug adds more details",
        "--directory" | "-C" | "--bind" | "-b" => "-w NAME=DIR binds a directory to a workspace",
        "--no-color" | "--no-colour" => "set the environment variable NO_COLOR=1",
        "--privileged" => "--allow-privileged allows tasks to request privileged containers",
        "--jobs" | "--concurrency" => "--parallel N runs up to N tasks at the same time",
        "--image" | "-P" | "--platform" => {
            "each step sets its `image`; --image-map FILE replaces these images"
        }
        _ => return None,
    })
}

/// Converts a workspace from the syntax of `tkn` to that of `tenon`. For example,
/// `name=src,emptyDir=` becomes `src=emptyDir`. Returns `None` if the text has another syntax.
pub fn convert_tkn_workspace(text: &str) -> Option<String> {
    let parts: Vec<(&str, &str)> = text.split(',').filter_map(|it| it.split_once('=')).collect();
    let part = |name: &str| parts.iter().find(|(it, _)| *it == name).map(|(_, value)| *value);
    let name = part("name").filter(|_| parts.len() > 1)?;
    let source = match (part("claimName"), part("config"), part("secret")) {
        (Some(claim), ..) => format!("claim:{claim}"),
        (_, Some(config), _) => format!("configmap:{config}"),
        (.., Some(secret)) => format!("secret:{secret}"),
        _ => "emptyDir".to_owned(),
    };
    Some(format!("-w {name}={source}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_flags_of_other_tools_have_suggestions() {
        let next = |words: &str| -> Vec<String> { words.split(' ').map(str::to_owned).collect() };
        let told = command("pipeline", &next("start build -p a=b")).unwrap();
        assert!(told.starts_with("`tenon run --pipeline build`"), "{told}");
        let told = command("task", &next("list")).unwrap();
        assert!(told.starts_with("`tenon run --task NAME`"), "{told}");
        assert_eq!(command("nonsense", &[]), None);
        assert!(flag("--showlog").is_some() && flag("--nonsense").is_none());
    }

    #[test]
    fn workspaces_in_the_syntax_of_tkn_are_converted() {
        for (theirs, ours) in [
            ("name=src,emptyDir=", Some("-w src=emptyDir")),
            ("name=src,claimName=maven,subPath=a", Some("-w src=claim:maven")),
            ("name=conf,config=settings,item=a=b", Some("-w conf=configmap:settings")),
            ("name=key,secret=token", Some("-w key=secret:token")),
            ("name=dir", None),
            ("src=a,b", None),
        ] {
            assert_eq!(convert_tkn_workspace(theirs).as_deref(), ours, "{theirs}");
        }
    }
}
