//! Converts the Repository objects of Pipelines-as-Code to `tenon repos add`.

use crate::category::Category;
use crate::command_line::{CommandLine, name_or};
use crate::objects::{Installation, Object, items, text};
use crate::report::{Finding, list_names, with_objects};

pub fn steps(installation: &Installation) -> Vec<Finding> {
    let repositories = || installation.of_category(Category::Repository);
    let step = Finding::new(
        "repositories",
        "Tenon does not read the Repository objects of Pipelines-as-Code. Add each repository with \
         a token for its Git server, and then remove the old webhook or GitHub App.",
    );
    with_objects([step
        .details(repositories().filter_map(describe_omitted_settings))
        .commands(repositories().map(add_command))
        .about(repositories())])
}

fn add_command(repository: &Object) -> CommandLine {
    let spec = &repository.json["spec"];
    let forge = match text(&spec["git_provider"]["type"]) {
        Some(forge @ ("github" | "gitlab" | "gitea")) => Some(forge),
        Some("forgejo") => Some("gitea"),
        Some("bitbucket-cloud") => Some("bitbucket"),
        Some("bitbucket-datacenter" | "bitbucket-server") => Some("bitbucket-server"),
        _ => None,
    };
    let params = items(&spec["params"]).iter().filter(|param| param["filter"].is_null());
    let params = params
        .filter_map(|param| Some(format!("{}={}", text(&param["name"])?, text(&param["value"])?)));
    CommandLine::new("tenon repos add")
        .argument(
            &tenon_forge::hide_possible_credentials(text(&spec["url"]).unwrap_or_default()),
            "URL",
        )
        .option("--name", name_or(&repository.name, "NAME"))
        .namespace(repository.namespace.as_deref())
        .options("--forge", forge)
        .options("-p", params)
        .code("--token-file FILE")
        .code("--webhook")
}

fn describe_omitted_settings(repository: &Object) -> Option<String> {
    let spec = &repository.json["spec"];
    let keys = spec.as_object()?.keys();
    let keys = keys.filter(|key| !matches!(key.as_str(), "url" | "git_provider" | "params"));
    let params = items(&spec["params"]).iter();
    let params =
        params.filter(|param| !param["filter"].is_null() || text(&param["value"]).is_none());
    let params = params.filter_map(|param| Some(format!("the param {}", text(&param["name"])?)));
    let omitted: Vec<String> = keys.cloned().chain(params).collect();
    let names = list_names(omitted.iter().map(String::as_str));
    (!omitted.is_empty()).then(|| format!("The command for {} omits {names}.", repository.name))
}
