//! YAML as a tree. Numbers stay as they were written where that says more than their value: `3.10`
//! is a version, `0440` a file mode.

use std::collections::{BTreeMap, BTreeSet};
use std::str::Chars;

use serde_json::{Map, Value};
use yaml_rust2::parser::{Event, Parser, Tag};
use yaml_rust2::scanner::{Marker, TScalarStyle};

use crate::field::{ComposeError, Result};

/// More levels than any file has; stops what would use up the stack.
const DEPTH_MAX: usize = 64;

/// More values than aliases of any file repeat.
const REPEATED_MAX: usize = 100_000;

/// Reads all documents of a text.
///
/// # Errors
/// If it is not YAML, with the line.
pub(crate) fn documents(text: &str) -> Result<Vec<Value>> {
    let mut text = text.trim_start_matches('\u{feff}').to_owned();
    let mut indented = BTreeSet::new();
    loop {
        let mut reader = Reader::new(&text);
        let documents = reader.documents();
        match reader.misplaced.filter(|line| indented.insert(*line)) {
            Some(line) => text = with_indented(&text, line),
            None => return documents.map_err(|error| with_hidden_cause(error, &text)),
        }
    }
}

/// Text that is copied from web pages has blanks that only look like blanks.
fn with_hidden_cause(error: ComposeError, text: &str) -> ComposeError {
    match (error, text.lines().position(|line| line.contains('\u{a0}'))) {
        (ComposeError::Syntax(why), Some(at)) => ComposeError::Syntax(format!(
            "{why} (line {} has a no-break space, which is no blank to YAML)",
            at + 1
        )),
        (error, _) => error,
    }
}

/// The text with a line further to the right.
fn with_indented(text: &str, line: usize) -> String {
    let lines = text.split_inclusive('\n').zip(1..);
    let indented = |(text, number)| match number == line {
        true => format!("{:64}{text}", ""),
        false => String::from(text),
    };
    lines.map(indented).collect()
}

struct Reader<'a> {
    parser: Parser<Chars<'a>>,
    anchors: BTreeMap<usize, Value>,
    /// How many values aliases have repeated.
    repeated: usize,
    /// A line that closes a bracket further to the left than the parser bears. Others bear it, and
    /// many files have it.
    misplaced: Option<usize>,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str) -> Self {
        Self {
            parser: Parser::new_from_str(text),
            anchors: BTreeMap::new(),
            repeated: 0,
            misplaced: None,
        }
    }

    fn documents(&mut self) -> Result<Vec<Value>> {
        let mut documents = Vec::new();
        loop {
            match self.next()? {
                (Event::StreamEnd, _) => return Ok(documents),
                (Event::DocumentStart, _) => {
                    let first = self.next()?;
                    documents.push(self.node(first, 0)?);
                }
                _ => {}
            }
        }
    }

    fn next(&mut self) -> Result<(Event, Marker)> {
        self.parser.next_token().map_err(|error| {
            let is_indentation = error.info().starts_with("invalid indentation");
            self.misplaced = is_indentation.then(|| error.marker().line());
            ComposeError::Syntax(error.to_string())
        })
    }

    /// What an alias stands for.
    fn repeat(&mut self, anchor: usize, mark: Marker, depth: usize) -> Result<Value> {
        let value = self.anchors.get(&anchor).cloned().unwrap_or_default();
        let (count, height) = extent(&value);
        self.repeated += count;
        if depth + height > DEPTH_MAX || self.repeated > REPEATED_MAX {
            return wrong(mark, "too much is repeated");
        }
        Ok(value)
    }

    fn node(&mut self, (event, mark): (Event, Marker), depth: usize) -> Result<Value> {
        if depth > DEPTH_MAX {
            return wrong(mark, "too many levels");
        }
        let (value, anchor) = match event {
            Event::Alias(anchor) => return self.repeat(anchor, mark, depth),
            Event::Scalar(_, _, _, Some(tag))
            | Event::SequenceStart(_, Some(tag))
            | Event::MappingStart(_, Some(tag))
                if tag.handle == "!" =>
            {
                return wrong(mark, &format!("tag !{} is not supported", tag.suffix));
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_plain = style == TScalarStyle::Plain && tag.as_ref().is_none_or(is_no_text);
                (scalar(text, is_plain), anchor)
            }
            Event::SequenceStart(anchor, _) => (self.sequence(depth)?, anchor),
            Event::MappingStart(anchor, _) => (self.mapping(depth)?, anchor),
            _ => return wrong(mark, "a value is missing"),
        };
        if anchor > 0 {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn sequence(&mut self, depth: usize) -> Result<Value> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Value::Array(items)),
                item => items.push(self.node(item, depth + 1)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value> {
        let (mut own, mut all) = (Map::new(), Map::new());
        loop {
            let (key, mark) = match self.next()? {
                (Event::MappingEnd, _) => break,
                (Event::Scalar(key, ..), mark) => (key, mark),
                (_, mark) => return wrong(mark, "a name must be a text"),
            };
            let value = self.next()?;
            let value = self.node(value, depth + 1)?;
            if key == "<<" {
                inherit(&mut all, value);
            } else if own.contains_key(&key) {
                return wrong(mark, &format!("{key} stands twice"));
            } else {
                own.insert(key, value);
            }
        }
        all.extend(own);
        Ok(Value::Object(all))
    }
}

/// How many values a value has, and on how many levels.
fn extent(value: &Value) -> (usize, usize) {
    let parts: Vec<_> = match value {
        Value::Array(items) => items.iter().map(extent).collect(),
        Value::Object(fields) => fields.values().map(extent).collect(),
        _ => Vec::new(),
    };
    let count: usize = parts.iter().map(|(count, _)| count).sum();
    let height = parts.iter().map(|(_, height)| *height).max();
    (count + 1, height.map_or(0, |height| height + 1))
}

fn wrong<T>(mark: Marker, why: &str) -> Result<T> {
    Err(ComposeError::Syntax(format!(
        "{why} at line {}",
        mark.line()
    )))
}

fn is_no_text(tag: &Tag) -> bool {
    tag.suffix != "str"
}

fn scalar(text: String, is_plain: bool) -> Value {
    match text.as_str() {
        _ if !is_plain => Value::String(text),
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => Value::Bool(true),
        "false" | "False" | "FALSE" => Value::Bool(false),
        digits => match digits.parse::<i64>() {
            Ok(number) if number.to_string() == text => number.into(),
            _ => Value::String(text),
        },
    }
}

/// Takes over the fields of `<<`; of several mappings the first one counts.
fn inherit(all: &mut Map<String, Value>, from: Value) {
    let mappings = match from {
        Value::Array(items) => items,
        one => vec![one],
    };
    for mapping in mappings {
        if let Value::Object(fields) = mapping {
            for (key, value) in fields {
                all.entry(key).or_insert(value);
            }
        }
    }
}
