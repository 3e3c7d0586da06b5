//! Checks every RPC with every kind of caller, both direct and forwarded, against the recorded
//! table and the RPCs that `proto/` declares.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use policy::{
    Call, CallerKind, ClusterFacts, Decision, Denied, DeniedKind, Forwarded, NodeMembership, Peer,
    Route, Serve, Subject, TABLE, decide,
};
use types::access::{Login, Role};
use types::image::Sha256;
use types::{ClusterId, NodeId, NodeRole};

const OURS: u128 = 7;
const REMOVED: u128 = 99;
const DEMOTED: u128 = 98;
const UNKNOWN: u128 = 97;

#[derive(Clone, Copy)]
struct Facts {
    leader: bool,
}

impl ClusterFacts for Facts {
    fn cluster_id(&self) -> ClusterId {
        ClusterId::from_u128(OURS).expect("not zero")
    }
    fn membership(&self, node_id: NodeId) -> NodeMembership {
        match node_id.get() {
            REMOVED => NodeMembership::Removed,
            UNKNOWN => NodeMembership::Unknown,
            1 | DEMOTED => NodeMembership::Known(NodeRole::Worker),
            _ => NodeMembership::Known(NodeRole::Manager),
        }
    }
    fn role(&self, given: Login) -> Option<Role> {
        Role::ALL.into_iter().find(|role| login(*role) == given)
    }

    fn is_leader(&self) -> bool {
        self.leader
    }
}

const LEADER: Facts = Facts { leader: true };
const FOLLOWER: Facts = Facts { leader: false };

fn subject(node: u128, role: NodeRole) -> Subject {
    Subject {
        node_id: NodeId::from_u128(node).expect("not zero"),
        role,
        cluster_id: ClusterId::from_u128(OURS).expect("not zero"),
    }
}

fn login(role: Role) -> Login {
    Login(Sha256([role as u8; 32]))
}

fn worker() -> Subject {
    subject(1, NodeRole::Worker)
}

fn manager() -> Subject {
    subject(2, NodeRole::Manager)
}

fn demoted() -> Subject {
    subject(DEMOTED, NodeRole::Manager)
}

fn of_other_cluster(role: NodeRole) -> Subject {
    Subject { cluster_id: ClusterId::from_u128(OURS + 1).expect("not zero"), ..subject(3, role) }
}

fn peer(kind: CallerKind) -> Peer {
    match kind {
        CallerKind::Anonymous => Peer::Anonymous,
        CallerKind::Worker => Peer::Node(worker()),
        CallerKind::Manager => Peer::Node(manager()),
        CallerKind::LocalSocket => Peer::LocalSocket(manager()),
        CallerKind::User(role) => Peer::User(login(role)),
    }
}

fn direct(method: &str, peer: Peer, facts: Facts) -> Result<Decision, Denied> {
    decide(&Call { method, peer, forwarded: None, hops: 0 }, &facts)
}

fn via_follower(method: &str, forwarded: Forwarded, facts: Facts) -> Result<Decision, Denied> {
    let peer = Peer::Node(manager());
    decide(&Call { method, peer, forwarded: Some(forwarded), hops: 1 }, &facts)
}

fn word<T>(answer: &Result<T, Denied>) -> &'static str {
    if answer.is_ok() { "allow" } else { "-" }
}

fn rendered() -> String {
    let mut text = String::from(
        "# Who may call what. Written by `UPDATE_EXPECT=1 cargo test -p policy`.\n\
         # demoted: a certificate that says manager, of a node that is a worker now.\n\
         # served: which manager answers; read: the leader, and the next one if it falls silent.\n\
         # passed on: whether a follower's word about the caller counts; such a caller is held to\n\
         # the same columns.\n",
    );
    let heads = [
        "anonymous",
        "worker",
        "manager",
        "demoted",
        "socket",
        "viewer",
        "deployer",
        "admin",
        "served",
        "passed on",
    ];
    let _ = write!(text, "{:<60}", "method");
    for head in heads {
        let _ = write!(text, " {head:<9}");
    }
    trim_line(&mut text);
    for row in TABLE {
        let _ = write!(text, "{:<60}", row.method);
        let callers = [
            Peer::Anonymous,
            Peer::Node(worker()),
            Peer::Node(manager()),
            Peer::Node(demoted()),
            Peer::LocalSocket(manager()),
            Peer::User(login(Role::Viewer)),
            Peer::User(login(Role::Deployer)),
            Peer::User(login(Role::Admin)),
        ];
        for caller in callers {
            let _ = write!(text, " {:<9}", word(&direct(row.method, caller, LEADER)));
        }
        let passed = if row.accepts_forwarded() { "yes" } else { "-" };
        let _ = write!(text, " {:<9} {passed}", row.serve);
        trim_line(&mut text);
    }
    text + &rendered_engine_api() + &rendered_console()
}

fn rendered_engine_api() -> String {
    use policy::EngineCaller::{ReadOnlySocket, Socket, User};
    let mut text = format!(
        "\n# The Engine API. cluster: from the cluster state alone; engines: also from engines.\n\
         {:<20} socket    read-only viewer    deployer  admin\n",
        "route"
    );
    for row in policy::ENGINE_TABLE {
        let _ = write!(text, "{:<20}", row.route);
        for caller in [Socket, ReadOnlySocket].into_iter().chain(Role::ALL.map(User)) {
            let word = match policy::decide_engine(row.route, caller) {
                Some(policy::Reach::Engines) => "engines",
                Some(policy::Reach::Cluster) => "cluster",
                None => "-",
            };
            let _ = write!(text, " {word:<9}");
        }
        trim_line(&mut text);
    }
    assert_eq!(policy::decide_engine("", Socket), None);
    text
}

fn rendered_console() -> String {
    let mut text = format!("\n# The web console.\n{:<20} viewer    deployer  admin\n", "route");
    for (path, method) in policy::CONSOLE_TABLE {
        assert!(policy::console_row(path).is_some(), "{method}");
        let _ = write!(text, "{path:<20}");
        for role in Role::ALL {
            let allows =
                policy::console_row(path).is_some_and(|r| r.allows(CallerKind::User(role)));
            let _ = write!(text, " {:<9}", if allows { "allow" } else { "-" });
        }
        trim_line(&mut text);
    }
    text
}

fn trim_line(text: &mut String) {
    text.truncate(text.trim_end().len());
    text.push('\n');
}

#[test]
fn the_recorded_table_is_the_one_in_force() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("policy-table.txt");
    let text = rendered();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, &text).expect("write the table");
    }
    let recorded = std::fs::read_to_string(&path).expect("read the table");
    assert_eq!(recorded, text, "run with UPDATE_EXPECT=1 and review the difference");
}

#[test]
fn every_rpc_in_proto_has_exactly_one_row_and_every_row_an_rpc() {
    let mut declared = BTreeSet::new();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../proto");
    for file in protos(&root) {
        let text = std::fs::read_to_string(&file).expect("read a proto file");
        for method in methods(&text) {
            assert!(declared.insert(method.clone()), "{method} is declared twice");
        }
    }
    let rows: Vec<_> = TABLE.iter().map(|row| row.method.to_owned()).collect();
    let unique: BTreeSet<_> = rows.iter().cloned().collect();
    assert_eq!(rows.len(), unique.len(), "a method has two rows");
    let missing: Vec<_> = declared.difference(&unique).collect();
    assert!(missing.is_empty(), "RPCs without a row: {missing:?}");
    let dead: Vec<_> = unique.difference(&declared).collect();
    assert!(dead.is_empty(), "rows without an RPC: {dead:?}");
}

fn protos(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).expect("list proto/") {
        let path = entry.expect("entry").path();
        if path.is_dir() {
            found.extend(protos(&path));
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            found.push(path);
        }
    }
    found
}

fn methods(proto: &str) -> Vec<String> {
    let (mut package, mut service) = (String::new(), String::new());
    let mut found = Vec::new();
    for line in proto.lines().map(|line| line.split("//").next().unwrap_or_default()) {
        let mut words = line.split(|c: char| c.is_whitespace() || "({;".contains(c));
        let mut words = words.by_ref().filter(|word| !word.is_empty());
        match (words.next(), words.next()) {
            (Some("package"), Some(name)) => name.clone_into(&mut package),
            (Some("service"), Some(name)) => name.clone_into(&mut service),
            (Some("rpc"), Some(name)) => found.push(format!("/{package}.{service}/{name}")),
            _ => {}
        }
    }
    found
}

#[test]
fn direct_calls_follow_policy_on_leader_and_follower() {
    for row in TABLE {
        for kind in CallerKind::ALL {
            for facts in [LEADER, FOLLOWER] {
                let answer = direct(row.method, peer(kind), facts);
                assert_eq!(answer.is_ok(), row.allows(kind), "{} {kind:?}", row.method);
                let Ok(decision) = answer else { continue };
                let elsewhere = row.serve.is_by_leader() && !facts.leader;
                assert_eq!(decision.route == Route::Leader, elsewhere, "{}", row.method);
                assert_eq!(decision.caller.kind, kind);
                assert_eq!(decision.caller.forwarded_by, None);
            }
        }
    }
}

#[test]
fn a_forwarded_caller_is_checked_against_the_same_row() {
    let callers = [
        (CallerKind::Anonymous, Forwarded::Anonymous),
        (CallerKind::Worker, Forwarded::Node(worker())),
        (CallerKind::Manager, Forwarded::Node(subject(4, NodeRole::Manager))),
    ];
    for row in TABLE {
        for (kind, forwarded) in callers {
            let answer = via_follower(row.method, forwarded, LEADER);
            let expected = row.accepts_forwarded() && row.allows(kind);
            assert_eq!(answer.is_ok(), expected, "{} {kind:?}", row.method);
            let Ok(Decision { caller, route, .. }) = answer else {
                continue;
            };
            assert_eq!((caller.kind, route), (kind, Route::Here));
            assert_eq!(caller.forwarded_by, Some(manager().node_id));
        }
    }
}

#[test]
fn removed_nodes_and_other_clusters_are_refused_everywhere() {
    for row in TABLE {
        for role in [NodeRole::Worker, NodeRole::Manager] {
            let (gone, other) = (subject(REMOVED, role), of_other_cluster(role));
            let refused = |subject| direct(row.method, Peer::Node(subject), LEADER);
            assert!(matches!(refused(gone), Err(Denied::Removed { .. })), "{}", row.method);
            assert!(matches!(refused(other), Err(Denied::OtherCluster { .. })), "{}", row.method);
            if row.accepts_forwarded() {
                let refused = |subject| via_follower(row.method, Forwarded::Node(subject), LEADER);
                assert!(matches!(refused(gone), Err(Denied::Removed { .. })));
                assert!(matches!(refused(other), Err(Denied::OtherCluster { .. })));
            }
        }
    }
}

#[test]
fn only_a_current_manager_can_forward() {
    for node in [REMOVED, DEMOTED, UNKNOWN] {
        for row in TABLE.iter().filter(|row| row.accepts_forwarded()) {
            let call = Call {
                method: row.method,
                peer: Peer::Node(subject(node, NodeRole::Manager)),
                forwarded: Some(Forwarded::Node(worker())),
                hops: 1,
            };
            let refused = decide(&call, &LEADER).expect_err(row.method);
            assert!(matches!(refused, Denied::InvalidForwarder { .. }), "{refused}");
            // The caller itself is not to blame: it tries another manager.
            assert_eq!(refused.kind(), DeniedKind::Unavailable);
        }
    }
}

#[test]
fn a_demoted_manager_is_a_worker_whatever_its_certificate_says() {
    for row in TABLE.iter().filter(|row| row.serve != Serve::Member) {
        for facts in [LEADER, FOLLOWER] {
            if row.serve.is_by_leader() && !facts.leader {
                // The leader decides, since this manager's state may be behind.
                assert!(direct(row.method, Peer::Node(demoted()), facts).is_ok());
                continue;
            }
            let mut answers = vec![direct(row.method, Peer::Node(demoted()), facts)];
            if row.accepts_forwarded() {
                answers.push(via_follower(row.method, Forwarded::Node(demoted()), facts));
            }
            for answer in answers {
                match answer {
                    Ok(decision) => assert_eq!(decision.caller.kind, CallerKind::Worker),
                    Err(Denied::Demoted { .. }) => assert!(!row.allows(CallerKind::Worker)),
                    Err(other) => panic!("{}: {other}", row.method),
                }
            }
        }
    }
}

#[test]
fn raft_calls_are_checked_by_raft_membership_not_by_role() {
    for row in TABLE.iter().filter(|row| row.serve == Serve::Member) {
        // A removed raft member must be able to learn of its removal.
        assert!(direct(row.method, Peer::Node(demoted()), FOLLOWER).is_ok());
        assert!(direct(row.method, Peer::Node(worker()), FOLLOWER).is_err());
    }
}

#[test]
fn only_leader_rejects_unknown_nodes() {
    for row in TABLE {
        let new = Peer::Node(subject(UNKNOWN, NodeRole::Manager));
        let refused = matches!(direct(row.method, new, LEADER), Err(Denied::UnknownNode { .. }));
        assert_eq!(refused, row.serve.is_by_leader(), "{}", row.method);
        let behind = direct(row.method, new, FOLLOWER);
        assert_eq!(behind.is_ok(), row.allows(CallerKind::Manager), "{}", row.method);
    }
}

#[test]
fn only_a_removed_node_gets_the_removal_error() {
    // Agents recognize this error by its code and text, and then stop their tasks.
    let method = "/docker.swarmkit.v1.Dispatcher/Session";
    for (node, removed) in [(REMOVED, true), (UNKNOWN, false)] {
        let caller = subject(node, NodeRole::Worker);
        for answer in [
            direct(method, Peer::Node(caller), LEADER),
            via_follower(method, Forwarded::Node(caller), LEADER),
        ] {
            let denied = answer.expect_err("refused");
            let says_removed = denied.to_string().contains("was removed from the cluster");
            let is_final = denied.kind() == DeniedKind::PermissionDenied;
            assert_eq!((says_removed, is_final), (removed, removed), "{denied}");
        }
    }
}

#[test]
fn forwarded_identities_from_other_peers_are_ignored() {
    let forged = Some(Forwarded::Node(manager()));
    for row in TABLE {
        for kind in [CallerKind::Anonymous, CallerKind::Worker, CallerKind::LocalSocket] {
            let call = Call { method: row.method, peer: peer(kind), forwarded: forged, hops: 1 };
            assert_eq!(
                decide(&call, &FOLLOWER),
                direct(row.method, peer(kind), FOLLOWER),
                "{} {kind:?}",
                row.method
            );
        }
    }
}

#[test]
fn a_call_is_forwarded_at_most_once() {
    for row in TABLE.iter().filter(|row| row.serve.is_by_leader()) {
        let call =
            Call { method: row.method, peer: peer(CallerKind::Manager), forwarded: None, hops: 1 };
        // It may have been elected without serving yet, and must not forward the call again.
        let waits = decide(&call, &FOLLOWER).map(|decision| decision.route);
        let expected = row.allows(CallerKind::Manager).then_some(Route::HereOnceLeading);
        assert_eq!(waits.ok(), expected, "{}", row.method);
        let served = decide(&call, &LEADER).map(|decision| decision.route);
        assert_eq!(served, Ok(Route::Here), "{}", row.method);
    }
}

#[test]
fn leader_rpcs_that_allow_local_socket_also_allow_managers() {
    // A follower forwards local calls as its own, so the leader sees a manager.
    for row in TABLE.iter().filter(|row| row.serve.is_by_leader()) {
        assert!(!row.allows(CallerKind::LocalSocket) || row.allows(CallerKind::Manager));
    }
}

#[test]
fn a_method_without_a_row_is_refused_to_everyone() {
    for kind in CallerKind::ALL {
        let denied = direct("/docker.swarmkit.v1.Control/DropEverything", peer(kind), LEADER)
            .expect_err("no row");
        assert_eq!(denied.kind(), DeniedKind::Unimplemented);
    }
}

#[test]
fn a_user_is_told_the_missing_role_instead_of_a_method() {
    let kind = CallerKind::User(Role::Viewer);
    for row in TABLE.iter().filter(|row| !row.allows(kind)) {
        let text = Denied::Role { kind, method: row.method }.to_string();

        assert!(text.starts_with("a viewer may not do this; ") && !text.contains('/'), "{text}");
    }
}

#[test]
fn refusals_are_one_sentence_that_names_what_is_refused() {
    let method = "/docker.swarmkit.v1.Control/ListNodes";
    let text = |peer| direct(method, peer, LEADER).expect_err("refused").to_string();
    assert_eq!(text(Peer::Node(worker())), format!("a worker may not call {method}"));
    assert!(text(Peer::Anonymous).contains("needs a node certificate"));
}

#[test]
fn every_role_is_held_to_every_row_whether_it_calls_directly_or_is_forwarded() {
    for row in TABLE {
        for role in Role::ALL {
            let is_named =
                |least: &Role| *least <= role && row.callers.contains(&CallerKind::User(*least));
            let is_for_operators =
                row.allows(CallerKind::LocalSocket) && !row.allows(CallerKind::Worker);
            let expected =
                Role::ALL.iter().any(is_named) || (role == Role::Admin && is_for_operators);
            for facts in [LEADER, FOLLOWER] {
                let answer = direct(row.method, Peer::User(login(role)), facts);
                assert_eq!(answer.is_ok(), expected, "{} {role}", row.method);
            }
            let forwarded = via_follower(row.method, Forwarded::User(login(role)), LEADER);
            let expected = (expected && row.accepts_forwarded()).then_some(CallerKind::User(role));
            assert_eq!(forwarded.ok().map(|d| d.caller.kind), expected, "{}", row.method);
        }
        let removed = direct(row.method, Peer::User(Login(Sha256([9; 32]))), LEADER);
        assert_eq!(removed, Err(Denied::UnknownUser), "{}", row.method);
        let is_a_write = row.serve == Serve::Leader;
        assert!(!is_a_write || !row.allows(CallerKind::User(Role::Viewer)), "{}", row.method);
    }
}

#[test]
fn a_user_cannot_forward_an_identity() {
    let peer = Peer::User(login(Role::Viewer));
    for forwarded in [Forwarded::User(login(Role::Admin)), Forwarded::Node(manager())] {
        for row in TABLE {
            let call = Call { method: row.method, peer, forwarded: Some(forwarded), hops: 1 };
            assert_eq!(decide(&call, &LEADER), direct(row.method, peer, LEADER));
            assert_eq!(call.login(), Some(login(Role::Viewer)));
        }
    }
}
