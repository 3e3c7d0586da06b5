//! Turns the JSON reports of a benchmark into a Markdown table.

use anyhow::{Context, ensure};
use serde_json::Value;

/// A heading, the JSON pointer to a value, and the number of decimals.
pub(super) type Column = (&'static str, &'static str, usize);

/// The layout of a table.
pub(super) struct Table {
    /// JSON pointers to nested lists. Each element of the last list is a row, and without a list,
    /// each report is one. A value that a row lacks is taken from the objects around it.
    pub(super) rows: &'static [&'static str],
    pub(super) columns: &'static [Column],
}

impl Table {
    /// Fails if a report lacks a value, so that a changed report cannot leave gaps in a page.
    pub(super) fn render(&self, reports: &[Value]) -> anyhow::Result<String> {
        let headings: Vec<_> = self.columns.iter().map(|column| column.0).collect();
        let mut text = format!("| {} |\n|", headings.join(" | "));
        text += &"---|".repeat(headings.len());
        let mut rows = Vec::new();
        for report in reports {
            collect_rows(vec![report], self.rows, &mut rows)?;
        }
        for row in rows {
            text += "\n|";
            for (_, pointer, decimals) in self.columns {
                let value = row.iter().rev().find_map(|object| object.pointer(pointer));
                let cell = value.and_then(|value| cell(value, *decimals));
                let cell = cell.with_context(|| format!("the report has no value {pointer}"))?;
                text += &format!(" {cell} |");
            }
        }
        Ok(text + "\n")
    }
}

/// Adds the rows below the last of `parents`, each after the objects around it.
fn collect_rows<'a>(
    parents: Vec<&'a Value>,
    lists: &[&str],
    rows: &mut Vec<Vec<&'a Value>>,
) -> anyhow::Result<()> {
    let Some((pointer, inner)) = lists.split_first() else {
        rows.push(parents);
        return Ok(());
    };
    let list = parents.last().and_then(|it| it.pointer(pointer)?.as_array());
    let list = list.with_context(|| format!("the report has no list {pointer}"))?;
    ensure!(!list.is_empty(), "the list {pointer} is empty");
    let mut elements = list.iter();
    elements.try_for_each(|element| collect_rows([&parents[..], &[element]].concat(), inner, rows))
}

fn cell(value: &Value, decimals: usize) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(grouped(number.as_f64()?, decimals)),
        Value::Array(values) => {
            let cells = values.iter().map(|value| cell(value, decimals));
            Some(cells.collect::<Option<Vec<_>>>()?.join("; "))
        }
        Value::Null | Value::Bool(_) | Value::Object(_) => None,
    }
}

/// Formats a number with commas between thousands. A number that rounds to zero has no sign.
fn grouped(number: f64, decimals: usize) -> String {
    let mut text = format!("{:.decimals$}", number.abs());
    let mut at = text.find('.').unwrap_or(text.len());
    while at > 3 {
        at -= 3;
        text.insert(at, ',');
    }

    let is_zero = text.chars().all(|character| matches!(character, '0' | '.'));
    if number < 0.0 && !is_zero {
        text.insert(0, '-');
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TABLE: Table = Table {
        rows: &["/runs", "/costs"],
        columns: &[("Size", "/size", 0), ("Time (s)", "/secs", 1)],
    };

    #[test]
    fn a_row_takes_missing_values_from_the_objects_around_it() {
        let costs = json!([{"secs": 1234.56}, {"secs": [-100, 2], "size": "all"}]);
        let report = json!({"secs": 0, "runs": [{"size": 1_000_000, "costs": costs}]});
        assert_eq!(
            TABLE.render(&[report]).unwrap(),
            "| Size | Time (s) |\n|---|---|\n| 1,000,000 | 1,234.6 |\n| all | -100.0; 2.0 |\n"
        );
    }

    #[test]
    fn a_number_that_rounds_to_zero_has_no_sign() {
        assert_eq!(grouped(-0.004, 2), "0.00");
        assert_eq!(grouped(-0.4, 0), "0");
        assert_eq!(grouped(-0.006, 2), "-0.01");
        assert_eq!(grouped(-1000.0, 0), "-1,000");
    }

    #[test]
    fn a_missing_value_is_an_error() {
        // JSON has null in place of a ratio that is not a number.
        for costs in [json!([]), json!([{}]), json!([{"secs": null}]), json!(1)] {
            let report = json!({"runs": [{"size": 1, "costs": costs}]});
            assert!(TABLE.render(&[report]).is_err(), "{costs}");
        }
    }
}
