//! A cluster that serves a site, and a visitor who keeps sending requests to it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Cluster, Rig};

pub(super) const SLOW: Duration = Duration::from_secs(120);

pub(super) const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rig/entry");

/// The number of consecutive successes after which the visitor counts as served.
const STEADY: usize = 20;

/// The time after which a request of `load.py` has ended, at the latest.
const REQUEST_MS_MAX: u128 = 12_000;

/// How often a move may break the open connections. A holder that has not noticed the loss of its
/// session yet may announce the address again.
const BREAKS_MAX: usize = 5;

/// Runs `swarmctl`, and returns whether it succeeded and all that it printed.
fn run(cluster: &Cluster, via: usize, line: &str) -> Result<(bool, String)> {
    let words: Vec<_> = line.split_whitespace().collect();
    let done = cluster.ctl(via, &words)?;
    Ok((done.code == 0, done.out + &done.err))
}

pub(super) fn ctl(cluster: &Cluster, via: usize, line: &str) -> Result<String> {
    let (is_ok, text) = run(cluster, via, line)?;
    println!("$ swarmctl {line}\n{text}");
    ensure!(is_ok, "{line}: {text}");
    Ok(text)
}

/// Checks that a command fails for the expected cause.
pub(super) fn refused(cluster: &Cluster, via: usize, line: &str, cause: &str) -> Result<String> {
    let (is_ok, text) = run(cluster, via, line)?;
    println!("$ swarmctl {line}\n{text}");
    ensure!(!is_ok && text.contains(cause), "{line}: {text}");
    Ok(text)
}

/// Waits until a command prints a text.
pub(super) fn shows(cluster: &Cluster, via: usize, line: &str, part: &str) -> Result<String> {
    let text = cluster.wait(&format!("`{line}` to say {part:?}"), SLOW, |cluster| {
        let (_, text) = run(cluster, via, line)?;
        ensure!(text.contains(part), "{text}");
        Ok(Some(text))
    })?;
    println!("$ swarmctl {line}\n{text}");
    Ok(text)
}

/// Boots hosts without engines. Returns `None` if the test is skipped.
pub(super) fn bare_hosts(hosts: usize) -> Result<Option<Cluster>> {
    if let Some(why) = Rig::missing() {
        test_skip::skip(&why);
        return Ok(None);
    }
    Cluster::on_rig_with(Rig::up_bare(hosts)?, Binaries::built()?, "process").map(Some)
}

/// Forms a cluster of managers whose proxies answer `shop.internal` themselves, with a redirect.
pub(super) fn redirecting(managers: usize, hosts: usize) -> Result<Option<Cluster>> {
    let Some(mut cluster) = bare_hosts(hosts)? else {
        return Ok(None);
    };
    cluster.form(managers, 0)?;
    ctl(&cluster, 0, "ingress enable")?;
    let route = "--route shop.internal,redirect=www.shop.internal";
    let flags = "--detach --no-resolve-image --replicas 0 --name web";
    ctl(&cluster, 0, &format!("service create {flags} {route} none true"))?;
    Ok(Some(cluster))
}

/// Returns the node that the leader names as the holder of an address that is in service.
pub(super) fn holder(cluster: &Cluster, via: usize, address: &str) -> Result<usize> {
    let format = "{{.ID}} {{.State}} {{.Holder}}";
    cluster.wait("the address to be active", SLOW, |cluster| {
        let listed = cluster.ctl(via, &["ingress", "address", "ls", "--format", format])?;
        let prefix = format!("{address} active ");
        let name = listed.out.lines().find_map(|l| l.strip_prefix(&prefix));
        let name = name.with_context(|| format!("{}{}", listed.out, listed.err))?;
        cluster.index_of(name).map(Some)
    })
}

/// Waits until an address is in service on a different node from `old`, and returns that node.
pub(super) fn successor(cluster: &Cluster, via: usize, address: &str, old: usize) -> Result<usize> {
    cluster.wait("the address to move", SLOW, |cluster| {
        Ok(Some(holder(cluster, via, address)?).filter(|new| *new != old))
    })
}

/// Returns whether a node's kernel has an address.
pub(super) fn has(cluster: &Cluster, node: usize, address: &str) -> Result<bool> {
    let show = ["ip", "-o", "addr", "show", "to", address];
    Ok(!cluster.rig()?.on(node + 1, &show)?.trim().is_empty())
}

pub(super) fn wait_released(cluster: &Cluster, node: usize, address: &str) -> Result<()> {
    cluster.wait("the node to remove the address", SLOW, |cluster| {
        Ok((!has(cluster, node, address)?).then_some(()))
    })
}

fn now_ms() -> u128 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default().as_millis()
}

/// Returns the smallest number of moments such that each broken request was open at one of them.
fn breaks(requests: &[(u128, u128, String)]) -> usize {
    let broken = requests.iter().filter(|request| request.2 == "broken");
    let mut spans: Vec<_> = broken.map(|request| (request.1, request.0)).collect();
    spans.sort_unstable();
    let (mut count, mut moment) = (0, 0);
    for (end, start) in spans {
        if start > moment {
            (count, moment) = (count + 1, end);
        }
    }
    count
}

/// A steady load of new connections to one address.
pub(super) struct Visitor {
    log: std::path::PathBuf,
    /// The start of the period that [`Visitor::served`] reports on.
    since: u128,
}

/// What a visitor saw during a period.
#[derive(Debug, Default)]
pub(super) struct Period {
    /// Requests that got no TCP connection.
    pub(super) unconnected: usize,
    /// Requests that failed on an open connection.
    pub(super) broken: usize,
    /// The smallest number of moments that explains them. It does not grow on a slow machine.
    pub(super) breaks: usize,
    /// The longest time without a response.
    pub(super) outage: Duration,
}

impl Visitor {
    /// Starts the load, and waits until it is served.
    pub(super) fn start(cluster: &Cluster, address: &str) -> Result<Self> {
        shows(cluster, 0, "route ls", "local CA")?;
        let (dir, ca) = (cluster.dir().display(), cluster.dir().join("ca.pem"));
        std::fs::write(&ca, cluster.ctl_ok(0, &["ingress", "ca"])?)?;
        // The client's neighbor cache never expires, so only an announcement can correct it.
        let script = format!(
            "for family in ipv4 ipv6; do \
             echo 3600000 >/proc/sys/net/$family/neigh/br0/base_reachable_time_ms; done; \
             {SCRIPTS}/load.py shop.internal {} {address} {dir} >{dir}/load.err 2>&1 &",
            ca.display()
        );
        cluster.rig()?.client(&["sh", "-ec", &script])?;
        let mut visitor =
            Self { log: cluster.dir().join(format!("{address}.load")), since: now_ms() };
        visitor.served(cluster, "the start")?;
        Ok(visitor)
    }

    /// The requests since the start of the period, as their start, end and outcome.
    fn requests(&self) -> Result<Vec<(u128, u128, String)>> {
        let log = std::fs::read_to_string(&self.log)?;
        let request = |line: &str| {
            let mut words = line.split(' ');
            let mut time = || words.next()?.parse().ok();
            Some((time()?, time()?, words.next()?.to_owned()))
        };
        let mut all: Vec<_> = log.lines().filter_map(request).collect();
        all.retain(|(start, ..)| *start >= self.since);
        all.sort();
        Ok(all)
    }

    /// Waits until new requests succeed steadily and all earlier ones have ended. Returns the
    /// period since the last call.
    pub(super) fn served(&mut self, cluster: &Cluster, event: &str) -> Result<Period> {
        let from = now_ms();
        let (end, requests) = cluster.wait(&format!("requests after {event}"), SLOW, |_| {
            let requests = self.requests()?;
            let recent = requests.iter().rev().take(STEADY);
            let is_steady = recent.filter(|r| r.0 >= from && r.2 == "ok").count() == STEADY;
            // A request that is still waiting leaves a gap between the starts of those that ended.
            let starts = [self.since].into_iter().chain(requests.iter().map(|r| r.0));
            let mut gaps = starts.zip(&requests).filter(|(a, b)| b.0 - a > 190);
            let is_complete = gaps.all(|(_, after)| now_ms() > after.0 + REQUEST_MS_MAX);
            let end = requests.last().map(|last| last.0 + 1);
            Ok(end.filter(|_| is_steady && is_complete).zip(Some(requests)))
        })?;
        let count = |outcome: &str| requests.iter().filter(|r| r.2 == outcome).count();
        let mut ends: Vec<_> = requests.iter().filter(|r| r.2 == "ok").map(|r| r.1).collect();
        ends.push(self.since);
        ends.sort_unstable();
        let outage = ends.windows(2).map(|pair| pair[1] - pair[0]).max();
        let period = Period {
            unconnected: count("unconnected"),
            broken: count("broken"),
            breaks: breaks(&requests),
            outage: Duration::from_millis(outage.unwrap_or_default().try_into()?),
        };
        println!("{event}: {} requests, {period:?}", requests.len());
        self.since = end;
        Ok(period)
    }

    /// Checks that every new connection succeeded. A move may break those that are open.
    pub(super) fn kept_connecting(&mut self, cluster: &Cluster, event: &str) -> Result<()> {
        let period = self.served(cluster, event)?;
        let is_smooth = period.unconnected == 0 && period.breaks <= BREAKS_MAX;
        ensure!(is_smooth, "{event}: {period:?}");
        Ok(())
    }

    /// Checks that no request failed.
    pub(super) fn noticed_nothing(&mut self, cluster: &Cluster, event: &str) -> Result<()> {
        let period = self.served(cluster, event)?;
        ensure!(period.unconnected + period.broken == 0, "{event}: {period:?}");
        Ok(())
    }

    /// Checks that the visitor is served again after an outage, and prints its length.
    pub(super) fn recovered(&mut self, cluster: &Cluster, event: &str) -> Result<()> {
        let outage = self.served(cluster, event)?.outage;
        println!("{event}: served again after {outage:.1?}");
        Ok(())
    }
}

impl Drop for Visitor {
    fn drop(&mut self) {
        let _the_load_is_bounded = std::fs::write(self.log.with_file_name("stop"), "");
    }
}

/// A client that sends one request after another on the same connection.
pub(super) struct KeptConnection {
    log: std::path::PathBuf,
}

impl KeptConnection {
    /// Starts the client beside a [`Visitor`], with which it also ends.
    pub(super) fn start(cluster: &Cluster, address: &str, path: &str) -> Result<Self> {
        let log = cluster.dir().join(format!("kept{}.log", path.replace('/', "-")));
        let script = format!(
            "exec >{} 2>&1; {SCRIPTS}/keep_alive.py shop.internal {address} {path} {} &",
            log.display(),
            cluster.dir().display()
        );
        cluster.rig()?.client(&["sh", "-ec", &script])?;
        Ok(Self { log })
    }

    /// Waits for the request in progress, and checks that no request has failed.
    pub(super) fn noticed_nothing(&self, cluster: &Cluster) -> Result<()> {
        let earlier = std::fs::read_to_string(&self.log)?;
        let outcomes = cluster.wait("one more request", SLOW, |_| {
            let outcomes = std::fs::read_to_string(&self.log)?;
            Ok((outcomes != earlier && outcomes.ends_with('\n')).then_some(outcomes))
        })?;

        let failures: Vec<_> = outcomes.lines().filter(|outcome| *outcome != "200").collect();
        println!("{}: {} requests", self.log.display(), outcomes.lines().count());
        ensure!(failures.is_empty(), "{}: {failures:?}", self.log.display());
        Ok(())
    }
}
