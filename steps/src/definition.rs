//! The list of native steps: params, results, limits and required resources of each.

use schemars::{Schema, generate::SchemaSettings};
use serde::Serialize;
use serde_json::{Value, json};

use tenon_tekton::yaml_out::to_yaml;

use crate::config;
use crate::values::{Count, DurationParam};

/// An additional permission that a native step must declare in its definition, such as network
/// access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Need {
    /// Access to the network.
    Network,
    /// The Git credentials of the ServiceAccount.
    GitCredentials,
    /// The Secret whose name is in the param `secret`.
    Secret,
}

/// The description of a native step: its params, results, limits and required resources.
#[derive(Debug)]
pub struct Definition {
    /// The name of the native step, such as `git-clone`. Tasks refer to the step by this name.
    pub name: &'static str,
    /// A one-line description of the step.
    pub summary: &'static str,
    /// The default timeout of the step in seconds, including all retries. The param `timeout`
    /// overrides it.
    pub timeout: u32,
    /// The default number of consecutive errors after which the step is not retried any more. The
    /// param `errorThreshold` overrides it.
    pub error_threshold: u32,
    /// The resources that the step needs, such as network access.
    pub needs: &'static [Need],
    /// The name and the description of each result that the step returns.
    pub results: &'static [(&'static str, &'static str)],
    /// The errors after which the step is retried, as the end of the sentence "It is tried again
    /// when …". Empty if the step is never retried.
    pub retried_errors: &'static str,
    /// Example params of the step as YAML in flow style.
    pub example: &'static str,
    schema: fn() -> Schema,
}

const NETWORK_STEP_TIMEOUT: u32 = 600;
const LOCAL_STEP_TIMEOUT: u32 = 300;
const NETWORK_ERRORS: &str = "the server is unreachable or busy";
const GIT_NEEDS: &[Need] = &[Need::Network, Need::GitCredentials, Need::Secret];

fn generate_schema<T: schemars::JsonSchema>() -> Schema {
    SchemaSettings::draft2020_12().into_generator().into_root_schema_for::<T>()
}

const fn local_step(
    name: &'static str,
    summary: &'static str,
    example: &'static str,
    schema: fn() -> Schema,
) -> Definition {
    Definition {
        name,
        summary,
        timeout: LOCAL_STEP_TIMEOUT,
        error_threshold: 1,
        needs: &[],
        results: &[],
        retried_errors: "",
        example,
        schema,
    }
}

const UPDATE_RESULTS: &[(&str, &str)] =
    &[("commitMessage", "a commit message that lists the changed values")];

/// All native steps, sorted by name.
pub static DEFINITIONS: [Definition; 15] = [
    local_step(
        "compose-output",
        "Create results from the results of other steps",
        "{outputs: {link: 'https://example.com/$(steps.push.results.commit)'}}",
        generate_schema::<config::Compose>,
    ),
    local_step(
        "copy",
        "Copy a file, or the contents of a directory",
        "{inPath: source/overlay, outPath: source/out}",
        generate_schema::<config::Copy>,
    ),
    local_step(
        "delete",
        "Delete files and directories",
        "{paths: [source/tmp, source/build.log]}",
        generate_schema::<config::Delete>,
    ),
    local_step(
        "fail",
        "Fail with an error message",
        "{message: '$(params.tag) is not a release'}",
        generate_schema::<config::Fail>,
    ),
    local_step(
        "file-write",
        "Write a file",
        "{path: source/VERSION, contents: $(params.tag), overwrite: 'true'}",
        generate_schema::<config::FileWrite>,
    ),
    Definition {
        timeout: NETWORK_STEP_TIMEOUT,
        error_threshold: 3,
        needs: GIT_NEEDS,
        results: &[
            ("commit", "the ID of the commit"),
            ("branch", "the branch; empty if the revision is a tag or commit"),
        ],
        retried_errors: NETWORK_ERRORS,
        ..local_step(
            "git-clone",
            "Fetch a revision of a Git repository",
            "{url: 'https://github.com/example/config.git', path: source, revision: main}",
            generate_schema::<config::GitClone>,
        )
    },
    Definition {
        results: &[
            (
                "commit",
                "the ID of the new commit, or of the latest commit if there were no changes",
            ),
            ("changed", "true if there is a new commit, otherwise false"),
        ],
        ..local_step(
            "git-commit",
            "Commit all changes of a Git repository",
            "{path: source, message: 'Deploy $(params.tag)'}",
            generate_schema::<config::GitCommit>,
        )
    },
    Definition {
        timeout: NETWORK_STEP_TIMEOUT,
        error_threshold: 3,
        needs: GIT_NEEDS,
        results: &[
            ("commit", "the ID of the latest commit of the branch"),
            ("branch", "the name of the branch"),
        ],
        retried_errors: NETWORK_ERRORS,
        ..local_step(
            "git-push",
            "Push commits to a Git repository",
            "{path: source}",
            generate_schema::<config::GitPush>,
        )
    },
    Definition {
        error_threshold: 3,
        needs: &[Need::Network, Need::Secret],
        retried_errors: "the server is unreachable, or responds with the status 408, 425, 429 or 5xx",
        ..local_step(
            "http",
            "Send an HTTP request, or poll until a response matches",
            "{url: 'https://example.com/hook', method: POST, body: '{\"tag\": \"$(params.tag)\"}'}",
            generate_schema::<config::Http>,
        )
    },
    local_step(
        "json-parse",
        "Read values from a JSON file",
        "{path: source/package.json, outputs: {version: version}}",
        generate_schema::<config::Parse>,
    ),
    Definition {
        results: UPDATE_RESULTS,
        ..local_step(
            "json-update",
            "Change values in a JSON file and keep its layout",
            "{path: source/config.json, updates: {image.tag: $(params.tag)}}",
            generate_schema::<config::Update>,
        )
    },
    local_step(
        "tar",
        "Pack a file or directory into an archive",
        "{inPath: source/out, outPath: source/out.tar.gz, gzip: 'true'}",
        generate_schema::<config::Tar>,
    ),
    local_step(
        "untar",
        "Unpack an archive",
        "{inPath: source/out.tar.gz, outPath: source/unpacked}",
        generate_schema::<config::Untar>,
    ),
    local_step(
        "yaml-parse",
        "Read values from a YAML file",
        "{path: source/values.yaml, outputs: {tag: image.tag}}",
        generate_schema::<config::Parse>,
    ),
    Definition {
        results: UPDATE_RESULTS,
        ..local_step(
            "yaml-update",
            "Change values in a YAML file and keep its layout",
            "{path: source/values.yaml, updates: {image.tag: $(params.tag)}}",
            generate_schema::<config::Update>,
        )
    },
];

/// Returns the definition of the native step with this name, or `None` if there is none.
pub fn definition(name: &str) -> Option<&'static Definition> {
    DEFINITIONS.iter().find(|definition| definition.name == name)
}

impl Definition {
    /// Returns the JSON Schema of the step's params, including `timeout` and `errorThreshold`.
    pub fn schema(&self) -> Value {
        let mut schema = (self.schema)().to_value();
        let property = |schema: Value, description: String| {
            let mut schema = schema;
            schema["description"] = description.into();
            schema
        };
        let mut generator = SchemaSettings::draft2020_12().into_generator();
        let timeout = generator.subschema_for::<DurationParam>().to_value();
        let threshold = generator.subschema_for::<Count>().to_value();
        let minutes = self.timeout / 60;
        let description =
            format!("Timeout for all attempts of the step together [default: {minutes}m]");
        schema["properties"]["timeout"] = property(timeout, description);
        let description = format!(
            "Number of consecutive errors after which the step fails [default: {}]",
            self.error_threshold
        );
        schema["properties"]["errorThreshold"] = property(threshold, description);
        if let Some(schema) = schema.as_object_mut() {
            schema.remove("$schema");
            schema.insert("title".to_owned(), json!(self.name));
            schema.insert("description".to_owned(), json!(self.summary));
        }
        schema
    }

    /// Returns an example of a step as YAML, which users can copy into a Task.
    pub fn step(&self) -> String {
        let params = tenon_tekton::load::parse_tree(self.example).unwrap_or_default();
        let params = params.as_object().into_iter().flatten();
        let params = params.map(|(name, value)| json!({"name": name, "value": value}));
        let short = self.name.rsplit('-').next().unwrap_or(self.name);
        let reference =
            format!("{{resolver: native, params: [{{name: name, value: {}}}]}}", self.name);
        let params = to_yaml(&params.collect::<Vec<Value>>());
        format!("- name: {short}\n  ref: {reference}\n  params:\n{}", indent(&params))
    }

    /// Returns true if the param `outputs` defines additional results of the step.
    pub fn names_results(&self) -> bool {
        self.schema()["properties"]["outputs"].is_object()
    }

    /// Returns the names of the params that a Task must set.
    pub fn required(&self) -> Vec<String> {
        let schema = self.schema();
        let required = schema["required"].as_array().into_iter().flatten();
        required.filter_map(Value::as_str).map(str::to_owned).collect()
    }
}

fn indent(text: &str) -> String {
    text.lines().map(|line| format!("  {line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_sorted_and_have_short_summaries() {
        assert!(DEFINITIONS.is_sorted_by_key(|definition| definition.name));
        for definition in &DEFINITIONS {
            assert!(definition.summary.len() <= 60, "{}", definition.summary);
            assert!(definition.schema()["additionalProperties"] == false, "{}", definition.name);
        }
    }
}
