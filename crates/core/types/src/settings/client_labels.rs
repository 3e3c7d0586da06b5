//! The labels that begin with `swarmctl.`.
//!
//! Every release stores them as plain labels, without a check of their values. Unlike the other
//! settings, they therefore have no codec, and each reader must cope with any value.
//! `cargo xtask tidy` fails if the code has such a label without a row here.

use self::Holder::{Config, Container, Network, Secret, Service, Volume};
use self::Party::{Agent, Client, EngineApi, Leader, User};
use super::row::Access::{self, ByValue, Deployer};

/// The declaration of one label.
#[derive(Debug)]
pub struct ClientLabel {
    /// The key. One that ends with `.` is the prefix of a family of keys.
    pub key: &'static str,
    /// The objects that can have it.
    pub holders: &'static [Holder],
    /// Who sets it.
    pub writers: &'static [Party],
    /// Who acts on it.
    pub readers: &'static [Party],
    /// Who may set it by hand.
    pub role: Access,
}

/// An object with labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// A service.
    Service,
    /// The containers of a service.
    Container,
    /// A volume, or a mount of one.
    Volume,
    /// A network.
    Network,
    /// A secret.
    Secret,
    /// A config.
    Config,
}

/// Someone who writes or reads a label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Party {
    /// A person.
    User,
    /// `swarmctl`, also when a Git source runs it.
    Client,
    /// The Engine API of a manager.
    EngineApi,
    /// The leader.
    Leader,
    /// The node that runs a task.
    Agent,
}

/// Returns whether only admins may set a label.
pub fn is_admin_label(key: &str) -> bool {
    CLIENT_LABELS.iter().any(|label| {
        let is_family = label.key.ends_with('.') && key.starts_with(label.key);
        (is_family || key == label.key) && matches!(label.role, Access::Admin(_))
    })
}

const fn row(
    key: &'static str,
    holders: &'static [Holder],
    writers: &'static [Party],
    readers: &'static [Party],
    role: Access,
) -> ClientLabel {
    ClientLabel { key, holders, writers, readers, role }
}

/// All labels with the prefix, in alphabetical order. The columns are the key, the holders, the
/// writers, the readers and the role. Releases let deployers set each of these, so making one
/// [`Access::Admin`] would reject specs that were accepted before.
#[rustfmt::skip]
pub static CLIENT_LABELS: &[ClientLabel] = &[
    row("swarmctl.accept", &[Service], &[User], &[Leader], Deployer),
    row("swarmctl.adopted-from", &[Volume], &[Client], &[Client], Deployer),
    row("swarmctl.awaited-logins", &[Service], &[Client], &[Client, Leader], Deployer),
    // The reader ignores a backup command, which could name a service of another stack.
    row("swarmctl.backup", &[Service], &[Client], &[Leader], Deployer),
    row("swarmctl.backup.exclude", &[Service], &[Client], &[Leader], Deployer),
    row("swarmctl.build-section", &[Service], &[Client], &[Client], Deployer),
    row("swarmctl.content-blob", &[Secret], &[Client], &[Client, Leader], Deployer),
    row("swarmctl.content-of", &[Secret], &[Client], &[Client], Deployer),
    // Only the services of a preview may have it.
    row("swarmctl.copy-of", &[Container], &[Client, Leader], &[Leader], ByValue),
    row("swarmctl.drill", &[Service], &[Client], &[Leader], Deployer),
    row("swarmctl.drill.command", &[Service], &[Client], &[Leader], Deployer),
    row("swarmctl.drill.without", &[Service], &[Client], &[Leader], Deployer),
    row("swarmctl.former-members", &[Service], &[Leader], &[Leader], Deployer),
    row("swarmctl.identity", &[Service], &[Leader], &[Leader], Deployer),
    // It marks a service in the Docker Swarm that is imported.
    row("swarmctl.import", &[Service], &[Client], &[Client], Deployer),
    // It has no effect unless the stack may ask the service that it names.
    row("swarmctl.login.", &[Service, Container], &[User], &[Leader], ByValue),
    row("swarmctl.one-off-of", &[Service], &[Client], &[Client, Leader], Deployer),
    row("swarmctl.pinned-tag", &[Service], &[EngineApi], &[EngineApi, Leader, Agent], Deployer),
    row("swarmctl.platform", &[Service], &[Client], &[Client], Deployer),
    // They only close ports.
    row("swarmctl.ports.", &[Service], &[Client], &[Client, Leader], Deployer),
    // A preview is refused if the login names a secret of another stack.
    row("swarmctl.preview", &[Service], &[Client], &[Leader], ByValue),
    row("swarmctl.project-copy", &[Volume], &[Client], &[Client, Leader, Agent], Deployer),
    row("swarmctl.project-directory", &[Volume], &[Client], &[Client, Leader], Deployer),
    row("swarmctl.project-file", &[Secret, Config], &[Client], &[Leader], Deployer),
    // It only raises a problem.
    row("swarmctl.project-replicated", &[Service], &[Client], &[Leader], Deployer),
    row("swarmctl.pulled", &[Config], &[Client], &[Client], Deployer),
    row("swarmctl.replaced-by", &[Config], &[Client], &[Client, Leader], Deployer),
    row("swarmctl.replaced-in", &[Config], &[Client], &[Client, Leader], Deployer),
    // Both concern only the volumes that the service itself uses.
    row("swarmctl.replicated", &[Service], &[User, Client], &[Client, Leader], Deployer),
    row("swarmctl.replicated-except", &[Service], &[Client], &[Leader], Deployer),
    row("swarmctl.resolve-starting", &[Service], &[User, Client], &[Client, Leader], Deployer),
    row("swarmctl.sealed", &[Network], &[Client], &[Leader, Agent], Deployer),
    row("swarmctl.sources", &[Service], &[Client], &[Client, Leader], Deployer),
    row("swarmctl.srv.", &[Service], &[User], &[Leader], Deployer),
    // It is in the spec of a standalone container's task, and only raises a problem.
    row("swarmctl.standalone.writes", &[Service], &[EngineApi], &[Leader], Deployer),
    // It only takes privileges away.
    row("swarmctl.unapproved-variables", &[Service], &[Client], &[Client, Leader], Deployer),
    row("swarmctl.version-of", &[Secret, Config], &[Client], &[Client, Leader], Deployer),
];

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;

    /// Writes a column as the reference does, such as `client, Engine API`.
    fn cell(values: &[impl Debug]) -> String {
        let words: Vec<_> = values.iter().map(|value| format!("{value:?}")).collect();
        words.join(", ").to_lowercase().replace("engineapi", "Engine API")
    }

    #[test]
    fn the_reference_has_each_row() {
        let page = include_str!("../../../../../docs/reference/labels.md");
        let listed: Vec<_> = page.lines().filter(|line| line.starts_with("| `swarmctl.")).collect();

        for label in CLIENT_LABELS {
            let role = match label.role {
                Deployer => "deployer",
                ByValue => "depends on the value",
                Access::Admin(_) => "admin",
            };
            let start = format!("| `{}` | ", label.key);
            let (holders, writers) = (cell(label.holders), cell(label.writers));
            let end = format!(" | {holders} | {writers} | {} | {role} |", cell(label.readers));

            let is_listed = listed.iter().any(|row| row.starts_with(&start) && row.ends_with(&end));
            assert!(is_listed, "add this row to docs/reference/labels.md:\n{start}MEANING{end}");
        }
        assert_eq!(
            listed.len(),
            CLIENT_LABELS.len(),
            "a label is repeated, or is only in the page"
        );
    }
}
