//! Creates warnings for remote references that could not be resolved, with their positions in the
//! files.

use tenon_tekton::load::{Bundle, Diagnostic, Document, Node, Severity, Source, Span, Value};

use super::FailedReference;

/// Returns a warning for each source location of a reference that failed to resolve.
///
/// References with variables are only considered if there is no exact match. A reference that
/// appears only in a fetched document gets a warning without a location.
pub fn find_warnings(bundle: &Bundle, failed: &FailedReference) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for exact in [true, false] {
        if !found.is_empty() {
            break;
        }
        for document in &bundle.documents {
            let mut places = Vec::new();
            find_positions(&document.root, failed, exact, &mut places);
            found.extend(places.into_iter().map(|span| create_warning(document, failed, span)));
        }
    }
    if found.is_empty()
        && let Some(document) = bundle.documents.first()
    {
        let mut warning = create_warning(document, failed, Span::default());
        let name = format!("resolver {}", failed.resolver);
        warning.source = Source { name, text: "".into() }.into();
        found.push(warning);
    }
    found
}

fn create_warning(document: &Document, failed: &FailedReference, span: Span) -> Diagnostic {
    Diagnostic {
        severity: Severity::Warning,
        span,
        help: failed.help.clone(),
        ..document.diagnostic(failed.code, &failed.message, "")
    }
}

fn find_positions(node: &Node, failed: &FailedReference, exact: bool, places: &mut Vec<Span>) {
    match &node.value {
        Value::Seq(items) => {
            items.iter().for_each(|item| find_positions(item, failed, exact, places));
        }
        Value::Map(entries) => {
            let resolver = node.get("resolver").filter(|it| it.as_str() == Some(&failed.resolver));
            if let Some(resolver) = resolver
                && has_same_params(node.get("params"), failed, exact)
            {
                places.push(resolver.span);
            }
            entries.iter().for_each(|entry| find_positions(&entry.value, failed, exact, places));
        }
        _ => {}
    }
}

/// Returns whether `params` match the params of the failed reference. Unless `exact` is true,
/// variables in `params` act as wildcards.
fn has_same_params(params: Option<&Node>, failed: &FailedReference, exact: bool) -> bool {
    let params = params.and_then(Node::as_seq).unwrap_or_default();
    params.len() == failed.params.len()
        && params.iter().all(|param| {
            let name = param.get("name").and_then(Node::as_str).unwrap_or_default();
            let Some(value) = failed.params.get(name) else { return false };
            match param.get("value").and_then(Node::as_str) {
                Some(written) => written == value || !exact && can_expand_to(written, value),
                // The value is not a string. A number such as 1.0 can also be written as 1, so the
                // texts are not compared.
                None => true,
            }
        })
}

/// Returns whether substituting the variables in `written` could produce `value`.
fn can_expand_to(written: &str, value: &str) -> bool {
    let mut pieces = written.split("$(");
    let Some(mut rest) = value.strip_prefix(pieces.next().unwrap_or_default()) else {
        return false;
    };
    let mut last = None;
    for piece in pieces {
        let text = piece.split_once(')').map_or(piece, |(_, text)| text);
        let Some(at) = rest.find(text) else { return false };
        last = Some((rest, text));
        rest = &rest[at + text.len()..];
    }
    match last {
        Some((rest, text)) => rest.ends_with(text),
        None => rest.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::can_expand_to;

    #[test]
    fn variables_can_expand_to_any_text() {
        assert!(can_expand_to("$(params.base)/x.yaml", "https://h/x.yaml"));
        assert!(can_expand_to("a$(b)c$(d)", "a1c"));
        assert!(!can_expand_to("$(params.base)/x.yaml", "https://h/y.yaml"));
        assert!(!can_expand_to("plain", "other"));
    }
}
