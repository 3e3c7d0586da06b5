//! Notices when something removes the firewall rules of the Docker Engine, which does not restore
//! them.

use crate::namespace::Tool;

const FLUSHED: &str = "the firewall rules of the Docker Engine were flushed, so tasks have no \
                       outside access and published ports may not work; restart the engine";

/// What was seen of the engine's rules.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Firewall {
    /// An engine may be configured to make no rules, so only those that vanish are missed.
    had_rules: bool,
}

impl Firewall {
    /// What is wrong now. Runs `iptables`.
    pub(crate) fn look(&mut self, has_mesh: bool) -> Option<String> {
        let forward = Tool::Iptables.run(&["-w", "-S", "FORWARD"]).ok()?;
        let nat = Tool::Iptables.run(&["-w", "-t", "nat", "-S"]).ok()?;
        self.is_flushed(&forward, &nat, has_mesh)
            .then(|| FLUSHED.to_owned())
    }

    /// `iptables -F` leaves the policy that drops everything. `nft flush ruleset` leaves nothing.
    fn is_flushed(&mut self, forward: &str, nat: &str, has_mesh: bool) -> bool {
        let has_rules = nat.lines().any(|rule| rule.ends_with("-j DOCKER"));
        self.had_rules |= has_rules;
        (self.had_rules && !has_rules) || (has_mesh && forward.trim() == "-P FORWARD DROP")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_missed_from_when_they_vanish_until_they_are_back() {
        let (open, none) = ("-P FORWARD ACCEPT\n", "-P PREROUTING ACCEPT\n");
        let rules = "-N DOCKER\n-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER\n";
        let mut firewall = Firewall::default();
        for (nat, is_flushed) in [(none, false), (rules, false), (none, true), (rules, false)] {
            assert_eq!(firewall.is_flushed(open, nat, false), is_flushed);
        }
        assert!(firewall.is_flushed("-P FORWARD DROP\n", rules, true));
    }
}
