//! The functions that [`crate::instrument`] inserts into an expression to charge its meter.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Mutex, PoisonError};

use cel::common::types::{CelBool, CelBytes, CelInt, CelList, CelMap, CelOptional, CelString};
use cel::common::value::{CowVal, Val};
use cel::{Context, ExecutionError, FunctionContext, Value};

use crate::instrument::{CALL, LENGTH, LOOP, MATCHES, SORTED, VALUE};
use crate::pattern::Pattern;
use crate::{Function, LimitExceeded, Meter};

/// The size in bytes that each value adds to its content.
const ELEMENT_SIZE: usize = 64;
/// The length in bytes of the longest text that `format` creates for a number.
const MAX_NUMBER_LENGTH: usize = 512;

/// A function that gets its arguments without a copy.
pub(crate) type RawFunction = Box<
    dyn for<'context, 'call> Fn(
            &mut FunctionContext<'context, 'call>,
        ) -> Result<CowVal<'context, 'call>, ExecutionError>
        + Send
        + Sync,
>;

/// Charges a value. The second argument is the other argument of the inserted function, or the
/// value again.
type Charge = fn(&Meter, &dyn Val, &dyn Val) -> Result<(), LimitExceeded>;

/// Defines the inserted functions.
pub(crate) fn add_functions(context: &mut Context<'_, '_>, meter: &Meter) {
    let charges: [(&str, Charge); 4] = [
        (VALUE, |meter, value, _| meter.charge_value(size_of(value))),
        (LOOP, |meter, range, cost| meter.charge(length_of(range).saturating_mul(number(cost)))),
        (LENGTH, |meter, length, _| {
            meter.charge_value(number(length).saturating_mul(ELEMENT_SIZE))
        }),
        (CALL, charge_call),
    ];
    let charges = charges.map(|(name, charge)| (name, pass_through(meter.clone(), charge)));
    let others = [(MATCHES, matches(meter.clone())), (SORTED, sorted_keys())];
    for (name, function) in charges.into_iter().chain(others) {
        // This only fails for the names of functions that are part of CEL.
        let _ = context.add_function(name, function);
    }
}

/// Creates a function that charges its first argument and returns it.
fn pass_through(meter: Meter, charge: Charge) -> RawFunction {
    Box::new(move |call| {
        let [value, ..] = &call.args[..] else {
            return Err(ExecutionError::MissingArgumentOrTarget);
        };
        let other = call.args.get(1).unwrap_or(value);
        let charged = meter.check().and_then(|()| charge(&meter, value.as_ref(), other.as_ref()));
        charged.map_err(|limit| call.error(limit))?;
        Ok(call.args.swap_remove(0))
    })
}

/// Creates a function that returns the sorted keys of a map, and any other value unchanged.
fn sorted_keys() -> RawFunction {
    Box::new(|call| {
        let range = call.args.pop().ok_or(ExecutionError::MissingArgumentOrTarget)?;
        let Some(map) = range.downcast_ref::<CelMap<'_>>() else { return Ok(range) };
        let mut keys: Vec<_> = map.inner().keys().collect();
        keys.sort_unstable();
        let keys: Vec<_> = keys.into_iter().map(|key| key.inner().clone_as_boxed()).collect();
        Ok(CowVal::owned(CelList::from(keys)))
    })
}

/// Adapts a function that the caller has defined.
pub(crate) fn with_meter(function: Function, meter: Meter) -> RawFunction {
    Box::new(move |call| {
        let arguments = call.this.iter().chain(&call.args);
        let arguments: Result<Vec<Value>, _> =
            arguments.map(|value| Value::try_from(value.as_ref())).collect();
        let result: Box<dyn Val> = function(&arguments?, &meter)?.try_into()?;
        Ok(CowVal::Owned(result))
    })
}

/// Creates the function `matches`. It compiles each pattern once.
fn matches(meter: Meter) -> RawFunction {
    let compiled = Mutex::new(HashMap::<String, Pattern>::new());
    Box::new(move |call| {
        let failed =
            |error: &dyn std::error::Error| ExecutionError::function_error("matches", error);
        let texts: Vec<_> =
            call.args.iter().map(|value| value.downcast_ref::<CelString<'_>>()).collect();
        let [Some(text), Some(pattern)] = texts[..] else {
            let types = call.args.iter().map(|value| value.get_type().name().to_owned());
            return Err(ExecutionError::no_such_overload("matches", types.collect()));
        };
        let mut compiled = compiled.lock().unwrap_or_else(PoisonError::into_inner);
        let pattern = match compiled.entry(pattern.inner().to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry
                .insert(Pattern::from_go(pattern.inner(), &meter).map_err(|error| failed(&error))?),
        };
        let is_match = pattern.is_match(text.inner(), &meter).map_err(|limit| failed(&limit))?;
        Ok(CowVal::owned(CelBool::from(is_match)))
    })
}

/// Charges the result or the duration of a method. The first of the `arguments` is its target.
fn charge_call(meter: &Meter, arguments: &dyn Val, name: &dyn Val) -> Result<(), LimitExceeded> {
    let arguments = arguments.downcast_ref::<CelList<'_>>().map_or(&[][..], CelList::inner);
    let [target, others @ ..] = arguments else { return Ok(()) };
    let target = target.as_ref();
    let other = |index: usize| others.get(index).map_or("", |value| text(value.as_ref()));
    let parts = || text(target).matches(other(0)).count() + 1;
    match text(name) {
        "replace" => meter.charge_value(parts().saturating_mul(other(1).len())),
        "split" => meter.charge_value(parts().saturating_mul(ELEMENT_SIZE)),
        "join" => meter.charge_value(length_of(target).saturating_mul(other(0).len())),
        "format" => {
            let values = others.first().map_or(0, |values| length_of(values.as_ref()));
            meter.charge_value(values.saturating_mul(MAX_NUMBER_LENGTH))
        }
        "distinct" => meter.charge(length_of(target).saturating_mul(size_of(target)) / 16),
        // `indexOf` and `lastIndexOf` compare the argument with the text at each position.
        _ => meter.charge(text(target).len().saturating_mul(4 + other(0).len() / 8)),
    }
}

/// Returns the approximate memory of a value, in bytes.
pub(crate) fn size_of(value: &dyn Val) -> usize {
    let content = if let Some(list) = value.downcast_ref::<CelList<'_>>() {
        list.inner().iter().map(|item| size_of(item.as_ref())).sum()
    } else if let Some(map) = value.downcast_ref::<CelMap<'_>>() {
        let sizes =
            map.inner().iter().map(|(key, item)| size_of(key.inner()) + size_of(item.as_ref()));
        2 * ELEMENT_SIZE + sizes.sum::<usize>()
    } else if let Some(optional) = value.downcast_ref::<CelOptional<'_>>() {
        optional.inner().map_or(0, size_of)
    } else if let Some(bytes) = value.downcast_ref::<CelBytes<'_>>() {
        bytes.inner().len()
    } else {
        text(value).len()
    };
    ELEMENT_SIZE + content
}

fn text<'a>(value: &'a (dyn Val + '_)) -> &'a str {
    value.downcast_ref::<CelString<'_>>().map_or("", CelString::inner)
}

fn number(value: &dyn Val) -> usize {
    value.downcast_ref::<CelInt>().map_or(0, |number| usize::try_from(*number.inner()).unwrap_or(0))
}

fn length_of(value: &dyn Val) -> usize {
    value.as_sizer().map_or(0, |sizer| number(&sizer.size()))
}
