//! Managed DNS records at mocks of Cloudflare and Hetzner. A real name server and DNS-01 are in
//! `rig/entry/dns.rs`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Problems, expect_problems};

use crate::advice::advice;
use crate::advice::ingress::{PORTS, sh};
use crate::alerts::ChildGuard;
use crate::commands::{assert_has, ctl};

const SLOW: Duration = Duration::from_secs(120);

const MOCK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/loopback/dns_zones/provider.py");

/// The records that the cluster must never change. The address of `mail` is on a second page.
const KEPT: &str = "\
example.org MX 3600 10 mail.example.org.
example.org TXT 3600 \"v=spf1 -all\"
mail.example.org MX 3600 10 mail.example.org.
mail.example.org TXT 3600 \"v=spf1 -all\"
mail.example.org A 3600 192.0.2.25
b.example.org A 3600 192.0.2.2
c.example.org A 3600 192.0.2.3
";

/// The records that a test adopts.
const ADOPTED: &str = "\
example.org A 3600 192.0.2.80
example.org AAAA 3600 2001:db8::80
www.example.org CNAME 3600 old.example.net.
";

/// A cluster of one node, whose public address is a loopback address, and its provider.
struct Site {
    cluster: Cluster,
    /// The command that adds the zone, without `--credentials`.
    add: String,
    _mock: ChildGuard,
}

impl Site {
    fn new(provider: &str) -> Result<Self> {
        let mut cluster = Cluster::loopback("sim")?;
        cluster.form(1, 0)?;
        let dir = cluster.dir().display().to_string();
        std::fs::write(format!("{dir}/zone"), format!("{KEPT}{ADOPTED}"))?;
        let mut python = Command::new("python3");
        python.args([MOCK, &dir]).stdout(Stdio::piped());
        let (mut mock, mut port) = (ChildGuard(python.spawn()?), String::new());
        BufReader::new(mock.0.stdout.take().context("no output")?).read_line(&mut port)?;
        for name in ["writing", "reading", "unknown"] {
            std::fs::write(format!("{dir}/{name}"), format!("{name}-t0ken\r\n"))?;
            ctl(&cluster, &format!("secret create {name} {dir}/{name}"))?.ok()?;
        }
        let server = format!("http://127.0.0.1:{}/{provider}", port.trim());
        let add = format!(
            "ingress dns add example.org --provider {provider} --server {server} --manage-records"
        );
        Ok(Self { cluster, add, _mock: mock })
    }

    /// The command does not wait for the proxy of a node that simulates its tasks.
    fn enable(&self) -> Result<String> {
        ctl(&self.cluster, &format!("ingress enable {PORTS}"))?;
        self.shows(0, "ingress status", "ready")
    }

    /// Starts to serve some hosts, and adds the zone. Returns what that command prints.
    fn serve(&self, hosts: &[&str]) -> Result<String> {
        self.enable()?;
        self.set_address(0, "127.0.0.11")?;
        let routes = hosts.iter().map(|host| format!("--route {host}:80"));
        let routes = Vec::from_iter(routes).join(" ");
        let create = "service create -d --no-resolve-image --replicas 0 --name web";
        self.ok(0, &format!("{create} {routes} none"))?;
        self.ok(0, &format!("{} --credentials writing", self.add))
    }

    fn ok(&self, via: usize, line: &str) -> Result<String> {
        let words: Vec<_> = line.split_whitespace().collect();
        let done = self.cluster.ctl(via, &words)?;
        let text = done.out + &done.err;
        ensure!(done.code == 0 && !text.contains("t0ken"), "{line}: {text}");
        Ok(text)
    }

    fn refuses(&self, line: &str, cause: &str) -> Result<String> {
        let text = ctl(&self.cluster, line)?.refused(1)?;
        ensure!(text.contains(cause) && !text.contains("t0ken"), "{text}");
        Ok(text)
    }

    fn shows(&self, via: usize, line: &str, part: &str) -> Result<String> {
        self.cluster.wait(part, SLOW, |_| {
            let text = self.ok(via, line)?;
            ensure!(text.contains(part), "{text}");
            Ok(Some(text))
        })
    }

    fn set_address(&self, node: usize, address: &str) -> Result<String> {
        let name = &self.cluster.node(node).name;
        let label = format!("--label-add swarm.public-address={address}");
        self.ok(node, &format!("node update {label} {name}"))
    }

    fn read(&self, file: &str) -> Result<String> {
        Ok(std::fs::read_to_string(self.cluster.dir().join(file))?)
    }

    /// Waits until a name has exactly these A, AAAA and CNAME records.
    fn has(&self, name: &str, expected: &[&str]) -> Result<()> {
        self.cluster.wait(name, SLOW, |_| {
            let (zone, prefix) = (self.read("zone")?, format!("{name} "));
            let records = zone.lines().filter_map(|line| line.strip_prefix(&prefix));
            let mut records = Vec::from_iter(records.filter(|r| r.starts_with(['A', 'C'])));
            records.sort_unstable();
            ensure!(records == expected, "{zone}");
            Ok(Some(()))
        })
    }

    /// Checks that no foreign record has changed, and that the tokens are nowhere to be seen.
    fn finish(&self) -> Result<()> {
        let zone = self.read("zone")?;
        for record in KEPT.lines() {
            assert_has(&zone, record);
        }
        let bundle = self.cluster.dir().join("bundle.tar.gz");
        let words = ["doctor", "--bundle", &bundle.display().to_string()];
        self.cluster.ctl(0, &words)?;
        let mut seen = sh(&self.cluster, "tar -xzOf bundle.tar.gz")?;
        seen.extend(self.cluster.nodes().iter().map(|node| node.logged()));
        for line in
            ["secret inspect writing", "ingress status", "ingress dns ls --format json", "events"]
        {
            seen += &self.ok(0, line)?;
        }
        assert_has(&seen, "wrote DNS records");
        ensure!(!seen.contains("t0ken"), "{seen}");
        Ok(())
    }
}

fn routed_hosts_get_records(provider: &str) -> Result<()> {
    let mut site = Site::new(provider)?;
    let new = ["shop.example.org", "*.apps.example.org"];
    let taken = ["example.org", "www.example.org", "mail.example.org"];
    let others = ["b.example.org", "c.example.org", "shop.example.net"];
    site.serve(&[&new[..], &taken[..], &others[..]].concat())?;
    for host in new {
        site.has(host, &["A 60 127.0.0.11"])?;
    }
    let list = "ingress dns ls --no-trunc";
    site.shows(0, list, "did not create the record A 192.0.2.25")?;
    let listed = site.shows(0, list, "the record CNAME old.example.net")?;
    assert!(site.read("zone")?.contains(ADOPTED) && !listed.contains("shop.example.net"));
    assert_has(site.read("calls")?, "page=2");

    let www = &listed[listed.find("CNAME").unwrap_or_default()..];
    let adopt = advice("to take the name over, run `swarmctl ingress dns adopt {}`");
    let printed = adopt.printed_in(www)?.run(&mut site.cluster, 0)?;
    assert_has(printed, "replacing www.example.org CNAME old.example.net");
    let printed = site.ok(0, "ingress dns adopt Example.org.")?;
    assert_has(&printed, "replacing example.org AAAA 2001:db8::80");
    assert_has(&printed, "example.org is at 127.0.0.11");
    for host in ["example.org", "www.example.org"] {
        site.has(host, &["A 60 127.0.0.11"])?;
    }
    site.refuses("ingress dns adopt unrouted.example.org", "no route")?;
    site.refuses("ingress dns adopt shop.example.net", "not in a zone")?;
    site.refuses("secret rm writing", "DNS zone example.org")?;
    let mount = "service update -d --secret-add writing web";
    site.refuses(mount, "only managers may read")?;
    advice("`swarmctl ingress dns ls` shows further attempts").run(&mut site.cluster, 0)?;
    advice("`swarmctl ingress dns ls` shows every name").run(&mut site.cluster, 0)?;
    site.finish()?;

    let before = site.read("zone")?;
    site.ok(0, "ingress dns rm example.org")?;
    site.ok(0, "secret rm writing")?;
    assert_eq!(site.read("zone")?, before);
    Ok(())
}

#[test]
fn routed_hosts_get_records_at_cloudflare() -> Result<()> {
    expect_problems(&[Problems::Routes]);
    routed_hosts_get_records("cloudflare")
}

#[test]
fn routed_hosts_get_records_at_hetzner() -> Result<()> {
    expect_problems(&[Problems::Routes]);
    routed_hosts_get_records("hetzner")
}

#[test]
fn a_zone_that_cannot_be_written_is_refused() -> Result<()> {
    for (provider, missing) in [("cloudflare", "no zone"), ("hetzner", "zone not found")] {
        let mut site = Site::new(provider)?;
        let add = site.add.clone();
        let with = |secret: &str| format!("{add} --credentials {secret}");
        let off = site.refuses(&with("writing"), "need the ingress")?;
        site.enable()?;
        let enable = advice("DNS zones need the ingress\nhint: run `swarmctl ingress enable`");
        enable.printed_in(&off)?.run(&mut site.cluster, 0)?;
        site.refuses(&with("unknown"), "unknown token <token>")?;
        site.refuses(&with("reading"), "allowed to edit")?;
        site.refuses(&with("absent"), "does not exist")?;
        site.refuses(&with("writing").replace(".org", ".net"), missing)?;
        std::fs::write(site.cluster.dir().join("limited"), "")?;
        site.refuses(&with("writing"), "rate limit")?;
        assert_eq!(site.ok(0, "ingress dns ls -q")?, "");
        assert_eq!(site.read("zone")?, format!("{KEPT}{ADOPTED}"));
    }
    Ok(())
}

#[test]
fn a_record_hides_no_wildcard_and_none_is_written_below_a_delegation() -> Result<()> {
    expect_problems(&[Problems::Routes]);
    for (provider, dot) in [("cloudflare", ""), ("hetzner", ".")] {
        let site = Site::new(provider)?;
        let zone = format!("{KEPT}dev.example.org NS 3600 ns.example.net.\n");
        std::fs::write(site.cluster.dir().join("zone"), zone)?;
        site.serve(&["api.eu.example.org", "*.example.org", "a.dev.example.org"])?;

        site.has("api.eu.example.org", &["A 60 127.0.0.11"])?;
        for name in ["eu.example.org", "*.eu.example.org"] {
            site.has(name, &[&format!("CNAME 60 swarmd-wildcard.example.org{dot}")])?;
        }
        site.shows(0, "ingress dns ls --no-trunc", "dev.example.org is delegated")?;
        site.has("a.dev.example.org", &[])?;

        site.ok(0, "service update -d --route-add eu.example.org:80 web")?;
        site.has("eu.example.org", &["A 60 127.0.0.11"])?;
    }
    Ok(())
}

#[test]
fn cloudflare_finds_an_internationalized_zone() -> Result<()> {
    expect_problems(&[Problems::Routes]);
    let mut site = Site::new("cloudflare")?;
    site.add = site.add.replace("example.org", "xn--bcher-kva.example");
    site.serve(&["shop.xn--bcher-kva.example"])?;
    site.has("shop.xn--bcher-kva.example", &["A 60 127.0.0.11"])
}

#[test]
#[ignore = "soak: waits for slow actions"]
fn slow_actions_at_hetzner_fail_no_command_and_run_together() -> Result<()> {
    let site = Site::new("hetzner")?;
    let hosts = ["h", "i", "j", "k", "l"].map(|name| format!("{name}.example.org"));
    site.serve(&hosts.each_ref().map(String::as_str))?;
    site.has(&hosts[4], &["A 60 127.0.0.11"])?;

    std::fs::write(site.cluster.dir().join("action-time"), "20")?;
    site.ok(0, &format!("{} --credentials writing", site.add))?;

    site.set_address(0, "127.0.0.12")?;
    site.shows(0, "ingress dns ls", "127.0.0.12")?;
    ensure!(site.read("overlap")?.parse::<usize>()? >= hosts.len());
    Ok(())
}

fn records_follow_the_node_once_the_provider_works_again(provider: &str) -> Result<()> {
    let site = Site::new(provider)?;
    site.serve(&["shop.example.org"])?;
    site.has("shop.example.org", &["A 60 127.0.0.11"])?;
    let fault = |name: &str| site.cluster.dir().join(name);
    std::fs::write(fault("limited"), "")?;
    site.set_address(0, "127.0.0.12,::1")?;
    site.shows(0, "cluster status", "rate limit")?;
    std::fs::rename(fault("limited"), fault("revoked"))?;
    site.shows(0, "alert ls", "rejects the token")?;
    site.has("shop.example.org", &["A 60 127.0.0.11"])?;
    // Each failure ends its pass, and the next one waits.
    ensure!(site.read("calls")?.matches("429 ").count() < 6);
    std::fs::remove_file(fault("revoked"))?;
    site.has("shop.example.org", &["A 60 127.0.0.12", "AAAA 60 ::1"])?;
    site.shows(0, "ingress dns ls --format [{{.Problem}}]", "[]")?;
    site.finish()
}

#[test]
#[ignore = "soak: waits for the pause between two writes"]
fn cloudflare_gets_a_new_address_after_a_rate_limit_and_a_revoked_token() -> Result<()> {
    records_follow_the_node_once_the_provider_works_again("cloudflare")
}

#[test]
#[ignore = "soak: waits for the pause between two writes"]
fn hetzner_gets_a_new_address_after_a_rate_limit_and_a_revoked_token() -> Result<()> {
    records_follow_the_node_once_the_provider_works_again("hetzner")
}

#[test]
#[ignore = "soak: waits for the pause between two writes"]
fn a_restored_copy_writes_nothing_until_it_is_resumed_and_then_prevails() -> Result<()> {
    let mut site = Site::new("cloudflare")?;
    site.serve(&["shop.example.org"])?;
    site.shows(0, "ingress dns ls", "127.0.0.11")?;
    let file = site.cluster.dir().join("backup").display().to_string();
    site.ok(0, &format!("cluster backup {file}"))?;
    let (list, calls) = ("ingress dns ls --no-trunc", site.read("calls")?);
    let resume = || advice("run `swarmctl ingress dns add {} --manage-records`");

    // A drill is another cluster, even if somebody resumes it.
    let drill = site.cluster.add(&[]);
    site.cluster.start(drill, &["restore", "--drill", &file])?;
    site.cluster.ready(drill)?;
    site.set_address(drill, "127.0.0.12")?;
    site.ok(drill, "node update --availability active n2")?;
    let paused = site.shows(drill, "cluster status", "management is paused")?;
    assert_eq!(site.read("calls")?, calls);
    resume().printed_in(&paused)?.run(&mut site.cluster, drill)?;
    site.shows(drill, list, "another cluster manages the name")?;
    site.has("shop.example.org", &["A 60 127.0.0.11"])?;
    site.cluster.stop(drill)?;

    // The original is unreachable during the restore, and returns afterwards.
    site.cluster.stop(0)?;
    let copy = site.cluster.add(&[]);
    site.cluster.start(copy, &["restore", &file])?;
    site.cluster.ready(copy)?;
    site.set_address(copy, "127.0.0.13")?;
    site.shows(copy, "node ls", "Down")?;
    site.shows(copy, list, "management is paused")?;
    site.has("shop.example.org", &["A 60 127.0.0.11"])?;
    let report = site.cluster.ctl(copy, &["cluster", "recover", "--yes"])?.err;
    let correct = advice("correct them with `swarmctl ingress dns add {name} --manage-records`");
    correct.printed_in(&report)?.run(&mut site.cluster, copy)?;
    site.has("shop.example.org", &["A 60 127.0.0.13"])?;
    site.cluster.resume(0)?;
    site.shows(0, list, "a restored copy of this cluster manages the name")?;
    site.has("shop.example.org", &["A 60 127.0.0.13"])
}
