//! Search domains for containers that have an `ndots` option.
//!
//! With that option, the engine answers names without a dot itself and does not forward them to the
//! cluster. A search domain for each network turns `web` into `web.front`, which it forwards.

/// The node's resolver configuration, from which containers inherit what they do not set.
pub(crate) fn node_resolv_conf() -> String {
    std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default()
}

/// The search domains that a container on these networks needs instead of its own, if any.
pub(crate) fn domains(
    networks: &[&str],
    own: &[String],
    options: &[String],
    of_node: &str,
) -> Option<Vec<String>> {
    let lines = |keys: &[&str]| -> Vec<Vec<String>> {
        let line = |line: &str| {
            let mut words = line.split_whitespace();
            let is_wanted = keys.contains(&words.next()?);
            is_wanted.then(|| words.map(str::to_owned).collect())
        };
        of_node.lines().filter_map(line).collect()
    };
    let options = match options {
        [] => lines(&["options"]).concat(),
        given => given.to_vec(),
    };
    if networks.is_empty() || !options.iter().any(|option| option.starts_with("ndots:")) {
        return None;
    }
    let mut rest = match own {
        [] => lines(&["search", "domain"]).pop().unwrap_or_default(),
        given => given.to_vec(),
    };
    // A single dot asks for no search domains.
    rest.retain(|domain| domain != "." && !networks.contains(&domain.as_str()));
    let ours = networks.iter().map(|name| (*name).to_owned());
    Some(ours.chain(rest).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_searched_first_wherever_ndots_comes_from() {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let pod = "search old\n# options x\nsearch lan\noptions edns0 ndots:5\n";
        for (own, options, of_node, expected) in [
            ("", "", "search lan\n", None),
            ("", "rotate", pod, None),
            ("", "", pod, Some("front lan")),
            ("corp front", "ndots:0", pod, Some("front corp")),
            (".", "ndots:2", pod, Some("front")),
        ] {
            let found = domains(&["front"], &words(own), &words(options), of_node);
            assert_eq!(found, expected.map(words));
        }
    }
}
