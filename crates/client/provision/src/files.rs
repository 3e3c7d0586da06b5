//! The files that a machine gets besides the programs, if no package provides them.

use crate::facts::Facts;
use crate::source::checksum;

/// The path at which the systemd unit expects the daemon.
pub(crate) const SWARMD: &str = "/usr/bin/swarmd";
/// The path of the client, which must be in the `PATH` of SSH logins.
pub(crate) const SWARMCTL: &str = "/usr/bin/swarmctl";

/// A file from `packaging/`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct File {
    pub path: &'static str,
    pub content: &'static str,
    kind: Kind,
}

#[derive(Debug, PartialEq, Eq)]
enum Kind {
    Unit,
    /// A settings file. It is never replaced, because the administrator may have edited it.
    Settings,
    /// A firewall profile, which is installed only if this command exists, and is never replaced.
    Firewall(&'static str),
}

/// The files to install, at the same paths as in the packages.
pub(crate) static FILES: [File; 8] = [
    File {
        path: "/usr/lib/systemd/system/swarmd-driver.socket",
        content: include_str!("../../../../packaging/swarmd-driver.socket"),
        kind: Kind::Unit,
    },
    File {
        path: "/usr/lib/systemd/system/swarmd-driver@.service",
        content: include_str!("../../../../packaging/swarmd-driver@.service"),
        kind: Kind::Unit,
    },
    File {
        path: "/usr/lib/systemd/system/system.slice.d/10-swarmd.conf",
        content: include_str!("../../../../packaging/system.slice.conf"),
        kind: Kind::Unit,
    },
    File {
        path: "/usr/lib/systemd/system/swarmd.service",
        content: include_str!("../../../../packaging/swarmd.service"),
        kind: Kind::Unit,
    },
    File {
        path: "/etc/default/swarmd",
        content: include_str!("../../../../packaging/swarmd.default"),
        kind: Kind::Settings,
    },
    // needrestart may be installed later, so every machine gets this.
    File {
        path: "/etc/needrestart/conf.d/swarmd.conf",
        content: include_str!("../../../../packaging/swarmd.needrestart"),
        kind: Kind::Settings,
    },
    File {
        path: "/etc/ufw/applications.d/swarmd",
        content: include_str!("../../../../packaging/firewall/swarmd.ufw"),
        kind: Kind::Firewall("ufw"),
    },
    File {
        path: "/usr/lib/firewalld/services/swarmd.xml",
        content: include_str!("../../../../packaging/firewall/swarmd.xml"),
        kind: Kind::Firewall("firewall-cmd"),
    },
];

impl File {
    /// Whether a machine needs this file and does not have it.
    pub(crate) fn is_needed(&self, facts: &Facts) -> bool {
        let installed = facts.checksums.get(self.path);
        match self.kind {
            Kind::Unit => {
                facts.has_systemd && installed != Some(&checksum(self.content.as_bytes()))
            }
            Kind::Settings => installed.is_none(),
            Kind::Firewall(command) => facts.has(command) && installed.is_none(),
        }
    }
}
