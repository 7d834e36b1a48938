//! Creates the StepActions that references to native steps resolve to.

use serde_json::{Value, json};
use tenon_tekton::load::nearest;
use tenon_tekton::pod::{NATIVE_IMAGE, NATIVE_PROGRAM};
use tenon_tekton::v1::StepAction;

use crate::definition::{DEFINITIONS, Definition, definition};

/// The name of the resolver with which Tasks refer to native steps.
pub const RESOLVER: &str = "native";

/// Returns the StepAction for the native step `name`, or an error message for the user if the name
/// is missing or unknown.
pub fn resolve_native_step(name: Option<&str>) -> Result<StepAction, String> {
    let Some(name) = name else {
        return Err("the reference has no param \"name\"; set it to a native step such as git-clone (`tenon steps list` shows all)".to_owned());
    };
    definition(name).map(step_action).ok_or_else(|| {
        let near = nearest(name, DEFINITIONS.iter().map(|known| known.name));
        let near = near.map(|near| format!("; did you mean {near}?")).unwrap_or_default();
        format!("unknown native step \"{name}\"{near} (`tenon steps list` shows all)")
    })
}

/// Creates the Tekton StepAction for a built-in (native) step.
///
/// Its params have empty defaults, because the step applies the real defaults itself. Params are
/// validated by [`crate::check`].
pub fn step_action(definition: &Definition) -> StepAction {
    let schema = definition.schema();
    let required = definition.required();
    let params = schema["properties"].as_object().into_iter().flatten().map(|(name, property)| {
        let param_type = param_type(property);
        let default = match param_type {
            "array" => json!([]),
            "object" => json!({}),
            _ => json!(""),
        };
        let mut param =
            json!({"name": name, "type": param_type, "description": property["description"]});
        if !required.contains(name) {
            param["default"] = default;
        }
        param
    });
    let results = definition.results.iter();
    let results =
        results.map(|(name, what)| json!({"name": name, "type": "string", "description": what}));
    let action = json!({
        "apiVersion": "tekton.dev/v1beta1",
        "kind": "StepAction",
        "metadata": {"name": definition.name},
        "spec": {
            "description": definition.summary,
            "image": NATIVE_IMAGE,
            "command": [NATIVE_PROGRAM, "native-step", definition.name],
            "workingDir": "/workspace",
            "params": params.collect::<Vec<Value>>(),
            "results": results.collect::<Vec<Value>>(),
        },
    });
    tenon_tekton::json::from_value(&action).unwrap_or_default()
}

/// Returns the Tekton type of a param (`string`, `array` or `object`) from the JSON Schema of the
/// param.
pub(crate) fn param_type(property: &Value) -> &str {
    match &property["type"] {
        Value::Array(types) => types.first().and_then(Value::as_str).unwrap_or("string"),
        one => one.as_str().unwrap_or("string"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_native_step_has_a_step_action() {
        for definition in &DEFINITIONS {
            let action = resolve_native_step(Some(definition.name)).unwrap();
            assert_eq!(action.metadata.name, definition.name);
            assert_eq!(action.spec.image, NATIVE_IMAGE);
            assert_eq!(
                action.spec.params.len(),
                definition.schema()["properties"].as_object().unwrap().len()
            );
        }
        assert!(
            resolve_native_step(Some("git-clon")).unwrap_err().contains("did you mean git-clone?")
        );
        assert!(resolve_native_step(None).is_err());
    }
}
