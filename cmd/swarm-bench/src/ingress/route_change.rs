//! Adds and removes a route among many, each with a host and a certificate of its own, under load.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::ensure;
use integration::Cluster;
use serde::Serialize;

use super::load::{self, HOST};
use super::{Contender, Memory, TIMEOUT, ctl};
use crate::stats::Percentiles;

/// The number of connections for each of HTTP/2 and HTTP/1.1.
const CONNECTIONS: usize = 50;

const LOAD_TIME: Duration = Duration::from_secs(30);

/// How long routes keep changing after the load starts.
const CHANGE_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize)]
pub(super) struct Report {
    routes: u32,
    /// The time until every route had a certificate.
    setup_secs: f64,
    memory: Memory,
    changes: usize,
    /// From the start of the command until a client sees the change.
    times: Percentiles,
    dropped_connections: usize,
    succeeded_requests: u64,
    failed_requests: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} routes get their certificates in {:.1} s; the proxy then has {:.1} MiB private",
            self.routes, self.setup_secs, self.memory.private_mib
        )?;
        write!(
            f,
            "{} changes take {:.0} ms (median) and drop {} of {} connections\n\
             {} of {} requests fail",
            self.changes,
            self.times.p50_ms,
            self.dropped_connections,
            2 * CONNECTIONS,
            self.failed_requests,
            self.failed_requests + self.succeeded_requests
        )
    }
}

fn populate(cluster: &Cluster, hundreds: u8) -> anyhow::Result<()> {
    for service in 0..hundreds {
        let route = |n| format!("--route h{n}.s{service}.localhost,redirect={HOST}");
        let routes = (0..100).map(route).collect::<Vec<_>>().join(" ");
        let create = format!("service create -d --name s{service} --replicas 0 {routes} none true");
        ctl(cluster, &create)?;
    }
    cluster.wait("all certificates", TIMEOUT, |cluster| {
        std::thread::park_timeout(Duration::from_secs(1));
        let issued = ctl(cluster, "route ls")?.matches("local CA").count();
        ensure!(issued >= 100 * usize::from(hundreds), "{issued} are issued");
        Ok(Some(()))
    })
}

/// Adds or removes the route of a host, and waits until a client sees that.
fn change(cluster: &Cluster, proxy: &Contender, adds: bool) -> anyhow::Result<Duration> {
    let (host, began) = ("new.localhost", Instant::now());
    let flag = if adds {
        format!("--route-add {host},redirect={HOST}")
    } else {
        format!("--route-rm {host}")
    };
    ctl(cluster, &format!("service update -d {flag} task"))?;
    cluster.wait("the change", LOAD_TIME, |_| {
        let (answered, _) = load::outcomes(proxy.endpoint.h2load(host, "-N 10 -n 1")?)?;
        Ok(((answered == 1) == adds).then(|| began.elapsed()))
    })
}

pub(super) fn measure(
    cluster: &Cluster,
    proxy: &Contender,
    hundreds: u8,
) -> anyhow::Result<Report> {
    let began = Instant::now();
    populate(cluster, hundreds)?;
    let setup_secs = began.elapsed().as_secs_f64();
    let flags = format!("-c {CONNECTIONS} --rps 10 -D {}", LOAD_TIME.as_secs());
    let start = |protocol| proxy.endpoint.h2load(HOST, &format!("{protocol} {flags}"));
    let (began, loads) = (Instant::now(), [start("--npn-list=h2")?, start("--h1")?]);
    let before = cluster.wait("the connections", CHANGE_TIME, |_| {
        Ok(Some(proxy.endpoint.clients()?).filter(|all| all.len() == 2 * CONNECTIONS))
    })?;
    let mut times = Vec::new();
    while began.elapsed() < CHANGE_TIME {
        times.push(change(cluster, proxy, times.len() % 2 == 0)?);
    }
    let dropped_connections = before.difference(&proxy.endpoint.clients()?).count();
    ensure!(began.elapsed() < LOAD_TIME, "the load ended too early");
    let [h2, h1] = loads.map(load::outcomes);
    let (h2, h1) = (h2?, h1?);
    Ok(Report {
        routes: 100 * u32::from(hundreds),
        setup_secs,
        memory: Memory::of(proxy.pids[0])?,
        changes: times.len(),
        times: Percentiles::of(times),
        dropped_connections,
        succeeded_requests: h2.0 + h1.0,
        failed_requests: h2.1 + h1.1,
    })
}
