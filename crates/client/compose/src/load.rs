//! From texts to one document: YAML, variables, and later files over earlier ones.

use serde_json::Value;

use crate::field::{ComposeError, Result};
use crate::interpolate::{Variables, interpolate};
use crate::merge::merge;
use crate::yaml::documents;

/// All files as one.
#[derive(Debug, Clone, PartialEq)]
pub struct Document {
    pub(crate) value: Value,
    /// What `~` stands for.
    pub(crate) home: Option<String>,
    /// Variables that were taken as empty because they are not set.
    pub unset: Vec<String>,
}

/// Reads files in their order; later ones add to earlier ones and override them.
///
/// # Errors
/// If a text is not YAML, or a variable that it needs is missing.
pub fn read(texts: &[String], lookup: &dyn Fn(&str) -> Option<String>) -> Result<Document> {
    let variables = Variables {
        lookup,
        unset: <_>::default(),
    };
    let mut whole = Value::Null;
    for text in texts {
        for mut document in documents(text)? {
            fill_in(&mut document, "", &variables)?;
            merge(&mut whole, document, "");
        }
    }
    Ok(Document {
        value: whole,
        home: lookup("HOME").filter(|home| !home.is_empty()),
        unset: variables.unset.take().into_iter().collect(),
    })
}

fn fill_in(value: &mut Value, path: &str, variables: &Variables<'_>) -> Result<()> {
    match value {
        Value::String(text) => {
            let fail = |why| ComposeError::Value {
                path: path.to_owned(),
                why,
            };
            *text = interpolate(text, variables).map_err(fail)?;
        }
        Value::Array(items) => {
            for (at, item) in items.iter_mut().enumerate() {
                fill_in(item, &format!("{path}[{at}]"), variables)?;
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields.iter_mut() {
                let path = if path.is_empty() {
                    key.clone()
                } else {
                    format!("{path}.{key}")
                };
                fill_in(field, &path, variables)?;
            }
        }
        _ => {}
    }
    Ok(())
}
