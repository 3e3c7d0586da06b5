//! Feature levels: which forms a cluster may store. See `design/upgrades.md`.

/// What every release reads.
pub const OLDEST: u32 = 1;

/// The level rises by an action of its own, and why a task was evicted is a field of the task.
pub const TYPED_EVICTIONS: u32 = 2;

/// Why a task waits or has ended, and what began an update, are fields beside the sentences.
pub const TYPED_REASONS: u32 = 2;

/// A task may have the address of one before it in its slot that has not ended yet.
pub const ADDRESS_HANDOVER: u32 = 2;

/// Managers seal their log and their snapshots, and may be locked.
pub const SEALED_STORAGE: u32 = 2;

/// Every leader gives a new node the labels that wait for it.
pub const WAITING_LABELS: u32 = 2;

/// A port may be published on localhost alone.
pub const LOCALHOST_PORTS: u32 = 2;

/// What is said of such a port before.
pub const LOCALHOST_PORTS_REFUSAL: &str = "a port on 127.0.0.1 needs feature level 2; upgrade all \
    managers, and see `swarmctl cluster status` for what the level waits for";

/// The root may be replaced, and external authorities may sign: a leader of level 1 does neither.
pub const ROOT_ROTATION: u32 = 2;

/// A node's record names the key of its certificate before the last.
pub const PREVIOUS_KEYS: u32 = 2;

/// Every leader leaves the tasks of standalone containers alone, and knows affinities to labels of
/// containers.
pub const STANDALONE_CONTAINERS: u32 = 2;

/// Containers that are no tasks may be on networks: a leader of level 1 would have nodes run their
/// records.
pub const ATTACHMENTS: u32 = 2;

/// A preference may spread over `node.id` or `node.hostname`: a leader of level 1 would refuse
/// every update of such a service.
pub const SPREAD_OVER_NODES: u32 = 2;

/// The cluster stores volume claims, the volumes of each node and the volume policy.
pub const VOLUME_CLAIMS: u32 = 3;

/// The cluster stores backup targets and operations on volumes.
pub const BACKUPS: u32 = 3;

/// Every leader places a task with run options only on nodes that read and allow them.
pub const RUN_OPTIONS: u32 = 3;

/// A task with sysctls for its network interfaces is placed only on a node that sets them. A
/// variable's name may contain spaces, and a placement preference may name an unknown key.
pub const LENIENT_SPECS: u32 = 3;

/// A task on a node that is down is kept if no other node can replace it.
pub const KEPT_TASKS: u32 = 3;

/// Services may have routes, and the cluster stores its ingress, proxies and certificates.
pub const INGRESS: u32 = 3;

/// Services may have canary updates, a rollback by error rate, and autoscaling.
pub const SCALING: u32 = 3;

/// A task whose volume has initial content is placed only on a node that can seed it.
pub const SEEDED_VOLUMES: u32 = 3;

/// Networks may be encrypted, and nodes have data path addresses and WireGuard keys.
pub const DATA_PATHS: u32 = 3;

/// Networks may be dual-stack.
pub const DUAL_STACK: u32 = 3;

/// A port may be published on one address or interface, or on some nodes.
pub const PORT_SCOPES: u32 = 3;

/// The cluster may remove workers that have been down for long.
pub const DOWN_NODE_REMOVAL: u32 = 3;

/// The managers store images.
pub const STORED_IMAGES: u32 = 3;

/// The cluster stores users, their CA, and what stacks own.
pub const USERS: u32 = 3;

/// The cluster stores webhooks.
pub const WEBHOOKS: u32 = 3;

/// An update prepares a task with a new image while the old task still runs.
pub const STANDBY_TASKS: u32 = 3;

/// A run of a job may have a deadline.
pub const JOB_DEADLINES: u32 = 3;

/// The newest level that this program knows. New clusters begin with it.
pub const NEWEST: u32 = VOLUME_CLAIMS;

/// Label of the cluster that holds its [`Policy`]. It is not below `swarm.`, where programs of
/// level 1 refuse keys that they do not know: it is set while they still run.
pub const POLICY_LABEL: &str = "swarmd.feature-level";

/// When the level of a cluster rises.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Policy {
    /// When all managers have known the next level for a while.
    #[default]
    Auto,
    /// Never: the way back to the older program stays open.
    Hold,
    /// As soon as all managers know the next level, up to this one.
    UpTo(u32),
}

impl std::str::FromStr for Policy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.parse()) {
            ("auto", _) => Ok(Self::Auto),
            ("hold", _) => Ok(Self::Hold),
            (_, Ok(level @ OLDEST..)) => Ok(Self::UpTo(level)),
            _ => Err("expected auto, hold, or the number of a level"),
        }
    }
}
