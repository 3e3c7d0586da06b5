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
    given_domains: &[String],
    options: &[String],
    resolv_conf: &str,
) -> Option<Vec<String>> {
    let options = match options {
        [] => directives(resolv_conf, &["options"]).concat(),
        given => given.to_vec(),
    };
    if networks.is_empty() || !options.iter().any(|option| option.starts_with("ndots:")) {
        return None;
    }

    let mut rest = match given_domains {
        [] => directives(resolv_conf, &["search", "domain"]).pop().unwrap_or_default(),
        given => given.to_vec(),
    };

    // A single dot asks for no search domains.
    rest.retain(|domain| domain != "." && !networks.contains(&domain.as_str()));
    let network_domains = networks.iter().map(|name| (*name).to_owned());
    Some(network_domains.chain(rest).collect())
}

/// Returns the arguments of each line of a `resolv.conf` that begins with one of the keywords.
fn directives(resolv_conf: &str, keywords: &[&str]) -> Vec<Vec<String>> {
    resolv_conf
        .lines()
        .filter_map(|line| {
            let mut words = line.split_whitespace();
            let is_wanted = keywords.contains(&words.next()?);
            is_wanted.then(|| words.map(str::to_owned).collect())
        })
        .collect()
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
