//! The values and functions of `--format`.

use serde_json::Value;
use template::{Action, Dialect, Literal, Pairs, Pipeline, Term};

use crate::out::{escape, object};

type Result<T> = std::result::Result<T, String>;

/// Go's output for a missing map key.
const NO_VALUE: &str = "<no value>";

/// Templates over JSON.
pub(super) struct Format {
    /// Whether the values are column headers.
    pub(super) headers: bool,
    /// Escapes output for the terminal.
    pub(super) escape: fn(&str) -> String,
}

impl Dialect for Format {
    type Value = Value;
    type Error = String;

    fn literal(&self, literal: &Literal) -> Result<Value> {
        Ok(match literal {
            Literal::Nil => Value::Null,
            Literal::Bool(is_true) => (*is_true).into(),
            Literal::Number(number) => (*number).into(),
            Literal::Text(text) | Literal::TextWithUnknownEscape(text) => text.as_str().into(),
        })
    }

    fn field(&self, from: &Value, fields: &[String], is_tested: bool) -> Result<Value> {
        field_of(from, fields, is_tested)
    }

    fn call(&self, name: &str, args: &[Value]) -> Result<Value> {
        match args.first() {
            Some(header) if self.headers && KEEPS_HEADERS.contains(&name) => Ok(header.clone()),
            _ => call_function(name, args),
        }
    }

    /// Looks up a map key, as in `.Label "key"`. The header is the key's last segment.
    fn apply(&self, map: &Value, key: &Value) -> Option<Value> {
        let name = key.as_str()?;
        if self.headers {
            let end = name.rsplit('.').next().unwrap_or(name);
            return Some(end.replace(['-', '_'], " ").into());
        }
        let found = index(map, std::slice::from_ref(key)).ok();
        if object::is_map(map) { found } else { None }
    }

    fn is_true(&self, value: &Value) -> bool {
        is_true(value)
    }

    fn entries(&self, value: &Value) -> Result<Pairs<Value>> {
        // A header counts as a list with one item.
        if self.headers && value.is_string() {
            return Ok(vec![(Value::Null, value.clone())]);
        }
        let entries = entries(value)?.into_iter();
        Ok(entries.map(|(key, item)| (key, item.clone())).collect())
    }

    /// If an action emits its own control characters, as `println` does, its inputs are escaped
    /// instead of its result.
    fn show(&self, action: &Action<'_, Self>) -> Result<String> {
        if !adds_controls(action.calls) {
            return Ok((self.escape)(&text(&action.value()?)));
        }
        let escaped = |value: &Value| escape::value(value.clone(), self.escape);
        Ok(text(&action.value_after(escaped)?))
    }
}

fn adds_controls(calls: &Pipeline) -> bool {
    calls.iter().flatten().any(|term| match term {
        Term::Function(name) => name == "println",
        Term::Literal(Literal::Text(text) | Literal::TextWithUnknownEscape(text)) => {
            text.contains(char::is_control)
        }
        Term::Nested(calls) => adds_controls(calls),
        Term::Literal(_) | Term::Path { .. } => false,
    })
}

/// Items with their keys: positions in a list, names in an object.
fn entries(value: &Value) -> Result<Vec<(Value, &Value)>> {
    match value {
        Value::Array(items) => {
            let items = items.iter().enumerate();
            Ok(items.map(|(at, item)| (at.into(), item)).collect())
        }
        Value::Object(fields) => {
            let fields = object::shown(fields);
            Ok(fields.map(|(name, item)| (name.as_str().into(), item)).collect())
        }
        Value::Null => Ok(Vec::new()),
        other => Err(format!("cannot range over {}", kind(other))),
    }
}

/// Follows a path of fields. With `lenient`, as in a condition, a missing field is null.
fn field_of(from: &Value, fields: &[String], lenient: bool) -> Result<Value> {
    let mut value = from;
    for field in fields {
        match object::field(value, field) {
            Some(next) => value = next,
            // Every field of a null value is null.
            None if lenient || value.is_null() => return Ok(Value::Null),
            None if object::is_map(value) => return Ok(NO_VALUE.into()),
            None => return Err(no_field(value, field, fields)),
        }
    }
    Ok(value.clone())
}

fn no_field(value: &Value, field: &str, path: &[String]) -> String {
    let path = path.join(".");
    match value {
        Value::Object(known) => {
            let names = object::names(known).join(", ");
            format!("no field \"{field}\" in .{path}; there are {names}")
        }
        _ => format!("no field \"{field}\" in .{path}: the value is not an object"),
    }
}

fn call_function(name: &str, args: &[Value]) -> Result<Value> {
    match (name, args) {
        ("json", [value]) if *value == NO_VALUE => Ok("null".into()),
        ("json", [value]) => Ok(object::printed(value).to_string().into()),
        ("upper", [value]) => Ok(text(value).to_uppercase().into()),
        ("lower", [value]) => Ok(text(value).to_lowercase().into()),
        ("title", [value]) => Ok(title(&text(value)).into()),
        ("println", values) => Ok((words(values) + "\n").into()),
        ("print", values) => Ok(words(values).into()),
        ("printf", [Value::String(format), values @ ..]) => Ok(printf(format, values)?.into()),
        ("join", [list, separator]) => {
            let items: Vec<_> = entries(list)?.into_iter().map(|(_, item)| text(item)).collect();
            Ok(items.join(&text(separator)).into())
        }
        ("split", [value, separator]) => {
            Ok(text(value).split(&text(separator)).map(Value::from).collect::<Vec<_>>().into())
        }
        ("truncate", [value, length]) => {
            let length = usize::try_from(length.as_i64().unwrap_or(0)).unwrap_or(0);
            Ok(text(value).chars().take(length).collect::<String>().into())
        }
        ("len", [value]) => Ok(length(value)?.into()),
        ("index", [from, keys @ ..]) => index(from, keys),
        ("eq", [first, rest @ ..]) if !rest.is_empty() => Ok(rest.contains(first).into()),
        ("ne", [first, second]) => Ok((first != second).into()),
        ("not", [value]) => Ok((!is_true(value)).into()),
        _ if FUNCTIONS.contains(&name) => {
            Err(format!("wrong number of arguments for \"{name}\": {}", args.len()))
        }
        _ => Err(format!("unknown function \"{name}\"")),
    }
}

const FUNCTIONS: [&str; 15] = [
    "json", "upper", "lower", "title", "println", "print", "printf", "join", "split", "truncate",
    "len", "index", "eq", "ne", "not",
];

/// Functions that return a column header unchanged.
const KEEPS_HEADERS: [&str; 8] =
    ["json", "upper", "lower", "title", "join", "split", "truncate", "index"];

fn printf(format: &str, values: &[Value]) -> Result<String> {
    let mut values = values.iter().map(text);
    template::printf(format, |verb, _| {
        Some(Ok(match verb {
            'q' => Value::from(values.next()?).to_string(),
            _ => values.next()?,
        }))
    })
}

fn index(from: &Value, keys: &[Value]) -> Result<Value> {
    let mut value = from.clone();
    for key in keys {
        let found = match (&value, key) {
            (Value::Array(items), Value::Number(at)) => {
                let at = at.as_u64().and_then(|at| usize::try_from(at).ok());
                let missing = || format!("index {key} is outside of the list");
                Some(at.and_then(|at| items.get(at)).cloned().ok_or_else(missing)?)
            }
            (Value::Object(_), Value::String(name)) => object::field(&value, name).cloned(),
            (Value::Null, _) => None,
            (other, _) => return Err(format!("cannot index {} by {key}", kind(other))),
        };
        value = found.unwrap_or_else(|| Value::from(""));
    }
    Ok(value)
}

fn length(value: &Value) -> Result<usize> {
    match value {
        Value::Array(items) => Ok(items.len()),
        Value::Object(fields) => Ok(object::shown(fields).count()),
        Value::String(text) => Ok(text.len()),
        Value::Null => Ok(0),
        other => Err(format!("{} has no length", kind(other))),
    }
}

fn words(values: &[Value]) -> String {
    values.iter().map(text).collect::<Vec<_>>().join(" ")
}

fn title(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().map(char::to_uppercase);
    first.into_iter().flatten().chain(chars).collect()
}

fn is_true(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty() && text != NO_VALUE,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => object::shown(fields).next().is_some(),
    }
}

/// Formats a value as Go does.
fn text(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".into(),
        Value::String(text) => text.clone(),
        Value::Array(items) => format!("[{}]", words(items)),
        Value::Object(fields) => {
            template::format_map(object::shown(fields).map(|(key, value)| (key, text(value))))
        }
        other => other.to_string(),
    }
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "nothing",
        Value::Bool(_) => "a truth value",
        Value::Number(_) => "a number",
        Value::String(_) => "a text",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}
