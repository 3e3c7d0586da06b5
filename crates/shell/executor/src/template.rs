//! What the templates of a task may name: its surroundings, and in payloads its secrets, its
//! configs and its environment. What templates look like is the business of [`types::template`].

use types::template::Lookup;
pub use types::template::{TemplateContext, TemplateError, expand_payload, expand_text};

use crate::run::{FileKind, TaskFile, TaskRun};

/// The facts of a task on its node.
pub fn facts_of(run: &TaskRun) -> TemplateContext {
    let node = run.node.id.or(run.task.node_id);
    TemplateContext::of(&run.task, node, &run.node.hostname, &run.node.platform)
}

/// What payload templates may name besides the facts.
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
        let found = self
            .files
            .iter()
            .find(|f| f.kind == kind && f.target.name == name);
        let file = found.ok_or_else(|| TemplateError::Missing {
            kind: kind_name,
            name: name.to_owned(),
        })?;
        String::from_utf8(file.content.expose().to_vec())
            .map_err(|_| TemplateError::NotText(name.to_owned()))
    }

    fn variable(&self, name: &str) -> Result<String, TemplateError> {
        let value = |line: &String| {
            let (key, value) = line.split_once('=')?;
            (key == name).then(|| value.to_owned())
        };
        self.env
            .iter()
            .find_map(value)
            .ok_or_else(|| TemplateError::Missing {
                kind: "the environment variable",
                name: name.to_owned(),
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use types::SecretBytes;
    use types::container::FileTarget;

    fn facts() -> TemplateContext {
        TemplateContext {
            service_name: "web".into(),
            service_labels: [("tier".to_owned(), "front".to_owned())].into(),
            node_hostname: "n1".into(),
            node_os: "linux".into(),
            task_slot: "3".into(),
            ..TemplateContext::default()
        }
    }

    #[test]
    fn supported_forms_expand() {
        for (template, expected) in [
            ("plain } text {", "plain } text {"),
            ("{{.Service.Name}}-{{ .Task.Slot }}", "web-3"),
            ("a {{- .Task.Slot -}} b", "a3b"),
            ("x{{/* note */}}y", "xy"),
            ("{{.Service.Labels.tier}}", "front"),
            (r#"{{index .Service.Labels "tier"}}"#, "front"),
            (r#"{{index .Service.Labels "none"}}"#, ""),
            (
                r#"{{join "-" .Service.Name .Node.Hostname "z"}}"#,
                "web-n1-z",
            ),
            (r#"{{"}}"}}"#, "}}"),
            ("{{`raw \\`}}", "raw \\"),
            ("{{.Node.Platform.OS}}", "linux"),
        ] {
            assert_eq!(
                expand_text(template, &facts()).unwrap(),
                expected,
                "{template}"
            );
        }
    }

    #[test]
    fn unsupported_forms_are_errors_not_text() {
        use TemplateError::{Missing, Unclosed, UnknownField, Unsupported};
        let error = |template: &str| expand_text(template, &facts()).unwrap_err();
        assert_eq!(error("{{.Service.Name"), Unclosed);
        assert!(matches!(error("{{.Task.Nope}}"), UnknownField(_)));
        assert!(matches!(error("{{.Service.Labels.none}}"), Missing { .. }));
        for template in [
            "{{if .Task.Slot}}",
            "{{.Task.Slot | upper}}",
            "{{}}",
            "{{nope}}",
        ] {
            assert!(matches!(error(template), Unsupported(_)), "{template}");
        }
        assert!(
            matches!(error(r#"{{env "A"}}"#), Unsupported(_)),
            "only in payloads"
        );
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
        let source = PayloadSource {
            files: &files,
            env: &env,
        };
        let text = r#"{{config "name"}}:{{secret "password"}}@{{.Node.Hostname}}:{{env "PORT"}}"#;
        assert_eq!(
            expand_payload(text, &facts(), &source).unwrap(),
            "db:pw@n1:80"
        );
        for text in [
            r#"{{secret "name"}}"#,
            r#"{{env "NONE"}}"#,
            r#"{{config "binary"}}"#,
        ] {
            assert!(expand_payload(text, &facts(), &source).is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn any_text_expands_or_is_refused_without_a_panic(text in ".*", inner in ".*") {
            let _ = expand_text(&text, &facts());
            let _ = expand_text(&format!("{{{{{inner}}}}}"), &facts());
        }
    }
}
