//! Hides the values that a rule expects in headers and query parameters. Such a value is often a
//! key that lets an application skip a login.

const HIDDEN: &str = "<hidden>";

/// Returns a rule, or the address of a route, without the values of its header and query matchers.
///
/// It scans the text instead of parsing it, because a rule with a mistake contains the same keys.
pub fn hide_keys(text: &str) -> String {
    let mut shown = String::new();
    let mut rest = text;
    let mut is_sensitive = false;

    while let Some(start) = rest.find(['`', '"']) {
        let (syntax, quoted) = rest.split_at(start);
        let (quote, tail) = quoted.split_at(1);
        shown.push_str(syntax);
        shown.push_str(quote);

        let is_first_argument = syntax.contains('(');
        if is_first_argument {
            let matcher = last_word(syntax).to_ascii_lowercase();
            is_sensitive = matcher.starts_with("header") || matcher.starts_with("query");
        }

        let (argument, after) = tail.split_once(quote).unwrap_or((tail, ""));
        // Traefik 2 writes a query parameter as one argument, `name=value`.
        let is_name = is_first_argument && !argument.contains(['=', ',']);
        shown.push_str(if is_sensitive && !is_name { HIDDEN } else { argument });
        shown.push_str(quote);
        rest = after;
    }

    shown + rest
}

fn last_word(text: &str) -> &str {
    let mut words = text.rsplit(|c: char| !c.is_ascii_alphabetic());
    words.find(|word| !word.is_empty()).unwrap_or_default()
}
