//! Parses and evaluates an expression within the limits of a [`Meter`].

use std::collections::BTreeMap;
use std::sync::Arc;

use cel::common::value::{CowVal, Val};
use cel::context::VariableResolver;
use cel::{Context, Env, ExecutionError, IdedExpr, Value, extensions};

use crate::instrument::instrument;
use crate::{Call, ExpressionError, calls, charges, with_limits};
use crate::{LimitExceeded, Meter};

/// The cost of starting the thread and creating the functions for an expression.
const SETUP_COST: usize = 100_000;
/// The cost of parsing one byte of an expression.
const PARSE_COST: usize = 2_000;

/// The functions that an expression can call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    /// The standard functions of CEL.
    Standard,
    /// The standard functions, and the extensions for strings and lists.
    Extended,
    /// The standard functions, and the extensions for strings, lists, math and Base64. The caller
    /// can define functions whose names begin with `sets.`.
    Full,
}

/// The reason why an expression has no value.
#[derive(Clone, Debug, PartialEq)]
pub enum EvaluationError {
    /// The text is not a valid expression.
    Invalid(ExpressionError),
    /// The evaluation has failed, for example because of an unknown variable.
    Failed(ExecutionError),
    /// The evaluation has exceeded a limit.
    Limit(LimitExceeded),
}

impl From<LimitExceeded> for EvaluationError {
    fn from(limit: LimitExceeded) -> EvaluationError {
        EvaluationError::Limit(limit)
    }
}

/// The value of a variable. Many expressions can use it without copying it.
#[derive(Clone, Debug)]
pub struct Variable(Arc<dyn Val>);

impl Variable {
    /// Converts a value. Returns `None` if CEL cannot represent it.
    pub fn new(value: impl Into<Value>) -> Option<Variable> {
        let value: Box<dyn Val> = value.into().try_into().ok()?;
        Some(Variable(value.into()))
    }
}

#[derive(Default)]
struct Variables(BTreeMap<String, Variable>);

impl VariableResolver for Variables {
    fn resolve<'b>(&'b self, name: &str) -> Option<CowVal<'b, 'b>> {
        self.0.get(name).map(|value| CowVal::Borrowed(value.0.as_ref()))
    }
}

/// A method of strings that the caller defines. It must charge the meter for its work.
pub type Predicate = Box<dyn Fn(&str, &Meter) -> Result<bool, ExecutionError> + Send + Sync>;

/// A function that the caller defines. The target of a method is its first argument. The sizes of
/// the arguments and of the result are charged, so it must only charge the meter for further work.
pub type Function = Box<dyn Fn(&[Value], &Meter) -> Result<Value, ExecutionError> + Send + Sync>;

/// A parsed expression with its variables. [`with_expression`] creates it.
pub struct Expression {
    tree: IdedExpr,
    env: Arc<Env>,
    meter: Meter,
    variables: Variables,
    functions: Vec<(&'static str, Function)>,
}

/// Parses an expression, and passes it to `work` on a thread with a large stack.
pub fn with_expression<T: Send>(
    text: &str,
    library: Library,
    meter: &Meter,
    work: impl FnOnce(Expression) -> Result<T, EvaluationError> + Send,
) -> Result<T, EvaluationError> {
    meter.charge(SETUP_COST + PARSE_COST * text.len().min(crate::MAX_EXPRESSION_BYTES))?;
    let parse = || -> Result<Expression, ExpressionError> {
        let mut env = Env::stdlib();
        if library != Library::Standard {
            env.add_extension(extensions::strings)
                .and_then(|()| env.add_extension(extensions::lists))
                .map_err(|error| ExpressionError::at_start(error.to_string()))?;
        }
        if library == Library::Full {
            env.add_extension(extensions::math)
                .and_then(|()| env.add_extension(extensions::encoders))
                .map_err(|error| ExpressionError::at_start(error.to_string()))?;
        }
        let (mut tree, _) = crate::parse(text, || env.parser())?;
        if library == Library::Full {
            calls::qualify(&mut tree);
        }
        Ok(Expression {
            tree,
            env: Arc::new(env),
            meter: meter.clone(),
            variables: Variables::default(),
            functions: Vec::new(),
        })
    };
    with_limits(text, || work(parse().map_err(EvaluationError::Invalid)?))
        .map_err(EvaluationError::Invalid)?
}

impl Expression {
    /// Returns whether the expression refers to a variable.
    pub fn uses_variable(&self, name: &str) -> bool {
        let references = self.tree.references();
        references.has_variable(name) || references.has_variable(format!(".{name}"))
    }

    /// Returns whether the expression calls a function.
    pub fn uses_function(&self, name: &str) -> bool {
        self.tree.references().has_function(name)
    }

    /// Returns the calls of a function.
    pub fn calls_of(&self, name: &str) -> Vec<Call> {
        calls::find(&self.tree, name)
    }

    /// Returns the sorted names of the called functions that are not part of the library.
    pub fn external_functions(&self) -> Vec<String> {
        let mut context = Context::with_env(Arc::clone(&self.env));
        let references = self.tree.references();
        let mut names = references.functions();
        names.sort_unstable();
        names
            .into_iter()
            .filter(|name| name.starts_with(char::is_alphabetic))
            // The context refuses the names that the library uses.
            .filter(|name| context.add_function(name, || true).is_ok())
            .map(str::to_owned)
            .collect()
    }

    /// Defines a variable, and charges its size. `value` is only called if the expression uses the
    /// variable.
    pub fn define<V: Into<Value>>(
        &mut self,
        name: &str,
        value: impl FnOnce() -> V,
    ) -> Result<(), LimitExceeded> {
        if self.uses_variable(name)
            && let Some(value) = Variable::new(value())
        {
            self.meter.charge_completed(charges::size_of(value.0.as_ref()))?;
            self.share(name, value);
        }
        Ok(())
    }

    /// Defines a variable whose value other expressions use too.
    pub fn share(&mut self, name: &str, value: Variable) {
        self.variables.0.insert(name.to_owned(), value);
    }

    /// Defines a method of strings without arguments.
    pub fn define_predicate(&mut self, name: &'static str, predicate: Predicate) {
        let function = move |arguments: &[Value], meter: &Meter| match arguments {
            [Value::String(text), ..] => predicate(text, meter).map(Value::Bool),
            _ => Err(ExecutionError::function_error(name, "the target must be a string")),
        };
        self.define_function(name, Box::new(function));
    }

    /// Defines a function, which can also be called as a method of its first argument.
    pub fn define_function(&mut self, name: &'static str, function: Function) {
        self.functions.push((name, function));
    }

    /// Evaluates the expression.
    pub fn evaluate(self) -> Result<Value, EvaluationError> {
        let Expression { mut tree, env, meter, variables, functions } = self;
        meter.charge(instrument(&mut tree))?;
        let mut context = Context::with_env(env);
        context.set_variable_resolver(&variables);
        charges::add_functions(&mut context, &meter);
        for (name, function) in functions {
            // This only fails for the names of functions that are part of CEL.
            let _ = context.add_function(name, charges::with_meter(function, meter.clone()));
        }
        let result = context.resolve(&tree);
        // Operators such as `||` ignore the error of an operand, but not an exceeded limit.
        meter.check()?;
        result.map_err(EvaluationError::Failed)
    }
}
