//! Runs nodes on a rig as their owners would: detached, and without any address that a test does
//! not name.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Binaries, Rig, wait_for};

/// Long enough for probes to miss and for a search to end, on a busy machine.
pub(crate) const EVENTUALLY: Duration = Duration::from_secs(150);

/// The size of the page that each site serves after its name. It needs many full packets.
const PAGE_BYTES: usize = 300_000;

const STATE_DIR: &str = "/var/lib/docker/swarmd";

/// A cluster whose first manager is on host 1.
pub(super) struct World {
    pub(super) rig: Rig,
    /// The programs of the nodes that start next.
    pub(super) binaries: Binaries,
    executor: &'static str,
}

impl World {
    /// Returns hosts with engines, or `None` if the test is skipped.
    pub(super) fn with_engines(hosts: usize) -> Result<Option<Self>> {
        let rig = integration::rig_or_skip(hosts)?;
        rig.map(|rig| Ok(Self { rig, binaries: Binaries::built()?, executor: "docker" }))
            .transpose()
    }

    /// Returns hosts without engines, or `None` if the test is skipped.
    pub(super) fn bare(hosts: usize) -> Result<Option<Self>> {
        if let Some(reason) = Rig::missing() {
            test_skip::skip(&reason);
            return Ok(None);
        }
        let rig = Rig::up_bare(hosts)?;
        Ok(Some(Self { rig, binaries: Binaries::built()?, executor: "process" }))
    }

    /// Runs a script on a host, and returns both of its outputs.
    pub(super) fn sh(&self, host: usize, script: &str) -> Result<String> {
        let dir = self.binaries.dir().display();
        // The load of the test machine must not make its nodes impaired. Only tests of encryption
        // ask for it.
        let script = format!(
            "export PATH='{dir}':$PATH SWARMD_SIMULATED_ROOT=/nonexistent
             export SWARMD_ENCRYPT_TRAFFIC=false
             output=$( ({script}) 2>&1 ) || {{ echo \"$output\" >&2; exit 1; }}
             echo \"$output\""
        );
        self.rig.on(host, &["sh", "-c", &script])
    }

    pub(super) fn ctl(&self, line: &str) -> Result<String> {
        self.sh(1, &format!("timeout 240 swarmctl {line}"))
    }

    fn start(&self, host: usize, line: &str) -> Result<String> {
        let flags = format!("--detach --state-dir {STATE_DIR} --hostname n{host}");
        self.sh(host, &format!("timeout 240 swarmd {line} {flags}"))
    }

    pub(super) fn init(&self, flags: &str) -> Result<String> {
        self.start(1, &format!("init --executor {} {flags}", self.executor))
    }

    /// Joins a host. `rest` has the manager's address, and any flags.
    pub(super) fn join(&self, host: usize, role: &str, rest: &str) -> Result<String> {
        let token = self.ctl(&format!("join-token -q {role}"))?;
        self.start(
            host,
            &format!("join --executor {} --token {} {rest}", self.executor, token.trim()),
        )
    }

    pub(super) fn stop(&self, host: usize) -> Result<String> {
        self.sh(host, &format!("swarmd stop --state-dir {STATE_DIR}"))
    }

    pub(super) fn resume(&self, host: usize) -> Result<String> {
        self.start(host, "run")
    }

    /// Deploys the service `wHOST` on each of these hosts, with the route `wHOST.test`.
    pub(super) fn deploy_sites(&self, hosts: &[usize]) -> Result<String> {
        let services: Vec<_> = hosts
            .iter()
            .map(|host| {
                site(&format!("w{host}"), &format!("constraints: [node.hostname==n{host}]"))
            })
            .collect();
        self.deploy(&services.concat())
    }

    pub(super) fn deploy(&self, services: &str) -> Result<String> {
        self.sh(1, &format!("cat >/srv/compose.yaml <<'END'\nservices:\n{services}END\n"))?;
        self.ctl("compose -p s -f /srv/compose.yaml up -d --pull never")
    }

    /// Fetches a site through the ingress of a host, and checks that the right task has answered.
    pub(super) fn visit(&self, entry: usize, name: &str) -> Result<()> {
        let curl =
            format!("curl --noproxy '*' -fsS -m 20 -H 'Host: {name}.test' http://127.0.0.1/");
        check_page(&self.sh(entry, &curl)?, name)
    }

    pub(super) fn wait_for_site(&self, entry: usize, name: &str) -> Result<()> {
        let what = format!("{name} to answer through n{entry}");
        wait_for(&what, EVENTUALLY, || self.visit(entry, name).map(Some))
    }

    /// Waits until the task of `wHOST` fetches another site over their overlay network.
    pub(super) fn wait_for_neighbor(&self, host: usize, name: &str) -> Result<()> {
        let fetch = format!(
            "docker exec $(docker ps -q --filter name=s_w{host}) timeout 10 wget -qO- http://{name}/"
        );
        let what = format!("w{host} to reach {name}");
        wait_for(&what, EVENTUALLY, || check_page(&self.sh(host, &fetch)?, name).map(Some))
    }

    /// Waits until the output of `swarmctl` has all these parts, whatever its exit code is.
    pub(super) fn wait_for_output(&self, line: &str, parts: &[&str]) -> Result<String> {
        wait_for(&format!("`{line}` to say {parts:?}"), EVENTUALLY, || {
            let output = self.ctl(&format!("{line} || true"))?;
            ensure!(parts.iter().all(|part| output.contains(part)), "{output}");
            Ok(Some(output))
        })
    }

    pub(super) fn wait_for_no_alert(&self, kind: &str) -> Result<()> {
        wait_for(&format!("the end of {kind}"), EVENTUALLY, || {
            let alerts = self.ctl("alert ls")?;
            ensure!(!alerts.contains(kind), "{alerts}");
            Ok(Some(()))
        })
    }
}

/// Returns a service of a compose file that serves its name at `NAME.test`.
pub(crate) fn site(name: &str, placement: &str) -> String {
    let page = format!("(echo {name}; yes | head -c {PAGE_BYTES}) >/tmp/index.html");
    format!(
        "  {name}:
    image: busybox
    restart: unless-stopped
    stop_signal: SIGKILL
    command: [sh, -c, '{page}; exec httpd -f -h /tmp']
    x-routes: ['{name}.test:80,scheme=http']
    deploy: {{placement: {{{placement}}}}}
"
    )
}

/// Checks that a page is that of the [`site`] with this name, and complete.
pub(crate) fn check_page(page: &str, name: &str) -> Result<()> {
    // Not an error, which a caller may retry: no request may ever reach another task.
    assert_eq!(page.lines().next(), Some(name));
    ensure!(page.len() > PAGE_BYTES, "the page has only {} bytes", page.len());
    Ok(())
}
