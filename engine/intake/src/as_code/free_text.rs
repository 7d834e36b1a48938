//! Warns about placeholders that put free text of an event into code. Such a run works until the
//! first title or message contains a space or a parenthesis.

use std::sync::Arc;

use tenon_tekton::load::{
    Diagnostic, Severity, Source, fill_placeholders, is_for_pipelines_as_code,
};

use super::values::check_value;
use crate::codes;

/// The maximum number of warnings.
const MAX_WARNINGS: usize = 20;
/// The last words of the names of webhook fields that contain no free text, as in `html_url`.
const PLAIN_FIELDS: &str = "action after before branch draft id iid login merged number private ref sha state url username";

/// Returns a warning for each placeholder in a script or command that can stand for free text.
/// The placeholders in `sources` must not have been replaced yet.
pub fn find_free_text_in_code(sources: &[Source]) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    if !is_for_pipelines_as_code(sources) {
        return found;
    }
    for source in sources {
        let shared = Arc::new(source.clone());
        fill_placeholders(source, &mut |placeholder| {
            let name = placeholder.name;
            if found.len() == MAX_WARNINGS || !can_be_free_text(name) {
                return None;
            }
            let error = check_value("some text", placeholder).err()?;
            found.push(Diagnostic {
                code: codes::PLACEHOLDER_CODE,
                severity: Severity::Warning,
                message: format!(
                    "the run will not start if {{{{ {name} }}}} contains a space or a shell character"
                ),
                path: String::new(),
                details: String::new(),
                source: Arc::clone(&shared),
                span: placeholder.place(&source.text),
                help: Some(error.help.replace("NAME", name)),
                related: Vec::new(),
                missing: None,
            });
            None
        });
    }
    found
}

fn can_be_free_text(name: &str) -> bool {
    let last_word = name.rsplit(['.', '_']).next().unwrap_or_default();
    let is_plain =
        PLAIN_FIELDS.split(' ').any(|word| word == last_word) || name.ends_with(".full_name");
    name == "trigger_comment"
        || (name.starts_with("body.") || name.starts_with("body[")) && !is_plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_free_text_in_code_gets_a_warning() {
        let text = "steps:
- script: echo \"{{ body.pull_request.title }}\" {{ body.number }} {{ body.repository.html_url }}
  env: [{name: TEXT, value: '{{ body.pull_request.body }}'}]
  args: ['{{ body.head_commit.message }}']
";
        let files = [Source { name: ".tekton/ci.yaml".to_owned(), text: text.into() }];
        let [warning] = &find_free_text_in_code(&files)[..] else { panic!("not one warning") };
        assert!(warning.message.contains("{{ body.pull_request.title }}"), "{}", warning.message);
        assert_eq!(warning.span.line, 2);
    }
}
