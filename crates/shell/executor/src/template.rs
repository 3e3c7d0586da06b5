//! The values that a task's templates can use. The `template` crate implements the language.

use ::template::spec::Lookup;
pub use ::template::spec::{TemplateContext, TemplateError, expand_payload, expand_text};

use crate::task_run::{FileKind, TaskFile, TaskRun};

/// Returns the `.Service`, `.Node` and `.Task` values of a task.
pub fn context_of(run: &TaskRun) -> TemplateContext {
    let node = run.node.id.or(run.task.node_id);
    TemplateContext::of(&run.task, node, &run.node.hostname, &run.node.platform)
}

/// The additional values that templates in secrets and configs can use.
#[derive(Debug, Clone, Copy)]
pub struct PayloadSource<'a> {
    /// The task's secrets and configs, by target name.
    pub files: &'a [TaskFile],
    /// The task's environment.
    pub env: &'a [String],
}

impl Lookup for PayloadSource<'_> {
    fn lookup(&self, function: &str, name: &str) -> Result<String, TemplateError> {
        match function {
            "secret" => self.file(FileKind::Secret, "the secret", name),
            "config" => self.file(FileKind::Config, "the config", name),
            _ => self.variable(name),
        }
    }
}

impl PayloadSource<'_> {
    fn file(
        &self,
        kind: FileKind,
        kind_name: &'static str,
        name: &str,
    ) -> Result<String, TemplateError> {
        let found = self.files.iter().find(|f| f.kind == kind && f.target.name == name);
        let file = found
            .ok_or_else(|| TemplateError::Missing { kind: kind_name, name: name.to_owned() })?;
        String::from_utf8(file.content.expose().to_vec())
            .map_err(|_| TemplateError::NotText(name.to_owned()))
    }

    fn variable(&self, name: &str) -> Result<String, TemplateError> {
        let value = |line: &String| {
            let (key, value) = line.split_once('=')?;
            (key == name).then(|| value.to_owned())
        };
        self.env.iter().find_map(value).ok_or_else(|| TemplateError::Missing {
            kind: "the environment variable",
            name: name.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::SecretBytes;
    use types::container::FileTarget;

    fn facts() -> TemplateContext {
        TemplateContext { node_hostname: "n1".into(), ..TemplateContext::default() }
    }

    #[test]
    fn payloads_may_name_secrets_configs_and_variables() {
        let file = |kind, name: &str, content: &[u8]| TaskFile {
            kind,
            name: name.into(),
            target: FileTarget::named(name),
            content: SecretBytes::new(content.to_vec()),
        };
        let files = [
            file(FileKind::Secret, "password", b"pw"),
            file(FileKind::Config, "name", b"db"),
            file(FileKind::Config, "binary", b"\xff"),
        ];
        let env = ["PORT=80".to_owned()];
        let source = PayloadSource { files: &files, env: &env };
        let text = r#"{{config "name"}}:{{secret "password"}}@{{.Node.Hostname}}:{{env "PORT"}}"#;
        assert_eq!(expand_payload(text, &facts(), &source).unwrap(), "db:pw@n1:80");
        for text in [r#"{{secret "name"}}"#, r#"{{env "NONE"}}"#, r#"{{config "binary"}}"#] {
            assert!(expand_payload(text, &facts(), &source).is_err(), "{text}");
        }
    }
}
