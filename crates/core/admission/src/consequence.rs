//! The answer of the admission check, and its wording. It quotes only names and paths, because
//! viewers read it in the history.

use std::fmt;

use types::backup::Retention;
use types::claim::{EXCLUSIVE_LABEL, PIN_LABEL};
use types::container::{Mount, MountKind};
use types::host_path;
use types::port_set::PortSet;
use volume_claims::continuity::node_path;

use super::Protection;

/// The limits of an answer, which is stored with its release.
const SENTENCES_MAX: usize = 40;
const SENTENCE_CHARS_MAX: usize = 500;

/// Something that a change does to the data or the logins of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consequence {
    /// The name of the service.
    pub service: String,
    /// What happens.
    pub effect: Effect,
}

/// The kinds of consequence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// The service no longer mounts data that it has written.
    DataLeft {
        /// The data that stays behind.
        data: Data,
        /// Its path in the container.
        target: String,
        /// The data that is at this path from now on.
        successor: Option<Data>,
    },
    /// A task is replaced whose stock engine gives the next one an empty volume.
    DataDropped {
        /// A path in the container, or a description of the data.
        what: String,
        /// The name of the node.
        node: String,
    },
    /// The service keeps data that the wanted spec does not mount.
    MountKept {
        /// The data.
        data: Data,
        /// Its path in the container.
        target: String,
    },
    /// The data loses a protection.
    ProtectionEnded(Data, Protection),
    /// Fewer backups of the data are kept.
    RetentionShortened {
        /// The data.
        data: Data,
        /// What was kept, with the floor of the target.
        from: Retention,
        /// What is kept from now on.
        to: Retention,
    },
    /// The data keeps a protection that the wanted spec lacks.
    ProtectionKept(Data, Protection),
    /// The service begins to write to a volume that another project writes to.
    SharedWithProject {
        /// The data.
        data: Data,
        /// The name of the other project.
        project: String,
    },
    /// An earlier image starts on data that a later one may have changed.
    ImageDowngraded,
    /// A database gets another version with neither a snapshot nor a fresh backup.
    SnapshotImpossible {
        /// The node that takes no snapshots. Without one, the service has no release to return to.
        node: Option<String>,
    },
    /// The defaults close published ports of a running service.
    PortsClosed {
        /// The ports.
        ports: PortSet,
        /// Where and why they close, and how to keep them open.
        how: String,
    },
    /// A rollback opens published ports that the defaults have closed.
    PortsOpened {
        /// The ports.
        ports: PortSet,
        /// The names of the nodes on which they open.
        nodes: String,
    },
    /// A rollback brings back an earlier value of the credential in this variable.
    VariableReturned(String),
    /// A rollback removes the credential in this variable.
    VariableRemoved(String),
    /// A rollback brings back the secret with this name.
    SecretReturned(String),
    /// Requests no longer pass a middleware that decides who may reach the tasks.
    LoginRemoved {
        /// The host and path of the requests.
        address: String,
        /// The kind of middleware.
        middleware: String,
    },
    /// Such a middleware gets other settings, which may let other clients in.
    LoginChanged {
        /// The host and path of the requests.
        address: String,
        /// The kind of middleware.
        middleware: String,
    },
}

impl Effect {
    /// Returns whether this concerns the image that runs on the data.
    pub fn is_about_image(&self) -> bool {
        matches!(self, Self::ImageDowngraded | Self::SnapshotImpossible { .. })
    }

    /// Returns whether a rollback changes a credential.
    pub fn is_about_credential(&self) -> bool {
        matches!(
            self,
            Self::VariableReturned(_) | Self::VariableRemoved(_) | Self::SecretReturned(_)
        )
    }

    /// Returns whether the application loses something, as opposed to keeping it.
    pub fn is_loss(&self) -> bool {
        !matches!(self, Self::MountKept { .. } | Self::ProtectionKept(..))
    }
}

/// A place that holds data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Data {
    /// A volume, or a path in it.
    Volume {
        /// The name of the volume. An asterisk stands for the numbers of the replicas.
        name: String,
        /// The path in the volume; empty for all of it.
        subpath: String,
    },
    /// A path of the node.
    HostPath(String),
}

impl Data {
    /// Returns the data behind a mount.
    pub fn of(mount: &Mount) -> Self {
        let is_bind =
            mount.kind == MountKind::Bind || mount.volume_label(host_path::LABEL).is_some();
        if is_bind && let Some(path) = node_path(mount) {
            return Self::HostPath(path.to_owned());
        }

        let subpath = mount.volume.as_ref().map(|volume| volume.subpath.clone());
        Self::Volume {
            name: mount.source.replace("{{.Task.Slot}}", "*"),
            subpath: subpath.unwrap_or_default(),
        }
    }

    pub(super) fn whole_volume(name: &str) -> Self {
        Self::Volume { name: name.to_owned(), subpath: String::new() }
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume { name, subpath } if subpath.is_empty() => write!(f, "volume {name}"),
            Self::Volume { name, subpath } => write!(f, "{subpath:?} of volume {name}"),
            Self::HostPath(path) => write!(f, "host path {path}"),
        }
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DataLeft { data, target, successor: Some(successor) } if successor == data => {
                write!(f, "{target} gets other options for {data}; its data stays behind")
            }
            Self::DataLeft { data, target, successor: Some(successor) } => {
                write!(f, "{target} changes to {successor}; its data stays behind in {data}")
            }
            Self::DataLeft { data, target, successor: None } => {
                write!(f, "{target} is no longer mounted; its data stays behind in {data}")
            }
            Self::DataDropped { what, node } => write!(
                f,
                "the next task starts without {what}, because the stock Docker Engine of node \
                 {node} keeps no anonymous volume; copy the files out of the container first"
            ),
            Self::MountKept { data, target } => write!(f, "{target} keeps its data in {data}"),
            Self::ProtectionEnded(data, protection) => {
                write!(f, "{data} loses {}", describe(*protection))
            }
            Self::RetentionShortened { data, from, to } => write!(
                f,
                "{data} keeps the backups {to} instead of {from}, so up to {} of them will be \
                 deleted",
                from.surplus_over(*to)
            ),
            Self::ProtectionKept(data @ Data::HostPath(_), protection) => write!(
                f,
                "{data} keeps {}; to end that, change the mount with swarmctl",
                describe(*protection)
            ),
            Self::ProtectionKept(data, protection) => write!(
                f,
                "{data} keeps {}; to end that, set the volume label {}",
                describe(*protection),
                ending_label(*protection)
            ),
            Self::SharedWithProject { data, project } => write!(
                f,
                "project {project} also writes to {data}; give the volume another name, or declare \
                 it as external to share it"
            ),
            Self::ImageDowngraded => {
                f.write_str("an earlier image starts on data that a later one may have changed")
            }
            Self::SnapshotImpossible { node } => {
                let cause = match node {
                    Some(node) => format!("node {node} takes no snapshots"),
                    None => "a snapshot needs a project with a release".to_owned(),
                };
                write!(
                    f,
                    "another version may convert the only copy of the data, because {cause}; take \
                     a backup first"
                )
            }
            Self::PortsClosed { ports, how } => write!(f, "port {ports} closes {how}"),
            Self::PortsOpened { ports, nodes } => {
                write!(f, "port {ports} opens to other machines again on {nodes}")
            }
            Self::VariableReturned(name) => write!(f, "variable {name} gets an earlier value"),
            Self::VariableRemoved(name) => write!(f, "variable {name} is removed"),
            Self::SecretReturned(name) => write!(f, "the earlier secret {name} returns"),
            Self::LoginRemoved { address, middleware } => {
                write!(f, "route {address} is no longer protected by {middleware}")
            }
            Self::LoginChanged { address, middleware } => {
                write!(f, "route {address} gets different settings for its {middleware} check")
            }
        }
    }
}

fn describe(protection: Protection) -> &'static str {
    match protection {
        Protection::Backups => "its backup schedule",
        Protection::Exclusiveness => "its limit of one writer",
        Protection::Pinning => "its pinning",
    }
}

/// Returns the label with which any client can end a protection.
fn ending_label(protection: Protection) -> String {
    match protection {
        Protection::Backups => format!("{} to an empty value", types::backup::label::TARGET),
        Protection::Exclusiveness => format!("{EXCLUSIVE_LABEL}=false"),
        Protection::Pinning => format!("{PIN_LABEL}=false"),
    }
}

/// Returns consequences as printable sentences, limited in number and length.
pub fn sentences(consequences: &[Consequence]) -> Vec<String> {
    let to_sentence = |Consequence { service, effect }: &Consequence| {
        format!("service {service}: {effect}")
            .chars()
            .filter(|character| !types::text::is_control(*character))
            .take(SENTENCE_CHARS_MAX)
            .collect()
    };
    let mut sentences: Vec<String> =
        consequences.iter().take(SENTENCES_MAX).map(to_sentence).collect();

    let omitted = consequences.len() - sentences.len();
    if omitted > 0 {
        sentences.push(format!("{omitted} more changes to data and logins are not shown"));
    }
    sentences
}
