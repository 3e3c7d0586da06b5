//! The comma-separated fields of a route. As in CSV, a value in double quotes may contain commas,
//! and a doubled quotation mark stands for one.

use std::borrow::Cow;

/// A field's key, and its value unless it is a bare word.
pub(super) type Field<'a> = (&'a str, Option<Cow<'a, str>>);

/// Splits a route into its fields.
pub(super) fn split(mut text: &str) -> Result<Vec<Field<'_>>, String> {
    let mut fields = Vec::new();
    loop {
        let part = text.split(',').next().unwrap_or_default();
        let mut rest = &text[part.len()..];
        // A path in the short form may contain an equals sign.
        let pair = part.split_once('=').filter(|(key, _)| !key.contains('/'));
        let quoted = pair.and_then(|(key, _)| text[key.len() + 1..].trim_start().strip_prefix('"'));

        fields.push(match (pair, quoted) {
            (None, _) => (part.trim(), None),
            (Some((key, value)), None) => (key.trim(), Some(value.trim().into())),
            (Some((key, _)), Some(quoted)) => {
                let unclosed =
                    || format!("the quotes of {:?} do not enclose its value", key.trim());
                let (value, after) = unquote(quoted).ok_or_else(unclosed)?;
                rest = after;
                (key.trim(), Some(value.into()))
            }
        });

        match rest.strip_prefix(',') {
            Some(next) => text = next,
            None => return Ok(fields),
        }
    }
}

/// Reads up to the closing quotation mark, which must end the field.
fn unquote(mut text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    loop {
        let (head, rest) = text.split_once('"')?;
        value.push_str(head);
        let Some(more) = rest.strip_prefix('"') else {
            let rest = rest.trim_start();
            return (rest.is_empty() || rest.starts_with(',')).then_some((value, rest));
        };
        value.push('"');
        text = more;
    }
}

/// Returns a value as it is written in a route.
pub fn quote(value: &str) -> Cow<'_, str> {
    if value.contains(',') || value.starts_with('"') || value.trim() != value {
        format!("\"{}\"", value.replace('"', "\"\"")).into()
    } else {
        value.into()
    }
}
