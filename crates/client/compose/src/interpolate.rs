//! `${NAME}` in the values of a compose file.

use std::cell::RefCell;
use std::collections::BTreeSet;

/// More levels of `${A:-${B}}` than any file has; stops what would use up the stack.
const DEPTH_MAX: usize = 64;

/// Where values come from, and which were missed.
pub(crate) struct Variables<'a> {
    pub(crate) lookup: &'a dyn Fn(&str) -> Option<String>,
    /// Those that are not set and have no default.
    pub(crate) unset: RefCell<BTreeSet<String>>,
}

impl Variables<'_> {
    fn or_empty(&self, name: &str) -> String {
        (self.lookup)(name).unwrap_or_else(|| {
            self.unset.borrow_mut().insert(name.to_owned());
            String::new()
        })
    }
}

/// Puts the values of variables in place of their names. One that is not set is empty, unless the
/// text says otherwise: `${NAME:-default}`, `${NAME:?what is missing}`, `${NAME:+instead}`; without
/// the colon an empty value counts as set. `$$` is a dollar.
///
/// # Errors
/// What is wrong, or what the text says is missing.
pub(crate) fn interpolate(text: &str, variables: &Variables<'_>) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        rest = if let Some(after) = after.strip_prefix('$') {
            out.push('$');
            after
        } else if let Some(after) = after.strip_prefix('{') {
            let end = closing(after).map_err(|why| format!("\"{text}\" has {why}"))?;
            out.push_str(&braced(&after[..end], variables)?);
            &after[end + 1..]
        } else {
            let end = after.find(|c: char| !is_of_name(c)).unwrap_or(after.len());
            let (name, after) = after.split_at(end);
            // Mostly a password hash, whose other parts would be taken for names.
            if name.starts_with(|c: char| c.is_ascii_digit()) {
                return Err(format!(
                    "\"{text}\" has a $ without a name; write $$ for a dollar"
                ));
            }
            match name {
                "" => out.push('$'),
                name => out.push_str(&variables.or_empty(name)),
            }
            after
        };
    }
    out.push_str(rest);
    Ok(out)
}

fn is_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Where the brace closes that is open; defaults may have braces of their own.
fn closing(text: &str) -> Result<usize, &'static str> {
    let mut depth = 0_usize;
    for (at, c) in text.char_indices() {
        match c {
            '{' if depth == DEPTH_MAX => return Err("too many levels of braces"),
            '{' => depth += 1,
            '}' if depth == 0 => return Ok(at),
            '}' => depth -= 1,
            _ => {}
        }
    }
    Err("no closing brace")
}

fn braced(text: &str, variables: &Variables<'_>) -> Result<String, String> {
    let end = text.find(|c: char| !is_of_name(c)).unwrap_or(text.len());
    let (name, rest) = text.split_at(end);
    if name.is_empty() {
        return Err(format!("${{{text}}} names no variable"));
    }
    let (rest, is_strict) = match rest.strip_prefix(':') {
        Some(rest) => (rest, true),
        None => (rest, false),
    };
    let value = (variables.lookup)(name).filter(|value| !is_strict || !value.is_empty());
    let otherwise = |text: &str| interpolate(text, variables);
    match (rest.chars().next(), value) {
        (None, _) if !is_strict => Ok(variables.or_empty(name)),
        (Some('-' | '?'), Some(value)) => Ok(value),
        (Some('-'), None) => otherwise(&rest[1..]),
        (Some('+'), Some(_)) => otherwise(&rest[1..]),
        (Some('+'), None) => Ok(String::new()),
        (Some('?'), None) => {
            let says = otherwise(&rest[1..])?;
            let says = if says.is_empty() {
                "it is not set"
            } else {
                &says
            };
            Err(format!("variable {name}: {says}"))
        }
        _ => Err(format!("${{{text}}} is no way to name a variable")),
    }
}
