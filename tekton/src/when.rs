//! Evaluates the `when` expressions of a task or step.
//!
//! Variables in the expressions must already be replaced.

use tenon_expression as cel;

use crate::budget::{Budget, Exceeded};
use crate::v1::WhenExpression;

/// The number of operations that one unit of an expression's cost is charged as.
const OPERATIONS_PER_COST: usize = 64;

/// Returns true if a task or step can run, because all of its `when` expressions are true. An
/// invalid CEL expression is always an error, even if another expression is false.
pub fn evaluate(
    expressions: &[WhenExpression],
    budget: &Budget,
) -> Result<Result<bool, cel::Error>, Exceeded> {
    budget.check()?;
    let mut all = true;
    for when in expressions {
        all &= match when.cel.as_str() {
            // Validation only accepts the operators `in` and `notin`, so any other operator here is
            // `notin`.
            "" => when.values.contains(&when.input) == (when.operator == "in"),
            expression => match evaluate_cel(expression, budget)? {
                Ok(is_true) => is_true,
                Err(error) => return Ok(Err(error)),
            },
        };
    }
    Ok(Ok(all))
}

/// Evaluates one CEL expression, and charges its cost.
pub(crate) fn evaluate_cel(
    expression: &str,
    budget: &Budget,
) -> Result<Result<bool, cel::Error>, Exceeded> {
    budget.charge_operations(expression.len())?;
    let (result, cost) = cel::is_true_with_cost(expression);
    budget.charge_operations(cost.saturating_mul(OPERATIONS_PER_COST))?;
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn when(input: &str, operator: &str, values: &[&str]) -> WhenExpression {
        WhenExpression {
            input: input.into(),
            operator: operator.into(),
            values: values.iter().map(|v| (*v).to_owned()).collect(),
            cel: String::new(),
        }
    }

    fn cel(expression: &str) -> WhenExpression {
        WhenExpression { cel: expression.into(), ..WhenExpression::default() }
    }

    #[test]
    fn all_expressions_must_be_true() {
        for (expressions, allowed) in [
            (vec![], true),
            (vec![when("a", "in", &["a", "b"])], true),
            (vec![when("a", "notin", &["a", "b"])], false),
            (vec![when("c", "notin", &["a"]), when("c", "in", &[])], false),
            (vec![when("", "in", &[""])], true),
            (vec![cel("'a' == 'a'"), when("a", "in", &["a"])], true),
            (vec![cel("'a' == 'b'"), when("a", "in", &["a"])], false),
        ] {
            assert_eq!(evaluate(&expressions, &Budget::new()), Ok(Ok(allowed)), "{expressions:?}");
        }
    }

    #[test]
    fn invalid_expressions_are_errors_even_if_another_is_false() {
        assert!(matches!(evaluate(&[cel("false"), cel("1")], &Budget::new()), Ok(Err(_))));
    }
}
