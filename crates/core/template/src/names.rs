//! Visits the functions, fields and variables in all branches of a template, without executing it.

use crate::{Block, BlockKind, Node, Pipeline, Term};

/// A name in a template.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Name<'a> {
    Function(&'a str),
    /// A chain of fields of the root value.
    Path(&'a [String]),
    /// A variable declaration.
    Declared,
    /// A variable that is used outside its scope.
    Undeclared(&'a str),
}

/// Calls `visit` for each name, and stops at the first error.
pub(crate) fn each<'a, E>(
    nodes: &'a [Node],
    visit: impl FnMut(Name<'a>) -> Result<(), E>,
) -> Result<(), E> {
    let variables = vec![""];
    Names { variables, visit }.nodes(nodes, true)
}

struct Names<'a, F> {
    variables: Vec<&'a str>,
    visit: F,
}

/// In these methods, `is_root` is true while dot is the root value.
impl<'a, E, F: FnMut(Name<'a>) -> Result<(), E>> Names<'a, F> {
    fn nodes(&mut self, nodes: &'a [Node], is_root: bool) -> Result<(), E> {
        let outer_scope = self.variables.len();
        for node in nodes {
            match node {
                Node::Text(_) => {}
                Node::Show(calls) => self.pipeline(calls, is_root)?,
                Node::Declare(name, calls) => {
                    self.pipeline(calls, is_root)?;
                    (self.visit)(Name::Declared)?;
                    self.variables.push(name);
                }
                Node::Assign(name, calls) => {
                    self.pipeline(calls, is_root)?;
                    self.variable(name)?;
                }
                Node::Block(block) => self.block(block, is_root)?,
            }
        }

        self.variables.truncate(outer_scope);
        Ok(())
    }

    fn block(&mut self, block: &'a Block, is_root: bool) -> Result<(), E> {
        let outer = self.variables.len();
        self.pipeline(&block.over, is_root)?;
        self.variables.extend(block.names.iter().map(String::as_str));
        self.nodes(&block.body, is_root && block.kind == BlockKind::If)?;
        self.nodes(&block.otherwise, is_root)?;
        self.variables.truncate(outer);
        Ok(())
    }

    fn pipeline(&mut self, calls: &'a Pipeline, is_root: bool) -> Result<(), E> {
        for (at, call) in calls.iter().enumerate() {
            let reads_piped = at > 0 && matches!(call.first(), Some(Term::Path { .. }));
            for term in call {
                self.term(term, is_root && !reads_piped)?;
            }
        }
        Ok(())
    }

    fn term(&mut self, term: &'a Term, is_root: bool) -> Result<(), E> {
        match term {
            Term::Literal(_) => Ok(()),
            Term::Function(name) => (self.visit)(Name::Function(name)),
            Term::Nested(calls) => self.pipeline(calls, is_root),
            Term::Path { variable, fields } => match variable.as_deref() {
                None if !is_root => Ok(()),
                None | Some("") => (self.visit)(Name::Path(fields)),
                Some(name) => self.variable(name),
            },
        }
    }

    fn variable(&mut self, name: &'a str) -> Result<(), E> {
        if self.variables.contains(&name) { Ok(()) } else { (self.visit)(Name::Undeclared(name)) }
    }
}
