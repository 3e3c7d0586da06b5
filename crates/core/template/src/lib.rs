//! The commonly used subset of Go's template language.
//!
//! Text with actions in `{{ }}`: fields (`.A.B`, `$.A`), calls, pipelines, parentheses, `if`,
//! `with` and `range` with `else`, variables (`$x := .A`, `$x = .B`, `range $key, $value := .A`),
//! `and`, `or`, comments, and `{{-`/`-}}` trimming. No definitions, no `break` or `continue`.
//!
//! A [`Dialect`] defines the values and functions. [`spec`] has the dialect for specs, secrets and
//! configs; the CLI has its own for `--format`.

mod exec;
mod names;
mod parse;
mod printf;
pub mod spec;

pub use exec::{Action, Dialect, Pairs};
pub use parse::ParseError;
pub use printf::{format_map, printf};

/// A parsed template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    nodes: Vec<Node>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Node {
    Text(String),
    Show(Pipeline),
    /// Declares a variable.
    Declare(String, Pipeline),
    /// Assigns to an existing variable.
    Assign(String, Pipeline),
    Block(Block),
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Block {
    kind: BlockKind,
    /// The declared variables. If a `range` declares two, the first receives the key.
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

/// A chain of commands. Each result becomes the last argument of the next command.
pub type Pipeline = Vec<Vec<Term>>;

/// An operand or function name in an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Term {
    /// A chain of fields, starting at dot or at a variable.
    Path {
        /// The variable, or `None` for dot. The empty name is `$`, the root value.
        variable: Option<String>,
        /// The field names, outermost first.
        fields: Vec<String>,
    },
    /// The name of a function.
    Function(String),
    /// A literal.
    Literal(Literal),
    /// A pipeline in parentheses.
    Nested(Pipeline),
}

/// A literal value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Literal {
    /// `nil`.
    Nil,
    /// `true` or `false`.
    Bool(bool),
    /// An integer.
    Number(i64),
    /// A quoted string.
    Text(String),
    /// A string that contains an unsupported escape sequence, with the backslash removed.
    TextWithUnknownEscape(String),
}

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    /// If the syntax is invalid.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        parse::template(text).map(|nodes| Self { nodes })
    }

    /// Executes the template with a root value.
    ///
    /// # Errors
    /// If the dialect fails, or a variable is undefined.
    pub fn execute<D: Dialect>(&self, dialect: &D, value: &D::Value) -> Result<String, D::Error> {
        exec::execute(&self.nodes, dialect, value)
    }
}
