//! Translates the services of a GitHub Actions job into sidecars.

use super::context::{JobContext, Target};
use super::expression::split_template;
use super::known;
use crate::import::services::add_sidecar;
use crate::import::yaml::Node;
use crate::pipeline::{EnvValue, Probe, Sidecar};
use crate::{codes, shell};

/// Adds the sidecar for a service. The error is the reason why the job cannot be translated.
pub fn translate(context: &mut JobContext<'_>, name: &str, service: &Node) -> Result<(), String> {
    let image = service.text().or(service.text_of("image")).unwrap_or_default();
    let image = context.expand(image, Target::Text).map_err(|error| error.reason())?;
    // GitHub does not start a service whose image is empty.
    if context.script.resolve(&image).is_empty() {
        return Ok(());
    }
    context.check_keys(Some(service), known::SERVICE_KEYS);
    let mut sidecar = Sidecar { name: name.to_owned(), image, ..Sidecar::default() };
    for (name, node) in service.entries_of("env") {
        let text = node.text().unwrap_or_default();
        let secret = split_template(text).and_then(|parts| match parts {
            ("", expression, "") => {
                expression.strip_prefix("secrets.").filter(|key| shell::is_variable_name(key))
            }
            _ => None,
        });
        match (secret, context.expand(text, Target::Text)) {
            (Some(key), _) => {
                sidecar.env.push((name.clone(), EnvValue::Secret(key.to_ascii_uppercase())));
            }
            (None, Ok(value)) => sidecar.env.push((name.clone(), EnvValue::Text(value))),
            (None, Err(error)) => {
                let message = format!("{name} is not set, because {}", error.reason());
                context.gap(node, codes::INIT_EXPRESSION, message);
            }
        }
    }
    for node in service.items_of("ports") {
        let mapping = node.text().unwrap_or_default().split('/').next().unwrap_or_default();
        let (outer, inner) = mapping.rsplit_once(':').unwrap_or((mapping, mapping));
        // A job in a container connects to the service's own port.
        if outer.rsplit(':').next() != Some(inner) && context.script.own_image.is_none() {
            let message = format!(
                "the service listens on port {inner} instead of {outer}, because sidecars have no port mapping"
            );
            context.gap(node, codes::INIT_SERVICE, message);
        }
        sidecar.probe =
            sidecar.probe.or(inner.parse().ok().filter(|port| *port > 0).map(Probe::Port));
    }
    let options = context.setting(service, "options").unwrap_or_default();
    let command = health_command(&options);
    let others = command
        .as_ref()
        .map_or(options.clone(), |command| options.replace("\\\"", "\"").replace(command, ""));
    let is_unknown = |word: &&str| {
        word.starts_with('-') && !word.starts_with("--health-") && !word.starts_with("--name")
    };
    if let (Some(option), Some(node)) =
        (others.split_whitespace().find(is_unknown), service.get("options"))
    {
        context.gap(node, codes::INIT_SERVICE, format!("the option `{option}` is not translated"));
    }
    sidecar.probe = command.map(Probe::Command).or(sidecar.probe);
    add_sidecar(&mut context.script.task, sidecar, &context.workflow.project.budget);
    Ok(())
}

/// Returns the value of `--health-cmd` in the options of `docker create`.
fn health_command(options: &str) -> Option<String> {
    let rest = options.split_once("--health-cmd")?.1.trim_start_matches([' ', '=']);
    let command = match rest.chars().next()? {
        quote @ ('"' | '\'') => {
            rest[1..].replace("\\\"", "\0").split(quote).next()?.replace('\0', "\"")
        }
        _ => rest.split_whitespace().next()?.to_owned(),
    };
    Some(command)
}
