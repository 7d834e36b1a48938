//! Tests that the limits stop expensive expressions, and do not change the value of other ones.

use cel::{Context, Env, Value, extensions};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::*;

fn evaluate(text: &str, budget: &CostBudget) -> Result<Value, EvaluationError> {
    with_expression(text, Library::Extended, &budget.meter(), Expression::evaluate)
}

fn evaluate_without_meter(text: &str) -> Option<Value> {
    let run = || {
        let mut env = Env::stdlib();
        env.add_extension(extensions::strings).unwrap();
        env.add_extension(extensions::lists).unwrap();
        let program = env.compile(text).unwrap();
        Context::with_env(env.into()).resolve(program.expression()).ok()
    };
    with_limits(text, run).unwrap()
}

/// Returns an expression for a list with one string of `2^exponent` bytes.
fn long_text(exponent: usize) -> String {
    format!("['a']{}", ".map(x, x + x)".repeat(exponent))
}

#[test]
fn the_meter_does_not_change_values() {
    for text in [
        "[1, 2, 3].filter(x, x > 1).map(x, x * 2)",
        "[1, 2, 3].map(x, x > 1, [x].exists_one(y, y == 2))",
        "{'a': {'b': [1]}}.all(k, has({'a': 1}.a)) && [{'b': [1]}].map(m, m.b[0]) == [1]",
        "1 / 0 == 1 || [0, 1].exists(x, 1 / x == 1)",
        "'a,b'.split(',').join('-').replace('-', '%d'.format([1]), 1).indexOf('b')",
        "lists.range(4).sortBy(x, -x).distinct()",
        "['a'].map(lists, lists.replace('a', 'b')) + [strings.quote('a')]",
        "optional.of({'a': 1}).?b.orValue(2) + {'a': 1}[?'a'].optMap(x, x + 1).value()",
        r"'é x'.matches('\\bx') && 'Ab'.matches('(?i)^a[a-z]$') && !'a'.matches('b')",
        "type(1) == int && size(b'ab') == 2",
    ] {
        let expected = evaluate_without_meter(text);
        assert!(expected.is_some(), "{text}");
        assert_eq!(evaluate(text, &CostBudget::default()).ok(), expected, "{text}");
    }
}

#[test]
fn a_macro_visits_the_keys_of_a_map_in_order() {
    let keys = evaluate(
        "{'d': 0, 'a': 0, 'c': 0, 'e': 0, 'b': 0}.map(k, k).join()",
        &CostBudget::default(),
    );
    assert_eq!(keys, Ok("abcde".into()));
}

#[test]
fn expensive_expressions_exceed_a_limit() {
    let long = long_text(16);
    for (text, limit) in [
        (long_text(40), MAX_VALUE_SIZE),
        (format!("size({}) == 0 || true", long_text(40)), MAX_VALUE_SIZE),
        (format!("{long}{}", ".map(x, [x, x])".repeat(40)), MAX_VALUE_SIZE),
        (format!("{long}{}", ".map(x, {1: x, 2: optional.of(x)})".repeat(40)), MAX_VALUE_SIZE),
        (format!("{long}.map(x, x.replace('a', x))"), MAX_VALUE_SIZE),
        (format!("{long}.map(x, lists.range(1000).map(y, '').join(x))"), MAX_VALUE_SIZE),
        (format!("{}[0].split('')", long_text(20)), MAX_VALUE_SIZE),
        ("lists.range(1000000)".to_owned(), MAX_VALUE_SIZE),
        (format!("{long}.map(x, (x + x).indexOf(x + 'b'))"), MAX_COST),
        ("lists.range(20000).distinct()".to_owned(), MAX_COST),
        ("lists.range(9000).all(x, lists.range(9000).all(y, false) || true)".to_owned(), MAX_COST),
        (format!(r"{long}.map(x, ('é' + x).matches('\\b(a?){{2000}}b'))"), MAX_COST),
        (format!("'a'.matches('(?i){}')", "[!-\u{10fffd}]".repeat(20)), MAX_COST),
    ] {
        assert_eq!(evaluate(&text, &CostBudget::default()), Err(limit.exceeded().into()), "{text}");
    }
}

#[test]
fn a_qualified_function_of_the_full_library_is_charged_before_its_call() {
    let budget = CostBudget::default();
    let text = "lists.range(1000000000)";
    let result = with_expression(text, Library::Full, &budget.meter(), Expression::evaluate);
    assert_eq!(result, Err(MAX_VALUE_SIZE.exceeded().into()));
}

#[test]
fn the_expressions_of_an_event_share_a_budget() {
    let budget = CostBudget::default();
    let text = format!("size({})", long_text(22));
    let error = (0..100).find_map(|_| evaluate(&text, &budget).err());
    assert_eq!(error, Some(MAX_TOTAL_COST.exceeded().into()));
}

#[test]
fn random_expressions_exceed_a_limit_or_keep_their_value() {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1_u64);
    println!("SEED={seed}");
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let config =
        Config { cases: 24, max_shrink_iters: 0, failure_persistence: None, ..Config::default() };
    let stage = prop::sample::select(vec![
        ".map(x, x + x + x)",
        ".map(x, x.replace('a', x))",
        ".map(x, [x, x, x].join(x))",
        ".map(x, '%s%s'.format([x, x]))",
        ".map(x, [x, x]).flatten().slice(0, 2)",
        ".filter(x, x.matches('^a'))",
    ]);
    let property = |stages: Vec<&str>| {
        let text = format!("['aaaaaaaa']{}", stages.concat());
        match evaluate(&text, &CostBudget::default()) {
            Ok(value) => prop_assert!(Some(value) == evaluate_without_meter(&text)),
            Err(error) => prop_assert!(matches!(error, EvaluationError::Limit(_)), "{error:?}"),
        }
        Ok(())
    };
    let stages = prop::collection::vec(stage, 0..16);
    TestRunner::new_with_rng(config, random).run(&stages, property).unwrap();
}
