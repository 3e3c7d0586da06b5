//! A list of objects as a table, as JSON lines, through a template, or as bare ids.

use serde_json::{Map, Value};

use super::template::Template;
use super::{FormatError, escape, object, table};

type Result<T> = std::result::Result<T, FormatError>;

/// Flags of every command that lists.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ListArgs {
    /// Show only ids
    #[arg(short, long)]
    pub quiet: bool,
    /// Show only what matches (KEY=VALUE, may be repeated)
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filter: Vec<String>,
    /// "table", "json", "table TEMPLATE" or a Go template such as '{{.ID}} {{.Name}}'
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Do not shorten ids and texts
    #[arg(long)]
    pub no_trunc: bool,
}

impl ListArgs {
    /// The format, unless it is the default table.
    pub(crate) fn other_format(&self) -> Option<&str> {
        let format = self.format.as_deref();
        format.filter(|format| !matches!(*format, "" | "table"))
    }
}

/// One object of a list: field names as templates have them, in order.
pub type Row = Map<String, Value>;

/// Objects with the columns of their table.
pub struct Listing {
    /// Field and header of each column of the default table.
    pub columns: &'static [(&'static str, &'static str)],
    /// Field and header of what only templates show.
    pub extra: &'static [(&'static str, &'static str)],
    /// Template of the default table where a column is more than a field.
    pub table: Option<&'static str>,
    /// The objects.
    pub rows: Vec<Row>,
}

/// Field that `--quiet` shows.
const QUIET_FIELD: &str = "ID";

impl Listing {
    /// The text that a user asked for.
    ///
    /// # Errors
    /// If the format is not a template or names a field that the objects do not have.
    pub fn render(&self, args: &ListArgs) -> Result<String> {
        self.render_rows(self.rows.iter().cloned(), args)
    }

    /// The same for rows that are made one by one and not kept.
    ///
    /// # Errors
    /// As [`Self::render`].
    pub fn render_rows(&self, rows: impl Iterator<Item = Row>, args: &ListArgs) -> Result<String> {
        if args.quiet {
            return Ok(ids(rows.map(|row| cell(&row, QUIET_FIELD))));
        }
        match args.other_format() {
            None => match self.table {
                Some(template) => self.template_table(rows, template),
                None => Ok(self.table(rows)),
            },
            Some("json") => {
                let json = |row: Row| escape::line(&object::printed(&row.into()).to_string());
                Ok(lines(rows.map(json)))
            }
            Some(format) => match format.strip_prefix("table ") {
                Some(template) => self.template_table(rows, &unescape(template)),
                None => self.template(rows, &unescape(format)),
            },
        }
    }

    fn table(&self, rows: impl Iterator<Item = Row>) -> String {
        let columns = || self.columns.iter();
        let mut lines = vec![table::tabbed(columns().map(|(_, header)| header))];
        lines.extend(rows.map(|row| table::tabbed(columns().map(|(field, _)| cell(&row, field)))));
        table::align_tabbed(&lines)
    }

    fn template(&self, rows: impl Iterator<Item = Row>, text: &str) -> Result<String> {
        let template = Template::parse(text)?;
        let mut rows = rows.peekable();
        if rows.peek().is_none() {
            // A wrong field is an error also when there is nothing to show.
            self.headers(&template)?;
        }
        rows.map(|row| Ok(template.render(&row.into())? + "\n"))
            .collect()
    }

    fn template_table(&self, rows: impl Iterator<Item = Row>, text: &str) -> Result<String> {
        let template = Template::parse(text)?;
        let mut lines = vec![self.headers(&template)?];
        for row in rows {
            lines.push(template.render(&row.into())?);
        }
        Ok(table::align_tabbed(&lines))
    }

    /// The template over the names of the columns.
    fn headers(&self, template: &Template) -> Result<String> {
        let all = self.columns.iter().chain(self.extra);
        let headers: Row = all
            .map(|(f, header)| ((*f).to_owned(), Value::from(*header)))
            .collect();
        template.render_headers(&Value::from(headers))
    }
}

/// What `--quiet` shows.
pub(crate) fn ids(ids: impl Iterator<Item = impl AsRef<str>>) -> String {
    let mut text = String::new();
    for id in ids {
        escape::push_line(&mut text, id.as_ref());
        text.push('\n');
    }
    text
}

fn cell(row: &Row, field: &str) -> String {
    match row.get(field) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Null) | None => String::new(),
        Some(other) => other.to_string(),
    }
}

fn lines(texts: impl Iterator<Item = String>) -> String {
    texts.map(|text| text + "\n").collect()
}

/// Shells pass `\t` and `\n` on as two characters each.
pub fn unescape(text: &str) -> String {
    text.replace("\\t", "\t").replace("\\n", "\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn listing() -> Listing {
        let row = |id: &str, name: &str| match json!({"ID": id, "Name": name, "Labels": "a=1"}) {
            Value::Object(row) => row,
            _ => unreachable!(),
        };
        Listing {
            columns: &[("ID", "ID"), ("Name", "NAME")],
            extra: &[("Labels", "LABELS")],
            table: None,
            rows: vec![row("x1", "web"), row("y2", "database")],
        }
    }

    fn render(format: &str) -> Result<String> {
        listing().render(&ListArgs {
            format: Some(format.into()),
            ..ListArgs::default()
        })
    }

    #[test]
    fn each_format_shows_the_same_rows() {
        let plain = listing().render(&ListArgs::default()).unwrap();
        assert_eq!(plain, "ID   NAME\nx1   web\ny2   database\n");
        assert_eq!(render("{{.Name}}").unwrap(), "web\ndatabase\n");
        let table = render("table {{.Name}}\\t{{.Labels}}").unwrap();
        assert_eq!(table, "NAME       LABELS\nweb        a=1\ndatabase   a=1\n");
        let json = render("json").unwrap();
        assert!(
            json.starts_with("{\"ID\":\"x1\",\"Name\":\"web\",\"Labels\":\"a=1\"}\n"),
            "{json}"
        );
        let quiet = ListArgs {
            quiet: true,
            ..ListArgs::default()
        };
        assert_eq!(listing().render(&quiet).unwrap(), "x1\ny2\n");
    }

    #[test]
    fn functions_leave_headers_whole_and_an_empty_list_shows_nothing() {
        let last = "{{index (split .Labels \"=\") 1}}";
        let table = format!("table {{{{upper .Name}}}}\\t{last}");
        let expected = "NAME       LABELS\nWEB        1\nDATABASE   1\n";
        assert_eq!(render(&table).unwrap(), expected);
        let mut empty = listing();
        empty.rows.clear();
        for format in [last, "{{range split .Labels \",\"}}{{.}}{{end}}"] {
            let args = ListArgs {
                format: Some(format.into()),
                ..ListArgs::default()
            };
            assert_eq!(empty.render(&args).unwrap(), "", "{format}");
        }
    }

    #[test]
    fn one_label_is_looked_up_by_its_key() {
        let mut listing = listing();
        listing.extra = &[("Label", "LABEL")];
        for (row, value) in listing.rows.iter_mut().zip(["a", "b"]) {
            let labels = [("com.my-zone".to_owned(), value.to_owned())].into();
            row.insert(object::unprinted("Label"), crate::show::texts(&labels));
        }
        let render = |format: &str| {
            let format = Some(format.to_owned());
            let args = ListArgs {
                format,
                ..ListArgs::default()
            };
            listing.render(&args).unwrap()
        };
        let table = render("table {{.Name}}\\t{{.Label \"com.my-zone\"}}");
        assert_eq!(table, "NAME       my zone\nweb        a\ndatabase   b\n");
        assert_eq!(render("{{.Label \"other\"}}"), "\n\n");
        assert!(!render("json").contains("zone"));
    }

    #[test]
    fn an_unknown_field_is_named_even_in_an_empty_list() {
        let mut empty = listing();
        empty.rows.clear();
        let args = ListArgs {
            format: Some("{{.Nmae}}".into()),
            ..ListArgs::default()
        };
        let error = empty.render(&args).unwrap_err().to_string();
        assert_eq!(
            error,
            "--format: no field \"Nmae\" in .Nmae; there are ID, Name, Labels"
        );
    }
}
