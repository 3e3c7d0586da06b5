//! Go's template language, as far as people use it.
//!
//! Text with actions in `{{ }}`: fields (`.A.B`, `$.A`), calls, pipelines, parentheses, `if`,
//! `with` and `range` with `else`, variables (`$x := .A`, `$x = .B`, `range $key, $value := .A`),
//! `and`, `or`, comments, and `{{-`/`-}}` trimming. No definitions, no `break` or `continue`.
//!
//! What values and functions there are is up to a [`Dialect`]. That of specs, secrets and configs
//! is in [`spec`]; the command line has another for `--format`.

mod names;
mod parse;
mod printf;
pub mod spec;
mod walk;

pub use parse::ParseError;
pub use printf::printf;
pub use walk::{Action, Dialect, Pairs};

/// A parsed template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    nodes: Vec<Node>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Node {
    Text(String),
    Show(Pipeline),
    /// Makes a variable.
    Declare(String, Pipeline),
    /// Gives a variable another value.
    Assign(String, Pipeline),
    Block(Block),
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Block {
    kind: BlockKind,
    /// Variables for the value; of two in a `range` the first is for the key.
    names: Vec<String>,
    over: Pipeline,
    body: Vec<Node>,
    otherwise: Vec<Node>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BlockKind {
    If,
    Range,
    With,
}

/// Calls whose results go into the next one as its last argument.
pub type Pipeline = Vec<Vec<Term>>;

/// A word of an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Term {
    /// Fields from the present value or from a variable.
    Path {
        /// The one without a name is the outermost value.
        variable: Option<String>,
        /// From the outside in.
        fields: Vec<String>,
    },
    /// The name of a function.
    Function(String),
    /// A value that is written out.
    Literal(Literal),
    /// What stands in parentheses.
    Nested(Pipeline),
}

/// A value that is written out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Literal {
    /// `nil`.
    Nil,
    /// `true` or `false`.
    Bool(bool),
    /// A whole number.
    Number(i64),
    /// A text in quotes.
    Text(String),
    /// A text with an escape that is not known here, without that backslash.
    OddText(String),
}

impl Template {
    /// Reads a template.
    ///
    /// # Errors
    /// If it is not one, saying where.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        parse::template(text).map(|nodes| Self { nodes })
    }

    /// Fills the template from a value.
    ///
    /// # Errors
    /// Those of the dialect, and for a variable that does not exist.
    pub fn fill<D: Dialect>(&self, dialect: &D, value: &D::Value) -> Result<String, D::Error> {
        walk::fill(&self.nodes, dialect, value)
    }
}
