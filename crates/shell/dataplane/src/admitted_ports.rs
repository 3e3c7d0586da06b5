//! Finds the ports that the machine's ufw or firewalld admits.
//!
//! The routing mesh forwards a connection before the firewall sees it. So the node reports these
//! ports, and the leader keeps the others closed if a compose file gives them no address.
//!
//! The kernel's rules are read, because both programs are slow to start. A port counts as admitted
//! if any client may connect to it through the interface of the default route. A rule with a
//! further condition, such as a source address, is skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, PoisonError};

use types::port_set::{PROTOCOLS, PortSet};
use types::service::Protocol;

use crate::host;
use crate::namespace::{CommandError, Tool, on_own_thread};

/// The maximum number of ranges that a node reports. Every manager stores them for every node.
const RANGES_MAX: usize = 256;

/// The number of chains that a packet can be in at once, as in the kernel.
const DEPTH_MAX: usize = 16;

const LAST_PORT: u32 = 65_535;

/// The latest reading of the firewall. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct AdmittedPorts(Arc<Mutex<Reading>>);

#[derive(Debug, Default)]
struct Reading {
    /// `None` if no firewall is active.
    ports: Option<PortSet>,
    /// Whether the last look found no firewall.
    was_missing: bool,
}

impl AdmittedPorts {
    /// Returns the ports, or `None` if no firewall is active.
    pub(crate) fn get(&self) -> Option<PortSet> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).ports.clone()
    }

    /// Reads the rules again. Runs `iptables` and `nft`.
    pub(crate) async fn refresh(&self) {
        // The last reading stays if this one fails, so that an error opens no port.
        match on_own_thread(read_machine).await {
            Ok(found) => self.record(found),
            Err(error) => tracing::debug!(%error, "cannot read the rules of the firewall"),
        }
    }

    /// A firewall has no rules for a moment while it reloads, so it must be missing twice.
    fn record(&self, found: Option<PortSet>) {
        let mut reading = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_missing = found.is_none();
        if !is_missing || reading.was_missing {
            reading.ports = found;
        }
        reading.was_missing = is_missing;
    }
}

/// Fails if no firewall was found, but a program that could have shown one has failed.
fn read_machine() -> Result<Option<PortSet>, CommandError> {
    let interface = host::outbound_interface().unwrap_or_default();
    let ufw = listing(Tool::Iptables.run(&["-w", "-S"]));
    let firewalld = listing(Tool::Nft.run(&["list", "table", "inet", "firewalld"]));

    let mut firewalls = Vec::new();
    if let Ok(rules) = &ufw {
        firewalls.extend(Rules::of_ufw(rules, &interface));
    }
    if let Ok(rules) = &firewalld {
        firewalls.extend(Rules::of_firewalld(rules, &interface));
    }

    if firewalls.is_empty() {
        ufw?;
        firewalld?;
    }
    Ok(admitted_by(&firewalls))
}

/// Returns an empty listing if the program or the table does not exist.
fn listing(output: Result<String, CommandError>) -> Result<String, CommandError> {
    match output {
        Err(CommandError::NotRun { source, .. }) if source.kind() == ErrorKind::NotFound => {
            Ok(String::new())
        }
        Err(CommandError::Failed { stderr, .. }) if stderr.contains("No such file") => {
            Ok(String::new())
        }
        other => other,
    }
}

/// Returns the ports that all firewalls admit, or `None` if there is no firewall.
fn admitted_by(firewalls: &[Rules]) -> Option<PortSet> {
    if firewalls.is_empty() {
        return None;
    }

    // All ports between two ends of the rules' ranges get the same answer.
    let mut starts = BTreeSet::from([1, LAST_PORT + 1]);
    let rules = firewalls.iter().flat_map(|firewall| firewall.chains.values()).flatten();
    for (_, numbers) in rules.filter_map(|rule| rule.ports.as_ref()).flat_map(PortSet::ranges) {
        starts.extend([*numbers.start(), numbers.end().saturating_add(1)]);
    }

    let mut admitted = PortSet::default();
    for protocol in PROTOCOLS {
        for (&first, &next) in starts.iter().zip(starts.iter().skip(1)) {
            if firewalls.iter().all(|firewall| firewall.admits(protocol, first)) {
                admitted.push(protocol, first..=next - 1);
            }
        }
    }
    admitted.truncate(RANGES_MAX);
    Some(admitted)
}

/// The rules of a firewall that apply to a new connection from any client.
#[derive(Debug)]
struct Rules {
    chains: BTreeMap<String, Vec<Rule>>,
    first_chain: &'static str,
    /// Whether a connection is accepted if no rule decides.
    accepts_others: bool,
}

#[derive(Debug)]
struct Rule {
    /// `None` for all ports.
    ports: Option<PortSet>,
    action: Action,
}

#[derive(Debug)]
enum Action {
    Accept,
    Refuse,
    Return,
    Jump(String),
    Goto(String),
}

impl Rules {
    /// Reads the output of `iptables -S`. Returns `None` unless ufw is enabled.
    fn of_ufw(listing: &str, interface: &str) -> Option<Self> {
        if !listing.lines().any(|line| line == "-A ufw-before-input -j ufw-user-input") {
            return None;
        }

        let mut chains: BTreeMap<String, Vec<Rule>> = BTreeMap::new();
        for line in listing.lines() {
            if let Some((chain, text)) =
                line.strip_prefix("-A ").and_then(|rest| rest.split_once(' '))
                && chain.starts_with("ufw-user-")
            {
                chains.entry(chain.to_owned()).or_default().extend(iptables_rule(text, interface));
            }
        }

        let accepts_others = listing.lines().any(|line| line == "-P INPUT ACCEPT");
        Some(Self { chains, first_chain: "ufw-user-input", accepts_others })
    }

    /// Reads firewalld's table as `nft` lists it. Returns `None` if it filters no input.
    fn of_firewalld(listing: &str, interface: &str) -> Option<Self> {
        let mut chains: BTreeMap<String, Vec<Rule>> = BTreeMap::new();
        let mut chain = "";
        for line in listing.lines().map(str::trim) {
            if let Some(header) = line.strip_prefix("chain ") {
                chain = header.trim_end_matches([' ', '{']);
            } else if chain.starts_with("filter_IN") {
                chains.entry(chain.to_owned()).or_default().extend(nft_rule(line, interface));
            }
        }

        let first_chain = "filter_INPUT";
        chains.contains_key(first_chain).then_some(Self {
            chains,
            first_chain,
            accepts_others: true,
        })
    }

    fn admits(&self, protocol: Protocol, number: u32) -> bool {
        self.verdict(self.first_chain, protocol, number, DEPTH_MAX).unwrap_or(self.accepts_others)
    }

    /// Returns whether a chain accepts a port, or `None` if it leaves that to its caller.
    fn verdict(&self, chain: &str, protocol: Protocol, number: u32, depth: usize) -> Option<bool> {
        let Some(depth) = depth.checked_sub(1) else {
            return Some(false);
        };

        for rule in self.chains.get(chain)? {
            if rule.ports.as_ref().is_some_and(|ports| !ports.contains(protocol, number)) {
                continue;
            }
            match &rule.action {
                Action::Accept => return Some(true),
                Action::Refuse => return Some(false),
                Action::Return => return None,
                Action::Goto(next) => return self.verdict(next, protocol, number, depth),
                Action::Jump(next) => {
                    if let Some(verdict) = self.verdict(next, protocol, number, depth) {
                        return Some(verdict);
                    }
                }
            }
        }
        None
    }
}

/// Reads a rule such as `-p tcp -m multiport --dports 80,8000:8010 -j ACCEPT`.
fn iptables_rule(text: &str, interface: &str) -> Option<Rule> {
    let mut protocol = None;
    let mut numbers = format!("1-{LAST_PORT}");
    let mut words = text.split_whitespace();
    loop {
        let option = words.next()?;
        let value = words.next()?;
        match option {
            "-m" | "--comment" => {}
            "-i" if is_interface(value, interface) => {}
            "-p" => protocol = Some(value),
            "--dport" | "--dports" => numbers = value.replace(':', "-"),
            "-j" => {
                let action = match value {
                    "ACCEPT" => Action::Accept,
                    "DROP" | "REJECT" => Action::Refuse,
                    "RETURN" => Action::Return,
                    chain => Action::Jump(chain.to_owned()),
                };
                return Some(Rule { ports: protocol.map(|name| port_set(name, &numbers)), action });
            }
            _ => return None,
        }
    }
}

/// Reads a rule such as `tcp dport { 80, 8000-8010 } ct state { new, untracked } accept`.
fn nft_rule(text: &str, interface: &str) -> Option<Rule> {
    let text = text.replace("{ ", "").replace(" }", "").replace(", ", ",").replace('"', "");
    let words: Vec<_> = text.split_whitespace().collect();

    let mut ports = None;
    let mut rest = words.as_slice();
    let action = loop {
        rest = match rest {
            ["accept", ..] => break Action::Accept,
            ["drop" | "reject", ..] => break Action::Refuse,
            ["return", ..] => break Action::Return,
            ["jump", chain, ..] => break Action::Jump((*chain).to_owned()),
            ["goto", chain, ..] => break Action::Goto((*chain).to_owned()),
            ["iifname", names, rest @ ..] if is_interface(names, interface) => rest,
            ["ct", "state", states, rest @ ..] if states.contains("new") => rest,
            ["meta", "nfproto", "ipv4", rest @ ..] => rest,
            [protocol, "dport", numbers, rest @ ..] => {
                ports = Some(port_set(protocol, numbers));
                rest
            }
            _ => return None,
        };
    };
    Some(Rule { ports, action })
}

fn port_set(protocol: &str, numbers: &str) -> PortSet {
    let entries: Vec<_> = numbers.split(',').map(|range| format!("{range}/{protocol}")).collect();
    PortSet::read(&entries.join(","))
}

/// Whether one of the names, which commas separate, is that of the interface or a pattern for it.
fn is_interface(names: &str, interface: &str) -> bool {
    names.split(',').any(|name| match name.strip_suffix(['+', '*']) {
        Some(start) => interface.starts_with(start),
        None => name == interface,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From ufw 0.36, without the chains that decide nothing here.
    const UFW: &str = r#"-P INPUT DROP
-A ufw-before-input -j ufw-user-input
-A ufw-user-input -p tcp -m tcp --dport 22 -j ACCEPT
-A ufw-user-input -p udp -m udp --dport 53 -j ACCEPT
-A ufw-user-input -p tcp -m tcp --dport 8081 -j DROP
-A ufw-user-input -p tcp -m multiport --dports 443,8080:8090 -j ACCEPT
-A ufw-user-input -p tcp -m tcp --dport 2222 -m recent --update --seconds 30 -j ufw-user-limit
-A ufw-user-input -p tcp -m tcp --dport 2222 -j ufw-user-limit-accept
-A ufw-user-input -s 10.0.1.0/24 -j ACCEPT
-A ufw-user-input -i eth1 -p tcp -m tcp --dport 9000 -j ACCEPT
-A ufw-user-input -i eth0 -p tcp -m tcp --dport 9001 -j ACCEPT
-A ufw-user-input -p tcp -m tcp --dport 80 -m comment --comment "\'dapp_WWW\'" -j ACCEPT
-A ufw-user-limit -j REJECT --reject-with icmp-port-unreachable
-A ufw-user-limit-accept -j ACCEPT
"#;

    /// From firewalld 1.3, likewise. The rule for port 22 has the form of earlier versions.
    const FIREWALLD: &str = r#"table inet firewalld {
        chain filter_INPUT {
            type filter hook input priority filter + 10; policy accept;
            ct state { established, related } accept
            ct status dnat accept
            iifname "lo" accept
            ct state invalid drop
            jump filter_INPUT_ZONES
            reject with icmpx admin-prohibited
        }
        chain filter_INPUT_ZONES {
            ip saddr 10.0.1.0/24 goto filter_IN_trusted
            iifname "eth1" goto filter_IN_trusted
            goto filter_IN_public
        }
        chain filter_IN_public {
            jump filter_IN_public_pre
            jump filter_IN_public_deny
            jump filter_IN_public_allow
            meta l4proto { icmp, ipv6-icmp } accept
            reject with icmpx admin-prohibited
        }
        chain filter_IN_public_pre {
        }
        chain filter_IN_public_deny {
            tcp dport 8081 reject
        }
        chain filter_IN_public_allow {
            tcp dport 22 ct state { new, untracked } accept
            ip6 daddr fe80::/64 udp dport 546 accept
            tcp dport 8080-8090 accept
            udp dport 53 accept
        }
        chain filter_IN_trusted {
            accept
        }
    }"#;

    fn admitted(rules: Option<Rules>) -> Option<String> {
        admitted_by(&Vec::from_iter(rules)).map(|ports| ports.to_string())
    }

    #[test]
    fn ufw_admits_what_it_allows_from_everywhere() {
        assert_eq!(
            admitted(Rules::of_ufw(UFW, "eth0")).unwrap(),
            "22/tcp,80/tcp,443/tcp,2222/tcp,8080/tcp,8082-8090/tcp,9001/tcp,53/udp"
        );

        let permissive = UFW.replace("INPUT DROP", "INPUT ACCEPT");
        assert_eq!(
            admitted(Rules::of_ufw(&permissive, "eth0")).unwrap(),
            "1-8080/tcp,8082-65535/tcp,1-65535/udp,1-65535/sctp"
        );

        let disabled = "-P INPUT ACCEPT\n-A INPUT -j ufw-before-input\n";
        assert_eq!(admitted(Rules::of_ufw(disabled, "eth0")), None);
    }

    #[test]
    fn firewalld_admits_what_the_zone_of_the_interface_allows() {
        let on = |interface| admitted(Rules::of_firewalld(FIREWALLD, interface)).unwrap();

        assert_eq!(on("eth0"), "22/tcp,8080/tcp,8082-8090/tcp,53/udp");
        assert_eq!(on("eth1"), "1-65535/tcp,1-65535/udp,1-65535/sctp");
        assert_eq!(admitted(Rules::of_firewalld("table inet firewalld {\n}", "eth0")), None);
    }

    #[test]
    fn only_a_missing_table_means_that_there_are_no_rules() {
        let failed = |stderr: &str| {
            listing(Err(CommandError::Failed { program: "nft", stderr: stderr.to_owned() })).ok()
        };

        assert_eq!(failed("Error: No such file or directory"), Some(String::new()));
        assert_eq!(failed("Error: Cannot allocate memory"), None);
    }

    #[test]
    fn a_reload_of_the_firewall_opens_nothing() {
        let admitted = AdmittedPorts::default();
        admitted.record(Some(PortSet::default()));

        admitted.record(None);
        assert!(admitted.get().is_some());
        admitted.record(None);
        assert!(admitted.get().is_none());
    }
}
