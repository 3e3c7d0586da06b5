//! Feature levels, which determine what a cluster may store. See `design/upgrades.md`.

/// The level that every release supports.
pub const OLDEST: u32 = 1;

/// A dedicated action raises the level, and a task stores the cause of its eviction in a field.
pub const TYPED_EVICTIONS: u32 = 2;

/// Task reasons and update origins are stored in fields, in addition to the messages.
pub const TYPED_REASONS: u32 = 2;

/// A task may take over the address of its predecessor in the slot before that one has ended.
pub const ADDRESS_HANDOVER: u32 = 2;

/// Managers encrypt their log and snapshots, and may be locked.
pub const SEALED_STORAGE: u32 = 2;

/// The leader applies waiting labels to a node that joins.
pub const WAITING_LABELS: u32 = 2;

/// A port may be published on localhost only.
pub const LOCALHOST_PORTS: u32 = 2;

/// The root CA may be rotated, and external CAs may sign. A leader at level 1 supports neither.
pub const ROOT_ROTATION: u32 = 2;

/// A node's record stores the key of its previous certificate.
pub const PREVIOUS_KEYS: u32 = 2;

/// The leader does not orchestrate the tasks of standalone containers, and supports affinities to
/// container labels.
pub const STANDALONE_CONTAINERS: u32 = 2;

/// Containers that are not tasks may attach to networks. A leader at level 1 would send their
/// records to nodes as tasks to run.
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

/// Each copy of a volume has a generation, which tells a current copy from a superseded one.
pub const COPY_GENERATIONS: u32 = 4;

/// A host path may be claimed, backed up and moved like a volume.
pub const HOST_PATHS: u32 = 4;

/// A service may join the network namespace of another.
pub const SHARED_NETWORKS: u32 = 4;
/// The ingress may have floating addresses.
pub const FLOATING_ADDRESSES: u32 = 4;

/// A stack may have a quota.
pub const QUOTAS: u32 = 4;

/// A task may reserve the same kind of generic resource more than once.
pub const REPEATED_RESOURCES: u32 = 4;

/// A webhook stores the form of its payload, and whether its deliveries fail.
pub const WEBHOOK_DELIVERY: u32 = 4;

/// Alerts may go to e-mail and ntfy, and the leader may send a heartbeat.
pub const ALERT_CHANNELS: u32 = 5;

/// Each project has its own tags for the images that it builds.
pub const PROJECT_BUILDS: u32 = 6;

/// A release stores the settings of its project.
pub const PROJECT_SETTINGS: u32 = 7;

/// The cluster stores the variables of projects.
pub const VARIABLES: u32 = 6;

/// A mount may say that several tasks can write to its volume at the same time.
pub const MULTI_WRITER_VOLUMES: u32 = 6;

/// A manager may be a witness. An older leader would give it images, logs and a proxy.
pub const WITNESSES: u32 = 6;

/// The cluster stores how far its time is ahead of the wall clock.
pub const CLOCK_LEADS: u32 = 7;

/// A node's record has its latest outages.
pub const NODE_OUTAGES: u32 = 6;

/// A stored image records the stacks whose releases have used it.
pub const IMAGE_RETENTION: u32 = 5;

/// A mount may say how many copies its volume has, and on which node the first one should be.
pub const SINGLE_COPIES: u32 = 4;

/// The volumes that only an image declares may have names and claims.
pub const IMAGE_VOLUMES: u32 = 4;

/// The managers store the initial content of a volume outside the log, and a new volume may have an
/// owner.
pub const STORED_CONTENT: u32 = 4;

/// Repositories are checked on a schedule, a backup can be verified, and a dump may have a timeout.
pub const BACKUP_CHECKS: u32 = 4;

/// A route may have middleware, a scheme and a rule, and Traefik's labels may become routes.
pub const MIDDLEWARE: u32 = 4;

/// A cluster setting may open the port for users on every manager.
pub const USER_PORT: u32 = 4;

/// The ingress stores DNS zones, an external account binding and renewal information. A route may
/// choose its ACME challenge, or the local CA.
pub const DNS_ZONES: u32 = 4;

/// The cluster stores the releases of stacks, and carries them out.
pub const RELEASES: u32 = 4;

/// A service may be stopped. It then runs no tasks, and keeps its spec.
pub const STOPPED_SERVICES: u32 = 4;

/// The leader removes a one-off service whose client is gone.
pub const ONE_OFFS: u32 = 4;

/// The cluster stores replication groups, which keep replicated volumes on two nodes.
pub const REPLICATED_VOLUMES: u32 = 4;

/// A network may have the driver `macvlan`, `ipvlan` or `bridge`.
pub const LOCAL_NETWORKS: u32 = 5;

/// A service with one replica may choose its addresses.
pub const STATIC_ADDRESSES: u32 = 5;

/// A service may set the deadline for the first start of another image on its data.
pub const FIRST_START_DEADLINES: u32 = 5;

/// A release takes local snapshots before an upgrade, and a rollback can restore them.
pub const LOCAL_SNAPSHOTS: u32 = 5;

/// The replicas of services may be members of a set.
pub const MEMBERS: u32 = 5;

/// The cluster stores which nodes require a reboot, and reboots them one at a time.
pub const REBOOTS: u32 = 5;

/// The cluster stores for how long logs are kept, and on which managers.
pub const KEPT_LOGS: u32 = 5;

/// A service remembers its login services and the routes of its outdated tasks, and a stack may be
/// granted a login service.
pub const LOGINS: u32 = 5;

/// A route may lead to a URL, take its users from a secret, and name an error page. A stack may be
/// in maintenance.
pub const SITES: u32 = 5;

/// An ACME order stores when its validation was requested.
pub const VALIDATION_TIMES: u32 = 5;

/// The leader checks what each change does to the data of an application, and stores the answer.
pub const ADMISSION: u32 = 5;

/// Tasks outlive a short absence of their node. An earlier leader would stop them.
pub const ABSENT_TASKS: u32 = 6;

/// The leader replaces unhealthy tasks. Under an earlier leader, they would run forever.
pub const REPAIRS: u32 = 6;

/// The binding of a login service outlives the service that has its URL.
pub const FORMER_BINDINGS: u32 = 6;

/// A receiver of alerts may be limited to stacks and to critical problems.
pub const ALERT_FILTERS: u32 = 6;

/// A build records how its project was named, its checkout, and the builds that it has replaced.
pub const BUILD_ORIGINS: u32 = 7;

/// A commit may be held because a deploy cannot apply one of its changes.
pub const UNAPPLIED_COMMITS: u32 = 7;

/// The leader deploys stacks from Git repositories.
pub const GIT_SOURCES: u32 = 6;

/// The cluster stores which problems are muted.
pub const MUTES: u32 = 6;

/// Reservations may exceed the resources of a node. An earlier leader would evict such tasks.
pub const OVERCOMMIT: u32 = 6;

/// A route may say that its tasks hold requests on purpose.
pub const LONG_POLLS: u32 = 6;

/// A node's report about reboots names a kernel that replicated volumes cannot use.
pub const NEXT_KERNELS: u32 = 6;

/// The record of a backup names the image volumes inside its volume, and replication includes them.
pub const INNER_VOLUMES: u32 = 6;

/// Claims and backups record the images that have written their data. A snapshot may be required,
/// taken outside a release, and taken again. Nodes report the writes to superseded copies.
pub const WRITERS: u32 = 6;

/// Backups have positions and architectures, and claims record restores and data that has gone
/// backwards.
pub const DATA_HISTORY: u32 = 7;
/// A Git source may have a build node and a request for newer images, and a build its inputs.
pub const SOURCE_BUILDS: u32 = 7;

/// A stored image may have several platforms, and a registry image a copy for each.
pub const IMAGE_PLATFORMS: u32 = 7;

/// A Git source reports to a forge. Its attempts, and releases, have the subject and the author of
/// their commit.
pub const FORGES: u32 = 7;
/// A node's record says since which version it has had its spec.
pub const NODE_SPEC_VERSIONS: u32 = 7;

/// The binding of a login service says whether it is a guess that nobody has confirmed.
pub const GUESSED_LOGINS: u32 = 7;

/// Nodes filter the senders of VXLAN packets. Nothing is stored for this, but an earlier release
/// would never update the filter, so it waits until a downgrade is ruled out.
pub const SENDER_FILTER: u32 = 7;

/// A listing of the cluster state's backups names all repositories of its target.
pub const REPOSITORY_LISTS: u32 = 6;

/// Removed volumes are kept for a while. A target has a floor for retention, and a stack records
/// when a deployer has changed its backup settings.
pub const UNDELETE: u32 = 7;

/// A replicated volume may have no stated size, and is copied while its tasks run. A quota may
/// limit the size of replicated volumes.
pub const GROWING_VOLUMES: u32 = 7;

/// A user may reach only previews. Previews have variables of their own, a narrower grant that
/// needs no deployer, and a queue in their Git source.
pub const TEAM_PREVIEWS: u32 = 7;

/// The record of a copy says that the copy was confirmed after a recovery.
pub const RESUMED_COPIES: u32 = 7;

/// A stack may be a preview or serve drills, and may be granted previews.
pub const STACK_COPIES: u32 = 6;

/// The level of the last release. A leader raises an older state to it before it does anything else.
pub const PREVIOUS: u32 = 7;

/// The newest level that this program knows. New clusters begin with it.
pub const NEWEST: u32 = 8;

/// A target backs up every volume that does not opt out.
pub const DEFAULT_BACKUPS: u32 = NEWEST;

/// A replicated volume's copy counts as current only once it has shown that its disk is not older.
pub const PROVEN_COPIES: u32 = NEWEST;

/// The cluster label that holds the [`LevelPolicy`]. It is set while managers at level 1 still run,
/// so it avoids the prefix `swarm.`, under which they reject unknown keys.
pub const POLICY_LABEL: &str = "swarmd.feature-level";

/// When the cluster raises its feature level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LevelPolicy {
    /// When all managers have supported the next level for a grace period.
    #[default]
    Auto,
    /// Never, so that a downgrade remains possible.
    Hold,
    /// As soon as all managers support the next level, up to this one.
    UpTo(u32),
}

impl std::str::FromStr for LevelPolicy {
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
