//! The view model of a page. All strings are plain text, and only the templates write markup.

use askama::Template;

use crate::chart::Chart;
use crate::visitor::Account;

/// Rows of a table on one page.
const PAGE_ROWS: usize = 100;

/// The path of each section, which also names its icon, and its title.
const SECTIONS: [(&str, &str); 8] = [
    ("overview", "Overview"),
    ("stacks", "Stacks"),
    ("services", "Services"),
    ("nodes", "Nodes"),
    ("networks", "Networks"),
    ("volumes", "Volumes"),
    ("routes", "Routes"),
    ("events", "Events"),
];

/// Classes of the style sheet.
pub(crate) mod tone {
    pub(crate) const GOOD: &str = "good";
    pub(crate) const BUSY: &str = "busy";
    pub(crate) const WARN: &str = "warn";
    pub(crate) const BAD: &str = "bad";
    pub(crate) const IDLE: &str = "idle";
    pub(crate) const OLD: &str = "old";
}

#[derive(Default, Template)]
#[template(path = "page.html")]
pub(crate) struct Page {
    /// The current section in the navigation, or an empty string for a page without navigation.
    pub(crate) section: &'static str,
    pub(crate) title: String,
    pub(crate) subtitle: String,
    pub(crate) badge: Option<Cell>,
    pub(crate) banner: String,
    pub(crate) buttons: Vec<Cell>,
    pub(crate) parts: Vec<Part>,
    pub(crate) account: Account,
    /// Whether the browser refreshes the page automatically. Forms are not refreshed, because they
    /// must submit the object version that the user saw.
    pub(crate) is_live: bool,
}

pub(crate) enum Part {
    Problems(Vec<Problem>),
    Stats(Vec<Stat>),
    Map(Map),
    Charts(Vec<Chart>),
    Table(Table),
    Facts(&'static str, Vec<(&'static str, Cell)>),
    /// Live logs, with the URL of their event stream.
    Logs(String),
    Form(Form),
    Text(String),
    /// One line, in which backticks mark commands.
    Remark(String),
}

impl Page {
    pub(crate) fn new(section: &'static str, title: impl Into<String>, parts: Vec<Part>) -> Self {
        Self {
            section,
            title: title.into(),
            parts,
            is_live: true,
            ..Self::default()
        }
    }

    /// Creates a page with only a message.
    pub(crate) fn notice(section: &'static str, title: &str, text: impl Into<String>) -> Self {
        Self {
            is_live: false,
            ..Self::new(section, title, vec![Part::Text(text.into())])
        }
    }

    /// Cuts long tables to one page, counted from 1. `query` is the rest of the query string.
    pub(crate) fn paginate(&mut self, number: usize, query: &str) {
        for part in &mut self.parts {
            if let Part::Table(table) = part {
                table.paginate(number, query);
            }
        }
    }

    fn sections(&self) -> Vec<(&'static str, &'static str, &'static str)> {
        let current = |path| {
            if path == self.section {
                "page"
            } else {
                "false"
            }
        };
        Vec::from(SECTIONS.map(|(path, title)| (path, title, current(path))))
    }
}

/// A styled value.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) class: String,
    pub(crate) href: String,
    pub(crate) note: String,
    pub(crate) percent: Option<u64>,
}

impl Cell {
    pub(crate) fn text(text: impl ToString) -> Self {
        Self::styled("", text)
    }

    pub(crate) fn styled(class: &str, text: impl ToString) -> Self {
        let text = Some(text.to_string()).filter(|text| !text.is_empty());
        Self {
            class: if text.is_some() { class } else { "muted" }.to_owned(),
            text: text.unwrap_or("–".into()),
            ..Self::default()
        }
    }

    pub(crate) fn badge(tone: &str, text: impl ToString) -> Self {
        Self::styled(&format!("badge {tone}"), text)
    }

    /// Creates a link to an object's page, or a dash if `text` is empty.
    pub(crate) fn link(text: &str, section: &str, key: &str) -> Self {
        match text {
            "" => Self::text(""),
            _ => Self::text(text).to(path(section, key)),
        }
    }

    pub(crate) fn meter(text: impl ToString, part: u64, all: u64) -> Self {
        let percent = part.saturating_mul(100).checked_div(all);
        Self {
            percent: percent.map(|percent| percent.min(100)),
            ..Self::text(text)
        }
    }

    pub(crate) fn to(mut self, href: impl Into<String>) -> Self {
        self.href = href.into();
        self
    }

    pub(crate) fn note(mut self, note: impl Into<String>) -> Self {
        self.note = note.into();
        self
    }
}

/// Returns the URL of an object's page. The key is a query parameter, so that `..` or `/` in a name
/// cannot change the path.
pub(crate) fn path(section: &str, key: &str) -> String {
    let key: String = form_urlencoded::byte_serialize(key.as_bytes()).collect();
    format!("/{section}?id={key}")
}

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) title: &'static str,
    pub(crate) columns: Vec<&'static str>,
    pub(crate) rows: Vec<Vec<Cell>>,
    /// The message and the suggested command for an empty table.
    pub(crate) empty: (&'static str, &'static str),
    pub(crate) footer: Vec<Cell>,
}

impl Table {
    /// Creates a table. `columns` is a comma-separated list of headings.
    pub(crate) fn new(
        (title, columns): (&'static str, &'static str),
        rows: impl Iterator<Item = Vec<Cell>>,
        empty: (&'static str, &'static str),
    ) -> Self {
        Self {
            title,
            columns: columns.split(',').collect(),
            rows: rows.collect(),
            empty,
            footer: Vec::new(),
        }
    }

    fn paginate(&mut self, number: usize, query: &str) {
        let (count, last) = (self.rows.len(), self.rows.len().div_ceil(PAGE_ROWS));
        if last < 2 {
            return;
        }
        let number = number.clamp(1, last);
        let first = (number - 1) * PAGE_ROWS;
        self.rows = self.rows.drain(first..).take(PAGE_ROWS).collect();
        let range = format!("{}–{} of {count}", first + 1, first + self.rows.len());
        self.footer.push(Cell::text(range));
        for (text, to) in [("Previous", number - 1), ("Next", number + 1)] {
            if (1..=last).contains(&to) {
                let href = format!("?{query}&page={to}");
                self.footer.push(Cell::styled("button", text).to(href));
            }
        }
    }
}

pub(crate) struct Problem {
    pub(crate) tone: &'static str,
    pub(crate) subject: Cell,
    pub(crate) hint: String,
}

impl Problem {
    /// Splits the hint into parts, each with whether it is in backticks.
    fn hint_pieces(&self) -> impl Iterator<Item = (&str, bool)> {
        self.hint.split('`').zip([false, true].into_iter().cycle())
    }
}

pub(crate) struct Stat {
    pub(crate) label: &'static str,
    pub(crate) value: Cell,
}

pub(crate) struct Map {
    pub(crate) columns: Vec<Column>,
    /// Tasks are squares without names.
    pub(crate) is_dense: bool,
    pub(crate) omitted: String,
}

pub(crate) struct Column {
    pub(crate) head: Cell,
    pub(crate) tone: &'static str,
    pub(crate) meters: Vec<Stat>,
    pub(crate) tasks: Vec<Tile>,
}

pub(crate) struct Tile {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) tone: &'static str,
    pub(crate) title: String,
}

#[derive(Default)]
pub(crate) struct Form {
    pub(crate) text: String,
    pub(crate) warnings: Vec<String>,
    pub(crate) hidden: Vec<(&'static str, String)>,
    pub(crate) replicas: Option<u64>,
    /// The equivalent command; the number of replicas follows it.
    pub(crate) command: String,
    pub(crate) button: &'static str,
    pub(crate) back: String,
}
