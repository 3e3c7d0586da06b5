//! Executes a template: blocks, variables and pipelines.

use crate::{Block, BlockKind, Literal, Node, Pipeline, Term};

const NOT_CALLABLE: &str = "a value cannot be called with arguments";

/// Items with their keys.
pub type Pairs<V> = Vec<(V, V)>;

/// The values and functions that a kind of template has.
pub trait Dialect: Sized {
    /// The type of all values.
    type Value: Clone;
    /// An execution error. Errors of the language itself are converted from a message.
    type Error: From<String>;

    /// The value of a literal.
    ///
    /// # Errors
    /// If the dialect has no such values.
    fn literal(&self, literal: &Literal) -> Result<Self::Value, Self::Error>;

    /// Resolves a chain of fields. `is_tested` is true in the pipeline of `if`, `with` or `range`.
    ///
    /// # Errors
    /// If a field does not exist.
    fn field(
        &self,
        from: &Self::Value,
        fields: &[String],
        is_tested: bool,
    ) -> Result<Self::Value, Self::Error>;

    /// Calls a function other than `and` and `or`.
    ///
    /// # Errors
    /// If the function is unknown or rejects the arguments.
    fn call(&self, name: &str, args: &[Self::Value]) -> Result<Self::Value, Self::Error>;

    /// Calls a value with one argument. Returns `None` if the value is not callable.
    fn apply(&self, _value: &Self::Value, _argument: &Self::Value) -> Option<Self::Value> {
        None
    }

    /// Whether a value counts as true.
    fn is_true(&self, value: &Self::Value) -> bool;

    /// Returns the entries that `range` iterates over.
    ///
    /// # Errors
    /// If the value has no items.
    fn entries(&self, value: &Self::Value) -> Result<Pairs<Self::Value>, Self::Error>;

    /// Returns the output of an action.
    ///
    /// # Errors
    /// If the action cannot be evaluated.
    fn show(&self, action: &Action<'_, Self>) -> Result<String, Self::Error>;

    /// Charges the budget. It is called for each piece of literal text and each function call.
    ///
    /// # Errors
    /// If the budget is exhausted.
    fn charge(&self, _bytes: usize) -> Result<(), Self::Error> {
        Ok(())
    }
}

/// An action that produces output.
#[derive(Debug)]
pub struct Action<'a, D: Dialect> {
    /// The action's pipeline.
    pub calls: &'a Pipeline,
    walk: &'a Walk<'a, D>,
    dot: &'a D::Value,
}

impl<D: Dialect> Action<'_, D> {
    /// Evaluates the action.
    ///
    /// # Errors
    /// If the dialect fails.
    pub fn value(&self) -> Result<D::Value, D::Error> {
        self.walk.pipeline(self.calls, self.dot, false)
    }

    /// Evaluates the action after applying `change` to dot and all variables.
    ///
    /// # Errors
    /// If the dialect fails.
    pub fn value_after(
        &self,
        change: impl Fn(&D::Value) -> D::Value,
    ) -> Result<D::Value, D::Error> {
        let variables = self.walk.variables.iter();
        let walk = Walk {
            dialect: self.walk.dialect,
            variables: variables.map(|(n, v)| (n.clone(), change(v))).collect(),
        };
        walk.pipeline(self.calls, &change(self.dot), false)
    }
}

pub(crate) fn execute<D: Dialect>(
    nodes: &[Node],
    dialect: &D,
    value: &D::Value,
) -> Result<String, D::Error> {
    let variables = vec![(String::new(), value.clone())];
    let mut out = String::new();
    let mut walk = Walk { dialect, variables };
    walk.nodes(nodes, value, &mut out)?;
    debug_assert_eq!(walk.variables.len(), 1, "a variable ends with its block");
    Ok(out)
}

#[derive(Debug)]
struct Walk<'a, D: Dialect> {
    dialect: &'a D,
    /// The variables in scope, innermost last. The root value has the empty name.
    variables: Vec<(String, D::Value)>,
}

impl<D: Dialect> Walk<'_, D> {
    fn nodes(&mut self, nodes: &[Node], dot: &D::Value, out: &mut String) -> Result<(), D::Error> {
        let outer_scope = self.variables.len();
        for node in nodes {
            match node {
                Node::Text(text) => {
                    self.dialect.charge(text.len())?;
                    out.push_str(text);
                }
                Node::Show(calls) => {
                    let walk = &*self;
                    out.push_str(&self.dialect.show(&Action { calls, walk, dot })?);
                }
                Node::Declare(name, calls) => {
                    let value = self.pipeline(calls, dot, false)?;
                    self.variables.push((name.clone(), value));
                }
                Node::Assign(name, calls) => {
                    let index = self.variable(name)?;
                    self.variables[index].1 = self.pipeline(calls, dot, false)?;
                }
                Node::Block(block) => self.block(block, dot, out)?,
            }
        }

        self.variables.truncate(outer_scope);
        Ok(())
    }

    fn block(&mut self, block: &Block, dot: &D::Value, out: &mut String) -> Result<(), D::Error> {
        let value = self.pipeline(&block.over, dot, true)?;
        let holds = self.dialect.is_true(&value);
        let rounds = match block.kind {
            BlockKind::Range if holds => self.dialect.entries(&value)?,
            _ => vec![(value.clone(), value)],
        };
        debug_assert!(holds || rounds.len() == 1, "`else` is written once");

        let outer_scope = self.variables.len();
        for (key, item) in rounds {
            let names = block.names.iter().rev().cloned();
            self.variables.extend(names.zip([item.clone(), key]));
            if !holds {
                self.nodes(&block.otherwise, dot, out)?;
            } else if matches!(block.kind, BlockKind::If) {
                self.nodes(&block.body, dot, out)?;
            } else {
                self.nodes(&block.body, &item, out)?;
            }
            self.variables.truncate(outer_scope);
        }
        Ok(())
    }

    fn variable(&self, name: &str) -> Result<usize, String> {
        let found = self.variables.iter().rposition(|(known, _)| known == name);
        found.ok_or_else(|| format!("no variable \"${name}\""))
    }

    fn pipeline(
        &self,
        calls: &Pipeline,
        dot: &D::Value,
        is_tested: bool,
    ) -> Result<D::Value, D::Error> {
        let term = |term: &Term| self.term(term, dot, is_tested);
        let mut last = None;
        for call in calls {
            last = Some(match (&call[..], last) {
                ([Term::Function(name), args @ ..], piped) => {
                    self.call(name, args.iter().map(term).chain(piped.map(Ok)))?
                }
                // A field after parentheses reads from their result.
                ([path @ Term::Path { variable: None, .. }, ..], Some(piped)) => {
                    self.term(path, &piped, is_tested)?
                }
                ([only], None) => term(only)?,
                ([value, argument], None) => {
                    let applied = self.dialect.apply(&term(value)?, &term(argument)?);
                    applied.ok_or_else(|| NOT_CALLABLE.to_owned())?
                }
                _ => return Err(NOT_CALLABLE.to_owned().into()),
            });
        }

        last.map_or_else(|| self.dialect.literal(&Literal::Nil), Ok)
    }

    /// Calls a function. `and` and `or` are handled here, because they evaluate their arguments
    /// lazily.
    fn call(
        &self,
        name: &str,
        args: impl Iterator<Item = Result<D::Value, D::Error>>,
    ) -> Result<D::Value, D::Error> {
        self.dialect.charge(0)?;
        let decisive = match name {
            "and" => false,
            "or" => true,
            _ => {
                return self.dialect.call(name, &args.collect::<Result<Vec<_>, _>>()?);
            }
        };

        let mut last = None;
        for arg in args {
            if self.dialect.is_true(last.insert(arg?)) == decisive {
                break;
            }
        }
        last.ok_or_else(|| format!("wrong number of arguments for \"{name}\": 0").into())
    }

    fn term(&self, term: &Term, dot: &D::Value, is_tested: bool) -> Result<D::Value, D::Error> {
        match term {
            Term::Literal(literal) => self.dialect.literal(literal),
            Term::Nested(calls) => self.pipeline(calls, dot, is_tested),
            Term::Function(name) => self.call(name, std::iter::empty()),
            Term::Path { variable, fields } => {
                let from = match variable {
                    Some(name) => &self.variables[self.variable(name)?].1,
                    None => dot,
                };
                self.dialect.field(from, fields, is_tested)
            }
        }
    }
}
