//! Runs network tools, and enters network namespaces.

use std::fs::{File, read_link};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use nix::sched::{CloneFlags, setns};
use tokio::sync::oneshot;

use crate::reserved::WIREGUARD;

/// Where `ip netns` keeps namespaces by name.
const NAMESPACES_DIR: &str = "/run/netns";

/// The failure of a command.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The program could not be started.
    #[error("cannot run {program}: {source}; install {package}")]
    NotRun {
        /// The program.
        program: &'static str,
        /// The package that usually has it.
        package: &'static str,
        /// The error from starting it.
        source: io::Error,
    },
    /// The program exited with an error.
    #[error("{program} failed: {stderr}")]
    Failed {
        /// The program.
        program: &'static str,
        /// Its error output.
        stderr: String,
    },
    /// Another I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// An external program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tool {
    /// `ip`, for links, addresses and neighbours.
    Ip,
    /// `ip -6`.
    Ip6,
    /// `bridge`, for bridge ports and forwarding entries.
    Bridge,
    /// `nft`, for address translation and filtering.
    Nft,
    /// `iptables`, for the engine's firewall rules.
    Iptables,
    /// `ip6tables`, for the IPv6 firewall rules.
    Ip6tables,
    /// Keys and peers of WireGuard, in the kernel or in userspace.
    Wg,
    /// `firewall-cmd`, for the zones of firewalld.
    FirewallCmd,
}

impl Tool {
    fn name(self) -> &'static str {
        match self {
            Self::Ip | Self::Ip6 => "ip",
            Self::Bridge => "bridge",
            Self::Nft => "nft",
            Self::Iptables => "iptables",
            Self::Ip6tables => "ip6tables",
            Self::Wg => "wg",
            Self::FirewallCmd => "firewall-cmd",
        }
    }

    fn package(self) -> &'static str {
        match self {
            Self::Ip | Self::Ip6 | Self::Bridge => "iproute2",
            Self::Nft => "nftables",
            Self::Wg => "wireguard-tools",
            Self::FirewallCmd => "firewalld",
            Self::Iptables | Self::Ip6tables => "iptables",
        }
    }

    /// Runs the program and returns its standard output.
    pub(crate) fn run(self, args: &[&str]) -> Result<String, CommandError> {
        self.feed(args, "")
    }

    /// Runs a script.
    pub(crate) fn script(self, script: &str) -> Result<(), CommandError> {
        if script.is_empty() {
            return Ok(());
        }

        let args: &[&str] = match self {
            Self::Ip | Self::Ip6 | Self::Bridge => &["-batch", "-"],
            _ => &["-f", "-"],
        };
        self.feed(args, script).map(drop)
    }

    /// Runs a script and ignores failing lines, such as the removal of a missing object.
    pub(crate) fn try_script(self, script: &str) {
        if script.is_empty() {
            return;
        }
        let _some_failed = self.feed(&["-force", "-batch", "-"], script);
    }

    /// Runs the program with `input` on its standard input, and returns its standard output.
    pub(crate) fn feed(self, args: &[&str], input: &str) -> Result<String, CommandError> {
        // The input is not logged, because it may be a private key.
        tracing::debug!(program = self.name(), ?args, "running a program");

        let mut command = Command::new(self.name());
        if self == Self::Ip6 {
            command.arg("-6");
        }
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

        let mut child = command.spawn().map_err(|source| CommandError::NotRun {
            program: self.name(),
            package: self.package(),
            source,
        })?;
        if let Some(mut stdin) = child.stdin.take() {
            // If the program has exited, its error output gives the reason.
            let _unread = stdin.write_all(input.as_bytes());
        }

        let output = child.wait_with_output()?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }

        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(CommandError::Failed {
            program: self.name(),
            stderr: stderr.trim().replace('\n', "; "),
        })
    }
}

/// A network namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Namespace(PathBuf);

impl Namespace {
    /// Returns the namespace with this name.
    pub(crate) fn named(name: &str) -> Self {
        Self(Path::new(NAMESPACES_DIR).join(name))
    }

    /// Returns the namespace of a process.
    pub(crate) fn of_process(pid: i32) -> Self {
        Self(format!("/proc/{pid}/ns/net").into())
    }

    /// Returns the namespace of this process.
    pub(crate) fn of_own_process() -> Self {
        Self("/proc/self/ns/net".into())
    }

    /// Moves the calling thread into the namespace. The thread must not be shared with other work.
    pub(crate) fn enter(&self) -> io::Result<()> {
        setns(File::open(&self.0)?, CloneFlags::CLONE_NEWNET).map_err(io::Error::from)
    }

    /// Its name, if it has one.
    pub(crate) fn name(&self) -> &str {
        self.0.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    /// The file through which another process can enter it.
    pub(crate) fn into_path(self) -> PathBuf {
        self.0
    }

    /// Whether the namespace exists.
    pub(crate) fn exists(&self) -> bool {
        self.0.exists()
    }

    /// Lists the named namespaces.
    pub(crate) fn all() -> Vec<Self> {
        let entries = std::fs::read_dir(NAMESPACES_DIR).into_iter().flatten();
        entries.filter_map(|entry| Some(Self(entry.ok()?.path()))).collect()
    }

    /// Runs a closure in the namespace, where its commands and sockets then live. It gets a new
    /// thread, because switching a thread back could fail.
    pub(crate) async fn within<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, CommandError> + Send + 'static,
    ) -> Result<T, CommandError> {
        let namespace = self.clone();
        on_own_thread(move || {
            namespace.enter()?;
            work()
        })
        .await
    }

    /// Runs a closure in the namespace of a container's process. Returns `None` if that process has
    /// ended, or has no namespace of its own.
    pub(crate) async fn in_container<T: Send + 'static>(
        pid: i32,
        work: impl FnOnce() -> Result<T, CommandError> + Send + 'static,
    ) -> Result<Option<T>, CommandError> {
        let container = Self::of_process(pid);
        let unless_on_node = move || {
            // The ID of a container that has just ended may now belong to a process of the node.
            if read_link("/proc/thread-self/ns/net")? == read_link("/proc/self/ns/net")? {
                return Ok(None);
            }
            work().map(Some)
        };

        match container.within(unless_on_node).await {
            Err(_) if read_link(&container.0).is_err() => Ok(None),
            result => result,
        }
    }
}

/// Runs blocking work on a new thread, outside the async runtime.
pub(crate) async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CommandError> + Send + 'static,
) -> Result<T, CommandError> {
    let (done, result) = oneshot::channel();
    std::thread::Builder::new()
        .name("network".to_owned())
        .spawn(move || drop(done.send(work())))?;

    result.await.map_err(|_| io::Error::other("the thread that did it failed by a bug"))?
}

pub(crate) fn wireguard_namespace() -> Namespace {
    Namespace::named(WIREGUARD)
}

/// Creates the WireGuard namespace unless it exists. It stays until the node leaves, because the
/// VXLAN devices of encrypted networks would vanish with it.
pub(crate) async fn ensure_wireguard_namespace() -> Result<Namespace, CommandError> {
    static CREATING: Mutex<()> = Mutex::new(());

    let provide = || {
        let _one_at_a_time = CREATING.lock().unwrap_or_else(PoisonError::into_inner);
        if !wireguard_namespace().exists() {
            Tool::Ip.run(&["netns", "add", WIREGUARD])?;
        }
        Ok(wireguard_namespace())
    };
    on_own_thread(provide).await
}
