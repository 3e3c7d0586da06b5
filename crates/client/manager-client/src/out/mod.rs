//! How results are written to standard output.

pub mod confirm;
pub mod inspect;
pub mod overlay;
mod spool;

use std::io::{IsTerminal, Write};

use serde_json::Value;

pub use self::spool::Spool;
pub use docker_cli::out::{escape, human, listing, object, pretty, table, template};

use self::listing::{ListArgs, Listing, unescape};
use self::template::Template;
use crate::error::Result;

/// Writes a text to standard output with one line feed at its end. Control characters other than
/// line feeds and tabs are escaped.
///
/// # Errors
/// If the output is closed.
pub fn print(text: &str) -> Result<()> {
    print_rendered(&escape::lines(text))
}

/// Prints a list as the flags ask.
///
/// # Errors
/// Fails if the format is invalid or the output is closed.
pub fn list(listing: &Listing, args: &ListArgs) -> Result<()> {
    print_rendered(&listing.render(args)?)
}

/// Writes a text whose values are escaped already, so that a user's template keeps its colours.
///
/// # Errors
/// If the output is closed.
pub fn print_rendered(text: &str) -> Result<()> {
    match overlay::current() {
        Some(overlay) => overlay.print(text),
        None => write_out(text),
    }
}

/// Like [`print_rendered`], but bypasses the overlay.
///
/// # Errors
/// If the output is closed.
pub fn write_out(text: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
    if !text.is_empty() && !text.ends_with('\n') {
        out.write_all(b"\n")?;
    }
    Ok(out.flush()?)
}

/// Prints a response as text, or with `--format` as JSON or through a template.
///
/// # Errors
/// Fails if the format is invalid or the output is closed.
pub fn print_formatted<T>(
    response: &T,
    format: Option<&str>,
    text: impl Fn(&T) -> String,
    value: impl Fn(&T) -> Value,
) -> Result<()> {
    match format {
        None => print(&text(response)),
        Some("json") => print(&format!("{:#}", object::printed(&value(response)))),
        Some(format) => print_rendered(&object_template(format)?.render(&value(response))?),
    }
}

/// Parses the `--format` template for a single object. Line breaks in values are kept for scripts,
/// but escaped on a terminal, so that a value cannot forge lines of output.
fn object_template(format: &str) -> Result<Template> {
    let is_read_by_script = !std::io::stdout().is_terminal();
    Ok(Template::parse(&unescape(format))?.keeping_lines(is_read_by_script))
}

/// Prints an error, and each of its hints on a line of its own.
pub fn note_with_hints(text: &str) {
    let starts_line =
        |at: &usize| ["\nhint: ", "\nnote: "].iter().any(|p| text[*at..].starts_with(p));
    let mut from = 0;
    for at in text.match_indices('\n').map(|(at, _)| at).filter(starts_line) {
        note(&text[from..at]);
        from = at + 1;
    }
    note(&text[from..]);
}

/// Writes one line to standard error, ignoring write errors.
pub fn note(text: &str) {
    let line = escape::line(text);
    match overlay::current() {
        Some(overlay) => overlay.note(&line),
        None => write_err(&line),
    }
}

/// Writes a line that is escaped already to standard error, and bypasses the overlay.
pub fn write_err(line: &str) {
    let _closed = writeln!(std::io::stderr(), "{line}");
}
