//! `${NAME}` in the values of compose files and env files.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Dialect;
use super::restricted::Origin;
use crate::error::{ComposeError, Result};
use crate::field::join;

/// The maximum nesting of `${A:-${B}}`, which prevents a stack overflow.
const DEPTH_MAX: usize = 64;

/// The maximum number of bytes that variables may insert in one project. Without a limit, repeated
/// `A=$A$A` lines would exhaust the memory.
const INSERTED_BYTES_MAX: usize = 64 << 20;

const DOLLAR_HINT: &str = "write $$ for a literal dollar sign";

/// Looks up the value of a variable.
pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A text in which variables were taken as empty, because they are not set and have no default.
#[derive(Debug, Clone)]
pub(crate) struct Gap {
    /// The key in a compose file, or the name that a line of an env file sets.
    pub path: String,
    /// The text after the interpolation.
    pub text: String,
    pub variables: BTreeSet<String>,
}

/// The sorted names of the variables of all gaps.
pub(crate) fn unset_names(gaps: &[Gap]) -> Vec<String> {
    let names: BTreeSet<_> = gaps.iter().flat_map(|gap| &gap.variables).collect();
    names.into_iter().cloned().collect()
}

/// Replaces variables by their values, and remembers which were missing.
pub(super) struct Interpolator {
    dialect: Dialect,
    pub gaps: RefCell<Vec<Gap>>,
    /// The unset variables of the text that is being interpolated.
    unset: RefCell<BTreeSet<String>>,
    /// The variables whose values a deployer has chosen. See [`super::restricted`].
    pub restricted: RefCell<BTreeMap<String, Origin>>,
    /// Whether `${NAME:?}` is taken as empty, because the stored variables are not known yet.
    pub tolerates_missing: bool,
    /// The variables that are replaced by a [mark](super::lacking::mark) if they are not set.
    pub marked: BTreeSet<String>,
    /// The number of bytes that variables have inserted so far.
    inserted: Cell<usize>,
}

impl Interpolator {
    pub(super) fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            gaps: RefCell::default(),
            unset: RefCell::default(),
            restricted: RefCell::default(),
            tolerates_missing: false,
            marked: BTreeSet::new(),
            inserted: Cell::new(0),
        }
    }

    /// Interpolates all values of a tree, but not its keys.
    pub(super) fn tree(&self, value: &mut Value, path: &str, lookup: Lookup<'_>) -> Result<()> {
        match value {
            Value::String(text) if text.contains('$') => *text = self.text(text, path, lookup)?,
            Value::Array(items) => {
                for (at, item) in items.iter_mut().enumerate() {
                    self.tree(item, &format!("{path}[{at}]"), lookup)?;
                }
            }
            Value::Object(fields) => {
                for (key, field) in fields.iter_mut() {
                    self.tree(field, &join(path, key), lookup)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Interpolates one text. A variable that is not set is empty, unless the text says otherwise:
    /// `${NAME:-default}`, `${NAME:?message}`, `${NAME:+replacement}`. Without the colon, an empty
    /// value counts as set.
    pub(super) fn text(&self, text: &str, path: &str, lookup: Lookup<'_>) -> Result<String> {
        let text = self.expand(text, path, lookup)?;

        let variables = self.unset.take();
        if !variables.is_empty() {
            let gap = Gap { path: path.to_owned(), text: text.clone(), variables };
            self.gaps.borrow_mut().push(gap);
        }
        Ok(text)
    }

    fn expand(&self, text: &str, path: &str, lookup: Lookup<'_>) -> Result<String> {
        let invalid = |why: &str| ComposeError::invalid(path, why).with_hint(DOLLAR_HINT);
        let mut out = String::new();
        let mut rest = text;

        while let Some((before, after)) = rest.split_once('$') {
            out.push_str(before);
            let (value, after) = match (after.chars().next(), split_name(after)) {
                (Some('$'), _) => ("$".to_owned(), &after[1..]),
                (Some('{'), _) => {
                    let inner = &after[1..];
                    let end = find_closing_brace(inner, self.dialect).map_err(invalid)?;
                    (self.braced(&inner[..end], path, lookup)?, &inner[end + 1..])
                }
                // A `$` before a digit usually belongs to a password hash such as `$2y$05$abc`.
                // Fail, because `$abc` would otherwise be expanded as a variable.
                (Some('0'..='9'), _) if self.dialect == Dialect::Stack => {
                    return Err(invalid("the value has a $ without a variable name"));
                }
                (_, ("", _)) => ("$".to_owned(), after),
                (_, (name, after)) => (self.or_empty(name, lookup), after),
            };

            self.inserted.set(self.inserted.get() + value.len());
            if self.inserted.get() > INSERTED_BYTES_MAX {
                let why = format!("variables expand to over {} MiB", INSERTED_BYTES_MAX >> 20);
                return Err(ComposeError::invalid(path, why));
            }

            out.push_str(&value);
            rest = after;
        }

        out.push_str(rest);
        Ok(out)
    }

    /// Returns the value of a variable. If it is not set, records that and returns an empty string.
    fn or_empty(&self, name: &str, lookup: Lookup<'_>) -> String {
        lookup(name).unwrap_or_else(|| {
            self.unset.borrow_mut().insert(name.to_owned());
            if self.marked.contains(name) { super::lacking::mark(name) } else { String::new() }
        })
    }

    /// Expands the text between `${` and `}`: a name, and optionally an operator and its operand.
    fn braced(&self, text: &str, path: &str, lookup: Lookup<'_>) -> Result<String> {
        let (name, rest) = split_name(text);
        let has_colon = rest.starts_with(':');
        let rest = rest.strip_prefix(':').unwrap_or(rest);
        let value = lookup(name).filter(|value| !has_colon || !value.is_empty());

        let operand = || match &rest[1..] {
            text if self.dialect == Dialect::Stack && is_literal(text, lookup) => Ok(text.into()),
            text => self.expand(text, path, lookup),
        };
        let invalid = || {
            let why = format!("${{{text}}} is not a valid variable");
            Err(ComposeError::invalid(path, why).with_hint(DOLLAR_HINT))
        };
        if name.is_empty() {
            return invalid();
        }

        match (rest.chars().next(), value) {
            (None, _) if !has_colon => Ok(self.or_empty(name, lookup)),
            (Some('-' | '?'), Some(value)) => Ok(value),
            (Some('-'), None) | (Some('+'), Some(_)) => operand(),
            (Some('+'), None) => Ok(String::new()),
            (Some('?'), None) if self.tolerates_missing => Ok(self.or_empty(name, lookup)),
            (Some('?'), None) => {
                let given = operand()?;
                let message = if given.is_empty() { "it is not set" } else { &given };
                let why = format!("variable {name}: {message}");
                Err(ComposeError::invalid(path, why))
            }
            _ => invalid(),
        }
    }
}

/// The variable name that a text begins with, if any, and the rest.
pub(crate) fn split_name(text: &str) -> (&str, &str) {
    let end = if text.starts_with(|c: char| c.is_ascii_digit()) {
        Some(0)
    } else {
        text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
    };
    text.split_at(end.unwrap_or(text.len()))
}

/// The position of the brace that closes an open one; defaults may have braces of their own.
fn find_closing_brace(text: &str, dialect: Dialect) -> std::result::Result<usize, &'static str> {
    let mut depth = 0_usize;
    for (at, c) in text.char_indices() {
        match c {
            '{' if depth == DEPTH_MAX => return Err("the value has too many levels of braces"),
            '{' => depth += 1,
            '}' if depth == 0 => return Ok(at),
            '}' => depth -= 1,
            _ => {}
        }
    }
    // The braces are unbalanced, as in `${A:-{}`. The dialects end the variable differently.
    let unbalanced = match dialect {
        Dialect::Compose => text.rfind('}'),
        Dialect::Stack => text.find('}'),
    };
    unbalanced.ok_or("the value has ${ without a closing brace")
}

/// Returns whether the default in a stack file's `${NAME:-default}` is used without expansion, as
/// `docker stack` uses all of them. A default whose variables are all set is expanded.
fn is_literal(default: &str, lookup: Lookup<'_>) -> bool {
    let is_not_variable = |after: &str| match split_name(after) {
        ("", rest) => rest.starts_with(|c: char| c.is_ascii_digit()),
        (name, _) => lookup(name).is_none(),
    };
    let mut dollars = default.split("$$").flat_map(|part| part.split('$').skip(1));
    !default.contains("${") && dollars.any(is_not_variable)
}
