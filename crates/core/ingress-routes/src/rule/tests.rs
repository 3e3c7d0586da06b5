//! Parsing and matching rules, and splitting them by host.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn holds(rule: &Rule, host: &str, target: &str) -> bool {
    rule.matches(&Request::get(host, target)).unwrap()
}

#[test]
fn both_syntaxes_match_as_in_traefik() {
    for (rule, target, expected) in [
        ("Host(`A.test.`) && PathPrefix(`/api`)", "/apis", true),
        ("host(`b.test`, \"a.test\")", "/", true),
        ("Host(`*.test`) && !Path(`/x`)", "/x", false),
        ("Path(`/a`) || Path(`/b`) && Method(`post`)", "/a", true),
        ("(Path(`/a`) || Path(`/b`)) && Method(`post`)", "/a", false),
        ("HostRegexp(`{name:[a-z]{1,3}}.test`)", "/", true),
        ("HostRegexp(`^[b-z]{1,3}\\.test$`)", "/", false),
        ("PathPrefix(`/u/{id:[0-9]+}/`)", "/u/12/x", true),
        ("Path(`/u/{id}`)", "/u/12/x", false),
        ("PathPrefix(`/büro`)", "/b%C3%bcro/x", true),
        ("Path(`/my files`) && Path(`/my%20files`)", "/my%20files", true),
        ("PathRegexp(`^/bü.o$`)", "/b%C3%BCro", true),
        ("Path(`/ü/x`)", "/%C3%BC%2Fx", false),
        ("Headers(`X-Tier`, `gold`)", "/", true),
        ("HeaderRegexp(`X-Tier`, `^s`)", "/", false),
        ("Query(`a=1`, `b=x y`)", "/?b=x+y&a=%31", true),
        ("Query(`a`, `1`)", "/?a=2", false),
        ("ClientIP(`10.0.0.0/8`, `192.0.2.1`)", "/", true),
    ] {
        let parsed = rule.parse().unwrap();
        assert_eq!(holds(&parsed, "a.test", target), expected, "{rule}");
    }
}

#[test]
fn errors_name_the_cause() {
    let many = format!("{}Path(`/`)", "PathRegexp(`a`) || ".repeat(17));
    for (rule, cause) in [
        ("Host(a.test)", "in backquotes"),
        ("Host('a.test')", "in backquotes"),
        ("Host(`a.test`", "closing parenthesis at the end"),
        ("Host(`a.test)", "closing quote"),
        ("Host(`a`) & Path(`/`)", "expected && or ||"),
        ("Host:a.test", "a matcher such as"),
        ("HostSNI(`*`)", "unknown matcher HostSNI"),
        ("PathPrefix(`api`)", "begin with a slash"),
        ("PathRegexp(`(`)", "invalid regular expression"),
        ("Header(`a`)", "a name and a value"),
        (&"(".repeat(4_000), "nested"),
        (&"!".repeat(5_000), "4096 bytes"),
        (&many, "16 regular expressions"),
    ] {
        let why = rule.parse::<Rule>().unwrap_err();
        assert!(why.contains(cause), "{rule}: {why}");
    }
}

fn rules() -> impl Strategy<Value = String> {
    let tests = [
        "Host(`a.test`)",
        "Host(`b.test`, `c.test`)",
        "HostRegexp(`^[cd]`)",
        "HostRegexp(`{any:.+}`)",
        "PathPrefix(`/x`)",
        "Path(`/y`)",
    ];
    let leaf = prop::sample::select(tests.map(String::from).to_vec());
    leaf.prop_recursive(4, 16, 2, |inner| {
        prop_oneof![
            inner.clone().prop_map(|a| format!("!({a})")),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a} && {b})")),
            (inner.clone(), inner).prop_map(|(a, b)| format!("{a} || {b}")),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn the_routes_of_a_rule_match_exactly_its_requests(
        text in rules(),
        host in "[a-e]\\.test",
        path in "/[xyz]",
    ) {
        let rule: Rule = text.parse().unwrap();
        let route = |of: &str| match rule.for_host(of) {
            Remainder::Always => true,
            Remainder::Never => false,
            Remainder::If(rest) => holds(&rest.to_string().parse().unwrap(), &host, &path),
        };
        let by_routes = (rule.hosts().contains(host.as_str()) && route(&host)) || route("*");
        prop_assert_eq!(by_routes, holds(&rule, &host, &path));
    }

    #[test]
    fn no_text_panics(text in "(Host|Path|HostRegexp|[()`\"!{}:,é/a]|&&|\\|\\|){0,14}") {
        if let Ok(rule) = text.parse::<Rule>() {
            prop_assert!(rule.to_string().parse::<Rule>().is_ok());
        }
    }
}
