//! Measures a sync against `compose up`, and what idle sources cost.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use integration::report_missed_target;

use super::site::{SHOP, Site, on_site};

const DEPLOYS: u32 = 5;
const SYNC_OVERHEAD_MAX: Duration = Duration::from_secs(2);

const SOURCES: usize = 50;
const IDLE_PERCENT_MAX: f64 = 2.0;
/// The default interval, and the time of a check.
const NOTICE_TIME_MAX: Duration = Duration::from_secs(62);
const IDLE_WINDOW: Duration = Duration::from_secs(150);

/// Returns the median time of a command, each time after a push that changes the service.
fn median_time(site: &Site, name: &str, command: &str) -> Result<Duration> {
    let mut times = Vec::new();
    for number in 0..DEPLOYS {
        site.push_project(&SHOP.replace(":-1", &format!(":-{name}{number}")))?;
        let began = Instant::now();
        site.ok(command)?;
        times.push(began.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2])
}

/// Returns the share of a core that the daemon and the programs that it has run use.
fn idle_percent(site: &Site) -> Result<f64> {
    let path = format!("/proc/{}/stat", site.cluster.pid(0)?);
    let hundredths = || -> Result<u32> {
        let stat = std::fs::read_to_string(&path)?;
        let (_, fields) = stat.rsplit_once(')').context("no name")?;
        // These are `utime`, `stime`, `cutime` and `cstime`.
        Ok(fields.split_whitespace().skip(11).take(4).flat_map(str::parse::<u32>).sum())
    };

    let before = hundredths()?;
    let began = Instant::now();
    std::thread::park_timeout(IDLE_WINDOW);
    Ok(f64::from(hundredths()? - before) / began.elapsed().as_secs_f64())
}

/// Returns the longest time for which a push waits, which is from just after a check.
fn notice_time(site: &Site) -> Result<Duration> {
    site.ok("swarmctl git sync shop")?;
    let began = Instant::now();
    // Another check follows each deploy, and must not see the push.
    let commit = site.ok("sleep 10; push; git rev-parse HEAD")?;
    site.wait("the next check", || Ok(site.field("Newest")? == commit))?;
    Ok(began.elapsed())
}

#[test]
#[ignore = "soak: measures ten deploys"]
fn a_sync_takes_little_longer_than_compose_up() -> Result<()> {
    on_site(1, |site| {
        site.deploy_shop("--interval 24h")?;
        let sync = median_time(&site, "sync", "swarmctl git sync shop")?;
        let up = median_time(&site, "up", "cd shop; swarmctl compose up -d")?;
        assert_eq!(site.variable("VERSION")?, format!("up{}", DEPLOYS - 1));

        let figures = format!("a sync takes {sync:.2?}, and compose up {up:.2?}");
        eprintln!("{figures}");
        if sync > up + SYNC_OVERHEAD_MAX {
            report_missed_target(&figures);
        }
        Ok(())
    })
}

#[test]
#[ignore = "soak: watches an idle cluster for ten minutes"]
fn fifty_idle_sources_cost_little() -> Result<()> {
    on_site(1, |site| {
        site.ok("git push -q origin main:idle")?;
        for number in 1..SOURCES {
            site.add_source(&format!("app{number}"), "--branch idle")?;
            site.ok(&format!("swarmctl git sync app{number}"))?;
        }
        site.deploy_shop("")?;

        // The checks have spread after two intervals.
        std::thread::park_timeout(IDLE_WINDOW);
        let with_sources = idle_percent(&site)?;
        let states = site.ok("swarmctl git ls --format '{{.Status}}'")?;
        assert_eq!(states.lines().collect::<Vec<_>>(), ["deployed"; SOURCES]);

        let notice = notice_time(&site)?;

        site.ok("for stack in $(swarmctl git ls -q); do swarmctl git rm $stack; done")?;
        let percent = with_sources - idle_percent(&site)?;
        let figures = format!(
            "{SOURCES} idle Git sources use {percent:.2} % of a core ({with_sources:.2} % with the \
             daemon), and a push to an active one is noticed after {notice:.0?}"
        );
        eprintln!("{figures}");
        if percent > IDLE_PERCENT_MAX || notice > NOTICE_TIME_MAX {
            report_missed_target(&figures);
        }
        Ok(())
    })
}
