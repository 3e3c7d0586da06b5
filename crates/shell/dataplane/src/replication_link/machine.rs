//! Machines for tests: network and mount namespaces, each with a process that runs a data plane.

use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use overlay::{Encryption, EncryptionSettings, NodeNetworks, Peer};
use serde_json::{Value, json};
use types::NodeId;
use types::data_path::{PublicKey, TrafficEncryption};

use crate::LazyPlane;

/// The variable that makes the test program run the data plane of the machine with this number.
pub(super) const DAEMON: &str = "SWARM_TEST_MACHINE";

pub(super) fn node(number: u8) -> NodeId {
    NodeId::from_u128(0x0abc_0000_0000_0000 + u128::from(number)).unwrap()
}

/// Retries until there is a result.
pub(super) fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(120);
    while Instant::now() < deadline {
        if let Some(result) = attempt() {
            return result;
        }
        std::thread::park_timeout(Duration::from_millis(100));
    }
    panic!("gave up waiting for {what}");
}

/// A child process that is killed when it is dropped.
pub(super) struct Process(pub(super) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _has_ended = self.0.kill();
        let _status = self.0.wait();
    }
}

pub(super) struct Machine {
    pub(super) number: u8,
    daemon: Option<(Process, BufReader<ChildStdout>)>,
    wireguard: Option<Process>,
    holder: Process,
}

impl Machine {
    pub(super) fn new(number: u8) -> Self {
        let hold = "mount -t tmpfs tmpfs /run && ip link set lo up && echo && exec cat";
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--mount", "sh", "-c", hold]);
        unshare.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = Process(unshare.spawn().unwrap());

        let mut ready = BufReader::new(holder.0.stdout.as_mut().unwrap());
        assert_eq!(ready.read_line(&mut String::new()).unwrap(), 1);
        Self { number, daemon: None, wireguard: None, holder }
    }

    pub(super) fn pid(&self) -> i32 {
        self.holder.0.id().try_into().unwrap()
    }

    pub(super) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut nsenter = Command::new("nsenter");
        nsenter.args(["--net", "--mount", "--target", &self.pid().to_string()]);
        nsenter.arg(program);
        nsenter
    }

    pub(super) fn try_sh(&self, script: &str) -> Result<String, String> {
        let output = self.command("sh").args(["-ec", script]).output().unwrap();
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }

    pub(super) fn sh(&self, script: &str) -> String {
        self.try_sh(script).unwrap()
    }

    /// Creates the WireGuard interface, which the data plane adopts. The data plane cannot start
    /// `wireguard-go` here, because only `swarmd` has the launcher.
    pub(super) fn start_wireguard(&mut self) {
        let mut wireguard = self.command("wireguard-go");
        wireguard.args(["--foreground", "swarmd-wg"]);
        wireguard.stdout(Stdio::null()).stderr(Stdio::null());
        self.wireguard = Some(Process(wireguard.spawn().unwrap()));
        eventually("wireguard-go", || self.try_sh("wg show swarmd-wg").ok());

        self.sh("ip netns add swarmd-wg; ip link set swarmd-wg netns swarmd-wg
             wg genkey | wg set swarmd-wg listen-port 4790 private-key /dev/stdin");
    }

    /// Starts or restarts the data plane, by running the current test again.
    pub(super) fn start_daemon(&mut self) {
        self.daemon = None;
        let mut daemon = self.command(std::env::current_exe().unwrap());
        daemon.args(["--exact", std::thread::current().name().unwrap()]);
        daemon.args(["--include-ignored", "--nocapture"]);
        daemon.env(DAEMON, self.number.to_string());
        daemon.stdin(Stdio::piped()).stdout(Stdio::piped());

        let mut daemon = Process(daemon.spawn().unwrap());
        let answers = BufReader::new(daemon.0.stdout.take().unwrap());
        self.daemon = Some((daemon, answers));
    }

    /// Sends a request to [`serve`], and returns the status of the data plane.
    pub(super) fn ask(&mut self, request: &Value) -> Value {
        let (daemon, answers) = self.daemon.as_mut().unwrap();
        writeln!(daemon.0.stdin.as_mut().unwrap(), "{request}").unwrap();
        let mut lines = answers.lines().map(Result::unwrap);
        let answer = lines.find_map(|line| serde_json::from_str(&line).ok());
        answer.expect("the daemon runs")
    }

    /// Waits until a field of the status is set, and returns it.
    pub(super) fn status(&mut self, field: &str) -> Value {
        let is_set = |value: &Value| !value.is_null() && value != false;
        eventually(field, || Some(self.ask(&json!({}))[field].clone()).filter(is_set))
    }
}

/// Runs a data plane that takes its input from [`Machine::ask`].
pub(super) fn serve(number: u8) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let lazy = LazyPlane::default();
    let plane = runtime.block_on(lazy.start()).unwrap();

    for line in std::io::stdin().lines() {
        let request: Value = serde_json::from_str(&line.unwrap()).unwrap();
        if let Some(peers) = request.get("replication_peers") {
            let peers: Vec<u8> = serde_json::from_value(peers.clone()).unwrap();
            lazy.set_replication_peers(node(number), peers.into_iter().map(node).collect());
        }
        if let Some(keys) = request.get("keys") {
            let mut attached = NodeNetworks::new(node(number));
            let is_due = request["is_key_due"] == true;
            attached.encryption = keys.as_array().map(|keys| encryption(keys, is_due));
            plane.desired().send_replace(Some(attached));
        }

        let report = plane.tunnel().and_then(|report| report.borrow().clone());
        let status = json!({
            "key": report.as_ref().map(|report| report.key.0),
            "next_key": report.and_then(|report| Some(report.next_key?.0)),
            "has_link": lazy.has_replication_link(),
            "problem": plane.problem(),
        });
        writeln!(std::io::stdout(), "\n{status}").unwrap();
    }
}

/// The peers of a cluster whose machines have these keys, starting with machine 1.
fn encryption(keys: &[Value], is_key_due: bool) -> Encryption {
    let peers = (1..).zip(keys).map(|(number, key)| {
        let peer = Peer {
            key: PublicKey(serde_json::from_value(key.clone()).unwrap()),
            address: Ipv4Addr::new(100, 64, 0, number),
            endpoint: Some([198, 18, 0, number].into()),
            other_endpoints: Vec::new(),
            is_behind_nat: false,
            is_up: true,
            is_key_due,
        };
        (node(number), peer)
    });

    Encryption {
        settings: EncryptionSettings { mode: TrafficEncryption::Off, port: 4_790 },
        peers: peers.collect(),
    }
}
