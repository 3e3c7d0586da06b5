//! Groups the keys of a route into middlewares with their options.

use std::collections::BTreeMap;

use types::route::middleware::MiddlewareKey;

use super::Result;

/// The value and the options of one middleware.
pub(super) struct Options<'a> {
    pub(super) kind: &'a str,
    pub(super) value: String,
    given: BTreeMap<&'a str, &'a str>,
    /// The options that were asked for, which are those that this kind has.
    known: Vec<&'static str>,
}

/// An option that has not been given to its middleware yet.
struct LooseOption<'a> {
    /// The number of middlewares before it.
    position: usize,
    kind: &'a str,
    name: &'a str,
    value: &'a str,
}

/// Splits a list at commas and spaces.
pub(super) fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', ' ']).filter(|item| !item.is_empty())
}

/// Gives each option to the nearest middleware of its kind before it, or else to the first one
/// after it. Repeated allow lists and users are merged, since no client could satisfy both.
pub(super) fn group(keys: &[MiddlewareKey]) -> Result<Vec<Options<'_>>> {
    let mut middlewares: Vec<Options<'_>> = Vec::new();
    let mut options = Vec::new();
    for (key, value) in keys {
        if let Some((kind, name)) = key.split_once('.') {
            options.push(LooseOption { position: middlewares.len(), kind, name, value });
        } else if ["allow", "basic-auth"].contains(&key.as_str())
            && let Some(first) = middlewares.iter_mut().find(|earlier| earlier.kind == key)
        {
            first.value = format!("{},{value}", first.value);
        } else {
            middlewares.push(Options {
                kind: key,
                value: value.clone(),
                given: BTreeMap::new(),
                known: Vec::new(),
            });
        }
    }

    for LooseOption { position, kind, name, value } in options {
        let (before, after) = middlewares.split_at_mut(position);
        let mut nearest_first = before.iter_mut().rev().chain(after);
        let Some(owner) = nearest_first.find(|middleware| middleware.kind == kind) else {
            return Err(format!("{kind}.{name} needs the key {kind}"));
        };
        if owner.given.insert(name, value).is_some() {
            return Err(format!("{kind}.{name} is given twice"));
        }
    }
    Ok(middlewares)
}

impl<'a> Options<'a> {
    pub(super) fn take(&mut self, name: &'static str) -> Option<&'a str> {
        self.known.push(name);
        self.given.remove(name)
    }

    pub(super) fn list(&mut self, name: &'static str) -> Vec<String> {
        let items = list(self.take(name).unwrap_or_default());
        items.map(str::to_owned).collect()
    }

    pub(super) fn flag(&mut self, name: &'static str) -> Result<bool> {
        match self.take(name) {
            None | Some("false") => Ok(false),
            Some("" | "true") => Ok(true),
            Some(_) => Err(format!("{name} must be true or false")),
        }
    }

    /// Rejects the options that nobody has asked for.
    pub(super) fn finish(&self) -> Result<()> {
        match (self.given.keys().next(), self.known.join(", ")) {
            (None, _) => Ok(()),
            (Some(name), known) if known.is_empty() => Err(format!("unknown option {name:?}")),
            (Some(name), known) => Err(format!("unknown option {name:?}; it has {known}")),
        }
    }
}
