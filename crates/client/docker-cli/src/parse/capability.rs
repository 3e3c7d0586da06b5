//! Applies `--cap-add` and `--cap-drop` as Docker does.

use std::collections::BTreeSet;

use wire::api::ContainerSpec;

/// Adds and drops capabilities. A capability that is in both lists is added.
pub fn apply(add: &[String], drop: &[String], container: &mut ContainerSpec) {
    let added = &mut container.capability_add;
    let dropped = &mut container.capability_drop;
    let to_add = parse_capabilities(add, added);
    let to_drop = parse_capabilities(drop, dropped);
    for name in to_drop.difference(&to_add) {
        add_or_cancel(name, dropped, added);
    }
    for name in &to_add {
        add_or_cancel(name, added, dropped);
    }
}

/// The capabilities that a flag names; `RESET` among them empties the flag's list first.
fn parse_capabilities(texts: &[String], list: &mut Vec<String>) -> BTreeSet<String> {
    let mut names: BTreeSet<_> = texts.iter().map(|text| capability(text)).collect();
    if names.remove("CAP_RESET") {
        list.clear();
    }
    names
}

fn capability(text: &str) -> String {
    let name = text.to_uppercase();
    match name.as_str() {
        "ALL" => name,
        _ if name.starts_with("CAP_") => name,
        _ => format!("CAP_{name}"),
    }
}

/// Adds a capability to `list`. If it is in `opposite`, removes it from there instead, so that
/// adding and dropping cancel out.
fn add_or_cancel(name: &str, list: &mut Vec<String>, opposite: &mut Vec<String>) {
    if opposite.iter().any(|other| other == name) {
        opposite.retain(|other| other != name);
    } else if !list.iter().any(|item| item == name) {
        list.push(name.to_owned());
    }
}
