//! Tests of the spec dialect.

use proptest::prelude::*;

use super::TemplateError::{Empty, Missing, Unclosed, Undefined, UnknownField, Unsupported};
use super::*;

fn expand(text: &str) -> Result<String> {
    let labels = [("tier", "front"), ("a.b", "c")];
    let context = TemplateContext {
        service_name: "web".into(),
        service_labels: labels.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        node_hostname: "n1".into(),
        node_os: "linux".into(),
        node_architecture: "x86_64".into(),
        task_slot: "3".into(),
        ..TemplateContext::default()
    };
    expand_text(text, &context)
}

#[test]
fn the_name_of_a_label_may_have_dots_anywhere() {
    let context = TemplateContext {
        service_labels: [(".a..b.".to_owned(), "c".to_owned())].into(),
        ..TemplateContext::default()
    };
    let expanded = expand_text("{{.Service.Labels..a..b.}}", &context);
    assert_eq!(expanded.unwrap(), "c");
    assert!(expand("{{.Service..Name}}").is_err());
}

#[test]
fn fields_and_texts_expand() {
    for (template, expected) in [
        ("plain } text {", "plain } text {"),
        ("{{.Service.Name}}-{{ .Task.Slot }}", "web-3"),
        ("a {{- .Task.Slot -}} b", "a3b"),
        ("a\n{{-\n.Task.Slot\t-}}\nb", "a3b"),
        ("x{{/* note */}}y{{/* it's \"}}\" */}}", "xy"),
        ("{{.Service.Labels.tier}}{{.Service.Labels.a.b}}", "frontc"),
        (r#"{{index .Service.Labels "tier"}}"#, "front"),
        (r#"{{index .Service.Labels "none"}}"#, ""),
        (r#"{{join "-" .Service.Name .Node.Hostname "z"}}"#, "web-n1-z"),
        (r#"{{"}}"}}{{"{{"}}{{"\r\"\\"}}"#, "}}{{\r\"\\"),
        ("{{`raw \\`}}", "raw \\"),
        ("{{.Node.Platform}}", "{x86_64 linux}"),
        ("{{.Service.Labels}}", "map[a.b:c tier:front]"),
    ] {
        assert_eq!(expand(template).unwrap(), expected, "{template}");
    }
}

#[test]
fn conditions_loops_variables_and_functions_expand() {
    for (template, expected) in [
        (r#"{{if eq .Task.Slot "1"}}a{{else if eq .Task.Slot "2" "3"}}b{{end}}"#, "b"),
        (r#"{{printf "%s-%02s|%3d|%q" .Service.Name .Task.Slot 7 "a"}}"#, r#"web-03|  7|"a""#),
        (r#"{{.Task.Slot | printf "db%s" | len}}"#, "3"),
        (r#"{{print .Service.Name 1 2 "x"}}{{println "a" 1}}"#, "web1 2xa 1\n"),
        ("{{slice .Service.Name 1}}{{slice .Service.Name 0 1}}", "ebw"),
        ("{{range $k, $v := .Service.Labels}}{{$k}}={{.}},{{end}}", "a.b=c,tier=front,"),
        ("{{with .Node}}{{.Hostname}}{{$.Task.Slot}}{{end}}", "n13"),
        (r#"{{$r := "a"}}{{if gt .Task.Slot "1"}}{{$r = "b"}}{{end}}{{$r}}"#, "b"),
        (r#"{{or (index .Service.Labels "none") "x" .Service.Labels.none}}"#, "x"),
        ("{{if not .Node.ID}}a{{else}}{{.Service.Labels.none}}{{end}}", "a"),
        ("{{(.Node).Hostname}}", "n1"),
    ] {
        assert_eq!(expand(template).unwrap(), expected, "{template}");
    }
}

#[test]
fn reports_errors_even_in_untaken_branches() {
    let error = |template: &str| expand(template).unwrap_err();
    let hidden = |action: &str| error(&format!("{{{{if false}}}}{action}{{{{end}}}}"));
    assert_eq!(error("{{.Service.Name"), Unclosed);
    assert_eq!(error("{{/*}}"), Unclosed);
    assert_eq!(error("{{}}"), Empty);
    assert!(matches!(error("{{.Service.Labels.none}}"), Missing { .. }));
    assert_eq!(hidden("{{.Task.Nope}}"), UnknownField(".Task.Nope".into()));
    assert_eq!(hidden("{{.Task.Slot | upper}}"), Undefined("upper".into()));
    assert_eq!(hidden("{{ $labels.instance }}"), Undefined("$labels".into()));
    for template in [
        "{{if .Task.Slot}}",
        "{{if 1}}{{else 1}}{{end}}",
        r#"{{env "A"}}"#,
        r#"{{urlquery "a"}}"#,
        r#"{{"\x41"}}"#,
        "{{eq .Task.Slot 1}}",
        r#"{{printf "%d" .Task.Slot}}"#,
        r#"{{printf "a" 1}}"#,
        "{{slice .Service.Name 0 4}}",
    ] {
        assert!(matches!(error(template), Unsupported(_)), "{template}");
    }
}

#[test]
fn exponential_templates_exhaust_the_budget() {
    let loops = "{{range $.Service.Labels}}".repeat(30) + &"{{end}}".repeat(30);
    let doubling = r#"{{$a := "a"}}"#.to_owned() + &"{{$a = print $a $a}}".repeat(60);
    let chain = format!("{{{{$x := 1{}}}}}", "|or".repeat(2_000));
    let calls = "{{range $.Service.Labels}}".repeat(6) + &chain + &"{{end}}".repeat(6);
    for template in [loops, doubling, calls] {
        let why = "it takes too many steps or bytes".to_owned();
        assert_eq!(expand(&template), Err(Unsupported(why)));
    }
    assert!(expand(&"{{.Task.Slot}}".repeat(20_000)).is_ok());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn any_text_expands_or_is_refused_without_a_panic(
        text in ".*",
        inner in r#"(if |end|slice |printf |\}\}\{\{|[-.$:=|()"`\\%é0 a/*]){0,16}"#,
    ) {
        let _ = expand(&text);
        let _ = expand(&format!("{{{{{inner}}}}}"));
    }
}
