//! `swarm-bench encryption`: compares TCP throughput between two tasks on an encrypted network with
//! a bare WireGuard tunnel between the same hosts, and with an unencrypted network.

use std::time::Duration;

use anyhow::Context;
use integration::Cluster;
use serde::Serialize;

use crate::volumes::{ctl, sh};
use crate::{Format, cluster, stats};

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Measurements of each way, in turns.
    #[arg(long, default_value_t = 9)]
    turns: usize,
}

/// Medians.
#[derive(Debug, Serialize)]
struct Report {
    plain_gbit: f64,
    encrypted_gbit: f64,
    bare_gbit: f64,
    /// Encrypted throughput divided by that of the bare tunnel, computed for each round.
    ratio: f64,
}

/// The command prefix of the iperf3 client, and the address of the server.
struct NetworkPath {
    client: String,
    server: String,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If the hosts do not come up, or iperf3 fails.
pub(crate) fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let mut cluster = cluster::on_engines(2)?;
    cluster.form(1, 1)?;
    let paths = [
        network(&cluster, "plain", "")?,
        network(&cluster, "safe", "--opt=encrypted ")?,
        bare_tunnel(&cluster)?,
    ];
    let mut turns = Vec::new();
    for _ in 0..args.turns {
        let turn = paths.iter().map(|path| gbit(&cluster, path));
        turns.push(turn.collect::<anyhow::Result<Vec<_>>>()?);
    }
    let median = |path: usize| stats::median(turns.iter().map(|turn| turn[path]));
    let report = Report {
        plain_gbit: median(0),
        encrypted_gbit: median(1),
        bare_gbit: median(2),
        ratio: stats::median(turns.iter().map(|turn| turn[1] / turn[2])),
    };
    stats::print(&report, format, |r| {
        println!("plain network     {:6.2} Gbit/s", r.plain_gbit);
        println!("encrypted network {:6.2} Gbit/s", r.encrypted_gbit);
        println!("bare WireGuard    {:6.2} Gbit/s, ratio {:.2}", r.bare_gbit, r.ratio);
    })
}

/// Creates a network with a task on each host. iperf3 runs in their network namespaces.
fn network(cluster: &Cluster, name: &str, flags: &str) -> anyhow::Result<NetworkPath> {
    ctl(cluster, &format!("network create {flags}{name}"))?;
    let create = "service create -q --no-resolve-image --mode=global";
    ctl(cluster, &format!("{create} --name={name} --network={name} busybox:latest sleep 9999"))?;
    let enter = |host| {
        let pid = format!("docker inspect -f '{{{{.State.Pid}}}}' $(docker ps -qf name={name})");
        anyhow::Ok(format!("nsenter -n -t {}", sh(cluster, host, &pid)?.trim()))
    };
    let (client, server) = (enter(1)?, enter(2)?);
    let serve = format!("{server} iperf3 -sD; {server} ip -4 -o addr show dev eth0");
    let shown = sh(cluster, 2, &serve)?;
    let address = shown.split_whitespace().nth(3).and_then(|a| a.split('/').next());
    let server = address.context("the task has no address")?.to_owned();
    Ok(NetworkPath { client, server })
}

/// Creates a tunnel with the same WireGuard implementation that the nodes use.
fn bare_tunnel(cluster: &Cluster) -> anyhow::Result<NetworkPath> {
    let make = "ip link add bare type wireguard || wireguard-go bare >/dev/null 2>&1; \
                wg genkey >/run/bare; wg set bare listen-port 51820 private-key /run/bare; \
                wg pubkey </run/bare";
    let keys = [sh(cluster, 1, make)?, sh(cluster, 2, make)?];
    for (own, other) in [(1, 2), (2, 1)] {
        let (key, host) = (keys[other - 1].trim(), cluster.rig()?.address(other));
        let peer = format!("peer {key} endpoint {host}:51820 allowed-ips 198.19.0.{other}");
        let up = format!("ip addr add 198.19.0.{own}/24 dev bare; ip link set bare up");
        sh(cluster, own, &format!("wg set bare {peer}; {up}"))?;
    }
    sh(cluster, 2, "iperf3 -sD")?;
    Ok(NetworkPath { client: String::new(), server: "198.19.0.2".to_owned() })
}

fn gbit(cluster: &Cluster, NetworkPath { client, server }: &NetworkPath) -> anyhow::Result<f64> {
    cluster.wait("iperf3", Duration::from_secs(60), |cluster| {
        let output = sh(cluster, 1, &format!("{client} iperf3 --json -t 2 -c {server}"))?;
        let output: serde_json::Value = serde_json::from_str(&output)?;
        let bits = output["end"]["sum_received"]["bits_per_second"].as_f64();
        Ok(bits.map(|bits| bits / 1e9))
    })
}
