//! The values of a spec's template, and their fields.

use super::{Result, TemplateContext, TemplateError};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    Bool(bool),
    Number(i64),
    Text(String),
    /// The labels of the service.
    Labels,
    Part(Part),
}

/// A struct within the template context.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    All,
    Service,
    Node,
    Platform,
    Task,
}

impl Part {
    /// Returns the field names in print order.
    fn names(self) -> &'static [&'static str] {
        match self {
            Self::All => &["Service", "Node", "Task"],
            Self::Service => &["ID", "Name", "Labels"],
            Self::Node => &["ID", "Hostname", "Platform"],
            Self::Platform => &["Architecture", "OS"],
            Self::Task => &["ID", "Name", "Slot"],
        }
    }

    fn field(self, name: &str, context: &TemplateContext) -> Option<Value> {
        let text = match (self, name) {
            (Self::All, "Service") => return Some(Value::Part(Self::Service)),
            (Self::All, "Node") => return Some(Value::Part(Self::Node)),
            (Self::All, "Task") => return Some(Value::Part(Self::Task)),
            (Self::Node, "Platform") => return Some(Value::Part(Self::Platform)),
            (Self::Service, "Labels") => return Some(Value::Labels),
            (Self::Service, "ID") => &context.service_id,
            (Self::Service, "Name") => &context.service_name,
            (Self::Node, "ID") => &context.node_id,
            (Self::Node, "Hostname") => &context.node_hostname,
            (Self::Platform, "Architecture") => &context.node_architecture,
            (Self::Platform, "OS") => &context.node_os,
            (Self::Task, "ID") => &context.task_id,
            (Self::Task, "Name") => &context.task_name,
            (Self::Task, "Slot") => &context.task_slot,
            _ => return None,
        };
        Some(Value::Text(text.clone()))
    }
}

impl Value {
    pub(super) fn follow(&self, fields: &[String], context: &TemplateContext) -> Result<Self> {
        let unknown = || TemplateError::UnknownField(format!(".{}", fields.join(".")));
        let mut value = self.clone();
        for (at, name) in fields.iter().enumerate() {
            value = match value {
                Self::Part(part) => part.field(name, context).ok_or_else(unknown)?,
                // A label's name may have dots.
                Self::Labels => return label(fields[at..].join("."), context),
                _ => return Err(unknown()),
            };
        }
        Ok(value)
    }

    /// Returns the cost of copying the value, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            _ => 0,
        }
    }

    /// Formats the value as Go does.
    pub(super) fn text(&self, context: &TemplateContext) -> String {
        match self {
            Self::Bool(is_true) => is_true.to_string(),
            Self::Number(number) => number.to_string(),
            Self::Text(text) => text.clone(),
            Self::Labels => crate::format_map(&context.service_labels),
            Self::Part(part) => {
                let fields = part.names().iter().filter_map(|n| part.field(n, context));
                let fields: Vec<_> = fields.map(|field| field.text(context)).collect();
                format!("{{{}}}", fields.join(" "))
            }
        }
    }
}

fn label(name: String, context: &TemplateContext) -> Result<Value> {
    let found = context.service_labels.get(&name).cloned().map(Value::Text);
    found.ok_or(TemplateError::Missing { kind: "the service label", name })
}
