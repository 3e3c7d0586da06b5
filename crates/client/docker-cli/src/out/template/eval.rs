//! From a template and a value to text.

use serde_json::Value;

use super::{Block, BlockKind, Node, Pipeline, Term};
use crate::out::{escape, object};

type Result<T> = std::result::Result<T, String>;

/// What a map has for a key that is not in it, as Go prints it.
const NO_VALUE: &str = "<no value>";

/// What a template knows beside the present value.
pub(super) struct Bindings {
    /// Variables, the innermost last. The outermost value has the empty name.
    variables: Vec<(String, Value)>,
    /// The values are headers of columns.
    headers: bool,
    /// Makes a text harmless that is shown.
    escape: fn(&str) -> String,
}

impl Bindings {
    pub(super) fn new(outermost: &Value, headers: bool, escape: fn(&str) -> String) -> Self {
        Self {
            variables: vec![(String::new(), outermost.clone())],
            headers,
            escape,
        }
    }

    fn variable(&self, name: &str) -> Result<&Value> {
        let found = self.variables.iter().rev().find(|(known, _)| known == name);
        let value = found.map(|(_, value)| value);
        value.ok_or_else(|| format!("no variable \"${name}\""))
    }

    /// What an action writes. Where it adds control characters of its own, such as the line feed of
    /// `println`, its result cannot be escaped; then what it reads is.
    fn shown(&self, calls: &Pipeline, present: &Value) -> Result<String> {
        if !adds_controls(calls) {
            return Ok((self.escape)(&text(&self.value(calls, present, false)?)));
        }
        let escaped = |value: &Value| escape::value(value.clone(), self.escape);
        let variables = self
            .variables
            .iter()
            .map(|(name, value)| (name.clone(), escaped(value)));
        let known = Self {
            variables: variables.collect(),
            ..*self
        };
        Ok(text(&known.value(calls, &escaped(present), false)?))
    }

    fn value(&self, calls: &Pipeline, present: &Value, lenient: bool) -> Result<Value> {
        let scope = Scope {
            present,
            known: self,
            lenient,
        };
        pipeline(calls, &scope)
    }
}

fn adds_controls(calls: &Pipeline) -> bool {
    calls.iter().flatten().any(|term| match term {
        Term::Function(name) => name == "println",
        Term::Literal(value) => text(value).contains(char::is_control),
        Term::Nested(calls) => adds_controls(calls),
        Term::Path { .. } => false,
    })
}

struct Scope<'a> {
    present: &'a Value,
    known: &'a Bindings,
    /// Fields that do not exist are null instead of an error.
    lenient: bool,
}

pub(super) fn nodes(
    nodes_in: &[Node],
    present: &Value,
    known: &mut Bindings,
    out: &mut String,
) -> Result<()> {
    for node in nodes_in {
        match node {
            Node::Text(text) => out.push_str(text),
            Node::Show(calls) => out.push_str(&known.shown(calls, present)?),
            Node::Set(name, calls) => {
                let value = known.value(calls, present, false)?;
                known.variables.push((name.clone(), value));
            }
            Node::Block(inner) => {
                let outer = known.variables.len();
                block(inner, present, known, out)?;
                known.variables.truncate(outer);
            }
        }
    }
    Ok(())
}

fn block(block: &Block, present: &Value, known: &mut Bindings, out: &mut String) -> Result<()> {
    let value = known.value(&block.over, present, true)?;
    if !truth(&value) {
        return nodes(&block.otherwise, present, known, out);
    }
    let rounds = match block.kind {
        BlockKind::If | BlockKind::With => vec![(Value::Null, &value)],
        // A header stands for all that its column has.
        BlockKind::Range if known.headers && value.is_string() => vec![(Value::Null, &value)],
        BlockKind::Range => entries(&value)?,
    };
    let outer = known.variables.len();
    for (key, item) in rounds {
        let values = block.names.iter().rev().zip([item.clone(), key]);
        let named = values.map(|(name, value)| (name.clone(), value));
        known.variables.extend(named);
        let is_if = block.kind == BlockKind::If;
        nodes(&block.body, if is_if { present } else { item }, known, out)?;
        known.variables.truncate(outer);
    }
    Ok(())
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
            Ok(fields
                .map(|(name, item)| (name.as_str().into(), item))
                .collect())
        }
        Value::Null => Ok(Vec::new()),
        other => Err(format!("cannot range over {}", kind(other))),
    }
}

fn pipeline(calls: &Pipeline, scope: &Scope<'_>) -> Result<Value> {
    let mut piped: Option<Value> = None;
    for call in calls {
        let value = match (call.first(), piped.take()) {
            // A field after parentheses reads from what they gave.
            (
                Some(Term::Path {
                    variable: None,
                    fields,
                }),
                Some(from),
            ) => field_of(&from, fields, scope.lenient)?,
            (_, before) => one_call(call, before, scope)?,
        };
        piped = Some(value);
    }
    Ok(piped.unwrap_or(Value::Null))
}

fn one_call(call: &[Term], piped: Option<Value>, scope: &Scope<'_>) -> Result<Value> {
    match call.split_first() {
        Some((Term::Function(name), rest)) => {
            let mut args = rest
                .iter()
                .map(|t| term(t, scope))
                .collect::<Result<Vec<_>>>()?;
            args.extend(piped);
            match args.first() {
                Some(header) if scope.known.headers && KEEPS_HEADERS.contains(&name.as_str()) => {
                    Ok(header.clone())
                }
                _ => function(name, &args),
            }
        }
        Some((only, [])) if piped.is_none() => term(only, scope),
        Some((map, [key])) if piped.is_none() => {
            let (map, key) = (term(map, scope)?, term(key, scope)?);
            looked_up(&map, &key, scope.known.headers)
        }
        _ => Err(CALLED.into()),
    }
}

const CALLED: &str = "a value cannot be called with arguments";

/// One value of a map, as lists have `.Label "key"`. Its header is the end of the key.
fn looked_up(map: &Value, key: &Value, headers: bool) -> Result<Value> {
    match key {
        Value::String(key) if headers => {
            let end = key.rsplit('.').next().unwrap_or(key);
            Ok(end.replace(['-', '_'], " ").into())
        }
        Value::String(_) if object::is_map(map) => index(map, std::slice::from_ref(key)),
        _ => Err(CALLED.into()),
    }
}

fn term(term: &Term, scope: &Scope<'_>) -> Result<Value> {
    match term {
        Term::Literal(value) => Ok(value.clone()),
        Term::Nested(calls) => pipeline(calls, scope),
        Term::Function(name) => function(name, &[]),
        Term::Path { variable, fields } => {
            let from = match variable {
                Some(name) => scope.known.variable(name)?,
                None => scope.present,
            };
            field_of(from, fields, scope.lenient)
        }
    }
}

fn field_of(from: &Value, fields: &[String], lenient: bool) -> Result<Value> {
    let mut value = from;
    for field in fields {
        match object::field(value, field) {
            Some(next) => value = next,
            // Of what is not set, nothing is set.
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

fn function(name: &str, args: &[Value]) -> Result<Value> {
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
            let items = entries(list)?.into_iter().map(|(_, item)| text(item));
            let items: Vec<_> = items.collect();
            Ok(items.join(&text(separator)).into())
        }
        ("split", [value, separator]) => {
            let (value, separator) = (text(value), text(separator));
            Ok(value
                .split(&separator)
                .map(Value::from)
                .collect::<Vec<_>>()
                .into())
        }
        ("truncate", [value, length]) => {
            let length = usize::try_from(length.as_i64().unwrap_or(0)).unwrap_or(0);
            Ok(text(value).chars().take(length).collect::<String>().into())
        }
        ("len", [value]) => Ok(length(value)?.into()),
        ("index", [from, keys @ ..]) => index(from, keys),
        ("eq", [first, rest @ ..]) if !rest.is_empty() => Ok(rest.contains(first).into()),
        ("ne", [first, second]) => Ok((first != second).into()),
        ("not", [value]) => Ok((!truth(value)).into()),
        ("and", [.., last]) => Ok(args.iter().find(|v| !truth(v)).unwrap_or(last).clone()),
        ("or", [.., last]) => Ok(args.iter().find(|v| truth(v)).unwrap_or(last).clone()),
        _ if FUNCTIONS.contains(&name) => Err(format!(
            "wrong number of arguments for \"{name}\": {}",
            args.len()
        )),
        _ => Err(format!("unknown function \"{name}\"")),
    }
}

const FUNCTIONS: [&str; 17] = [
    "json", "upper", "lower", "title", "println", "print", "printf", "join", "split", "truncate",
    "len", "index", "eq", "ne", "not", "and", "or",
];

/// Functions that give the header of a column back as it is.
const KEEPS_HEADERS: [&str; 8] = [
    "json", "upper", "lower", "title", "join", "split", "truncate", "index",
];

/// Fills values into the places of a text.
fn printf(format: &str, values: &[Value]) -> Result<String> {
    let (mut out, mut rest, mut values) = (String::new(), format, values.iter());
    let mut next = || {
        let value = values.next().map(text);
        value.ok_or("printf has fewer values than its text has places")
    };
    while let Some((before, place)) = rest.split_once('%') {
        out.push_str(before);
        let width = place.find(|c: char| c != '-' && !c.is_ascii_digit());
        let (width, verb) = place.split_at(width.unwrap_or(place.len()));
        let mut verb = verb.chars();
        let shown = match verb.next() {
            Some('%') => "%".to_owned(),
            Some('s' | 'v' | 'd') => next()?,
            Some('q') => Value::from(next()?).to_string(),
            _ => {
                let expected = "printf fills %s, %v, %d and %q in";
                return Err(format!("{expected}, not \"%{place}\""));
            }
        };
        out.push_str(&padded(&shown, width)?);
        rest = verb.as_str();
    }
    out.push_str(rest);
    Ok(out)
}

/// A text with blanks before it up to a width, or behind it if the width is negative.
fn padded(shown: &str, width: &str) -> Result<String> {
    let number = match width {
        "" => Some(0),
        _ if width.starts_with('0') => None,
        _ => width.parse::<i16>().ok(),
    };
    let number = number.ok_or_else(|| format!("printf knows no width \"{width}\""))?;
    let chars = usize::from(number.unsigned_abs());
    Ok(match number < 0 {
        true => format!("{shown:<chars$}"),
        false => format!("{shown:>chars$}"),
    })
}

fn index(from: &Value, keys: &[Value]) -> Result<Value> {
    let mut value = from.clone();
    for key in keys {
        let found = match (&value, key) {
            (Value::Array(items), Value::Number(at)) => {
                let at = at.as_u64().and_then(|at| usize::try_from(at).ok());
                let missing = || format!("index {key} is outside of the list");
                Some(
                    at.and_then(|at| items.get(at))
                        .cloned()
                        .ok_or_else(missing)?,
                )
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

fn truth(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty() && text != NO_VALUE,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => object::shown(fields).next().is_some(),
    }
}

/// As Go prints a value.
fn text(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".into(),
        Value::String(text) => text.clone(),
        Value::Array(items) => format!("[{}]", words(items)),
        Value::Object(fields) => {
            let fields: Vec<_> = object::shown(fields)
                .map(|(k, v)| format!("{k}:{}", text(v)))
                .collect();
            format!("map[{}]", fields.join(" "))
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
