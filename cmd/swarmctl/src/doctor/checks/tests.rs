//! Tests that each fault in an otherwise healthy cluster produces exactly one finding.

use wire::swarm::v1::member::{Reachability, Role};
use wire::swarm::v1::{
    EngineFacts, Examination, FileSystemFacts, KernelFacts, ManagerProbe, Member, PeerProbe,
    StatusResponse, SurveyedNode,
};

use super::*;
use crate::doctor::report::text;

const DAY_NS: u64 = 86_400_000_000_000;
const NAMES: [&str; 3] = ["a", "b", "c"];

fn examination(name: &str) -> Examination {
    let peer = |other: &&str| PeerProbe {
        ip: (*other).into(),
        is_tunneled: true,
        small_passes: true,
        large_passes: true,
        large_bytes: 1500,
    };
    let manager =
        |other: &&str| ManagerProbe { addr: format!("{other}:2377"), ..ManagerProbe::default() };
    Examination {
        time_ns: 10 * DAY_NS,
        certificate_begins_ns: DAY_NS,
        certificate_expires_ns: 91 * DAY_NS,
        root_expires_ns: 7_000 * DAY_NS,
        engine: Some(EngineFacts::default()),
        kernel: Some(KernelFacts { forwards_ipv4: true, ..KernelFacts::default() }),
        managers: NAMES.iter().map(manager).collect(),
        peers: NAMES.iter().filter(|n| **n != name).map(peer).collect(),
        ..Examination::default()
    }
}

fn healthy() -> Evidence {
    let mut evidence = Evidence::default();
    let status = evidence.status.insert(StatusResponse::default());
    status.has_quorum = true;
    (evidence.survey.node_id, evidence.survey.data_path_port) = ("a".into(), 4789);
    for name in NAMES {
        evidence.survey.nodes.push(SurveyedNode {
            id: name.into(),
            ip: name.into(),
            ..SurveyedNode::default()
        });
        status.members.push(Member {
            node_id: name.into(),
            addr: format!("{name}:2377"),
            role: Role::Follower.into(),
            reachability: Reachability::Reachable.into(),
            ..Member::default()
        });
        evidence.examined.insert(name.into(), examination(name));
    }
    evidence
}

fn node<'a>(evidence: &'a mut Evidence, name: &str) -> &'a mut Examination {
    evidence.examined.get_mut(name).unwrap()
}

#[track_caller]
fn finds(expected: &str, fault: impl FnOnce(&mut Evidence)) {
    let mut evidence = healthy();
    fault(&mut evidence);
    let report = evaluate(&evidence);
    let text = text(&report);
    assert_eq!(report.findings.len(), usize::from(!expected.is_empty()), "{text}");
    assert!(text.contains(expected), "{text}");
}

#[test]
fn all_checks_pass_when_healthy_and_none_without_a_daemon() {
    assert_eq!(text(&evaluate(&healthy())).matches(" ok\n").count(), 10);
    let text = text(&evaluate(&Evidence {
        daemon_error: Some("gone\n\u{1b}[2J".into()),
        ..Evidence::default()
    }));
    assert!(!text.contains(" ok\n") && !text.contains('\u{1b}'), "{text}");
}

#[test]
fn a_node_that_cannot_replicate_is_an_error_only_if_it_has_a_copy() {
    let lacks_tools = |evidence: &mut Evidence, name: &str, copies| {
        let unsupported = "drbdadm is not installed\nhint: install drbd-utils".to_owned();
        node(evidence, name).replication =
            Some(wire::swarm::v1::ReplicationFacts { unsupported, copies });
    };
    finds("replicated volume, but drbdadm", |e| lacks_tools(e, "b", 1));
    let mut evidence = healthy();
    lacks_tools(&mut evidence, "a", 0);
    lacks_tools(&mut evidence, "c", 0);
    let report = evaluate(&evidence);
    assert!(report.passes(true));
    let note = "replicated on a, c: drbdadm is not installed; install drbd-utils";
    assert!(text(&report).contains(note), "{}", text(&report));
}

#[test]
fn a_manager_must_have_the_programs_that_the_git_sources_need() {
    let lacks = |evidence: &mut Evidence, missing: &str| {
        evidence.survey.git_programs = vec!["git".to_owned(), "sops".to_owned()];
        node(evidence, "b").missing_git_programs = vec![missing.to_owned()];
    };
    finds("error: b: this manager lacks git", |e| lacks(e, "git"));
    finds("warning: b: this manager lacks sops", |e| lacks(e, "sops"));
    finds("", |e| lacks(e, "ssh"));
}

#[test]
fn a_witness_that_is_down_is_an_error_although_it_is_drained() {
    let lose = |evidence: &mut Evidence, is_witness| {
        let lost = &mut evidence.survey.nodes[2];
        (lost.is_down, lost.is_witness, lost.availability) = (true, is_witness, "drain".into());
    };
    finds("warning: c: the node is down", |e| lose(e, false));
    finds("error: c: the node is down", |e| lose(e, true));
}

#[test]
fn a_witness_is_not_expected_to_replicate_volumes() {
    let mut evidence = healthy();
    evidence.survey.nodes[2].is_witness = true;
    let unsupported = "drbdadm is not installed".to_owned();
    node(&mut evidence, "c").replication =
        Some(wire::swarm::v1::ReplicationFacts { unsupported, copies: 0 });

    let text = text(&evaluate(&evidence));
    assert!(!text.contains("drbdadm"), "{text}");
}

#[test]
fn warns_about_low_manager_fault_tolerance() {
    fn members(evidence: &mut Evidence) -> &mut Vec<Member> {
        &mut evidence.status.as_mut().unwrap().members
    }
    finds("warning: 2 managers tolerate", |e| members(e).truncate(2));
    finds("warning: the cluster has one", |e| members(e).truncate(1));
    finds("no answer from c; the cluster can lose 0", |e| {
        members(e)[2].set_reachability(Reachability::Unreachable);
    });
}

#[test]
fn reports_skew_only_on_the_manager_with_the_wrong_clock() {
    finds("warning: c: the clock is 1m0s ahead of", |e| {
        for (other, name) in ["a", "b"].into_iter().enumerate() {
            node(e, "c").managers[other].clock_ahead_ms = 60_000;
            node(e, name).managers[2].clock_ahead_ms = -60_000;
        }
    });
}

#[test]
fn a_closed_port_is_reported_with_the_command_of_the_firewall_that_closes_it() {
    finds("to any port 2377 proto tcp`", |e| {
        node(e, "a").managers[1].error = "timed out".into();
        node(e, "b").firewall = "ufw".into();
    });
    finds("--add-port=4789/udp", |e| {
        node(e, "a").peers[0].small_passes = false;
        node(e, "b").firewall = "firewalld".into();
    });
}

#[test]
fn cleartext_between_public_addresses_is_named_but_fails_no_strict_run() {
    for (ip, is_encrypted, is_named) in [
        ("203.0.113.7", false, true),
        ("2001:db8::7", false, true),
        ("203.0.113.7", true, false),
        ("10.0.1.7", false, false),
        ("100.64.0.7", false, false),
        ("fd00::7", false, false),
    ] {
        let mut evidence = healthy();
        evidence.survey.nodes[1].ip = ip.into();
        evidence.survey.encrypts_traffic = is_encrypted;

        let report = evaluate(&evidence);
        let text = text(&report);
        assert_eq!(text.contains("public address of b without"), is_named, "{ip}: {text}");
        assert!(report.passes(true), "{text}");
    }
}

#[test]
fn the_note_about_a_public_interface_says_whether_senders_are_checked() {
    for (reason, expected) in [
        (Some(""), "forges the address of a node"),
        (Some("node c is behind NAT"), "anybody can enter your networks (node c is behind NAT)"),
        (None, "anybody can enter your networks;"),
    ] {
        let mut evidence = healthy();
        evidence.survey.nodes[1].has_public_interface = true;
        evidence.survey.unfiltered_reason = reason.map(str::to_owned);

        let notes = evaluate(&evidence).notes.concat();
        assert!(notes.contains("public address of b") && notes.contains(expected), "{notes}");
    }
}

#[test]
fn ignores_a_lost_untunneled_probe_if_the_peer_uses_the_port() {
    for (is_used, expected) in [(false, "warning: a: no answer from b"), (true, "")] {
        finds(expected, |e| {
            let probe = &mut node(e, "a").peers[0];
            (probe.is_tunneled, probe.small_passes) = (false, false);
            node(e, "b").kernel.as_mut().unwrap().uses_data_path_port = is_used;
        });
    }
}

#[test]
fn certificates_are_reported_before_they_expire() {
    finds("", |e| node(e, "b").time_ns = 75 * DAY_NS);
    finds("was not renewed", |e| node(e, "b").time_ns = 85 * DAY_NS);
    finds("error: b: the certificate expired", |e| {
        node(e, "b").time_ns = 92 * DAY_NS;
    });
    finds("root CA expires in 30 days", |e| {
        node(e, "a").root_expires_ns = 40 * DAY_NS;
    });
}

#[test]
fn reports_low_disk_space_and_slow_writes() {
    for (free_mib, total_gib, expected) in [
        (100, 20, "error: b: /s has"),
        (1_000, 20, "warning: b: /s has"),
        (3_000, 20, ""),
        (50_000, 2_000, ""),
    ] {
        finds(expected, |e| {
            node(e, "b").state_disk = Some(FileSystemFacts {
                path: "/s".into(),
                free_bytes: free_mib << 20,
                total_bytes: total_gib << 30,
                ..FileSystemFacts::default()
            });
        });
    }
    finds("takes 80 ms", |e| node(e, "b").sync_micros = 80_000);
}

#[test]
fn reports_engines_with_known_problems() {
    fn engine(evidence: &mut Evidence) -> &mut EngineFacts {
        node(evidence, "b").engine.as_mut().unwrap()
    }
    finds("Podman", |e| engine(e).is_podman = true);
    finds("kernel 6.8 has no drbd", |e| node(e, "b").kernel_without_drbd = "6.8".into());
    finds("", |e| engine(e).firewall_backend = "nftables".into());
    finds("cgroup_enable=memory", |e| e.survey.nodes[1].ignores_memory_limits = true);
    finds("26.1.3 or newer", |e| engine(e).version = "25.0.5+dfsg".into());
    finds("", |e| engine(e).version = "26.1.3".into());
}

#[test]
fn reports_proxy_port_encryption_and_advertised_address_problems() {
    finds("allow 2378/tcp", |e| {
        node(e, "a").silent_proxy_addrs = vec!["192.0.2.2:2378".into()];
    });
    finds("use WireGuard", |e| e.survey.nodes[1].proxy_problem = "no way; use WireGuard".into());
    finds("--data-path-addr 192.0.2.99", |e| {
        node(e, "b").advertised_ip = "192.0.2.99".into();
    });
    finds("wireguard-tools", |e| {
        (e.survey.wireguard_port, e.survey.nodes[1].lacks_wireguard) = (4790, true);
    });
    finds("", |e| e.survey.nodes[1].lacks_wireguard = true);
    finds("open 4790/udp", |e| {
        (e.survey.wireguard_port, e.survey.prepares_encryption) = (4790, true);
    });
}

#[test]
fn reports_nodes_that_encryption_waits_for_or_has_missed() {
    finds("start swarmd on b", |e| {
        (e.survey.wireguard_port, e.survey.prepares_encryption) = (4790, true);
        e.survey.nodes[1].is_disconnected = true;
    });
    finds("may still send cleartext", |e| {
        (e.survey.wireguard_port, e.survey.encrypts_traffic) = (4790, true);
        e.survey.nodes[1].may_send_cleartext = true;
        assert!(!evaluate(e).notes.concat().contains("all networks"));
    });
}

#[test]
fn reports_networks_that_are_too_large_for_a_link_and_narrow_encrypted_paths() {
    let with_network = |e: &mut Evidence, mtu, link_mtu, is_dual_stack| {
        e.survey.nodes[1].link_mtu = link_mtu;
        e.survey.networks = vec![wire::swarm::v1::SurveyedNetwork {
            name: "front".into(),
            mtu,
            overhead_bytes: 50,
            is_dual_stack,
        }];
    };
    finds("link of 1450 bytes: front; TCP adapts", |e| {
        with_network(e, 1450, 1450, false);
    });
    finds("", |e| with_network(e, 1400, 1450, false));
    finds("", |e| with_network(e, 1280, 1280, true));
    finds("small packets reach b, but", |e| {
        let node = node(e, "a");
        node.encrypted_peers = std::mem::take(&mut node.peers);
        node.encrypted_peers[0].large_passes = false;
    });
}

#[test]
fn a_link_that_is_as_narrow_as_its_path_is_only_a_warning() {
    let lose_large_packets = |e: &mut Evidence, link_mtu| {
        e.survey.nodes[1].link_mtu = link_mtu;
        node(e, "a").peers[0].large_passes = false;
    };
    finds("warning: b: the node's link of 1280 bytes", |e| lose_large_packets(e, 1280));
    finds("error: a: small packets reach b", |e| lose_large_packets(e, 1500));

    // The path is narrower still.
    finds("error: b: small packets reach a, but those of 1280", |e| {
        e.survey.nodes[1].link_mtu = 1280;
        let probe = &mut node(e, "b").peers[0];
        (probe.large_passes, probe.large_bytes) = (false, 1280);
    });
}
