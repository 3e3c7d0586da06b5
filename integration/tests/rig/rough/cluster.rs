//! Creates the rough cluster with the last release, and checks that its nodes reach each other.
//!
//! | Machine | Role | Engine | Besides |
//! |---|---|---|---|
//! | `m1` | Manager | Like Docker 29 | |
//! | `m2` | Manager | Debian's | Its clock is 50 seconds ahead |
//! | `m3` | Manager | Like Docker 29 | |
//! | `m4` | Worker | Debian's | It is behind a home router, on a path with an MTU of 1,280 |
//!
//! Each machine runs a site `wHOST`, whose page needs many full packets.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Result, ensure};
use integration::{Binaries, Engine, Faketime, Release, Rig, wait_for};
use types::level::NEWEST;

use crate::sites::world::{EVENTUALLY, check_page, site};
use crate::tutorial::lab::{Lab, PROFILE};

pub(super) const MANAGERS: [usize; 3] = [1, 2, 3];
pub(super) const HOSTS: [usize; 4] = [1, 2, 3, HOME];
pub(super) const AHEAD: usize = 2;
pub(super) const HOME: usize = 4;

const ENGINES: [Engine; 4] =
    [Engine::LikeDocker29, Engine::System, Engine::LikeDocker29, Engine::System];

const HOME_SITE: u8 = 86;
const HOME_ADDRESS: &str = "198.18.86.4";
const HOME_MTU: u16 = 1_280;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Names a file. A test that has failed creates it, and keeps its machines on until it is removed.
const HOLD_VARIABLE: &str = "ROUGH_HOLD";
const HOLD_TIME_MAX: Duration = Duration::from_hours(1);

/// The rough cluster, and its operator's computer.
pub(super) struct Rough {
    pub(super) lab: Lab,
    began_at: Instant,
}

/// Runs a scenario on a new cluster of the last release, unless the test is skipped.
pub(super) fn run(scenario: impl FnOnce(&Rough) -> Result<()>) -> Result<()> {
    let Some(released) = Release::LAST.programs()? else {
        return Ok(());
    };
    let Some(mut rough) = Rough::boot()? else {
        return Ok(());
    };

    rough.lab.programs = released;
    let created = rough.create();
    rough.lab.programs = Binaries::built()?;

    let outcome = created.and_then(|()| scenario(&rough));
    if let Err(error) = &outcome {
        rough.print_logs();
        hold_after(error)?;
    }
    outcome
}

/// Repeats an attempt until it succeeds. Each starts many processes, so it pauses after a failure.
pub(super) fn eventually<T>(what: &str, attempt: impl Fn() -> Result<T>) -> Result<T> {
    wait_for(what, EVENTUALLY, || attempt().map(Some).inspect_err(|_| sleep(RETRY_PAUSE)))
}

fn hold_after(error: &anyhow::Error) -> Result<()> {
    let Some(file) = env::var_os(HOLD_VARIABLE).map(PathBuf::from) else {
        return Ok(());
    };

    fs::write(&file, format!("{error:#}\n"))?;
    let what = format!("the removal of {}", file.display());
    wait_for(&what, HOLD_TIME_MAX, || Ok((!file.exists()).then_some(())))
}

impl Rough {
    fn boot() -> Result<Option<Self>> {
        let Some(faketime) = Faketime::find() else {
            test_skip::skip("needs the package faketime");
            return Ok(None);
        };
        if let Some(reason) = Rig::missing() {
            test_skip::skip(&reason);
            return Ok(None);
        }
        let Some(lab) = Lab::new(Rig::up_with_disks_and(&ENGINES)?)? else {
            return Ok(None);
        };

        let clock_file = lab.dir().join("clock");
        // `machine add` refuses more than a minute, and measures the difference only roughly.
        fs::write(&clock_file, "+50")?;
        let variables = faketime.variables(&clock_file).into_iter();
        let exports: Vec<_> = variables.map(|(key, value)| format!("{key}={value}")).collect();

        // libfaketime names its shared memory by PID, so a power cut must not leave that behind.
        let set_clock = format!(
            "mount -t tmpfs tmpfs /dev/shm; echo 'export {}' >> {PROFILE}",
            exports.join(" ")
        );
        for host in MANAGERS {
            let boot_script = if host == AHEAD { &set_clock } else { "" };
            lab.add_machine(host, &lab.rig.address(host), boot_script)?;
        }

        lab.rig.move_home(HOME, HOME_SITE, HOME_ADDRESS)?;
        lab.rig.narrow_path(HOME_SITE, HOME_MTU)?;
        lab.add_machine(HOME, HOME_ADDRESS, &format!("ip link set eth0 mtu {HOME_MTU}"))?;
        Ok(Some(Self { lab, began_at: Instant::now() }))
    }

    /// Creates the cluster as the tutorial does, adds the box at home, and deploys the sites.
    fn create(&self) -> Result<()> {
        self.sh("swarmctl machine init root@m1; swarmctl machine add --manager root@m2 root@m3")?;
        self.sh("swarmctl machine add root@m4")?;
        self.sh("swarmctl ingress enable")?;

        let on_host =
            |host| site(&format!("w{host}"), &format!("constraints: [node.hostname==m{host}]"));
        self.deploy("sites", &format!("services:\n{}", HOSTS.map(on_host).concat())).map(drop)
    }

    /// Runs commands on the operator's computer, and prints them with their output.
    pub(super) fn sh(&self, script: &str) -> Result<String> {
        let output = self.lab.run("", script)?;
        println!("{script}\n{output}# {:.0?}\n", self.began_at.elapsed());
        Ok(output)
    }

    /// Saves a compose file as `PROJECT.yaml`, and deploys it.
    pub(super) fn deploy(&self, project: &str, file: &str) -> Result<String> {
        fs::write(self.lab.dir().join(format!("{project}.yaml")), file)?;
        self.sh(&format!("swarmctl compose -p {project} -f {project}.yaml up -d --pull never"))
    }

    /// Upgrades the machines that still run the last release, and raises the feature level.
    pub(super) fn upgrade(&self) -> Result<()> {
        self.sh(&format!(
            "swarmctl machine upgrade --all
             swarmctl cluster update --feature-level {NEWEST}"
        ))?;
        self.wait_until(&format!(
            "swarmctl cluster status --format json | grep '\"FeatureLevel\": *{NEWEST}'"
        ))?;
        self.wait_for_connections(&HOSTS)
    }

    /// Repeats commands on the operator's computer until they succeed.
    pub(super) fn wait_until(&self, script: &str) -> Result<String> {
        eventually("a command to succeed", || self.sh(script))
    }

    /// Waits until each of these machines reaches the sites of all of them, through its ingress and
    /// from its task.
    pub(super) fn wait_for_connections(&self, hosts: &[usize]) -> Result<()> {
        self.wait_for_routes(hosts)?;
        self.wait_for_overlay(hosts)
    }

    pub(super) fn wait_for_routes(&self, hosts: &[usize]) -> Result<()> {
        self.wait_for_pages(hosts, |_, to| {
            format!("curl --noproxy '*' -fsS -m 20 -H 'Host: w{to}.test' http://127.0.0.1/")
        })
    }

    pub(super) fn wait_for_overlay(&self, hosts: &[usize]) -> Result<()> {
        self.wait_for_pages(hosts, |from, to| {
            let task = format!("$(docker ps -q --filter name=sites_w{from})");
            format!("docker exec {task} timeout 10 wget -qO- http://w{to}/")
        })
    }

    /// `fetch` returns the command with which one host gets the page of another.
    fn wait_for_pages(&self, hosts: &[usize], fetch: fn(usize, usize) -> String) -> Result<()> {
        for &from in hosts {
            for &to in hosts {
                eventually(&format!("m{from} to reach w{to}"), || {
                    let page = self.lab.rig.on(from, &["sh", "-c", &fetch(from, to)])?;
                    check_page(&page, &format!("w{to}"))
                })?;
            }
        }
        Ok(())
    }

    /// Waits until the cluster has no problem, and `doctor` finds no fault.
    pub(super) fn wait_for_health(&self) -> Result<()> {
        eventually("a healthy cluster", || {
            let alerts = self.sh("swarmctl alert ls --format '{{.Kind}}'")?;
            ensure!(alerts.trim().is_empty(), "{}", self.sh("swarmctl alert ls")?);
            self.sh("swarmctl doctor").map(drop)
        })
    }

    fn print_logs(&self) {
        for host in HOSTS {
            let tail = self.lab.rig.on(host, &["sh", "-c", "tail -n 30 /var/lib/swarmd/*.log"]);
            println!("--- m{host}\n{}", tail.unwrap_or_else(|error| format!("{error:#}")));
        }
    }
}
