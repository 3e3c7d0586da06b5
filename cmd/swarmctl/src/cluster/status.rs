//! `cluster status`.

use clap::Args;
use serde_json::{Value, json};
use wire::swarm::v1::disk_status::State;
use wire::swarm::v1::member::{Reachability, Role};
use wire::swarm::v1::{DiskStatus, ManagerProblem, Member, StatusRequest, StatusResponse};

use crate::client::{Client, call};
use crate::error::Result;
use crate::out::table::align;
use crate::out::{self, human};
use crate::show;

const WARNING_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Flags of `cluster status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// "json" or a Go template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

/// Prints the cluster status as the connected manager sees it.
pub(crate) async fn run(client: &Client, args: &StatusArgs) -> Result<()> {
    let status = fetch(client).await?;
    out::print_formatted(&status, args.format.as_deref(), text, value)?;
    if status.has_quorum {
        crate::node::problems::warn_of_all(client).await;
        super::encryption::warn(&super::encryption::status(client).await.unwrap_or_default());
        crate::node::problems::warn_of_impaired(&status.impaired_nodes);
        crate::node::problems::warn_of_disks(&status.nodes_with_full_disk);
        crate::volume::warn::print_cluster_problems(client).await;
        crate::volume::backup::show::warn(&crate::volume::backup::show::health(client).await);
        crate::ingress::warn(client).await;
        crate::image::newer::note(client).await;
    }
    Ok(())
}

pub(crate) async fn fetch(client: &Client) -> Result<StatusResponse> {
    call("ask for the status", client.cluster().status(StatusRequest {})).await
}

fn text(status: &StatusResponse) -> String {
    let leader = status.members.iter().find(|member| member.node_id == status.leader_node_id);
    let leader = match (status.leader_node_id.as_str(), leader) {
        ("", _) => "none".to_owned(),
        (id, Some(member)) => format!("{} ({id})", out::escape::line(&member.hostname)),
        (id, None) => id.to_owned(),
    };

    let counts = status.counts.unwrap_or_default();
    let users = match crate::user::port::urls(status).join(", ").as_str() {
        "" => String::new(),
        urls => format!("Users:     {}\n", out::escape::line(urls)),
    };

    let mut text = format!(
        "Cluster:   {}\nAnswering: {} (version {})\nLeader:    {leader}, term {}\n\
         Quorum:    {}\nLog:       {} committed, {} applied\nTables:    {}\nDisk:      {}\n\
         Objects:   {} nodes, {} services, {} tasks, {} secrets, {} configs\n\
         Features:  {}\nMargin:    {}\n{users}\n",
        status.cluster_id,
        status.node_id,
        status.version,
        status.term,
        if status.has_quorum { "yes" } else { "no: writes are not possible" },
        status.commit_index,
        status.applied_index,
        state_consistency(status),
        status.disk.as_ref().map_or_else(|| "unknown".into(), disk),
        counts.nodes,
        counts.services,
        counts.tasks,
        counts.secrets,
        counts.configs,
        out::escape::line(&level(status)),
        margin(status),
    );

    let header = ["MANAGER", "ADDRESS", "ROLE", "REACHABLE", "LOG", "VERSION", "LEVEL", "HEALTH"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    rows.extend(status.members.iter().map(row));
    text.push_str(&align(&rows));

    text.extend(problems(status).map(|problem| format!("\n{}", out::escape::line(&problem))));
    text
}

/// Returns how many more managers can fail without quorum loss.
pub(crate) fn fault_tolerance(s: &StatusResponse) -> usize {
    let voters = || s.members.iter().filter(|m| m.role() != Role::Learner);
    let is_storing = |member: &Member| !member.problems.iter().any(ManagerProblem::stops_log);
    let working = voters().filter(|member| member.is_up() && is_storing(member)).count();
    let spare = types::quorum::margin(working, voters().count());
    if s.has_quorum { spare } else { 0 }
}

fn margin(s: &StatusResponse) -> String {
    match fault_tolerance(s) {
        0 => "can lose no manager".into(),
        1 => "can lose 1 manager".into(),
        n => format!("can lose {n} managers"),
    }
}

fn level(s: &StatusResponse) -> String {
    match s.feature_level_waits_for.as_str() {
        "" => format!("level {}", s.feature_level),
        why => format!("level {}, {why}", s.feature_level),
    }
}

fn name(m: &Member) -> &str {
    if m.hostname.is_empty() { &m.node_id } else { &m.hostname }
}

/// A line for each problem of a manager.
fn problems(s: &StatusResponse) -> impl Iterator<Item = String> {
    s.members.iter().flat_map(|m| {
        m.problems
            .iter()
            .map(move |p| format!("{}: {}", name(m), p.message).replace(char::is_control, " "))
    })
}

/// Warns of the problems of managers, beside the output of another command.
pub(crate) async fn warn(client: &Client) {
    // A hung manager must not make the command wait for two full timeouts.
    let status = tokio::time::timeout(WARNING_TIMEOUT, fetch(client)).await;
    for problem in status.iter().flatten().flat_map(problems) {
        out::note(&format!("warning: manager {problem}"));
    }
}

fn health(m: &Member) -> String {
    let kinds: Vec<_> = m.problems.iter().map(|p| p.kind.as_str()).collect();
    match m.disk.as_ref().map(DiskStatus::state) {
        _ if !kinds.is_empty() => kinds.join(","),
        Some(State::Ok) => "ok".into(),
        Some(State::Full) => "disk-full".into(),
        _ => "-".into(),
    }
}

fn row(member: &Member) -> Vec<String> {
    let dash_if_zero = |index: u64| {
        if index == 0 { "-".to_owned() } else { index.to_string() }
    };
    let log = if member.receiving_snapshot {
        format!(
            "snapshot, {} of {}",
            human::bytes(member.snapshot_bytes_sent),
            human::bytes(member.snapshot_bytes_total)
        )
    } else {
        dash_if_zero(member.match_index)
    };

    vec![
        name(member).to_owned(),
        member.addr.clone(),
        word(member.role().as_str_name(), "ROLE_UNSPECIFIED"),
        match member.reachability() {
            _ if member.is_up() => "yes".into(),
            Reachability::Unreachable => "no".into(),
            _ => "-".into(),
        },
        log,
        if member.version.is_empty() { "-".into() } else { member.version.clone() },
        dash_if_zero(member.feature_level_max.into()),
        health(member),
    ]
}

/// Formats the name of a protobuf enum value, or returns `unknown` if it equals `unspecified`.
fn word(name: &str, unspecified: &str) -> String {
    if name == unspecified { "unknown".into() } else { show::dashed(name) }
}

fn state_consistency(s: &StatusResponse) -> String {
    let own = s.members.iter().filter(|m| m.node_id == s.node_id);
    let has_diverged = own.flat_map(|m| &m.problems).any(|p| p.kind == "log-diverged");
    match s.tables_differ_since {
        _ if has_diverged => "differ from the leader's, as the log does".into(),
        0 => "as the leader's".into(),
        _ if s.leader_node_id == s.node_id => {
            "differed from those of an earlier leader: demote and promote again whichever manager \
             still says so"
                .into()
        }
        version => format!(
            "differ from the leader's since version {version}: demote this manager and promote it \
             again; if all but the leader say so, hand leadership over (`swarmctl cluster \
             transfer-leadership`) and do that with the one that led"
        ),
    }
}

fn disk(disk: &DiskStatus) -> String {
    let state = match disk.state() {
        State::Ok => "ok",
        State::Full => "full: writes are refused until there is room",
        State::Stalled => "stalled",
        State::Failed => "failed",
        State::Unspecified => "unknown",
    };
    let message = match disk.message.as_str() {
        "" => String::new(),
        detail => format!(" ({detail})"),
    };
    let free = match disk.free_bytes {
        0 => String::new(),
        free => format!(", {} free", human::bytes(free)),
    };
    format!("{state}{message}{free}")
}

fn value(status: &StatusResponse) -> Value {
    let member = |m: &Member| {
        json!({
            "RaftID": m.raft_id, "NodeID": m.node_id, "Hostname": m.hostname, "Addr": m.addr,
            "Role": word(m.role().as_str_name(), Role::Unspecified.as_str_name()),
            "Reachable": match m.reachability() {
                Reachability::Reachable => Some(true),
                Reachability::Unreachable => Some(false),
                Reachability::Unspecified => None,
            },
            "MatchIndex": Some(m.match_index).filter(|index| *index > 0),
            "Version": Some(&m.version).filter(|version| !version.is_empty()),
            "FeatureLevelMax": Some(m.feature_level_max).filter(|level| *level > 0),
            "UserAddresses": m.user_addresses,
            "Problems": show::each(&m.problems, |p| json!({"Kind": p.kind, "Message": p.message})),
        })
    };

    let disk = status.disk.as_ref().map(|disk| {
        json!({
            "State": word(disk.state().as_str_name(), State::Unspecified.as_str_name()),
            "Message": disk.message,
        })
    });
    let counts = status.counts.unwrap_or_default();

    json!({
        "ClusterID": status.cluster_id,
        "NodeID": status.node_id,
        "LeaderNodeID": status.leader_node_id,
        "Term": status.term,
        "HasQuorum": status.has_quorum,
        "CanLose": fault_tolerance(status),
        "CommitIndex": status.commit_index,
        "AppliedIndex": status.applied_index,
        "FeatureLevel": status.feature_level,
        "FeatureLevelWaitsFor": status.feature_level_waits_for,
        "RemoveDownNodesAfterSeconds": status.remove_down_nodes_after_secs,
        "KeepRemovedSeconds": status.keep_removed_secs,
        "TablesDifferSince": Some(status.tables_differ_since).filter(|version| *version > 0),
        "Version": status.version,
        "Disk": disk,
        "NodesWithFullDisk": status.nodes_with_full_disk,
        "Members": show::each(&status.members, member),
        "Counts": {
            "Nodes": counts.nodes, "Services": counts.services, "Tasks": counts.tasks,
            "Networks": counts.networks, "Secrets": counts.secrets, "Configs": counts.configs,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_without_leader_says_that_writes_are_not_possible() {
        let member = Member {
            hostname: "alpha".into(),
            addr: "10.0.0.1:2377".into(),
            role: Role::Candidate.into(),
            reachability: Reachability::Reachable.into(),
            ..Member::default()
        };
        let status = StatusResponse { members: vec![member], term: 7, ..<_>::default() };
        let text = text(&status);
        assert!(text.contains("Leader:    none, term 7\n"), "{text}");
        assert!(text.contains("Quorum:    no: writes are not possible\n"), "{text}");
        assert!(text.contains("alpha     10.0.0.1:2377   candidate   yes         -"), "{text}");
    }

    #[test]
    fn a_follower_shows_a_peer_that_answers_as_reachable() {
        for (version, expected) in [("0.8.0", "yes"), ("", "-")] {
            let member = Member { version: version.into(), ..Member::default() };
            assert_eq!(row(&member)[3], expected);
        }
    }

    #[test]
    fn fault_tolerance_counts_reachable_voters() {
        let member = |letter| Member {
            role: if letter == 'l' { Role::Learner } else { Role::Follower }.into(),
            reachability: match letter {
                'v' | 'l' => Reachability::Reachable,
                'x' => Reachability::Unreachable,
                _ => Reachability::Unspecified,
            }
            .into(),
            version: if letter == 'a' { "1" } else { "" }.into(),
            ..Member::default()
        };
        // v: voter, l: learner, x: unreachable. Seen from a follower, a: responds, s: does not.
        let cases = [("v", 0), ("vvl", 0), ("vvv", 1), ("vvvv", 1), ("vvvvv", 2), ("vvvvx", 1)];
        for (members, margin) in cases.into_iter().chain([("vva", 1), ("vvs", 0)]) {
            let status = StatusResponse {
                has_quorum: true,
                members: members.chars().map(member).collect(),
                ..<_>::default()
            };
            assert_eq!(fault_tolerance(&status), margin, "{members}");
        }
    }

    #[test]
    fn diverged_state_is_reported_with_a_fix() {
        let mut status =
            StatusResponse { node_id: "a".into(), leader_node_id: "b".into(), ..<_>::default() };
        assert!(text(&status).contains("Tables:    as the leader's\n"));
        status.tables_differ_since = 9;
        let text = text(&status);
        assert!(text.contains("since version 9: demote this manager"), "{text}");
        assert_eq!(value(&status)["TablesDifferSince"], 9);
    }
}
