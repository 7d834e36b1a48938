//! The values of params, and their protection against a later expansion of `$(…)`.

use std::collections::BTreeMap;

use tenon_tekton::substitute::mark_as_literal;

/// Variables that begin like this are not the names of environment variables.
const TEKTON_PREFIXES: [&str; 3] = ["params.", "tasks.", "context."];

/// A part of the value of a param.
pub(crate) enum Piece {
    /// Text from a binding or a template.
    Constant(String),
    /// Text that the sender of the request controls.
    Payload(String),
}

impl Piece {
    /// Tekton inserts constants into JSON text, which decodes escapes such as `\n`. A constant that
    /// would break that text stays as it is.
    pub fn constant(text: &str) -> Piece {
        let decoded = serde_json::from_str(&format!("\"{text}\""));
        Piece::Constant(decoded.unwrap_or_else(|_| text.to_owned()))
    }
}

pub(crate) struct ParamValue(pub Vec<Piece>);

/// Returns the texts that replace the params of a template.
///
/// Like Tekton, this changes `$(` to `$$(`. That does not always keep a payload from reading a
/// Secret: `$$(TOKEN)` becomes `$$$(TOKEN)`, which a container's `env` expands. If the payload's
/// texts could combine to such a reference, they are marked as literal instead.
pub(super) fn escape<'a>(values: &BTreeMap<&'a str, ParamValue>) -> BTreeMap<&'a str, String> {
    let payloads = || {
        values.values().flat_map(|value| &value.0).filter_map(|piece| match piece {
            Piece::Payload(text) => Some(text.as_str()),
            Piece::Constant(_) => None,
        })
    };
    let needs_marks = payloads().any(can_leave_single_dollar) && payloads().any(can_name_variable);
    let escape_piece = |piece: &Piece| match piece {
        Piece::Payload(text) if needs_marks => mark_as_literal(text),
        Piece::Payload(text) | Piece::Constant(text) => text.replace("$(", "$$("),
    };
    values.iter().map(|(name, value)| (*name, value.0.iter().map(escape_piece).collect())).collect()
}

/// Returns whether a `$` can remain unpaired after `$(` was doubled. This includes `$$(params.x)`,
/// of which Tekton replaces only `$(params.x)`.
fn can_leave_single_dollar(text: &str) -> bool {
    let is_plain_name =
        |rest: &str| rest.split_once(')').is_some_and(|(name, _)| !name.contains(['.', '[', '$']));
    text.ends_with('$') || text.contains("$$(") || !text.split("$(").skip(1).all(is_plain_name)
}

/// Returns whether a `$` before some part of the text would refer to an environment variable.
fn can_name_variable(text: &str) -> bool {
    text.split('(')
        .skip(1)
        .any(|rest| !TEKTON_PREFIXES.iter().any(|prefix| rest.starts_with(prefix)))
}
