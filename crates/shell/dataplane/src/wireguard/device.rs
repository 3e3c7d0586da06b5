//! Creates and configures the interface: the kernel's, or else that of `wireguard-go`.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use overlay::Peer;
use types::data_path::PublicKey;
use types::mtu::{ETHERNET, WIREGUARD_BYTES};

use super::keys::{self, KeyPair};
use super::peers::{self, Configured};
use crate::host;
use crate::namespace::{
    CommandError, Tool, ensure_wireguard_namespace, on_own_thread, wireguard_namespace,
};
use crate::reserved::WIREGUARD as NAME;

const USERSPACE: &str = "wireguard-go";

/// Where `wg` reaches `wireguard-go`, which exits when this file is removed.
const SOCKET: &str = "/var/run/wireguard/swarmd-wg.sock";

/// The hidden command under which this program must call [`run_userspace_wireguard`].
pub const USERSPACE_LAUNCHER: &str = "userspace-wireguard";

/// Peers in one call of `wg`, which takes them as arguments.
const PEERS_PER_CALL: usize = 500;

/// The current configuration of the interface.
pub(super) struct DeviceConfig {
    pub(super) key: KeyPair,
    pub(super) peers: Configured,
}

fn is_installed(program: &str) -> bool {
    which::which(program).is_ok()
}

fn has_userspace() -> bool {
    is_installed(USERSPACE)
}

/// Whether `wg` is installed, without which [`check_wireguard`] fails. It starts no program.
pub(super) fn has_tools() -> bool {
    is_installed("wg")
}

fn no_implementation() -> CommandError {
    io::Error::other("the kernel has no WireGuard; install wireguard-go").into()
}

/// Finds out whether this machine can run WireGuard.
///
/// # Errors
/// If it cannot. The message names the package to install.
pub fn check_wireguard() -> Result<(), CommandError> {
    Tool::Wg.run(&["--version"])?;
    if has_userspace() || is_in_kernel() { Ok(()) } else { Err(no_implementation()) }
}

/// Finds out whether the kernel has WireGuard.
pub(super) fn is_in_kernel() -> bool {
    const TRIAL: &str = "swarmd-wg-try";

    // The removal decides, because an interrupted check may have left the device behind.
    let _added = Tool::Ip.run(&["link", "add", TRIAL, "type", "wireguard"]);
    Tool::Ip.run(&["link", "del", TRIAL]).is_ok()
}

/// Replaces this process with `wireguard-go`, which continues in the background. Returns only if
/// that fails.
pub fn run_userspace_wireguard() -> io::Error {
    Command::new(USERSPACE).arg(NAME).exec()
}

pub(super) fn is_userspace() -> bool {
    Path::new(SOCKET).exists()
}

/// Takes over the interface, or creates it with `key` or a new one.
pub(super) async fn open(port: u16, key: Option<KeyPair>) -> Result<DeviceConfig, CommandError> {
    let namespace = ensure_wireguard_namespace().await?;
    match namespace.within(move || read_config(port)).await {
        Ok(Some(config)) => return Ok(config),
        // Do not remove a working interface just because a program is missing.
        Err(error @ (CommandError::NotRun { .. } | CommandError::Io(_))) => return Err(error),
        Ok(None) | Err(CommandError::Failed { .. }) => remove().await,
    }

    let key = on_own_thread(move || key.map_or_else(KeyPair::generate, Ok)).await?;
    on_own_thread(move || create(port)).await?;
    let configure = move || {
        Tool::Wg.run(&["set", NAME, "listen-port", &port.to_string()])?;
        set_key(&key)?;
        let peers = Configured::new();
        Ok(DeviceConfig { key, peers })
    };
    let config = namespace.within(configure).await?;

    tracing::info!(port, userspace = is_userspace(), "started WireGuard");
    Ok(config)
}

/// Returns the key of the interface, if it exists.
pub(super) async fn public_key() -> Option<PublicKey> {
    let show = || Tool::Wg.run(&["show", NAME, "public-key"]);
    keys::parse(wireguard_namespace().within(show).await.ok()?.trim())
}

/// Reads the configuration, or returns `None` if the setup is incomplete.
fn read_config(port: u16) -> Result<Option<DeviceConfig>, CommandError> {
    let dump = Tool::Wg.run(&["show", NAME, "dump"])?;
    let mut lines = dump.lines();
    let interface: Vec<_> = lines.next().unwrap_or_default().split('\t').collect();
    let [private, public, listen_port, ..] = interface[..] else {
        return Ok(None);
    };

    let is_in_namespace = host::mtu_of(NAME).is_some();
    if !is_in_namespace || listen_port.parse() != Ok(port) {
        return Ok(None);
    }

    Ok(keys::parse(public).map(|public| DeviceConfig {
        key: KeyPair { private: private.to_owned(), public },
        peers: peers::read(lines),
    }))
}

/// Creates the interface on the host, where its UDP socket stays, and moves it to its namespace.
fn create(port: u16) -> Result<(), CommandError> {
    // Check that the port is free, because `wireguard-go` would not report a conflict.
    if UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))
        .is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    {
        let message = format!("another program uses port {port}/udp; stop it or change its port");
        return Err(io::Error::other(message).into());
    }

    let in_kernel = Tool::Ip.run(&["link", "add", NAME, "type", "wireguard"]);
    if in_kernel.is_err() {
        start_userspace()?;
        // Wait until `wireguard-go` has opened the interface. It exits if the interface moves to
        // another namespace before that.
        Tool::Wg.run(&["show", NAME, "listen-port"])?;
    }

    Tool::Ip.script(&format!("link set {NAME} netns {NAME}\n"))
}

/// Starts `wireguard-go`. It outlives the daemon, so it does not share the daemon's files, process
/// group or environment, except for `PATH`.
fn start_userspace() -> Result<(), CommandError> {
    if !has_userspace() {
        return Err(no_implementation());
    }

    tracing::debug!(program = USERSPACE, "running a program");
    let status = Command::new("/proc/self/exe")
        .arg(USERSPACE_LAUNCHER)
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
        .current_dir("/")
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()?;
    if !status.success() {
        let stderr = format!("{status}; check that /dev/net/tun exists");
        return Err(CommandError::Failed { program: USERSPACE, stderr });
    }
    Ok(())
}

/// Sets the private key. It is passed through a pipe, because arguments are visible to all users.
fn set_key(key: &KeyPair) -> Result<(), CommandError> {
    let args = ["set", NAME, "private-key", "/dev/stdin"];
    Tool::Wg.feed(&args, &key.private).map(drop)
}

fn set_peers(changes: &str) -> Result<(), CommandError> {
    let lines: Vec<_> = changes.lines().collect();
    for part in lines.chunks(PEERS_PER_CALL) {
        let words = part.iter().flat_map(|line| line.split(' '));
        Tool::Wg.run(&["set", NAME].into_iter().chain(words).collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Applies what [`peers::changes`] returns.
pub(super) async fn update_peers(changes: String) -> Result<(), CommandError> {
    wireguard_namespace().within(move || set_peers(&changes)).await
}

/// Replaces the key, which ends all sessions, and starts new ones.
pub(super) async fn switch_key(key: KeyPair, peers: &[Peer]) -> Result<(), CommandError> {
    let handshakes = peers::handshakes(peers);
    let switch = move || {
        set_key(&key)?;
        handshakes.iter().try_for_each(|call| set_peers(call))
    };
    wireguard_namespace().within(switch).await
}

/// Brings the interface up with its address, and with an MTU that fits the link to a peer.
pub(super) async fn tune(
    address: Option<Ipv4Addr>,
    peer: Option<IpAddr>,
) -> Result<(), CommandError> {
    let link = on_own_thread(move || Ok(peer.and_then(host::mtu_towards))).await?;
    let mtu = link.unwrap_or(ETHERNET).saturating_sub(WIREGUARD_BYTES);

    let tune = move || {
        let shown = Tool::Ip.run(&["addr", "show", "dev", NAME])?;
        let mut script = String::new();
        if !shown.contains(&format!(" mtu {mtu} ")) || !shown.contains(",UP") {
            script += &format!("link set {NAME} mtu {mtu} up\n");
        }
        // The prefix is that of the range from which managers assign addresses.
        if let Some(address) = address
            && !shown.contains(&format!(" {address}/10 "))
        {
            script += &format!("addr flush dev {NAME}\naddr add {address}/10 dev {NAME}\n");
        }
        Tool::Ip.script(&script)
    };
    wireguard_namespace().within(tune).await
}

/// Removes the interface and its key, even if the setup is incomplete.
pub(super) async fn remove() {
    if !wireguard_namespace().exists() {
        return;
    }

    let delete = || Tool::Ip.run(&["link", "del", NAME]);
    let _not_there = wireguard_namespace().within(delete).await;
    let _not_there = on_own_thread(delete).await;
    let _not_there = std::fs::remove_file(SOCKET);
}

/// Removes the interface and its namespace.
pub(crate) async fn remove_all() {
    remove().await;
    let _not_there = on_own_thread(|| Tool::Ip.run(&["netns", "del", NAME])).await;
}
