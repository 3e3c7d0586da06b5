//! The part of Go's template language that service specs use: fields of the task's surroundings,
//! `join`, `index` on labels, and in payloads `secret`, `config` and `env`.
//!
//! What is outside that part (pipelines, conditions, loops, variables) is an error that says so;
//! nothing is ever passed through unexpanded.

use crate::meta::Labels;
use crate::naming::task_name;
use crate::node::Platform;
use crate::{NodeId, Task};

/// Why a template cannot be expanded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// `{{` without `}}`.
    #[error("the template has {{{{ without }}}}")]
    Unclosed,
    /// Not a form that is supported.
    #[error(
        "the template expression {0:?} is not supported; fields such as .Service.Name, \
         .Node.Hostname and .Task.Slot are"
    )]
    Unsupported(String),
    /// A field that does not exist.
    #[error("the template field {0:?} does not exist")]
    UnknownField(String),
    /// A label, secret, config or variable that does not exist.
    #[error("the template asks for {kind} {name:?}, which does not exist")]
    Missing {
        /// Kind of thing.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// A secret or config that is not text.
    #[error("the template asks for {0:?}, which is not UTF-8 text")]
    NotText(String),
}

/// What templates may name.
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
    /// The facts of a task on a node.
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

    fn field(&self, path: &str) -> Result<String, TemplateError> {
        let value = match path {
            ".Service.ID" => &self.service_id,
            ".Service.Name" => &self.service_name,
            ".Node.ID" => &self.node_id,
            ".Node.Hostname" => &self.node_hostname,
            ".Node.Platform.OS" => &self.node_os,
            ".Node.Platform.Architecture" => &self.node_architecture,
            ".Task.ID" => &self.task_id,
            ".Task.Name" => &self.task_name,
            ".Task.Slot" => &self.task_slot,
            _ => return self.label_field(path),
        };
        Ok(value.clone())
    }

    fn label_field(&self, path: &str) -> Result<String, TemplateError> {
        let Some(name) = path.strip_prefix(".Service.Labels.") else {
            return Err(TemplateError::UnknownField(path.to_owned()));
        };
        self.service_labels
            .get(name)
            .cloned()
            .ok_or_else(|| TemplateError::Missing {
                kind: "the service label",
                name: name.to_owned(),
            })
    }
}

/// What payload templates may name besides the facts.
pub trait Lookup {
    /// What a function (`secret`, `config` or `env`) gives for a name.
    ///
    /// # Errors
    ///
    /// [`TemplateError::Missing`] or [`TemplateError::NotText`].
    fn lookup(&self, function: &str, name: &str) -> Result<String, TemplateError>;
}

/// Expands the template of a spec field.
///
/// # Errors
///
/// See [`TemplateError`].
pub fn expand_text(text: &str, facts: &TemplateContext) -> Result<String, TemplateError> {
    expand_with(
        text,
        &Scope {
            facts,
            payload: None,
        },
    )
}

/// Expands the template of a secret's or config's content.
///
/// # Errors
///
/// See [`TemplateError`].
pub fn expand_payload(
    text: &str,
    facts: &TemplateContext,
    payload: &dyn Lookup,
) -> Result<String, TemplateError> {
    let payload = Some(payload);
    expand_with(text, &Scope { facts, payload })
}

struct Scope<'a> {
    facts: &'a TemplateContext,
    payload: Option<&'a dyn Lookup>,
}

fn expand_with(text: &str, scope: &Scope<'_>) -> Result<String, TemplateError> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(open) = rest.find("{{") {
        let (before, action) = (&rest[..open], &rest[open + 2..]);
        let close = action_end(action).ok_or(TemplateError::Unclosed)?;
        let after = &action[close + 2..];
        let (inner, trim_left, trim_right) = trim_markers(&action[..close]);
        out.push_str(if trim_left { before.trim_end() } else { before });
        let is_comment = inner.starts_with("/*") && inner.ends_with("*/");
        if !is_comment {
            out.push_str(&scope.evaluate(inner)?);
        }
        rest = if trim_right {
            after.trim_start()
        } else {
            after
        };
    }
    out.push_str(rest);
    Ok(out)
}

/// Where the action's `}}` is, leaving out those inside string literals.
fn action_end(action: &str) -> Option<usize> {
    let bytes = action.as_bytes();
    let mut quote = None;
    let mut at = 0;
    while at < bytes.len() {
        match (quote, bytes[at]) {
            (None, b'}') if bytes.get(at + 1) == Some(&b'}') => return Some(at),
            (None, open @ (b'"' | b'`')) => quote = Some(open),
            (Some(b'"'), b'\\') => at += 1,
            (Some(open), byte) if open == byte => quote = None,
            _ => {}
        }
        at += 1;
    }
    None
}

/// The action without Go's `{{- ` and ` -}}` markers, and which of them it had.
fn trim_markers(action: &str) -> (&str, bool, bool) {
    let is_space = |c: Option<char>| c.is_some_and(char::is_whitespace);
    let (mut inner, mut left, mut right) = (action, false, false);
    if let Some(stripped) = inner
        .strip_prefix('-')
        .filter(|s| is_space(s.chars().next()))
    {
        (inner, left) = (stripped, true);
    }
    if let Some(stripped) = inner
        .strip_suffix('-')
        .filter(|s| is_space(s.chars().last()))
    {
        (inner, right) = (stripped, true);
    }
    (inner.trim(), left, right)
}

impl Scope<'_> {
    fn evaluate(&self, expression: &str) -> Result<String, TemplateError> {
        let unsupported = || TemplateError::Unsupported(expression.to_owned());
        let words = words(expression).ok_or_else(unsupported)?;
        let (first, arguments) = words.split_first().ok_or_else(unsupported)?;
        match first {
            Word::Name(name) if !name.starts_with('.') => self
                .call(name, arguments)
                .unwrap_or_else(|| Err(unsupported())),
            operand if arguments.is_empty() => self.operand(operand),
            _ => Err(unsupported()),
        }
    }

    fn operand(&self, word: &Word) -> Result<String, TemplateError> {
        match word {
            Word::Text(text) => Ok(text.clone()),
            Word::Name(name) if name.starts_with('.') => self.facts.field(name),
            Word::Name(name) => Err(TemplateError::Unsupported(name.clone())),
        }
    }

    /// The value of a function call; `None` for a function or arguments that do not exist.
    fn call(&self, name: &str, arguments: &[Word]) -> Option<Result<String, TemplateError>> {
        match (name, arguments) {
            ("join", [separator, parts @ ..]) => Some(self.join(separator, parts)),
            ("index", [Word::Name(map), key]) if map == ".Service.Labels" => {
                let label = |key: String| self.facts.service_labels.get(&key).cloned();
                Some(self.operand(key).map(|key| label(key).unwrap_or_default()))
            }
            ("secret" | "config" | "env", [argument]) => {
                let payload = self.payload?;
                let wanted = match self.operand(argument) {
                    Ok(wanted) => wanted,
                    Err(error) => return Some(Err(error)),
                };
                Some(payload.lookup(name, &wanted))
            }
            _ => None,
        }
    }

    fn join(&self, separator: &Word, parts: &[Word]) -> Result<String, TemplateError> {
        let separator = self.operand(separator)?;
        let parts: Result<Vec<_>, _> = parts.iter().map(|part| self.operand(part)).collect();
        Ok(parts?.join(&separator))
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Word {
    Name(String),
    Text(String),
}

/// The words of an expression; `None` when it has anything but names, fields and strings.
fn words(expression: &str) -> Option<Vec<Word>> {
    let mut words = Vec::new();
    let mut chars = expression.chars().peekable();
    while let Some(&c) = chars.peek() {
        if c.is_whitespace() {
            chars.next();
        } else if c == '"' || c == '`' {
            chars.next();
            words.push(Word::Text(string_literal(c, &mut chars)?));
        } else {
            let mut name = String::new();
            while let Some(&c) = chars.peek().filter(|c| is_name_char(**c)) {
                name.push(c);
                chars.next();
            }
            if name.is_empty() {
                return None;
            }
            words.push(Word::Name(name));
        }
    }
    Some(words)
}

fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '.' | '_')
}

fn string_literal(quote: char, chars: &mut impl Iterator<Item = char>) -> Option<String> {
    let mut text = String::new();
    loop {
        match chars.next()? {
            c if c == quote => return Some(text),
            '\\' if quote == '"' => text.push(match chars.next()? {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                c @ ('"' | '\\') => c,
                _ => return None,
            }),
            c => text.push(c),
        }
    }
}
