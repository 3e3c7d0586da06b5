//! The functions of spec templates. They fail where Go would print an error into the output, as for
//! `%d` with a string.

use std::cmp::Ordering;

use super::value::Value;
use super::{Result, Scope};
use crate::Dialect;

/// The functions that every template may call.
pub(super) const BUILT_IN: &str = "and eq ge gt index join le len lt ne not or print printf \
       println slice";

/// The functions that only secrets and configs may call.
pub(super) const PAYLOAD_ONLY: &str = "config env secret";

pub(super) fn call(scope: &Scope<'_>, name: &str, args: &[Value]) -> Result<Value> {
    use Value::{Bool, Labels, Text};
    let labels = &scope.context.service_labels;
    let count = |count: usize| Value::Number(i64::try_from(count).unwrap_or(i64::MAX));

    Ok(match (name, args) {
        ("not", [value]) => Bool(!scope.is_true(value)),
        ("eq", [first, rest @ ..]) if !rest.is_empty() => {
            let orders = rest.iter().map(|other| compare(first, other));
            Bool(orders.collect::<Result<Vec<_>>>()?.contains(&Ordering::Equal))
        }
        ("ne", [a, b]) => Bool(compare(a, b)?.is_ne()),
        ("lt", [a, b]) => Bool(compare(a, b)?.is_lt()),
        ("le", [a, b]) => Bool(compare(a, b)?.is_le()),
        ("gt", [a, b]) => Bool(compare(a, b)?.is_gt()),
        ("ge", [a, b]) => Bool(compare(a, b)?.is_ge()),
        ("len", [Text(text)]) => count(text.len()),
        ("len", [Labels]) => count(labels.len()),
        ("index", [Labels, Text(key)]) => Text(labels.get(key).cloned().unwrap_or_default()),
        ("slice", [Text(text), bounds @ ..]) => Text(slice(text, bounds)?),
        ("join", [Text(separator), parts @ ..]) => Text(join(scope, separator, parts)?),
        ("print", _) => Text(print(scope, args)?),
        ("println", _) => Text(join(scope, " ", args)? + "\n"),
        ("printf", [Text(format), values @ ..]) => Text(printf(scope, format, values)?),
        ("secret" | "config" | "env", [Text(wanted)]) if let Some(payload) = scope.payload => {
            Text(payload.lookup(name, wanted)?)
        }
        _ => return Err(format!("{name} does not take these arguments").into()),
    })
}

/// Formats a value and charges the result to the budget.
pub(super) fn printed(scope: &Scope<'_>, value: &Value) -> Result<String> {
    let text = value.text(scope.context);
    scope.charge(text.len() - value.bytes())?;
    Ok(text)
}

fn compare(a: &Value, b: &Value) -> Result<Ordering> {
    match (a, b) {
        (Value::Text(a), Value::Text(b)) => Ok(a.cmp(b)),
        (Value::Number(a), Value::Number(b)) => Ok(a.cmp(b)),
        (Value::Bool(a), Value::Bool(b)) => Ok(a.cmp(b)),
        _ => {
            let why = r#"it compares values of two kinds; a slot is a text, such as "1""#;
            Err(why.to_owned().into())
        }
    }
}

fn slice(text: &str, bounds: &[Value]) -> Result<String> {
    let at = |bound: &Value| match bound {
        Value::Number(number) => usize::try_from(*number).ok(),
        _ => None,
    };
    let part = match bounds {
        [] => Some(text),
        [from] => at(from).and_then(|from| text.get(from..)),
        [from, to] => at(from).zip(at(to)).and_then(|(a, b)| text.get(a..b)),
        _ => None,
    };
    let part = part.ok_or_else(|| "the bounds of a slice are not within its text".to_owned())?;
    Ok(part.to_owned())
}

fn join(scope: &Scope<'_>, separator: &str, parts: &[Value]) -> Result<String> {
    scope.charge(separator.len().saturating_mul(parts.len()))?;
    let parts = parts.iter().map(|part| printed(scope, part));
    Ok(parts.collect::<Result<Vec<_>>>()?.join(separator))
}

/// As in Go, adds a space between two operands if neither is a string.
fn print(scope: &Scope<'_>, values: &[Value]) -> Result<String> {
    let is_text = |value: &Value| matches!(value, Value::Text(_));
    let runs = values.chunk_by(|a, b| !is_text(a) && !is_text(b));
    runs.map(|run| join(scope, " ", run)).collect()
}

fn printf(scope: &Scope<'_>, format: &str, values: &[Value]) -> Result<String> {
    let mut values = values.iter();
    let filled = crate::printf(format, |verb, width| {
        let value = values.next()?;
        Some(scope.charge(width).and_then(|()| format_argument(scope, verb, value)))
    })?;
    match values.next() {
        None => Ok(filled),
        Some(_) => Err("printf has more values than its text has places".to_owned().into()),
    }
}

fn format_argument(scope: &Scope<'_>, verb: char, value: &Value) -> Result<String> {
    // Rust and Go quote these characters identically.
    let is_plain = |c: char| matches!(c, ' '..='~' | '\n' | '\r' | '\t');
    match (verb, value) {
        ('v', _) | ('s', Value::Text(_)) | ('d', Value::Number(_)) => printed(scope, value),
        ('q', Value::Text(text)) if text.chars().all(is_plain) => Ok(format!("{text:?}")),
        ('d', Value::Text(_)) => Err("printf has %d for a text; write %s".to_owned().into()),
        _ => Err(format!("printf has %{verb} for a value that it does not fit").into()),
    }
}
