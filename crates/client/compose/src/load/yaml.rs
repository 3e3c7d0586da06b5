//! Reads YAML into a tree of values, with the line of each key.
//!
//! The [`Reader`] builds the tree from the parser's events. It resolves aliases and merge keys,
//! within limits that keep a small file from expanding without bound. The parser is stricter than
//! Docker Compose about tabs and brackets, so [`documents`] repairs those errors and tries again.

use std::collections::{BTreeMap, BTreeSet};
use std::str::Chars;

use serde_json::{Map, Value, json};
use yaml_rust2::parser::{Event, Parser, Tag};
use yaml_rust2::scanner::{Marker, TScalarStyle};

use super::{Dialect, number};
use crate::error::{ComposeError, Problem, Result};
use crate::field::join;

/// The maximum nesting depth, which prevents a stack overflow.
const DEPTH_MAX: usize = 64;

/// The maximum number of values that aliases may copy. A string counts as one more value for every
/// [`BYTES_PER_VALUE`] bytes.
const REPEATED_MAX: usize = 100_000;
const BYTES_PER_VALUE: usize = 256;

/// The maximum number of bytes that are parsed again to work around misplaced brackets.
const REPARSED_BYTES_MAX: usize = 32 << 20;

/// The length of the longest key path whose line number is recorded. This bounds memory use.
const PATH_BYTES_MAX: usize = 256;

/// A placeholder for `:\t` during parsing. YAML allows a tab after a colon, but the parser requires
/// a space. The sequence is unusual enough that it can safely be replaced with `:\t` again in the
/// parsed values.
const COLON_TAB: &str = ": \t  \t   \t \t";

/// A tagged value is wrapped in a mapping with one of these keys until the document is complete.
const RESET: &str = "\0reset";
const OVERRIDE: &str = "\0override";

/// One document of a file.
#[derive(Debug, Default)]
pub(super) struct Document {
    pub value: Value,
    /// Keys with `!reset` or `!override`, whose values from earlier files are discarded.
    pub replaced: Vec<Vec<String>>,
    /// The line of each key.
    pub lines: Vec<(String, usize)>,
}

/// Reads all documents of the text of `file`.
pub(super) fn documents(file: &str, text: &str, dialect: Dialect) -> Result<Vec<Document>> {
    let mut text = text.to_owned();
    let mut indented = BTreeSet::new();
    let mut has_tabs = false;
    let mut reparsed_bytes = 0;

    loop {
        let mut reader = Reader::new(&text, dialect, has_tabs);
        let error = match reader.documents() {
            Ok(documents) => return Ok(documents),
            Err(error) => error,
        };

        reparsed_bytes += text.len();
        if error.why.starts_with("':' must be followed") && !has_tabs {
            text = text.replace(":\t", COLON_TAB);
            has_tabs = true;
        } else if error.why.starts_with("invalid indentation")
            && reparsed_bytes < REPARSED_BYTES_MAX
            && indented.insert(error.line)
        {
            // Many files close a bracket further to the left than this parser accepts.
            text = with_indented(&text, error.line);
        } else {
            return Err(ComposeError::Invalid(Problem {
                location: format!("{file}:{}", error.line),
                why: format!("not YAML: {}{}", error.why, invisible_cause(&text)),
                ..Problem::default()
            }));
        }
    }
}

/// Returns a note for a syntax error if the text has a no-break space or is indented with a tab.
/// Both look like ordinary spaces in an editor.
fn invisible_cause(text: &str) -> String {
    let is_indented_with_tab =
        |line: &str| line.trim_start_matches(' ').starts_with('\t') && line.trim() != "";

    if let Some(index) = text.lines().position(|line| line.contains('\u{a0}')) {
        format!(" (line {} has a no-break space, which is not white space)", index + 1)
    } else if let Some(index) = text.lines().position(is_indented_with_tab) {
        format!(" (line {} is indented with a tab instead of spaces)", index + 1)
    } else {
        String::new()
    }
}

/// Returns the text with one line indented further.
fn with_indented(text: &str, line: usize) -> String {
    let lines = text.split_inclusive('\n').zip(1..);
    let indented = |(text, number)| {
        if number == line { format!("{:64}{text}", "") } else { String::from(text) }
    };
    lines.map(indented).collect()
}

struct SyntaxError {
    line: usize,
    why: String,
}

type Parsed<T> = std::result::Result<T, SyntaxError>;

fn syntax_error<T>(mark: Marker, why: impl Into<String>) -> Parsed<T> {
    Err(SyntaxError { line: mark.line(), why: why.into() })
}

struct Reader<'a> {
    parser: Parser<Chars<'a>>,
    dialect: Dialect,
    has_tabs: bool,
    anchors: BTreeMap<usize, Value>,
    /// How many values aliases have repeated.
    repeated: usize,
    lines: Vec<(String, usize)>,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str, dialect: Dialect, has_tabs: bool) -> Self {
        Self {
            parser: Parser::new_from_str(text),
            dialect,
            has_tabs,
            anchors: BTreeMap::new(),
            repeated: 0,
            lines: Vec::new(),
        }
    }

    fn documents(&mut self) -> Parsed<Vec<Document>> {
        let mut documents = Vec::new();
        loop {
            match self.next()? {
                (Event::StreamEnd, _) => return Ok(documents),
                (Event::DocumentStart, _) => {
                    let first = self.next()?;
                    let value = self.read_value(first, Some(""), 0)?;
                    let mut replaced = Vec::new();
                    documents.push(Document {
                        value: strip_tags(value, &mut Vec::new(), &mut replaced)
                            .unwrap_or_default(),
                        replaced,
                        lines: std::mem::take(&mut self.lines),
                    });
                }
                _ => {}
            }
        }
    }

    fn next(&mut self) -> Parsed<(Event, Marker)> {
        let event = self.parser.next_token();
        event.or_else(|error| syntax_error(*error.marker(), error.info()))
    }

    /// Resolves an alias.
    fn resolve_alias(&mut self, anchor: usize, mark: Marker, depth: usize) -> Parsed<Value> {
        let Some(value) = self.anchors.get(&anchor) else {
            return syntax_error(mark, "an alias refers to the value that contains it");
        };

        let (count, height) = extent(value);
        self.repeated += count;
        if depth + height > DEPTH_MAX || self.repeated > REPEATED_MAX {
            return syntax_error(mark, "too much is repeated by aliases");
        }
        Ok(value.clone())
    }

    /// Reads a value. `path` is absent where lines are not recorded.
    fn read_value(
        &mut self,
        first: (Event, Marker),
        path: Option<&str>,
        depth: usize,
    ) -> Parsed<Value> {
        let (event, mark) = first;
        if depth > DEPTH_MAX {
            return syntax_error(mark, "too many levels");
        }

        let (value, anchor, tag) = match event {
            Event::Alias(anchor) => return self.resolve_alias(anchor, mark, depth),
            Event::Scalar(text, style, anchor, tag) => {
                let is_text = tag.as_ref().is_some_and(|tag| tag.suffix == "str");
                let value = if style == TScalarStyle::Plain && !is_text {
                    plain_scalar(text, self.dialect)
                } else {
                    self.restore_tabs(text).into()
                };
                (value, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (self.read_sequence(depth)?, anchor, tag),
            Event::MappingStart(anchor, tag) => (self.read_mapping(path, depth)?, anchor, tag),
            _ => return syntax_error(mark, "a value is missing"),
        };

        let value = apply_tag(value, tag, mark)?;
        // The parser reports 0 for a value without an anchor.
        if anchor > 0 {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn restore_tabs(&self, text: String) -> String {
        if self.has_tabs { text.replace(COLON_TAB, ":\t") } else { text }
    }

    fn read_sequence(&mut self, depth: usize) -> Parsed<Value> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Value::Array(items)),
                item => items.push(self.read_value(item, None, depth + 1)?),
            }
        }
    }

    fn read_mapping(&mut self, path: Option<&str>, depth: usize) -> Parsed<Value> {
        // A key of the mapping itself wins over a merged one, wherever the merge key stands.
        let mut explicit = Map::new();
        let mut merged = Map::new();

        loop {
            let (key, mark) = match self.next()? {
                (Event::MappingEnd, _) => break,
                (Event::Scalar(key, ..), mark) => (self.restore_tabs(key), mark),
                (_, mark) => return syntax_error(mark, "a key must be a text"),
            };

            let path =
                path.map(|path| join(path, &key)).filter(|path| path.len() <= PATH_BYTES_MAX);
            let first = self.next()?;
            let value = self.read_value(first, path.as_deref(), depth + 1)?;
            self.lines.extend(path.map(|path| (path, mark.line())));

            if key == "<<" {
                apply_merge_key(&mut merged, value);
            } else if explicit.contains_key(&key) {
                return syntax_error(mark, format!("the key {key} appears twice"));
            } else {
                explicit.insert(key, value);
            }
        }

        merged.extend(explicit);
        Ok(Value::Object(merged))
    }
}

fn apply_tag(value: Value, tag: Option<Tag>, mark: Marker) -> Parsed<Value> {
    let local_tag = tag.filter(|tag| tag.handle == "!");
    match local_tag.as_ref().map(|tag| tag.suffix.as_str()) {
        None => Ok(value),
        Some("reset") => Ok(json!({RESET: null})),
        Some("override") => Ok(json!({OVERRIDE: value})),
        Some(other) => syntax_error(mark, format!("tag !{other} is not supported")),
    }
}

/// Unwraps values tagged `!override`, drops values tagged `!reset`, and adds the paths of both to
/// `found`.
fn strip_tags(value: Value, path: &mut Vec<String>, found: &mut Vec<Vec<String>>) -> Option<Value> {
    match value {
        Value::Object(mut fields)
            if fields.contains_key(RESET) || fields.contains_key(OVERRIDE) =>
        {
            found.push(path.clone());
            strip_tags(fields.shift_remove(OVERRIDE)?, path, found)
        }
        Value::Object(fields) => {
            let fields = fields.into_iter().filter_map(|(key, value)| {
                path.push(key);
                let value = strip_tags(value, path, found);
                path.pop().zip(value)
            });
            Some(Value::Object(fields.collect()))
        }
        Value::Array(items) => {
            let item = |item| strip_tags(item, &mut Vec::new(), &mut Vec::new());
            Some(items.into_iter().filter_map(item).collect())
        }
        value => Some(value),
    }
}

/// Returns the size of a tree, counted in values, and its depth.
pub(super) fn extent(value: &Value) -> (usize, usize) {
    let (parts, bytes): (Vec<_>, _) = match value {
        Value::Array(items) => (items.iter().map(extent).collect(), 0),
        Value::Object(fields) => {
            let keys = fields.keys().map(String::len).sum();
            (fields.values().map(extent).collect(), keys)
        }
        value => (Vec::new(), value.as_str().map_or(0, str::len)),
    };

    let count: usize = parts.iter().map(|(count, _)| count).sum();
    let height = parts.iter().map(|(_, height)| height + 1).max().unwrap_or(0);
    (count + 1 + bytes / BYTES_PER_VALUE, height)
}

/// Converts an unquoted scalar. In a stack, a number stays a string if its spelling matters: `3.10`
/// is a version, and `0440` is a file mode.
fn plain_scalar(text: String, dialect: Dialect) -> Value {
    match text.as_str() {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => Value::Bool(true),
        "false" | "False" | "FALSE" => Value::Bool(false),
        digits => match (digits.parse::<i64>(), dialect) {
            (Ok(number), _) if number.to_string() == text => number.into(),
            (_, Dialect::Compose) => number::parse(digits).unwrap_or(Value::String(text)),
            (_, Dialect::Stack) => Value::String(text),
        },
    }
}

/// Applies a `<<` merge key. If several mappings have a key, the first wins.
fn apply_merge_key(merged: &mut Map<String, Value>, from: Value) {
    let mappings = match from {
        Value::Array(items) => items,
        mapping => vec![mapping],
    };
    for mapping in mappings {
        if let Value::Object(fields) = mapping {
            for (key, value) in fields {
                merged.entry(key).or_insert(value);
            }
        }
    }
}
