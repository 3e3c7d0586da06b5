//! For tests: compares the user manual with the command line of a program.
//!
//! The command reference in `docs/reference/` is generated from the help texts. It is also their
//! snapshot, so that every change of wording shows up in review.

mod examples;
mod render;

use std::io;
use std::path::{Path, PathBuf};

use clap::Command;

/// The command that writes the reference pages.
const REGENERATE: &str =
    "UPDATE_EXPECT=1 cargo test -p swarmd -p swarmctl --bins command_reference";

/// A page of the user manual.
#[derive(Debug)]
pub struct Page {
    /// Its path, relative to the workspace.
    pub name: String,
    /// Its Markdown source.
    pub text: String,
}

/// Asserts that the program's reference page is current, or writes it if `UPDATE_EXPECT` is set.
///
/// # Errors
/// If the page cannot be read or written.
///
/// # Panics
/// If the page differs from the help texts.
pub fn assert_current(command: Command) -> io::Result<()> {
    let name = format!("docs/reference/{}-commands.md", command.get_name());
    let (path, expected) = (workspace().join(&name), render::page(command));
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        return std::fs::write(path, expected);
    }
    let actual = std::fs::read_to_string(path)?;
    let difference = actual.lines().zip(expected.lines()).find(|(a, b)| a != b);
    assert!(
        actual == expected,
        "{name} differs from the help texts: {difference:#?}\n\
         hint: run `{REGENERATE}` and review the change"
    );
    Ok(())
}

/// Asserts that `parse` accepts every command line of `program` in the manual.
///
/// # Errors
/// If the manual cannot be read.
///
/// # Panics
/// If an example is invalid, or if there are none.
pub fn assert_examples_parse(
    program: &str,
    parse: impl Fn(&[String]) -> Result<(), clap::Error>,
) -> io::Result<()> {
    let mut count = 0;
    let mut invalid = Vec::new();
    for page in pages()? {
        for example in examples::find(&page.text, program) {
            count += 1;
            match parse(&example.words) {
                Err(error) if !example.excuses(error.kind()) => {
                    let line = example.words.join(" ");
                    invalid.push(format!("{}: {line}\n{error}", page.name));
                }
                _ => {}
            }
        }
    }
    assert!(count > 0, "the manual has no example of {program}");
    assert!(invalid.is_empty(), "{}", invalid.join("\n"));
    Ok(())
}

/// The README and the pages of `docs/`, without the generated ones.
///
/// # Errors
/// If one cannot be read.
pub fn pages() -> io::Result<Vec<Page>> {
    let root = workspace();
    let mut pages = Vec::new();
    let mut open = vec!["README.md".to_owned(), "docs".to_owned()];
    while let Some(name) = open.pop() {
        let path = root.join(&name);
        if path.is_dir() {
            for entry in std::fs::read_dir(path)? {
                open.push(format!("{name}/{}", entry?.file_name().display()));
            }
        } else if name.ends_with(".md") && !name.ends_with("-commands.md") {
            let text = std::fs::read_to_string(path)?;
            pages.push(Page { name, text });
        }
    }
    Ok(pages)
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}
