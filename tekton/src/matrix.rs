//! Computes the combinations of a matrix in Tekton's order. Each combination becomes a TaskRun.
//!
//! The values must not contain variables any more. The first param varies fastest. A matrix can
//! have a huge number of combinations, so [`combinations`] charges a budget before it creates them.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::budget::{Budget, ELEMENT_SIZE, Exceeded, OBJECT_SIZE};
use crate::v1::{Matrix, Param, ParamValue};

/// The params that a matrix sets for one of its TaskRuns.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Combination {
    /// The params of this TaskRun, sorted by name. All values are strings.
    pub params: Vec<Param>,
}

type Values = BTreeMap<String, String>;

fn string_of(value: &ParamValue) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn array_of(value: &ParamValue) -> &[String] {
    match value {
        ParamValue::Array(items) => items,
        _ => &[],
    }
}

/// Returns true if a task has a matrix with params or `include` entries, and can therefore have
/// several TaskRuns.
pub fn is_matrixed(matrix: Option<&Matrix>) -> bool {
    matrix.is_some_and(|matrix| !matrix.params.is_empty() || !matrix.include.is_empty())
}

/// Returns true if a param of the matrix is an empty array. There is then no combination, and the
/// task is skipped.
pub fn has_empty_array(matrix: &Matrix) -> bool {
    matrix
        .params
        .iter()
        .any(|param| matches!(&param.value, ParamValue::Array(items) if items.is_empty()))
}

/// Returns the number of TaskRuns that the matrix creates, without computing the combinations.
/// Returns `usize::MAX` if the number is too large.
///
/// As in Tekton, empty arrays are ignored, because a task with an empty array is skipped anyway.
pub fn count(matrix: &Matrix) -> usize {
    if matrix.params.is_empty() {
        return matrix.include.len();
    }
    product(matrix).saturating_add(count_new_includes(matrix))
}

/// Returns the number of combinations of the params, without the `include` entries.
fn product(matrix: &Matrix) -> usize {
    matrix
        .params
        .iter()
        .map(|param| array_of(&param.value).len())
        .filter(|length| *length > 0)
        .fold(1usize, usize::saturating_mul)
}

/// Returns the number of `include` entries that create an additional TaskRun, because they match no
/// combination of the matrix.
fn count_new_includes(matrix: &Matrix) -> usize {
    if matrix.include.is_empty() {
        return 0;
    }
    let mut known: HashMap<&str, HashSet<&str>> = HashMap::new();
    for param in &matrix.params {
        let values = array_of(&param.value).iter().map(String::as_str);
        known.entry(&param.name).or_insert_with(|| values.collect());
    }
    matrix
        .include
        .iter()
        .filter(|include| {
            let mut named = include.params.iter().filter_map(|param| {
                let values = known.get(param.name.as_str())?;
                Some(values.contains(param.value.as_str().unwrap_or_default()))
            });
            match named.next() {
                None => false,
                Some(first) => !first && named.all(|is_known| !is_known),
            }
        })
        .count()
}

/// Returns the params for each TaskRun of a matrix, in the same order as in Tekton.
pub fn combinations(matrix: &Matrix, budget: &Budget) -> Result<Vec<Combination>, Exceeded> {
    budget.charge(&matrix.include)?;
    let includes: Vec<Values> = matrix
        .include
        .iter()
        .map(|include| {
            include
                .params
                .iter()
                .map(|param| (param.name.clone(), string_of(&param.value)))
                .collect()
        })
        .collect();
    if matrix.params.is_empty() {
        return Ok(includes.into_iter().map(to_combination).collect());
    }
    charge_product(matrix, budget)?;
    let mut all: Vec<Values> = Vec::new();
    for param in &matrix.params {
        all = multiply_combinations(&all, param);
    }
    for values in &mut all {
        for include in &includes {
            if is_compatible(values, include) {
                budget.charge(include)?;
                values.extend(include.iter().map(|(name, value)| (name.clone(), value.clone())));
            }
        }
    }
    for include in includes {
        if is_new(&all, &include) {
            all.push(include);
        }
    }
    Ok(all.into_iter().map(to_combination).collect())
}

/// Charges the combinations of the params, and their comparison with the `include` entries.
fn charge_product(matrix: &Matrix, budget: &Budget) -> Result<(), Exceeded> {
    let count = product(matrix);
    let mut size = count.saturating_mul(OBJECT_SIZE);
    for param in &matrix.params {
        let values = array_of(&param.value);
        let sizes = values.iter().map(|value| 4 * ELEMENT_SIZE + param.name.len() + value.len());
        let copies = count / values.len().max(1);
        size = size.saturating_add(sizes.fold(0, usize::saturating_add).saturating_mul(copies));
    }
    budget.charge_size(size)?;
    // Each param copies the combinations of the earlier ones.
    budget.charge_operations(size.saturating_mul(matrix.params.len()))?;
    let included = matrix.include.iter().flat_map(|include| &include.params);
    let comparison = ELEMENT_SIZE * (matrix.include.len() + included.count());
    budget.charge_operations(comparison.saturating_mul(count + matrix.include.len()))
}

fn multiply_combinations(all: &[Values], param: &Param) -> Vec<Values> {
    let values = array_of(&param.value);
    if all.is_empty() {
        return values
            .iter()
            .map(|value| Values::from([(param.name.clone(), value.clone())]))
            .collect();
    }
    values
        .iter()
        .flat_map(|value| {
            all.iter().map(move |combination| {
                let mut combination = combination.clone();
                combination.insert(param.name.clone(), value.clone());
                combination
            })
        })
        .collect()
}

/// Returns true if an `include` entry is compatible with a matrix combination, meaning that they
/// agree on all shared params.
fn is_compatible(combination: &Values, include: &Values) -> bool {
    include
        .iter()
        .all(|(name, value)| combination.get(name).is_none_or(|existing| existing == value))
}

/// Returns true if an `include` entry creates a new matrix combination. This is the case if it
/// shares no param value with any existing combination.
fn is_new(all: &[Values], include: &Values) -> bool {
    !include.is_empty()
        && !all.iter().any(|combination| {
            include.iter().any(|(name, value)| combination.get(name) == Some(value))
        })
}

fn to_combination(values: Values) -> Combination {
    Combination {
        params: values
            .into_iter()
            .map(|(name, value)| Param { name, value: ParamValue::String(value) })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::IncludeParams;

    fn array(name: &str, values: &[&str]) -> Param {
        Param {
            name: name.into(),
            value: ParamValue::Array(values.iter().map(|v| (*v).to_owned()).collect()),
        }
    }

    fn include(name: &str, params: &[(&str, &str)]) -> IncludeParams {
        IncludeParams {
            name: name.into(),
            params: params
                .iter()
                .map(|(name, value)| Param { name: (*name).into(), value: (*value).into() })
                .collect(),
        }
    }

    fn shown(matrix: &Matrix) -> Vec<String> {
        combinations(matrix, &Budget::new())
            .expect("a small matrix")
            .iter()
            .map(|combination| {
                let values: Vec<String> = combination
                    .params
                    .iter()
                    .map(|p| format!("{}={}", p.name, p.value.as_str().unwrap_or("?")))
                    .collect();
                values.join(",")
            })
            .collect()
    }

    #[test]
    fn the_first_param_varies_fastest() {
        let matrix = Matrix {
            params: vec![
                array("platform", &["linux", "mac"]),
                array("browser", &["chrome", "safari"]),
            ],
            include: vec![],
        };
        assert_eq!(
            shown(&matrix),
            [
                "browser=chrome,platform=linux",
                "browser=chrome,platform=mac",
                "browser=safari,platform=linux",
                "browser=safari,platform=mac",
            ]
        );
        assert_eq!(count(&matrix), 4);
    }

    #[test]
    fn includes_extend_or_add_combinations() {
        let mut matrix = Matrix {
            params: vec![array("GOARCH", &["amd64", "arm"]), array("version", &["1", "2"])],
            include: vec![
                include("all", &[("package", "p")]),
                include("one", &[("GOARCH", "arm"), ("flag", "-x")]),
                include("new", &[("GOARCH", "s390x"), ("version", "9")]),
            ],
        };
        assert_eq!(
            shown(&matrix),
            [
                "GOARCH=amd64,package=p,version=1",
                "GOARCH=arm,flag=-x,package=p,version=1",
                "GOARCH=amd64,package=p,version=2",
                "GOARCH=arm,flag=-x,package=p,version=2",
                "GOARCH=s390x,version=9",
            ]
        );
        assert_eq!(count(&matrix), 5);
        matrix.params.clear();
        assert_eq!(shown(&matrix).len(), 3);
        assert_eq!(count(&matrix), 3);
    }

    #[test]
    fn empty_arrays_are_detected() {
        let matrix =
            Matrix { params: vec![array("a", &[]), array("b", &["1", "2"])], include: vec![] };
        assert!(has_empty_array(&matrix));
        assert_eq!(count(&matrix), 2);
        assert_eq!(count(&Matrix::default()), 0);
        let huge: Vec<Param> = (0..80).map(|i| array(&format!("p{i}"), &["1", "2"])).collect();
        let matrix = Matrix { params: huge, include: vec![] };
        assert_eq!(count(&matrix), usize::MAX);
        assert_eq!(combinations(&matrix, &Budget::new()), Err(Exceeded::Size));
    }
}
