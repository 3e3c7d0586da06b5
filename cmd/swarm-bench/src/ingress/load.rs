//! Generates load with `h2load`, and reads its connections from `/proc/net/tcp`.

use std::collections::BTreeSet;
use std::io::Read;
use std::net::SocketAddrV4;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use integration::wait_for;

/// The host of the task's route.
pub(super) const HOST: &str = "bench.localhost";

/// Less than the time after which proxies close idle connections.
const OPENING_TIME_MAX: Duration = Duration::from_secs(70);

/// A child process that is killed on drop.
pub(super) struct Running(pub(super) Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _it_may_have_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The HTTPS address of a proxy.
#[derive(Debug, Clone, Copy)]
pub(super) struct Endpoint(pub(super) SocketAddrV4);

/// Waits for `h2load`, and returns the numbers of successful (2xx or 3xx) and failed requests.
pub(super) fn outcomes(mut h2load: Running) -> anyhow::Result<(u64, u64)> {
    let mut text = String::new();
    let mut output = h2load.0.stdout.take().context("read h2load's output")?;
    output.read_to_string(&mut text)?;
    let line = text.lines().find(|line| line.starts_with("requests:"));
    let count = |word: &str| line?.split(", ").find_map(|n| n.strip_suffix(word)?.parse().ok());
    let counts = count(" succeeded").zip(count(" failed"));
    counts.with_context(|| format!("h2load said: {text}"))
}

impl Endpoint {
    pub(super) fn new(address: &str, port: u16) -> anyhow::Result<Self> {
        Ok(Self(SocketAddrV4::new(address.parse()?, port)))
    }

    pub(super) fn h2load(self, host: &str, flags: &str) -> anyhow::Result<Running> {
        let mut command = Command::new("h2load");
        command
            .args(flags.split(' '))
            .arg(format!("--connect-to={}", self.0))
            .arg(format!("https://{host}:{}/", self.0.port()))
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let child = command.spawn().context("run h2load, which .ci/tools installs");
        child.map(Running)
    }

    /// Sends requests over 16 connections. None may fail.
    pub(super) fn send(self, requests: u32, streams: u8) -> anyhow::Result<()> {
        let flags = format!("--npn-list=h2 -N 30 -c 16 -m {streams} -n {requests}");
        let (succeeded, failed) = outcomes(self.h2load(HOST, &flags)?)?;
        ensure!(succeeded == u64::from(requests), "{failed} requests failed");
        Ok(())
    }

    /// Opens connections that each have one request answered, and then stay open.
    pub(super) fn hold(self, connections: u16) -> anyhow::Result<Running> {
        let pace = format!("-r {} --rate-period 50ms --rps 0.005", connections.min(20));
        let requests = 2 * u32::from(connections);
        let flags = format!("--npn-list=h2 -T 100 -c {connections} -n {requests} {pace}");
        let clients = self.h2load(HOST, &flags)?;
        // Listing so many connections is slow, and the last of them have yet to be answered.
        let mut was_complete = false;
        wait_for("all connections", OPENING_TIME_MAX, || {
            std::thread::park_timeout(Duration::from_secs(3));
            let open = self.clients()?.len();
            let has_settled = std::mem::replace(&mut was_complete, open >= connections.into());
            ensure!(was_complete, "{open} are open");
            Ok(has_settled.then_some(()))
        })?;
        Ok(clients)
    }

    /// Returns the remote addresses of the connections that the proxy has accepted.
    pub(super) fn clients(self) -> anyhow::Result<BTreeSet<String>> {
        let ip = u32::from_ne_bytes(self.0.ip().octets());
        let own = format!("{ip:08X}:{:04X}", self.0.port());
        let client = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [_, local, remote, "01", _, _, _, _, _, inode, ..] if local == own && inode != "0" => {
                Some(remote.to_owned())
            }
            _ => None,
        };
        let table = std::fs::read_to_string("/proc/net/tcp")?;
        Ok(table.lines().filter_map(client).collect())
    }
}
