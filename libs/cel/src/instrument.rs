//! Rewrites the syntax tree of an expression, so that its evaluation charges a meter. The crate
//! `cel` has no cost limit of its own.
//!
//! - The value of each variable, call and macro passes through [`VALUE`], which charges its size.
//!   This limits all functions whose result is not much larger than their arguments.
//! - A macro is charged for all its iterations before the first one.
//! - A function that can multiply its arguments is charged before it is called.
//! - `matches` is replaced with an implementation that charges the meter.
//!
//! The names of the inserted functions start with `@`, so that expressions cannot call them.

use std::mem::take;

use cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedExpr, ListExpr, LiteralValue, operators,
};

/// `@value(x)` charges the size of `x`, and returns `x`.
pub(crate) const VALUE: &str = "@value";
/// `@loop(range, cost)` charges `cost` for each item of `range`, and returns `range`.
pub(crate) const LOOP: &str = "@loop";
/// `@sorted(range)` replaces a map with its sorted keys, so that a macro is deterministic.
pub(crate) const SORTED: &str = "@sorted";
/// `@length(n)` charges a list with `n` items, and returns `n`.
pub(crate) const LENGTH: &str = "@length";
/// `@call(arguments, name)` charges the call of a function in [`MULTIPLYING`], and returns
/// `arguments`.
pub(crate) const CALL: &str = "@call";
/// `@matches(text, pattern)` replaces `matches`.
pub(crate) const MATCHES: &str = "@matches";

/// The methods whose result or duration can be much larger than their arguments.
const MULTIPLYING: [&str; 7] =
    ["replace", "join", "split", "indexOf", "lastIndexOf", "distinct", "format"];
/// The functions whose name looks like a method of a variable.
const QUALIFIED: [(&str, &str); 5] = [
    ("lists", "range"),
    ("strings", "quote"),
    ("optional", "of"),
    ("optional", "ofNonZeroValue"),
    ("optional", "none"),
];
/// The variable in which macros such as `map` collect their result. Its items are already charged.
const ACCUMULATOR: &str = "@result";
/// The variable that holds the arguments of a method in [`MULTIPLYING`].
const ARGUMENTS: &str = "@arguments";
/// The cost of evaluating one node of the tree.
const NODE_COST: usize = 64;

/// Rewrites an expression, and returns the cost of evaluating each of its nodes once.
pub(crate) fn instrument(node: &mut IdedExpr) -> usize {
    let is_charged = match &node.expr {
        Expr::Literal(_) | Expr::List(_) | Expr::Map(_) => false,
        // The evaluator recognises the step of a macro by its shape, and then avoids copies.
        Expr::Call(call) => !call.args.iter().any(is_accumulator),
        _ => !is_accumulator(node),
    };
    let cost = instrument_children(node);
    if is_charged {
        *node = call(VALUE, vec![take(node)]);
    }
    cost
}

fn instrument_children(node: &mut IdedExpr) -> usize {
    NODE_COST
        + match &mut node.expr {
            Expr::Unspecified => 0,
            Expr::Ident(name) => name.len(),
            Expr::Literal(LiteralValue::String(text)) => text.inner().len(),
            Expr::Literal(LiteralValue::Bytes(bytes)) => bytes.inner().len(),
            Expr::Literal(_) => 0,
            Expr::Select(select) => select.field.len() + instrument_container(&mut select.operand),
            Expr::List(list) => list.elements.iter_mut().map(instrument).sum(),
            Expr::Map(map) => {
                map.entries.iter_mut().map(|entry| instrument_entry(&mut entry.expr)).sum()
            }
            Expr::Struct(value) => {
                value.entries.iter_mut().map(|entry| instrument_entry(&mut entry.expr)).sum()
            }
            Expr::Comprehension(comprehension) => instrument_macro(comprehension),
            Expr::Call(function) => {
                let cost = instrument_call(function);
                if function.target.is_some() && MULTIPLYING.contains(&function.func_name.as_str()) {
                    *node = charge_before(take(function));
                }
                cost
            }
        }
}

/// Rewrites the left side of `.field` or `[index]`. A part of a variable is not copied, so only the
/// selected value is charged.
fn instrument_container(node: &mut IdedExpr) -> usize {
    if is_part_of_variable(node) { instrument_children(node) } else { instrument(node) }
}

fn is_part_of_variable(node: &IdedExpr) -> bool {
    match &node.expr {
        Expr::Ident(_) => true,
        Expr::Select(select) => is_part_of_variable(&select.operand),
        Expr::Call(call) if call.func_name == operators::INDEX => {
            call.args.first().is_some_and(is_part_of_variable)
        }
        _ => false,
    }
}

fn is_accumulator(node: &IdedExpr) -> bool {
    matches!(&node.expr, Expr::Ident(name) if name == ACCUMULATOR)
}

fn instrument_entry(entry: &mut EntryExpr) -> usize {
    match entry {
        EntryExpr::StructField(field) => instrument(&mut field.value),
        EntryExpr::MapEntry(entry) => instrument(&mut entry.key) + instrument(&mut entry.value),
    }
}

fn instrument_macro(comprehension: &mut ComprehensionExpr) -> usize {
    let ComprehensionExpr { iter_range, accu_init, loop_cond, loop_step, result, .. } =
        comprehension;
    let iteration = instrument(loop_cond) + instrument(loop_step);
    let once = instrument(iter_range) + instrument(accu_init) + instrument(result);
    *iter_range = call(SORTED, vec![call(LOOP, vec![take(iter_range), integer(iteration)])]);
    once
}

fn instrument_call(function: &mut CallExpr) -> usize {
    let name = function.func_name.trim_start_matches('.');
    let is_qualified = function.target.as_ref().is_some_and(
        |target| matches!(&target.expr, Expr::Ident(prefix) if QUALIFIED.contains(&(prefix.as_str(), name))),
    );
    let selects = [operators::INDEX, operators::OPT_INDEX, operators::OPT_SELECT].contains(&name);
    let mut cost = name.len();
    for (index, argument) in function.args.iter_mut().enumerate() {
        cost += if selects && index == 0 {
            instrument_container(argument)
        } else {
            instrument(argument)
        };
        if is_qualified && name == "range" || name == "lists.range" {
            *argument = call(LENGTH, vec![take(argument)]);
        }
    }
    if let Some(target) = function.target.as_mut().filter(|_| !is_qualified) {
        cost += instrument(target);
    }
    if name == "matches" {
        MATCHES.clone_into(&mut function.func_name);
        function.args.splice(0..0, function.target.take().map(|target| *target));
    }
    cost
}

/// Rewrites `x.f(y)`, so that it stores `[x, y]` in a variable, charges the call, and then calls
/// `f` with the stored values. A macro without iterations defines the variable.
fn charge_before(function: CallExpr) -> IdedExpr {
    let CallExpr { func_name, target, args } = function;
    let variable = || node(Expr::Ident(ARGUMENTS.to_owned()));
    let stored = |index| call(operators::INDEX, vec![variable(), integer(index)]);
    let name = node(Expr::Literal(LiteralValue::String(func_name.clone().into())));
    let result = CallExpr {
        func_name,
        target: Some(Box::new(stored(0))),
        args: (1..=args.len()).map(stored).collect(),
    };
    let values = target.map(|target| *target).into_iter().chain(args).collect();
    node(Expr::Comprehension(Box::new(ComprehensionExpr {
        iter_range: node(Expr::List(ListExpr::new(Vec::new()))),
        iter_var: "@unused".to_owned(),
        iter_var2: None,
        accu_var: ARGUMENTS.to_owned(),
        accu_init: call(CALL, vec![node(Expr::List(ListExpr::new(values))), name]),
        loop_cond: node(Expr::Literal(LiteralValue::Boolean(false.into()))),
        loop_step: variable(),
        result: node(Expr::Call(result)),
    })))
}

fn node(expr: Expr) -> IdedExpr {
    IdedExpr { id: 0, expr }
}

fn integer(value: usize) -> IdedExpr {
    node(Expr::Literal(LiteralValue::Int(i64::try_from(value).unwrap_or(i64::MAX).into())))
}

fn call(name: &str, args: Vec<IdedExpr>) -> IdedExpr {
    node(Expr::Call(CallExpr { func_name: name.to_owned(), target: None, args }))
}
