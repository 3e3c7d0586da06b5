//! The part of Go's templates that people use with Docker's `--format`.
//!
//! The language is that of the crate `template`. The functions: `json`, `join`, `split`, `upper`,
//! `lower`, `title`, `len`, `index`, `truncate`, `print`, `println`, `printf`, `eq`, `ne`, `not`,
//! and `.Map "key"`. A field that does not exist is an error that names it, except as a condition;
//! a key that is not in a map gives `<no value>`.

mod eval;

use serde_json::Value;

use super::{FormatError, escape};

type Result<T> = std::result::Result<T, FormatError>;

/// A parsed template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    parsed: ::template::Template,
    keeps_lines: bool,
}

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    /// If the syntax is invalid.
    pub fn parse(text: &str) -> Result<Self> {
        if ["yaml", "yml", "csv", "wide"].contains(&text) {
            let known = "use json, or a Go template such as '{{.ID}}'";
            return Err(FormatError(format!("there is no format {text}: {known}")));
        }
        let parsed = ::template::Template::parse(text);
        Ok(Self {
            parsed: parsed.map_err(|error| FormatError(error.to_string()))?,
            keeps_lines: false,
        })
    }

    /// Sets whether newlines and tabs in values are left unescaped, so that a script can read a
    /// multiline value.
    #[must_use]
    pub fn keeping_lines(self, keeps_lines: bool) -> Self {
        Self { keeps_lines, ..self }
    }

    /// Executes the template. Control characters from the value are escaped; those in the template
    /// itself are not.
    ///
    /// # Errors
    /// If it names a field that the value does not have, or calls a function wrongly.
    pub fn render(&self, value: &Value) -> Result<String> {
        self.execute(value, false)
    }

    /// Executes the template on column headers. Functions that transform or split values return
    /// headers unchanged.
    ///
    /// # Errors
    /// If it names a column that does not exist, or calls a function wrongly.
    pub fn render_headers(&self, headers: &Value) -> Result<String> {
        self.execute(headers, true)
    }

    fn execute(&self, value: &Value, headers: bool) -> Result<String> {
        let escape = if self.keeps_lines { escape::lines } else { escape::line };
        let dialect = eval::Format { headers, escape };
        self.parsed.execute(&dialect, value).map_err(FormatError)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::show;

    fn render(text: &str) -> Result<String> {
        let value = json!({
            "ID": "x1",
            "Spec": {
                "Name": "web",
                "Labels": {"tier": "front"},
                "Mode": {"Replicated": {"Replicas": 3}},
            },
            "Ports": [{"Port": 80}, {"Port": 443}],
            "Env": ["a=1", "b=2"],
            "Empty": [],
        });
        Template::parse(text)?.render(&value)
    }

    #[test]
    fn the_documented_subset_renders() {
        let cases = [
            ("{{.ID}}", "x1"),
            ("{{ .Spec.Name }}!", "web!"),
            ("{{json .Spec.Labels}}", r#"{"tier":"front"}"#),
            ("{{.Spec.Labels | json}}", r#"{"tier":"front"}"#),
            ("{{range .Ports}}{{.Port}},{{end}}", "80,443,"),
            ("{{range .Empty}}x{{else}}none{{end}}", "none"),
            ("{{if .Spec.Mode.Global}}g{{else if .Spec.Mode.Replicated}}r{{else}}?{{end}}", "r"),
            ("{{with .Spec.Mode.Replicated}}{{.Replicas}}{{$.ID}}{{end}}", "3x1"),
            ("{{join .Env \" \"}}", "a=1 b=2"),
            ("{{upper .Spec.Name}}{{len .Ports}}", "WEB2"),
            ("{{index .Spec.Labels \"tier\"}}{{(index .Ports 1).Port}}", "front443"),
            ("a {{- .ID -}} b{{/* note */}}", "ax1b"),
            ("{{if and (eq .ID \"x1\") (not .Empty)}}yes{{end}}", "yes"),
            ("{{.Env}}", "[a=1 b=2]"),
            ("{{.Spec.Labels}}", "map[tier:front]"),
            ("{{println .ID}}", "x1\n"),
            ("{{range $k, $v := .Spec.Labels}}{{$k}}={{$v}} {{end}}", "tier=front "),
            ("{{range $i, $v := .Env}}{{$i}}:{{$v}} {{end}}", "0:a=1 1:b=2 "),
            ("{{range $p := .Ports}}{{$p.Port}}{{.Port}}{{$.ID}} {{end}}", "8080x1 443443x1 "),
            (
                "{{$id := .ID}}{{with $m := .Spec.Mode}}{{$m.Replicated.Replicas}}{{$id}}{{end}}",
                "3x1",
            ),
            ("{{printf \"%s|%4d|%-4v|%q|100%%\" .ID 7 .ID .ID}}", "x1|   7|x1  |\"x1\"|100%"),
        ];
        for (text, expected) in cases {
            assert_eq!(render(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn missing_map_keys_and_omitted_fields_render_without_error() {
        let labels = show::texts(&[("tier".to_owned(), "front".to_owned())].into());
        let value = show::Fields::default()
            .with("Labels", labels)
            .unless_empty("User", "")
            .unless_empty("Ports", json!([]))
            .maybe("Endpoint", None)
            .done();
        let render = |text: &str| Template::parse(text)?.render(&value);
        let cases = [
            ("{{.Labels.tier}} {{.Labels.zone}}", "front <no value>"),
            ("{{json .Labels}} {{json .Labels.zone}}", "{\"tier\":\"front\"} null"),
            ("{{with .Labels}}{{.zone}}{{end}}{{len .Labels}}", "<no value>1"),
            ("{{$z := .Labels.zone}}{{if $z}}yes{{else}}no{{end}}", "no"),
            ("{{range $k, $v := .Labels}}{{$k}}{{end}}", "tier"),
            ("{{.Labels \"tier\"}}{{.Labels \"zone\"}}.", "front."),
            ("[{{.User}}] {{json .Ports}}{{len .Ports}}", "[] []0"),
            ("{{json .Endpoint.Ports}}", "null"),
            ("[{{join .Endpoint.Names \",\"}}]", "[]"),
            ("{{json .}}", "{\"Labels\":{\"tier\":\"front\"}}"),
        ];
        for (text, expected) in cases {
            assert_eq!(render(text).unwrap(), expected, "{text}");
        }
        assert_eq!(
            render("{{.Usre}}").unwrap_err().to_string(),
            "--format: no field \"Usre\" in .Usre; there are Labels, User, Ports, Endpoint"
        );
    }

    #[test]
    fn render_errors_name_the_cause() {
        let cases = [
            ("{{.Nope}}", "no field \"Nope\" in .Nope; there are ID, Spec, Ports, Env, Empty"),
            ("{{.Spec.Nmae}}", "no field \"Nmae\" in .Spec.Nmae; there are Name, Labels, Mode"),
            ("{{.ID.X}}", "no field \"X\" in .ID.X: the value is not an object"),
            ("{{frob .ID}}", "unknown function \"frob\""),
            ("{{.ID", "an action is not closed: \"}}\" is missing after \"{{.ID\""),
            ("{{if .ID}}x", "{{end}} is missing"),
            ("{{end}}", "{{end}} without a beginning"),
            ("{{}}", "an action is empty"),
            ("{{range .ID}}{{end}}", "cannot range over a text"),
            ("{{if .ID}}{{$x := .ID}}{{end}}{{$x}}", "no variable \"$x\""),
            ("{{with $a, $b := .ID}}{{end}}", "too many variables in \"$a, $b := .ID\""),
            ("{{printf \"%s %s\" .ID}}", "printf has fewer values than its text has places"),
            ("{{printf \"%.2f\" .ID}}", "printf fills %s, %v, %d and %q in, not \"%.2f\""),
        ];
        for (text, expected) in cases {
            assert_eq!(render(text).unwrap_err().to_string(), format!("--format: {expected}"));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_text_is_rendered_or_refused_without_a_crash(text in "[{}a.$|()\"\\- if]{0,40}") {
            let _either = render(&text);
        }

        #[test]
        fn text_without_actions_is_kept(text in "[a-z <>\n\t]{0,40}") {
            prop_assert_eq!(render(&text).unwrap(), text);
        }
    }
}
