//! Help texts for mistakes that are common among users of other CI systems: fields with other
//! names, and values with the wrong structure. The errors themselves are the same as in Tekton.

use super::node::{Node, Value};
use crate::codes;

/// Maximum length of an unknown field name that is looked up for a hint.
const MAX_FIELD_LENGTH: usize = 32;

/// Returns a help text for an unknown field that probably comes from another CI system. It names
/// the equivalent field in Tekton. `owner` is the type that contains the field.
pub fn equivalent_field(owner: &str, key: &str) -> Option<&'static str> {
    if key.len() > MAX_FIELD_LENGTH {
        return None;
    }
    // The comparison ignores case and punctuation, so that `working-directory` and
    // `workingDirectory` are equal.
    let word: String = key.chars().filter(char::is_ascii_alphanumeric).collect();
    let word = word.to_ascii_lowercase();
    match owner {
        "Step" | "StepTemplate" | "Sidecar" => of_step(&word),
        "PipelineTask" => of_pipeline_task(&word),
        "TaskSpec" | "EmbeddedTaskKeys" => of_task(&word),
        "PipelineSpec" => of_pipeline(&word),
        "TaskRunSpec" | "PipelineRunSpec" => of_run(&word),
        "ParamSpec" if word == "value" => {
            Some("use `default` to declare a param; a run sets its `value`")
        }
        "Param" if word == "default" => Some("use `value` to set a param"),
        "EnvVar" if word == "key" => Some("in Tekton this is `name`"),
        _ => None,
    }
}

fn of_step(word: &str) -> Option<&'static str> {
    Some(match word {
        "run" | "commands" | "cmds" | "shell" | "sh" => {
            "use `script`, a single string with one command per line"
        }
        "entrypoint" | "cmd" | "arguments" => "in Tekton this is `command`, with `args`",
        "uses" | "with" | "plugin" | "plugins" | "settings" => {
            "Tekton has no actions or plugins; set the `image` of the step and a `script` that runs in it"
        }
        "environment" | "variables" | "vars" => {
            "in Tekton this is `env`, a list: `- {name: NAME, value: VALUE}`"
        }
        "secrets" => {
            "use `env` to read a Secret: `- {name: NAME, valueFrom: {secretKeyRef: {name: SECRET, key: KEY}}}`"
        }
        "workingdirectory" | "workdir" | "directory" | "cwd" | "dir" => {
            "in Tekton this is `workingDir`"
        }
        "if" | "condition" | "only" | "rules" => WHEN,
        "continueonerror" | "allowfailure" | "ignoreerrors" | "softfail" | "failure" => CONTINUE,
        "pull" => "in Tekton this is `imagePullPolicy: Always`",
        "user" => "in Tekton this is `securityContext: {runAsUser: NUMBER}`",
        "id" | "label" => "in Tekton this is `name`",
        "needs" | "dependson" | "runafter" => {
            "steps always run one after another; only the tasks of a Pipeline can have `runAfter`"
        }
        "retry" | "retries" => "steps cannot be retried; set `retries` on the task in the Pipeline",
        "timeoutminutes" | "timeoutinminutes" => TIMEOUT,
        _ => return None,
    })
}

const WHEN: &str =
    "in Tekton this is `when`, a list: `- {input: TEXT, operator: in, values: [TEXT]}`";
const CONTINUE: &str = "in Tekton this is `onError: continue`";
const TIMEOUT: &str = "in Tekton this is `timeout`, as in `timeout: 10m`";

fn of_pipeline_task(word: &str) -> Option<&'static str> {
    Some(match word {
        "needs" | "dependson" | "depends" | "dependencies" | "after" | "requires" => {
            "in Tekton this is `runAfter: [TASK]`"
        }
        "if" | "condition" | "only" | "rules" => WHEN,
        "arguments" | "parameters" | "inputs" | "with" => {
            "in Tekton this is `params`, a list: `- {name: NAME, value: VALUE}`"
        }
        "template" | "templateref" | "task" | "uses" => "in Tekton this is `taskRef: {name: TASK}`",
        "strategy" | "withitems" | "withparam" => {
            "in Tekton this is `matrix: {params: [{name: NAME, value: [VALUE, VALUE]}]}`"
        }
        "retry" | "retrystrategy" => "in Tekton this is `retries`, a number",
        "continueon" | "continueonerror" | "allowfailure" | "softfail" => CONTINUE,
        "timeoutminutes" | "timeoutinminutes" => TIMEOUT,
        _ => return None,
    })
}

fn of_task(word: &str) -> Option<&'static str> {
    Some(match word {
        "services" => "in Tekton these are `sidecars`",
        "env" | "environment" | "variables" => {
            "set `env` in each step, or use `stepTemplate: {env: …}` for all steps"
        }
        "parameters" | "arguments" => "in Tekton these are `params`",
        _ => return None,
    })
}

fn of_pipeline(word: &str) -> Option<&'static str> {
    Some(match word {
        "jobs" | "stages" | "dag" | "templates" => "in Tekton these are `tasks`",
        "parameters" | "arguments" => "in Tekton these are `params`",
        "onexit" | "onfailure" | "afterscript" | "always" | "post" | "cleanup" => {
            "in Tekton this is `finally`, a list of tasks that always run at the end"
        }
        _ => return None,
    })
}

fn of_run(word: &str) -> Option<&'static str> {
    matches!(word, "parameters" | "arguments" | "inputs")
        .then_some("in Tekton these are `params`, a list: `- {name: NAME, value: VALUE}`")
}

/// Returns a help text with examples of valid durations or quantities. `code` is the code of the
/// error.
pub fn value_format(code: &str) -> Option<&'static str> {
    Some(match code {
        codes::DECODE_DURATION => "write a duration with its unit, such as 90s, 10m or 1h30m",
        codes::DECODE_QUANTITY => {
            "write memory as 512Mi or 2Gi, and CPUs as 2, 0.5 or 500m (500 thousandths)"
        }
        _ => return None,
    })
}

/// Returns a help text that explains how to write a value of the expected type. `wanted` is this
/// type in Go. The text never contains the value, which could be secret.
pub fn value_structure(field: &str, node: &Node, wanted: &str) -> Option<&'static str> {
    let item = wanted.rsplit('.').next().unwrap_or(wanted);
    let is_list = wanted.starts_with("[]")
        || matches!(item, "Params" | "ParamSpecs" | "WhenExpressions" | "Volumes");
    Some(match &node.value {
        Value::Map(entries) if is_list => {
            let is_item = node.get("name").is_some() || field == "when";
            let has_parts =
                || entries.iter().all(|entry| matches!(entry.value.value, Value::Map(_)));
            match item {
                _ if is_item => "this must be a list; add `- ` before the first key",
                "[]string" => "this must be a list; start each item with `- `",
                _ if has_parts() => {
                    "this must be a list; write `- name: NAME` with the other fields below it, instead of `NAME:`"
                }
                "ParamSpecs" => {
                    "this must be a list; write `- {name: NAME, default: VALUE}` for each item"
                }
                "Params" | "EnvVar" => {
                    "this must be a list; write `- {name: NAME, value: VALUE}` for each item"
                }
                "WorkspacePipelineTaskBinding" => {
                    "this must be a list; write `- {name: NAME, workspace: NAME}` for each item"
                }
                _ => "this must be a list; start each item with `- `",
            }
        }
        Value::String(_) if wanted == "[]string" => match field {
            "command" => {
                "this must be a list with one item per word, such as `[ls, -l]`; use `script` for a whole command line"
            }
            _ => "this must be a list; put brackets around it, `[…]`",
        },
        Value::String(_) if is_list => "this must be a list; start each item with `- `",
        Value::String(text) if wanted.starts_with("int") || wanted == "bool" => {
            let is_one = text.parse::<i64>().is_ok() || matches!(&**text, "true" | "false");
            match is_one {
                true => "remove the quotes",
                false if text.contains("$(") => {
                    "variables are only allowed in strings; use a literal value here"
                }
                false => return None,
            }
        }
        Value::String(_) => match item {
            "EnvVar" | "Param" => "write `{name: NAME, value: VALUE}`",
            "TaskRef"
            | "PipelineRef"
            | "Ref"
            | "ParamSpec"
            | "TaskResult"
            | "WorkspaceDeclaration"
            | "PipelineWorkspaceDeclaration"
            | "WorkspacePipelineTaskBinding" => "write `{name: …}` instead of only the name",
            _ => return None,
        },
        Value::Seq(_) if wanted == "string" && field == "script" => {
            "this must be a string; write `script: |`, and the lines below it without `- `"
        }
        Value::Seq(_) if wanted == "string" => "this must be a string, not a list",
        Value::Map(_) if wanted == "string" => {
            "this must be a string; a string that starts with `{` needs quotes"
        }
        Value::Seq(_) if wanted.starts_with("map[") => {
            "write `NAME: VALUE` for each entry, without `- ` before it"
        }
        _ => return None,
    })
}
