//! `node ls`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;
use types::conditions::NodeConditions;
use wire::api::raft_member_status::Reachability;
use wire::api::{self, Node, NodeRole};
use wire::swarm::v1::EncryptionStatus;

use super::problems;
use crate::client::{Client, call};
use crate::cluster::encryption;
use crate::error::Result;
use crate::out;
use crate::out::listing::{ListArgs, Listing, Row};
use crate::parse::filter::Filters;
use crate::resolve::Named;

/// Flags of `node ls`.
#[derive(Debug, Args)]
pub(crate) struct LsArgs {
    #[command(flatten)]
    list: ListArgs,
}

const FILTERS: [&str; 6] = ["id", "name", "label", "node.label", "role", "membership"];

/// The default table. It adds the `*` for this node, so that the `ID` field stays unmarked.
const TABLE: &str = "{{.ID}}{{if eq .Self true}} *{{end}}\t{{.Hostname}}\t{{.Status}}\t\
                     {{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}";

/// The default table with an encryption column, for clusters that use WireGuard.
const TABLE_WITH_ENCRYPTION: &str = "{{.ID}}{{if eq .Self true}} *{{end}}\t{{.Hostname}}\t\
                                     {{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t\
                                     {{.EngineVersion}}\t{{.Encryption}}";

/// Those two tables with a column for reboots, while a node requires one or has its turn.
const TABLE_WITH_REBOOT: &str = "{{.ID}}{{if eq .Self true}} *{{end}}\t{{.Hostname}}\t\
                                 {{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t\
                                 {{.EngineVersion}}\t{{.Reboot}}";
const TABLE_WITH_BOTH: &str = "{{.ID}}{{if eq .Self true}} *{{end}}\t{{.Hostname}}\t\
                               {{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t\
                               {{.EngineVersion}}\t{{.Encryption}}\t{{.Reboot}}";

/// Lists the nodes.
pub(super) async fn run(client: &Client, args: &LsArgs) -> Result<()> {
    let given = Filters::parse(&args.list.filter, &FILTERS)?;
    let filters = api::list_nodes_request::Filters {
        id_prefixes: given.get("id").to_vec(),
        name_prefixes: given.get("name").to_vec(),
        labels: given.labels("label")?,
        node_labels: given.labels("node.label")?,
        roles: given.each("role", |name| match name {
            "worker" => Some(NodeRole::Worker.into()),
            "manager" => Some(NodeRole::Manager.into()),
            _ => None,
        })?,
        memberships: given.each("membership", |name| match name {
            "accepted" => Some(api::node_spec::Membership::Accepted.into()),
            "pending" => Some(api::node_spec::Membership::Pending.into()),
            _ => None,
        })?,
        ..Default::default()
    };

    let request = api::ListNodesRequest { filters: Some(filters) };
    let mut nodes = call("list the nodes", client.control().list_nodes(request)).await?.nodes;
    nodes.sort_by(|a, b| (a.name(), &a.id).cmp(&(b.name(), &b.id)));

    // The list is useful even if these details are unavailable.
    let request = wire::swarm::v1::StatusRequest {};
    let status = call("find out which node this is", client.cluster().status(request))
        .await
        .unwrap_or_default();
    let encryption = encryption::status(client).await.unwrap_or_default();
    let reboots = provision::reboot::status(client).await.unwrap_or_default();

    let mut listing = listing(&nodes, &status.node_id);
    add_encryption(&mut listing, &nodes, &encryption);
    for (row, node) in listing.rows.iter_mut().zip(&nodes) {
        let impaired = status.impaired_nodes.iter().find(|impaired| impaired.node_id == node.id);
        row.insert("Impaired".into(), impaired.map_or("", |it| it.reason.as_str()).into());

        let summary = provision::reboot::summary(&reboots, &node.id);
        row.insert("Reboot".into(), summary.into());
        if !summary.is_empty() {
            listing.table =
                Some(if encryption.is_in_use { TABLE_WITH_BOTH } else { TABLE_WITH_REBOOT });
        }
    }
    out::list(&listing, &args.list)?;

    encryption::warn(&encryption);
    problems::warn(&nodes);
    problems::warn_of_impaired(&status.impaired_nodes);
    problems::warn_of_disks(&status.nodes_with_full_disk);
    Ok(())
}

fn listing(nodes: &[Node], local_node_id: &str) -> Listing {
    Listing {
        columns: &[
            ("ID", "ID"),
            ("Hostname", "HOSTNAME"),
            ("Status", "STATUS"),
            ("Availability", "AVAILABILITY"),
            ("ManagerStatus", "MANAGER STATUS"),
            ("EngineVersion", "ENGINE VERSION"),
        ],
        extra: &[
            ("Self", "SELF"),
            ("TLSStatus", "TLS STATUS"),
            ("Addr", "ADDRESS"),
            ("NetworkTrouble", "NETWORK TROUBLE"),
            ("Agent", "AGENT"),
            ("Encryption", "ENCRYPTION"),
            ("DataPathAddr", "DATA PATH ADDRESS"),
            ("Reboot", "REBOOT"),
            ("Impaired", "IMPAIRED"),
        ],
        table: Some(TABLE),
        rows: nodes.iter().map(|node| row(node, local_node_id)).collect(),
    }
}

fn add_encryption(listing: &mut Listing, nodes: &[Node], status: &EncryptionStatus) {
    let known: BTreeMap<_, _> = status.nodes.iter().map(|it| (&it.node_id, it)).collect();
    for (row, node) in listing.rows.iter_mut().zip(nodes) {
        let known = known.get(&node.id);
        let used = known.map_or("", |known| encryption::of_node(status, known));
        let addr = known.map_or("", |known| known.data_path_addr.as_str());
        row.insert("Encryption".into(), used.into());
        row.insert("DataPathAddr".into(), addr.into());
    }
    if status.is_in_use {
        listing.table = Some(TABLE_WITH_ENCRYPTION);
    }
}

fn row(node: &Node, local_node_id: &str) -> Row {
    let status = node.status.as_ref();
    let state = status.map(api::NodeStatus::state).unwrap_or_default();
    let availability = node.spec.as_ref().map(api::NodeSpec::availability).unwrap_or_default();
    let engine = node.description.as_ref().and_then(|description| description.engine.as_ref());
    let is_local = node.id == local_node_id;

    let mut row = Row::new();
    row.insert("ID".into(), json!(node.id));
    row.insert("Hostname".into(), node.name().into());
    row.insert("Status".into(), capitalize(state.as_str_name()).into());
    row.insert("Availability".into(), capitalize(availability.as_str_name()).into());
    row.insert("ManagerStatus".into(), manager_status(node).into());
    row.insert(
        "EngineVersion".into(),
        engine.map_or("", |engine| engine.engine_version.as_str()).into(),
    );
    let agent = engine.map(|engine| match NodeConditions::of(&engine.labels).agent_version() {
        Some(version) => format!("swarmd {version}"),
        None => "dockerd".to_owned(),
    });
    row.insert("Agent".into(), agent.unwrap_or_default().into());
    row.insert("Self".into(), is_local.into());
    let issued = node.certificate.as_ref().and_then(|c| c.status.as_ref()).map(|s| s.state());
    row.insert("TLSStatus".into(), tls_status(issued).into());
    row.insert("Addr".into(), status.map_or("", |s| s.addr.as_str()).into());
    row.insert("NetworkTrouble".into(), problems::network_problem(node).unwrap_or_default().into());
    row
}

/// Returns the certificate's state in Docker's terms.
fn tls_status(state: Option<api::issuance_status::State>) -> &'static str {
    use api::issuance_status::State;
    match state {
        Some(State::Issued) => "Ready",
        Some(State::Rotate | State::Renew | State::Pending) => "Needs Rotation",
        Some(State::Failed | State::Unknown) | None => "Unknown",
    }
}

fn manager_status(node: &Node) -> &'static str {
    match &node.manager_status {
        Some(manager) if manager.leader => "Leader",
        Some(manager) => match manager.reachability() {
            Reachability::Reachable => "Reachable",
            Reachability::Unreachable => "Unreachable",
            Reachability::Unknown => "Unknown",
        },
        None => "",
    }
}

fn capitalize(name: &str) -> String {
    let (first, rest) = name.split_at(1);
    first.to_uppercase() + &rest.to_lowercase()
}

#[cfg(test)]
mod tests {
    use wire::api::*;

    use super::*;

    #[test]
    fn the_table_marks_the_leader_and_this_node() {
        let node = |id: &str, hostname: &str, manager_status| Node {
            id: id.into(),
            description: Some(NodeDescription { hostname: hostname.into(), ..<_>::default() }),
            status: Some(NodeStatus { state: node_status::State::Ready.into(), ..<_>::default() }),
            manager_status,
            ..<_>::default()
        };
        let leader = ManagerStatus { leader: true, ..<_>::default() };
        let nodes = [node("n1", "alpha", Some(leader)), node("n2", "beta", None)];
        let text = listing(&nodes, "n1").render(&ListArgs::default()).unwrap();
        let expected = "\
ID     HOSTNAME   STATUS   AVAILABILITY   MANAGER STATUS   ENGINE VERSION
n1 *   alpha      Ready    Active         Leader
n2     beta       Ready    Active
";
        assert_eq!(text, expected);
    }
}
