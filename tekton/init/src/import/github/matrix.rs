//! Computes the combinations of a matrix with GitHub's rules for `include` and `exclude`.

use serde_json::{Map, Value as Json};
use tenon_tekton::budget::{Budget, Exceeded};

use super::expression::{evaluate, split_template};
use super::value::{Value, to_text};
use crate::import::MAX_COMBINATIONS;
use crate::import::yaml::{self, Node};

pub type Combination = Map<String, Json>;

/// Maximum number of combinations before `exclude` is applied.
const MAX_PRODUCT: usize = 16 * MAX_COMBINATIONS;

/// Returns the combinations of a matrix, or the reason why they cannot be computed.
pub fn combinations(matrix: &Node, budget: &Budget) -> Result<Vec<Combination>, String> {
    let too_large = || format!("its matrix has more than {MAX_COMBINATIONS} combinations");
    let exceeded = |exceeded: Exceeded| exceeded.to_string();
    let Some(Json::Object(mut dimensions)) = to_json(matrix, budget) else {
        return Err("its matrix is computed at run time, or is not a mapping".to_owned());
    };
    let [include, exclude] = ["include", "exclude"].map(|key| {
        let list = dimensions.remove(key).unwrap_or_default();
        list.as_array()
            .into_iter()
            .flatten()
            .filter_map(Json::as_object)
            .cloned()
            .collect::<Vec<_>>()
    });
    let mut all = if dimensions.is_empty() { Vec::new() } else { vec![Combination::new()] };
    for (key, values) in &dimensions {
        let values =
            values.as_array().ok_or_else(|| format!("`{key}` in its matrix is not a list"))?;
        if all.len().saturating_mul(values.len()) > MAX_PRODUCT {
            return Err(too_large());
        }
        budget.charge_copies(&all, values.len()).map_err(exceeded)?;
        budget.charge_copies(values, all.len()).map_err(exceeded)?;
        budget.charge_copies(key, all.len() * values.len()).map_err(exceeded)?;
        let extend = |base: &Combination, value: &Json| {
            let mut combination = base.clone();
            combination.insert(key.clone(), value.clone());
            combination
        };
        all = all.iter().flat_map(|base| values.iter().map(|value| extend(base, value))).collect();
    }
    let size = budget.charge_reading(&all).map_err(exceeded)?;
    budget
        .charge_operations((size / 16).saturating_mul(include.len() + exclude.len()))
        .map_err(exceeded)?;
    let pattern_size = budget.charge_reading(&(&include, &exclude)).map_err(exceeded)?;
    budget.charge_operations(pattern_size.saturating_mul(all.len())).map_err(exceeded)?;
    all.retain(|combination| !exclude.iter().any(|pattern| is_subset(pattern, combination)));
    let original_count = all.len();
    for entry in include {
        // An entry extends each original combination whose original values it does not change.
        let mut fixed = entry.clone();
        fixed.retain(|key, _| dimensions.contains_key(key));
        let mut is_new = true;
        for combination in all[..original_count].iter_mut().filter(|it| is_subset(&fixed, it)) {
            budget.charge(&entry).map_err(exceeded)?;
            combination.extend(entry.clone());
            is_new = false;
        }
        if is_new {
            all.push(entry);
        }
    }
    if all.len() > MAX_COMBINATIONS {
        return Err(too_large());
    }
    if all.is_empty() { Err("its matrix has no combinations".to_owned()) } else { Ok(all) }
}

fn is_subset(pattern: &Combination, combination: &Combination) -> bool {
    pattern.iter().all(|(key, wanted)| match (wanted, combination.get(key)) {
        (Json::Object(wanted), Some(Json::Object(value))) => is_subset(wanted, value),
        (_, value) => value.is_some_and(|it| to_text(it) == to_text(wanted)),
    })
}

/// Converts a YAML value to JSON. Returns `None` if it contains an expression that is not constant.
pub fn to_json(node: &Node, budget: &Budget) -> Option<Json> {
    Some(match &node.value {
        yaml::Value::Null | yaml::Value::Reference(_) => Json::Null,
        yaml::Value::List(items) => {
            items.iter().map(|item| to_json(item, budget)).collect::<Option<_>>()?
        }
        yaml::Value::Map(entries) => {
            let entries =
                entries.iter().map(|(key, node)| Some((key.clone(), to_json(node, budget)?)));
            Json::Object(entries.collect::<Option<_>>()?)
        }
        yaml::Value::Scalar { text, is_quoted } => match split_template(text) {
            Some(_) if budget.is_exceeded() => return None,
            Some(("", expression, "")) => {
                match evaluate(expression, budget, &mut |_| Value::Unknown) {
                    Value::Known(value) if budget.charge(&value).is_ok() => value,
                    _ => return None,
                }
            }
            Some(_) => return None,
            None => {
                // A text that only JSON reads as another value, such as `1E+30`, stays a string.
                let is_exact = |it: &Json| !is_quoted && !it.is_string() && to_text(it) == *text;
                serde_json::from_str(text)
                    .ok()
                    .filter(is_exact)
                    .unwrap_or_else(|| text.as_str().into())
            }
        },
    })
}
