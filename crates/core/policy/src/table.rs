//! The policy table: who may call each RPC, and which manager serves it.
//!
//! `policy-table.txt` in this crate is this table rendered; a test keeps the two equal.

use std::fmt;

use types::access::Role;

/// How a caller is authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallerKind {
    /// No certificate: a node that is about to join.
    Anonymous,
    /// A worker's certificate.
    Worker,
    /// A manager's certificate.
    Manager,
    /// The local socket of a manager, protected by file permissions.
    LocalSocket,
    /// A token or a certificate of a user with this role.
    User(Role),
}

/// Which manager answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serve {
    /// The called manager, from its own copy of the state. The call is never forwarded.
    Local,
    /// The called manager, which checks the caller against its raft member list instead of the role
    /// in the cluster state. The list is more current, and a removed member must get through to
    /// learn of its removal.
    Member,
    /// The leader. Followers forward the call.
    Leader,
    /// The leader, for a read-only call. If the leader fails, the follower retries with the next
    /// one.
    Read,
}

/// One RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// Path of the method, as in the request.
    pub method: &'static str,
    /// Who may call it.
    pub callers: &'static [CallerKind],
    /// Who answers it.
    pub serve: Serve,
}

const ANYONE: &[CallerKind] =
    &[CallerKind::Anonymous, CallerKind::Worker, CallerKind::Manager, CallerKind::LocalSocket];
const NODES: &[CallerKind] = &[CallerKind::Worker, CallerKind::Manager, CallerKind::LocalSocket];
const MEMBERS: &[CallerKind] = &[CallerKind::Worker, CallerKind::Manager];
const OPERATORS: &[CallerKind] = &[CallerKind::Manager, CallerKind::LocalSocket];
const MANAGERS: &[CallerKind] = &[CallerKind::Manager];
const MACHINE: &[CallerKind] = &[CallerKind::LocalSocket];
// Admins may call every RPC that `OPERATORS` may. Viewers and deployers may call only the RPCs that
// list their role or a weaker one.
const VIEWERS: &[CallerKind] =
    &[CallerKind::Manager, CallerKind::LocalSocket, CallerKind::User(Role::Viewer)];
const DEPLOYERS: &[CallerKind] =
    &[CallerKind::Manager, CallerKind::LocalSocket, CallerKind::User(Role::Deployer)];
const MACHINE_AND_DEPLOYERS: &[CallerKind] =
    &[CallerKind::LocalSocket, CallerKind::User(Role::Deployer)];

macro_rules! rows {
    ($($service:literal { $($callers:ident $serve:ident: $($method:ident)+;)+ })+) => {
        &[$($($(
            Row {
                method: concat!("/", $service, "/", stringify!($method)),
                callers: $callers,
                serve: Serve::$serve,
            },
        )+)+)+]
    };
}

/// Every RPC this project offers.
pub const TABLE: &[Row] = rows! {
    "docker.swarmkit.v1.CA" {
        // Answered without a leader: the root is public and in every manager's state.
        ANYONE Local: GetRootCACertificate;
        OPERATORS Read: GetUnlockKey;
    }
    "docker.swarmkit.v1.NodeCA" {
        // The service itself demands a token from callers without a certificate.
        ANYONE Leader: IssueNodeCertificate NodeCertificateStatus;
    }
    "docker.swarmkit.v1.Dispatcher" {
        NODES Leader: Session Heartbeat UpdateTaskStatus UpdateVolumeStatus Tasks Assignments;
    }
    "docker.swarmkit.v1.LogBroker" {
        NODES Leader: ListenSubscriptions PublishLogs;
    }
    "docker.swarmkit.v1.Logs" {
        DEPLOYERS Leader: SubscribeLogs;
    }
    "docker.swarmkit.v1.ResourceAllocator" {
        NODES Leader: AttachNetwork DetachNetwork;
    }
    "docker.swarmkit.v1.RaftMembership" {
        MANAGERS Leader: Join Leave;
    }
    "docker.swarmkit.v1.Health" {
        OPERATORS Local: Check;
    }
    "docker.swarmkit.v1.Watch" {
        OPERATORS Local: Watch;
    }
    "docker.swarmkit.v1.Control" {
        // The crate `access` keeps a deployer's changes within their stacks.
        DEPLOYERS Leader:
            CreateService UpdateService RemoveService
            CreateNetwork RemoveNetwork
            UpdateSecret CreateSecret RemoveSecret
            UpdateConfig CreateConfig RemoveConfig;
        OPERATORS Leader:
            UpdateNode RemoveNode
            RemoveTask
            UpdateCluster
            CreateExtension RemoveExtension
            UpdateResource CreateResource RemoveResource
            CreateVolume UpdateVolume RemoveVolume;
        // Viewers and deployers get these objects with possibly secret values removed.
        VIEWERS Read:
            GetNode ListNodes
            GetTask ListTasks
            GetService ListServices ListServiceStatuses
            GetNetwork ListNetworks
            GetSecret ListSecrets
            GetConfig ListConfigs;
        OPERATORS Read:
            GetCluster ListClusters
            GetExtension
            GetResource ListResources
            GetVolume ListVolumes;
    }
    "swarm.v1.RaftTransport" {
        MANAGERS Member: Messages Snapshot SnapshotStatus Identify;
    }
    "swarm.v1.Cluster" {
        // Served without a leader, because it is needed to diagnose quorum loss.
        VIEWERS Local: Status;
        // A backup contains the root CA key and all secrets, which every manager already stores.
        OPERATORS Read: Backup;
        OPERATORS Leader: TransferLeadership RotateCertificate Rebalance SetNodeRemoval;
        OPERATORS Leader: PlaceContainer RenameContainer;
        // Read-only, but not `Read`: a request stream cannot be replayed to the next leader.
        DEPLOYERS Leader: CheckChanges;
        VIEWERS Read: StreamTasks StreamConfigs Explain;
        DEPLOYERS Read: WatchService PlanService;
        VIEWERS Read: StreamServices WatchRemoval;
    }
    "swarm.v1.Authority" {
        // The service itself demands proof of an expired certificate's key.
        ANYONE Leader: ComeBack;
        OPERATORS Leader: Admit;
    }
    "swarm.v1.History" {
        OPERATORS Leader: SetRetention;
        DEPLOYERS Leader: ReadLogs;
        DEPLOYERS Local: GetRetention SearchLogs ListProblems ListEvents GetTraffic;
    }
    "swarm.v1.LogKeeper" {
        MEMBERS Local: ListKeepers GetStatus GetCursor Append;
        MANAGERS Local: ReadPage;
    }
    "swarm.v1.Events" {
        // Every manager has the same events, so a leader change does not end the stream.
        VIEWERS Local: Watch;
    }
    "swarm.v1.Overview" {
        VIEWERS Local: Get;
    }
    "swarm.v1.Usage" {
        VIEWERS Read: Get;
        // The service takes the node from the certificate, and ignores the tasks of others.
        MEMBERS Leader: Report;
    }
    "swarm.v1.Exec" {
        DEPLOYERS Leader: Run;
        // A lease is only in the leader's memory, so a renewal may be repeated.
        DEPLOYERS Read: Renew;
        MEMBERS Leader: Listen Serve;
    }
    "swarm.v1.Networks" {
        MEMBERS Leader: Watch;
        // A node confirms only for itself, and `AwaitDrain` reveals nothing about the task.
        MEMBERS Leader: Confirm AwaitDrain;
        // The service restricts a node to attachable networks and its own containers.
        MEMBERS Leader: Find Attach Detach;
        // A node reports only its own key: the service takes the node from the certificate.
        MEMBERS Leader: ReportDataPath;
        OPERATORS Read: GetEncryption;
        OPERATORS Leader: SetEncryption RotateTrafficKeys;
    }
    "swarm.v1.Volumes" {
        VIEWERS Read: List ListRemoved;
        DEPLOYERS Leader: Release Undelete;
        OPERATORS Leader: Pin SetKeepRemoved;
        // A node reports only its own volumes: the service takes the node from the certificate.
        MEMBERS Leader: Report CheckStart ReportDeletion ReportSpare;
    }
    "swarm.v1.Mirrors" {
        VIEWERS Read: List;
        OPERATORS Leader: Promote Verify;
        // A node reports only its own copies, and receives only their orders.
        MEMBERS Leader: Watch Report;
    }
    "swarm.v1.ImageStore" {
        DEPLOYERS Leader: Prepare Upload Commit Remove PrepareContent CommitContent;
        DEPLOYERS Leader: CommitAs CopyBuild SettleBuilds;
        OPERATORS Leader: Prune SetPolicy;
        VIEWERS Read: List Find;
        // The service restricts a worker to the images of its own tasks.
        MEMBERS Local: Describe Read;
        MANAGERS Local: Replicate Holdings;
        MANAGERS Read: Unused;
    }
    "swarm.v1.Backups" {
        VIEWERS Read: ListOperations ListHealth;
        OPERATORS Read: ListTargets;
        DEPLOYERS Leader: Start Cancel;
        OPERATORS Leader: AddTarget UpdateTarget RemoveTarget;
        // Read-only, but not `Read`: they return passwords, so the audit log must record them.
        OPERATORS Leader: GetRepository GetKit;
        // A node can see and advance only its own operations, and gets only their credentials.
        MEMBERS Leader: Watch Report;
        // The service itself admits only the two nodes of an active move.
        MEMBERS Leader: Transfer;
    }
    "swarm.v1.NodeLoss" {
        VIEWERS Read: WhatIf;
        OPERATORS Read: PlanRecovery;
        OPERATORS Leader: Abandon Recover;
    }
    "swarm.v1.Copies" {
        VIEWERS Read: ListDrills ListPreviews;
        DEPLOYERS Leader: StartDrill OpenPreview RemovePreview;
        OPERATORS Leader: GrantPreviews;
    }
    "swarm.v1.Reboots" {
        VIEWERS Read: Get;
        OPERATORS Read: Plan;
        OPERATORS Leader: Start Cancel SetWindow ReportPatch;
        MEMBERS Leader: Report;
    }
    "swarm.v1.Variables" {
        VIEWERS Read: List;
        DEPLOYERS Read: Read;
        DEPLOYERS Leader: Change;
    }
    "swarm.v1.Releases" {
        VIEWERS Read: List Watch Compare;
        DEPLOYERS Leader: Start Rollback;
        // It changes nothing in the cluster state, and may be repeated.
        DEPLOYERS Read: Lease;
    }
    "swarm.v1.Builds" {
        // The service admits only the running job of a Git source.
        DEPLOYERS Leader: Build;
        // A node takes only the builds that are offered to it.
        MEMBERS Leader: Listen Serve;
    }
    "swarm.v1.GitSources" {
        VIEWERS Read: List;
        DEPLOYERS Leader: Sync Pause Resume;
        OPERATORS Leader: Add Update Remove;
    }
    "swarm.v1.Doctor" {
        // Restricted because the caller chooses addresses that this machine connects to.
        MACHINE Local: Survey Examine;
    }
    "swarm.v1.Ingress" {
        VIEWERS Read: Get ListRoutes;
        OPERATORS Leader: Enable Disable PublishConsole SetDnsZone RemoveDnsZone AdoptDnsName;
        OPERATORS Leader: AddAddress RemoveAddress;
        DEPLOYERS Leader: SetMaintenance;
        // A node gets its own table, which has private keys only if it is an entry node.
        MEMBERS Leader: Watch Report;
    }
    "swarm.v1.MemberSets" {
        VIEWERS Read: ListDrainWaits;
        DEPLOYERS Leader: SetOverride;
    }
    "swarm.v1.Scaling" {
        VIEWERS Read: ListAutoscalers;
        DEPLOYERS Leader: Promote;
        // The service ignores reports from nodes that are not entry nodes.
        MEMBERS Leader: ReportTraffic;
    }
    "swarm.v1.Users" {
        OPERATORS Leader: Add Remove Issue Revoke Grant;
        // Called by the manager that serves the console, when a visitor opens a login link.
        OPERATORS Leader: LogIn;
        OPERATORS Read: List;
        VIEWERS Read: WhoAmI;
    }
    "swarm.v1.Alerts" {
        // Served without a leader, so that it can report that the cluster has no leader.
        VIEWERS Local: ListProblems;
        OPERATORS Leader: MuteProblem UnmuteProblem AddWebhook RemoveWebhook TestWebhook;
        OPERATORS Read: ListWebhooks;
        VIEWERS Read: ListNewerImages;
    }
    "swarm.v1.Images" {
        // Restricted because it makes this machine's engine contact a registry.
        MACHINE_AND_DEPLOYERS Local: Resolve;
    }
    "swarm.v1.Lock" {
        // A locked manager cannot read its TLS key, so it is reachable only on the local socket.
        MACHINE Local: Unlock GetKey;
    }
};

/// The row of a method path; `None` for an RPC that is not offered.
#[must_use]
pub fn row(method: &str) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.method == method)
}

// === impl Serve ===

impl Serve {
    /// Whether only the leader answers.
    #[must_use]
    pub fn is_by_leader(self) -> bool {
        matches!(self, Self::Leader | Self::Read)
    }
}

impl fmt::Display for Serve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Local => "local",
            Self::Member => "member",
            Self::Leader => "leader",
            Self::Read => "read",
        })
    }
}

// === impl CallerKind ===

impl CallerKind {
    /// All kinds but users, in the order of the rendered table.
    pub const ALL: [Self; 4] = [Self::Anonymous, Self::Worker, Self::Manager, Self::LocalSocket];
}

impl fmt::Display for CallerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Anonymous => "a caller without a certificate",
            Self::Worker => "a worker",
            Self::Manager => "a manager",
            Self::LocalSocket => "the local socket",
            Self::User(Role::Viewer) => "a viewer",
            Self::User(Role::Deployer) => "a deployer",
            Self::User(Role::Admin) => "an admin",
        })
    }
}

// === impl Row ===

impl Row {
    /// Whether this kind of caller may call.
    #[must_use]
    pub fn allows(&self, kind: CallerKind) -> bool {
        match kind {
            CallerKind::User(role) => self.least_role().is_some_and(|least| least <= role),
            _ => self.callers.contains(&kind),
        }
    }

    /// The weakest role that may call. `None` for the calls of nodes, which no user may make.
    #[must_use]
    pub fn least_role(&self) -> Option<Role> {
        let has = |kind| self.callers.contains(&kind);
        let named = Role::ALL.into_iter().find(|r| has(CallerKind::User(*r)));
        let is_for_operators = has(CallerKind::LocalSocket) && !has(CallerKind::Worker);
        named.or(is_for_operators.then_some(Role::Admin))
    }

    /// Whether the leader must confirm that a user is still valid before this call is served.
    ///
    /// A manager that serves a call from its own state may have missed the user's removal. Calls
    /// that viewers may make need no confirmation, because such a manager can only return data from
    /// before the removal.
    #[must_use]
    pub fn needs_confirmed_user(&self) -> bool {
        !self.serve.is_by_leader() && self.least_role() > Some(Role::Viewer)
    }

    /// Returns whether a manager may forward this call with the original caller's identity.
    #[must_use]
    pub fn accepts_forwarded(&self) -> bool {
        self.serve.is_by_leader()
    }
}
