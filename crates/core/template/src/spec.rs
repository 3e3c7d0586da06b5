//! The dialect for specs, secrets and configs. It provides the task's context, Go's built-in
//! functions and `join`. Payloads (the content of secrets and configs) may also call `secret`,
//! `config` and `env`.
//!
//! A template either expands to the same result as on a Docker Engine, or fails. It is never passed
//! through unexpanded.

mod functions;
#[cfg(test)]
mod tests;
mod value;

use std::cell::Cell;

use types::naming::task_name;
use types::node::Platform;
use types::{Labels, NodeId, Task};

use self::value::{Part, Value};
use crate::names::{self, Name};
use crate::{Action, Dialect, Literal, Pairs, ParseError, Template};

/// The byte budget for expanding a spec field: twice the longest environment variable that Linux
/// allows. It protects the leader, which expands templates too, from nested loops.
const FIELD_BYTES_MAX: usize = 256 << 10;

/// The byte budget for a payload, which may include several other payloads.
const PAYLOAD_BYTES_MAX: usize = 32 << 20;

/// The cost of one step. Each byte of the template also adds this much to the budget.
const STEP_BYTES: usize = 32;

/// The maximum number of variable declarations in a template.
const VARIABLES_MAX: usize = 1_024;

/// Go's keywords and built-in functions that are not in [`functions::BUILT_IN`].
const UNSUPPORTED: &str = "block break call continue define else html if js range template \
    urlquery with";

/// Why a template cannot be expanded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// `{{` without `}}`.
    #[error("the template has {{{{ without }}}}")]
    Unclosed,
    /// `{{}}`.
    #[error("the template has an empty action")]
    Empty,
    /// A function or variable that Go does not know either.
    #[error("the template uses {0:?}, which is not defined")]
    Undefined(String),
    /// A construct that is invalid, or that only Go supports.
    #[error("the template is not supported: {0}")]
    Unsupported(String),
    /// A field that does not exist.
    #[error("the template field {0:?} does not exist")]
    UnknownField(String),
    /// A label, secret, config or variable that does not exist.
    #[error("the template asks for {kind} {name:?}, which does not exist")]
    Missing {
        /// The kind of the missing item.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// A secret or config that is not text.
    #[error("the template asks for {0:?}, which is not UTF-8 text")]
    NotText(String),
}

impl From<String> for TemplateError {
    fn from(why: String) -> Self {
        Self::Unsupported(why)
    }
}

impl From<ParseError> for TemplateError {
    fn from(error: ParseError) -> Self {
        match error {
            ParseError::Unclosed(_) => Self::Unclosed,
            ParseError::Empty => Self::Empty,
            ParseError::Other(why) => Self::Unsupported(why),
        }
    }
}

type Result<T, E = TemplateError> = std::result::Result<T, E>;

/// The values that templates can refer to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TemplateContext {
    /// `.Service.ID`.
    pub service_id: String,
    /// `.Service.Name`.
    pub service_name: String,
    /// `.Service.Labels`.
    pub service_labels: Labels,
    /// `.Node.ID`.
    pub node_id: String,
    /// `.Node.Hostname`.
    pub node_hostname: String,
    /// `.Node.Platform.OS`.
    pub node_os: String,
    /// `.Node.Platform.Architecture`.
    pub node_architecture: String,
    /// `.Task.ID`.
    pub task_id: String,
    /// `.Task.Name`.
    pub task_name: String,
    /// `.Task.Slot`.
    pub task_slot: String,
}

impl TemplateContext {
    /// Creates the context for a task on a node.
    pub fn of(task: &Task, node: Option<NodeId>, hostname: &str, platform: &Platform) -> Self {
        let node_id = node.map(|id| id.to_string()).unwrap_or_default();
        Self {
            service_id: task.service_id.map(|id| id.to_string()).unwrap_or_default(),
            service_name: task.service_annotations().name.clone(),
            service_labels: task.service_annotations().labels.clone(),
            node_hostname: hostname.to_owned(),
            node_os: platform.os.clone(),
            node_architecture: platform.architecture.clone(),
            task_id: task.id.to_string(),
            task_name: task_name(task),
            task_slot: if task.service_spec.mode.is_global() {
                node_id.clone()
            } else {
                task.slot.to_string()
            },
            node_id,
        }
    }
}

/// Resolves the secrets, configs and environment variables that payload templates refer to.
pub trait Lookup {
    /// Returns the result of `secret`, `config` or `env` for a name.
    ///
    /// # Errors
    ///
    /// [`TemplateError::Missing`] or [`TemplateError::NotText`].
    fn lookup(&self, function: &str, name: &str) -> Result<String>;
}

/// Expands the template of a spec field.
///
/// # Errors
///
/// See [`TemplateError`].
pub fn expand_text(text: &str, context: &TemplateContext) -> Result<String> {
    expand(text, context, None, FIELD_BYTES_MAX)
}

/// Expands the template of a secret's or config's content.
///
/// # Errors
///
/// See [`TemplateError`].
pub fn expand_payload(
    text: &str,
    context: &TemplateContext,
    payload: &dyn Lookup,
) -> Result<String> {
    expand(text, context, Some(payload), PAYLOAD_BYTES_MAX)
}

fn expand(
    text: &str,
    context: &TemplateContext,
    payload: Option<&dyn Lookup>,
    bytes_max: usize,
) -> Result<String> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }
    let template = Template::parse(text)?;
    let scope = Scope {
        context,
        payload,
        bytes_left: Cell::new(bytes_max.saturating_add(text.len().saturating_mul(STEP_BYTES))),
    };
    scope.check_names(&template)?;
    template.execute(&scope, &Value::Part(Part::All))
}

struct Scope<'a> {
    context: &'a TemplateContext,
    payload: Option<&'a dyn Lookup>,
    bytes_left: Cell<usize>,
}

impl Scope<'_> {
    /// Checks all branches, so that the leader finds errors that only some tasks would hit.
    fn check_names(&self, template: &Template) -> Result<()> {
        let mut variables = 0;
        names::each(&template.nodes, |name| match name {
            Name::Function(name) => self.check_function(name),
            Name::Undeclared(name) => Err(TemplateError::Undefined(format!("${name}"))),
            Name::Path(fields) => match Value::Part(Part::All).follow(fields, self.context) {
                // A missing label is allowed here: the branch may run only if the label exists.
                Ok(_) | Err(TemplateError::Missing { .. }) => Ok(()),
                Err(error) => Err(error),
            },
            Name::Declared if variables == VARIABLES_MAX => {
                Err(format!("it makes more than {VARIABLES_MAX} variables").into())
            }
            Name::Declared => {
                variables += 1;
                Ok(())
            }
        })
    }

    fn check_function(&self, name: &str) -> Result<()> {
        let among = |all: &str| all.split(' ').any(|known| known == name);
        if among(functions::BUILT_IN) || (among(functions::PAYLOAD_ONLY) && self.payload.is_some())
        {
            return Ok(());
        }
        if among(functions::PAYLOAD_ONLY) {
            return Err(format!("{name} is for secrets and configs only").into());
        }
        // A token that is not an identifier may be a Go character or number literal.
        if among(UNSUPPORTED) || !name.starts_with(char::is_alphabetic) {
            Err(format!("it uses {name}").into())
        } else {
            Err(TemplateError::Undefined(name.to_owned()))
        }
    }

    fn charged(&self, value: Value) -> Result<Value> {
        self.charge(value.bytes())?;
        Ok(value)
    }
}

impl Dialect for Scope<'_> {
    type Value = Value;
    type Error = TemplateError;

    fn literal(&self, literal: &Literal) -> Result<Value> {
        self.charged(match literal {
            Literal::Bool(is_true) => Value::Bool(*is_true),
            Literal::Number(number) => Value::Number(*number),
            Literal::Text(text) => Value::Text(text.clone()),
            Literal::Nil => return Err("it uses nil".to_owned().into()),
            Literal::TextWithUnknownEscape(_) => {
                return Err(r#"its escapes are not among \n \r \t \" \\"#.to_owned().into());
            }
        })
    }

    fn field(&self, from: &Value, fields: &[String], _: bool) -> Result<Value> {
        self.charged(from.follow(fields, self.context)?)
    }

    fn call(&self, name: &str, args: &[Value]) -> Result<Value> {
        self.charged(functions::call(self, name, args)?)
    }

    fn is_true(&self, value: &Value) -> bool {
        match value {
            Value::Bool(is_true) => *is_true,
            Value::Number(number) => *number != 0,
            Value::Text(text) => !text.is_empty(),
            Value::Labels => !self.context.service_labels.is_empty(),
            Value::Part(_) => true,
        }
    }

    fn entries(&self, value: &Value) -> Result<Pairs<Value>> {
        if *value != Value::Labels {
            return Err("range goes through .Service.Labels only".to_owned().into());
        }
        let text = |text: &String| self.charged(Value::Text(text.clone()));
        let labels = self.context.service_labels.iter();
        labels.map(|(k, v)| Ok((text(k)?, text(v)?))).collect()
    }

    fn show(&self, action: &Action<'_, Self>) -> Result<String> {
        match action.value()? {
            Value::Text(charged) => Ok(charged),
            other => functions::printed(self, &other),
        }
    }

    fn charge(&self, bytes: usize) -> Result<()> {
        let left = self.bytes_left.get().checked_sub(bytes.saturating_add(STEP_BYTES));
        let left = left.ok_or_else(|| "it takes too many steps or bytes".to_owned())?;
        self.bytes_left.set(left);
        Ok(())
    }
}
