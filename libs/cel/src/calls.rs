//! Finds and renames the function calls in the syntax tree of an expression.

use cel::common::ast::{CallExpr, EntryExpr, Expr, IdedEntryExpr, IdedExpr, LiteralValue};

/// The prefixes of qualified functions such as `math.abs`.
const NAMESPACES: [&str; 6] = ["base64", "lists", "math", "optional", "sets", "strings"];

/// A call of a function or method in an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The variables from which the target of a method is computed.
    pub target_variables: Vec<String>,
    /// The arguments. `None` stands for an argument that is not a string literal.
    pub literals: Vec<Option<String>>,
}

/// Returns the calls of the function `name`.
pub(crate) fn find(tree: &IdedExpr, name: &str) -> Vec<Call> {
    let literal = |argument: &IdedExpr| match &argument.expr {
        Expr::Literal(LiteralValue::String(text)) => Some(text.inner().to_owned()),
        _ => None,
    };
    let mut calls = Vec::new();
    visit_calls(&mut tree.clone(), &mut |call| {
        if call.func_name == name {
            let target = call.target.as_ref().map(|target| target.references());
            let variables = target.iter().flat_map(|target| target.variables());
            calls.push(Call {
                target_variables: variables.map(str::to_owned).collect(),
                literals: call.args.iter().map(literal).collect(),
            });
        }
    });
    calls
}

/// Rewrites each call such as `math.abs(x)`, which looks like a method of a variable, to a call of
/// the function with this qualified name.
pub(crate) fn qualify(tree: &mut IdedExpr) {
    visit_calls(tree, &mut |call| {
        if let Some(Expr::Ident(prefix)) = call.target.as_ref().map(|target| &target.expr)
            && NAMESPACES.contains(&prefix.as_str())
        {
            call.func_name = format!("{prefix}.{}", call.func_name);
            call.target = None;
        }
    });
}

fn visit_calls(node: &mut IdedExpr, visit: &mut impl FnMut(&mut CallExpr)) {
    let children: Vec<&mut IdedExpr> = match &mut node.expr {
        Expr::Unspecified | Expr::Ident(_) | Expr::Literal(_) => Vec::new(),
        Expr::Select(select) => vec![&mut select.operand],
        Expr::List(list) => list.elements.iter_mut().collect(),
        Expr::Map(map) => map.entries.iter_mut().flat_map(parts_of_entry).collect(),
        Expr::Struct(value) => value.entries.iter_mut().flat_map(parts_of_entry).collect(),
        Expr::Comprehension(parts) => vec![
            &mut parts.iter_range,
            &mut parts.accu_init,
            &mut parts.loop_cond,
            &mut parts.loop_step,
            &mut parts.result,
        ],
        Expr::Call(call) => {
            visit(call);
            call.target.as_deref_mut().into_iter().chain(&mut call.args).collect()
        }
    };
    for child in children {
        visit_calls(child, visit);
    }
}

fn parts_of_entry(entry: &mut IdedEntryExpr) -> Vec<&mut IdedExpr> {
    match &mut entry.expr {
        EntryExpr::StructField(field) => vec![&mut field.value],
        EntryExpr::MapEntry(entry) => vec![&mut entry.key, &mut entry.value],
    }
}
