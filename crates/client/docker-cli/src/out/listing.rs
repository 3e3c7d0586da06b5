//! A list of objects as a table, as JSON lines, through a template, or as bare ids.

use serde_json::{Map, Value};

use super::template::Template;
use super::{FormatError, escape, object, table};

type Result<T> = std::result::Result<T, FormatError>;

/// Flags of every command that lists.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ListArgs {
    /// Show only IDs
    #[arg(short, long)]
    pub quiet: bool,
    /// Filter the output; repeatable
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filter: Vec<String>,
    /// "table", "json", "table TEMPLATE" or a Go template such as '{{.ID}} {{.Name}}'
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Do not truncate the output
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

/// One row of a list, keyed by template field name, in order.
pub type Row = Map<String, Value>;

/// Objects with the columns of their table.
pub struct Listing {
    /// Field and header of each column of the default table.
    pub columns: &'static [(&'static str, &'static str)],
    /// The field and header of each column that only templates can show.
    pub extra: &'static [(&'static str, &'static str)],
    /// The template of the default table, if its columns are not plain fields.
    pub table: Option<&'static str>,
    /// The objects.
    pub rows: Vec<Row>,
}

/// Field that `--quiet` shows.
const QUIET_FIELD: &str = "ID";

impl Listing {
    /// Renders the list in the requested format.
    ///
    /// # Errors
    /// If the format is not a template or names a field that the objects do not have.
    pub fn render(&self, args: &ListArgs) -> Result<String> {
        self.render_rows(self.rows.iter().cloned(), args)
    }

    /// Renders rows from an iterator, without storing them.
    ///
    /// # Errors
    /// As [`Self::render`].
    pub fn render_rows(&self, rows: impl Iterator<Item = Row>, args: &ListArgs) -> Result<String> {
        let mut printer = self.printer(args)?;
        for row in rows {
            printer.row(row)?;
        }
        printer.finish()
    }

    /// Returns a printer for streaming rows.
    ///
    /// # Errors
    /// If the template is invalid, or a table names an unknown field.
    pub fn printer(&self, args: &ListArgs) -> Result<Printer> {
        if args.quiet {
            return Ok(Printer { form: Form::Ids, text: String::new() });
        }

        let table = |text: &str| {
            let template = Template::parse(text)?;
            let lines = vec![self.headers(&template)?];
            Ok(Form::TemplateTable(template, lines))
        };

        let form = match (args.other_format(), self.table) {
            (None, Some(template)) => table(template)?,
            (None, None) => {
                let headers = self.columns.iter().map(|(_, header)| header);
                Form::Table(self.columns, vec![table::tabbed(headers)])
            }
            (Some("json"), _) => Form::Json,
            (Some(format), _) => match format.strip_prefix("table ") {
                Some(template) => table(&unescape(template))?,
                None => {
                    let template = Template::parse(&unescape(format))?;
                    let wrong_field = self.headers(&template).err();
                    Form::Template(template, wrong_field)
                }
            },
        };

        Ok(Printer { form, text: String::new() })
    }

    /// Renders the header line.
    fn headers(&self, template: &Template) -> Result<String> {
        let all = self.columns.iter().chain(self.extra);
        let headers: Row = all.map(|(f, header)| ((*f).to_owned(), Value::from(*header))).collect();
        template.render_headers(&Value::from(headers))
    }
}

/// Turns rows into text, one after the other.
pub struct Printer {
    form: Form,
    text: String,
}

/// The output format and its state. Tables are buffered until the end, because their column widths
/// depend on all rows.
enum Form {
    Ids,
    Json,
    /// Holds the error to report if the list turns out to be empty. The first row clears it.
    Template(Template, Option<FormatError>),
    Table(&'static [(&'static str, &'static str)], Vec<String>),
    TemplateTable(Template, Vec<String>),
}

impl Printer {
    /// Adds a row.
    ///
    /// # Errors
    /// If the template fails for the row.
    pub fn row(&mut self, row: Row) -> Result<()> {
        match &mut self.form {
            Form::Ids => self.line(&cell(&row, QUIET_FIELD)),
            Form::Json => self.line(&object::printed(&row.into()).to_string()),
            Form::Template(template, wrong_field) => {
                *wrong_field = None;
                self.text += &template.render(&row.into())?;
                self.text.push('\n');
            }
            Form::Table(columns, lines) => {
                let cells = columns.iter().map(|(field, _)| cell(&row, field));
                lines.push(table::tabbed(cells));
            }
            Form::TemplateTable(template, lines) => lines.push(template.render(&row.into())?),
        }
        Ok(())
    }

    /// Adds a row lazily, for long lists. `row` is called only if the format needs named fields.
    ///
    /// # Errors
    /// As [`Self::row`].
    pub fn row_from<C: IntoIterator<Item: AsRef<str>>>(
        &mut self,
        id: &str,
        cells: impl FnOnce() -> C,
        row: impl FnOnce() -> Row,
    ) -> Result<()> {
        match &mut self.form {
            Form::Ids => self.line(id),
            Form::Table(_, lines) => lines.push(table::tabbed(cells())),
            _ => self.row(row())?,
        }
        Ok(())
    }

    /// Takes the output that is ready so far.
    pub fn take(&mut self) -> String {
        std::mem::take(&mut self.text)
    }

    /// Returns the remaining output.
    ///
    /// # Errors
    /// If there was no row, and the template names a field that the objects do not have.
    pub fn finish(self) -> Result<String> {
        match self.form {
            Form::Template(_, Some(wrong_field)) => Err(wrong_field),
            Form::Table(_, lines) | Form::TemplateTable(_, lines) => {
                Ok(table::align_tabbed(&lines))
            }
            _ => Ok(self.text),
        }
    }

    fn line(&mut self, text: &str) {
        escape::push_line(&mut self.text, text);
        self.text.push('\n');
    }
}

fn cell(row: &Row, field: &str) -> String {
    match row.get(field) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Null) | None => String::new(),
        Some(other) => other.to_string(),
    }
}

/// Replaces the two-character sequences `\t` and `\n`, which shells do not interpret.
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
        listing().render(&ListArgs { format: Some(format.into()), ..ListArgs::default() })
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
        let quiet = ListArgs { quiet: true, ..ListArgs::default() };
        assert_eq!(listing().render(&quiet).unwrap(), "x1\ny2\n");
    }

    #[test]
    fn template_functions_preserve_headers_and_accept_empty_lists() {
        let last = "{{index (split .Labels \"=\") 1}}";
        let table = format!("table {{{{upper .Name}}}}\\t{last}");
        let expected = "NAME       LABELS\nWEB        1\nDATABASE   1\n";
        assert_eq!(render(&table).unwrap(), expected);
        let mut empty = listing();
        empty.rows.clear();
        for format in [last, "{{range split .Labels \",\"}}{{.}}{{end}}"] {
            let args = ListArgs { format: Some(format.into()), ..ListArgs::default() };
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
            let args = ListArgs { format, ..ListArgs::default() };
            listing.render(&args).unwrap()
        };
        let table = render("table {{.Name}}\\t{{.Label \"com.my-zone\"}}");
        assert_eq!(table, "NAME       my zone\nweb        a\ndatabase   b\n");
        assert_eq!(render("{{.Label \"other\"}}"), "\n\n");
        assert!(!render("json").contains("zone"));
    }

    #[test]
    fn reports_an_unknown_field_even_for_an_empty_list() {
        let mut empty = listing();
        empty.rows.clear();
        let args = ListArgs { format: Some("{{.Nmae}}".into()), ..ListArgs::default() };
        let error = empty.render(&args).unwrap_err().to_string();
        assert_eq!(error, "--format: no field \"Nmae\" in .Nmae; there are ID, Name, Labels");
    }
}
