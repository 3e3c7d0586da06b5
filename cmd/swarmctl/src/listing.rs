//! Helpers for commands that read a server stream and print it as a table.

pub(crate) use manager_client::list::collect;
use serde_json::Value;

use crate::error::{CliError, Result};
use crate::out;
use crate::out::listing::{ListArgs, Listing, Row};
pub(crate) use crate::times::shown as time;

pub(crate) type Columns = &'static [(&'static str, &'static str)];

/// Prints rows, each of which is an object with the field `ID`.
pub(crate) fn table(
    columns: Columns,
    rows: impl Iterator<Item = Value>,
    args: &ListArgs,
) -> Result<()> {
    if !args.filter.is_empty() {
        return Err(CliError::Usage("this list has no filters".to_owned()));
    }
    let rows: Vec<Row> = rows.filter_map(|row| row.as_object().cloned()).collect();
    let has_id = columns.iter().any(|(field, _)| *field == "ID");
    let listing =
        Listing { columns, extra: if has_id { &[] } else { &[("ID", "ID")] }, table: None, rows };
    out::list(&listing, args)
}
