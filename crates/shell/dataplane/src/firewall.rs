//! Detects flushed Docker Engine firewall rules, which the engine does not restore, and rules that
//! block the routing mesh.

use crate::host::word_after;
use crate::namespace::Tool;
use crate::reserved::{MARK, connection_mark};

/// How `iptables` lists a `FORWARD` chain that passes nothing.
const ONLY_DROP_POLICY: &str = "-P FORWARD DROP";

const FLUSHED: &str = "the firewall rules of the Docker Engine were flushed, so tasks have no \
                       outside access and published ports may not work; restart the engine";

const LEFTOVER_POLICY: &str = "the Docker Engine uses nftables, but iptables still drops all \
                               forwarded packets, so tasks have no outside access; run \
                               `iptables -P FORWARD ACCEPT`";

/// Monitors the engine's rules.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Firewall {
    /// Whether the engine's rules have ever been seen. An engine may be configured to create no
    /// rules, so missing rules are a problem only if they existed before.
    had_rules: bool,
}

impl Firewall {
    /// Runs `iptables`, and describes the problem if the rules were flushed.
    pub(crate) fn check(&mut self, has_mesh: bool) -> Option<String> {
        let forward = Tool::Iptables.run(&["-w", "-S", "FORWARD"]).ok()?;
        let nat = Tool::Iptables.run(&["-w", "-t", "nat", "-S"]).ok()?;
        self.problem(&forward, &nat, has_mesh, || nftables_rules().is_some()).map(str::to_owned)
    }

    /// Judges the rules of `iptables`. An engine that has changed to its nftables backend has
    /// removed its own from there, but not the policy that it had set.
    fn problem(
        &mut self,
        forward: &str,
        nat: &str,
        has_mesh: bool,
        uses_nftables: impl FnOnce() -> bool,
    ) -> Option<&'static str> {
        if has_engine_rules(nat) || !uses_nftables() {
            return self.is_flushed(forward, nat, has_mesh).then_some(FLUSHED);
        }

        self.had_rules = true;
        (forward.trim() == ONLY_DROP_POLICY).then_some(LEFTOVER_POLICY)
    }

    /// Returns whether the rules were flushed. There are two signs: the engine's NAT rules have
    /// disappeared (`nft flush ruleset`), or the mesh is blocked by a `FORWARD` chain that has only
    /// its `DROP` policy left (`iptables -F`).
    fn is_flushed(&mut self, forward: &str, nat: &str, has_mesh: bool) -> bool {
        let has_rules = has_engine_rules(nat);
        self.had_rules |= has_rules;
        (self.had_rules && !has_rules) || (has_mesh && forward.trim() == ONLY_DROP_POLICY)
    }
}

fn has_engine_rules(nat: &str) -> bool {
    nat.lines().any(|rule| rule.ends_with("-j DOCKER"))
}

/// Returns the table of the engine's nftables backend, if it exists. Runs `nft`.
fn nftables_rules() -> Option<String> {
    Tool::Nft.run(&["list", "table", "ip", "docker-bridges"]).ok()
}

/// Describes the problem if the engine's nftables backend drops mesh traffic. Any table can drop a
/// packet, so the mesh's own rules cannot override it. Runs `nft`.
pub(crate) fn blocked_mesh() -> Option<String> {
    drops_mesh(&nftables_rules()?).then(|| {
        format!(
            "the nftables firewall of the Docker Engine drops connections to published ports, so \
             tasks here get none; set \"bridge-accept-fwmark\": \"{}\" in daemon.json, and \
             restart the engine",
            connection_mark()
        )
    })
}

fn drops_mesh(table: &str) -> bool {
    let accepts_mesh = table.lines().any(|rule| {
        rule.contains("meta mark") && rule.contains(" accept") && matches_mesh_mark(rule)
    });
    table.contains("UNPUBLISHED PORT DROP") && !accepts_mesh
}

/// Whether a rule matches the mesh's mark. `nft` shows such a test as `mark VALUE`, as
/// `mark & MASK == VALUE`, or as `mark VALUE/BITS` if the mask consists of leading bits.
fn matches_mesh_mark(rule: &str) -> bool {
    let Some(mut value) = word_after(rule, "==").or_else(|| word_after(rule, "mark")) else {
        return false;
    };
    let mut mask = word_after(rule, "&").and_then(parse_hex).unwrap_or(u32::MAX);

    if let Some((prefix, bits)) = value.split_once('/') {
        let ignored_bits = bits.parse().ok().and_then(|bits| u32::MAX.checked_shr(bits));
        mask &= !ignored_bits.unwrap_or(0);
        value = prefix;
    }

    parse_hex(value) == Some(MARK & mask)
}

fn parse_hex(word: &str) -> Option<u32> {
    u32::from_str_radix(word.strip_prefix("0x")?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_flushed_rules_until_restored() {
        let (open, none) = ("-P FORWARD ACCEPT\n", "-P PREROUTING ACCEPT\n");
        let rules = "-N DOCKER\n-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER\n";
        let mut firewall = Firewall::default();
        for (nat, is_flushed) in [(none, false), (rules, false), (none, true), (rules, false)] {
            assert_eq!(firewall.is_flushed(open, nat, false), is_flushed);
        }
        assert!(firewall.is_flushed("-P FORWARD DROP\n", rules, true));
    }

    #[test]
    fn a_change_to_the_nftables_backend_is_not_a_flush() {
        let open = "-P FORWARD ACCEPT\n";
        let mut firewall = Firewall::default();
        assert_eq!(firewall.problem(open, "-A OUTPUT -j DOCKER\n", true, || false), None);

        let closed = "-P FORWARD DROP\n";
        assert_eq!(firewall.problem(closed, "", true, || true), Some(LEFTOVER_POLICY));
        assert_eq!(firewall.problem(open, "", true, || true), None);
        assert_eq!(firewall.problem(open, "", true, || false), Some(FLUSHED));
    }

    #[test]
    fn the_nftables_backend_drops_the_mesh_unless_it_accepts_its_mark() {
        let drop = "counter packets 0 bytes 0 drop comment \"UNPUBLISHED PORT DROP\"";
        for (mark, drops) in [
            ("0x00000001", true),
            ("& 0x0000ff00 == 0x00000100", true),
            ("0x53770000", false),
            ("0x53770000/16", false),
            ("& 0xffff0000 == 0x53770000", false),
        ] {
            let table = format!("meta mark {mark} counter packets 0 bytes 0 accept\n{drop}");
            assert_eq!(drops_mesh(&table), drops, "{mark}");
        }
        assert!(drops_mesh(drop) && !drops_mesh("table ip docker-bridges {\n}"));
    }
}
