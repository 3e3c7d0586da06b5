//! Events, usage and the web console, on real processes and in a real browser.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use integration::{Cluster, program_or_skip, signal, wait_for};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(120);

/// A process group that is killed on drop.
struct ProcessGroup(Child);

impl ProcessGroup {
    fn start(command: &mut Command) -> anyhow::Result<Self> {
        Ok(Self(command.process_group(0).spawn()?))
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        signal(-self.0.id().cast_signed(), Signal::SIGKILL);
        let _ended = self.0.wait();
    }
}

/// Headless Chromium, through WebDriver. It resolves only `localhost` and the published console.
struct Browser {
    session: String,
    _driver: ProcessGroup,
}

fn post(url: &str, body: &Value) -> anyhow::Result<Value> {
    let mut curl = Command::new("curl");
    curl.args([
        "-s",
        "--noproxy",
        "*",
        "-m",
        "100",
        "-d",
        &body.to_string(),
        url,
    ]);
    let mut answer: Value = serde_json::from_slice(&curl.output()?.stdout)?;
    ensure!(answer["value"]["error"].is_null(), "{answer}");
    Ok(answer["value"].take())
}

impl Browser {
    fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let mut driver = Command::new("chromedriver");
        let driver =
            ProcessGroup::start(driver.arg(format!("--port={port}")).stdout(Stdio::null()))?;
        let args = json!([
            "--headless",
            "--no-sandbox",
            "--no-proxy-server",
            "--disable-background-networking",
            "--disable-component-update",
            "--ignore-certificate-errors",
            format!(
                "--host-resolver-rules=MAP console.internal {}, MAP * ~NOTFOUND, \
                 EXCLUDE *.localhost",
                cluster.node(0).address
            ),
            format!("--user-data-dir={}/browser", cluster.dir().display()),
        ]);
        let capabilities =
            json!({"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": args}}}});
        let url = format!("http://127.0.0.1:{port}/session");
        let created = wait_for("a browser", LIMIT, || Ok(post(&url, &capabilities).ok()))?;
        let id = created["sessionId"].as_str().context("no session")?;
        Ok(Self {
            session: format!("{url}/{id}"),
            _driver: driver,
        })
    }

    fn open(&self, url: &str) -> anyhow::Result<()> {
        post(&format!("{}/url", self.session), &json!({"url": url})).map(drop)
    }

    /// Waits until an expression is true. It never reloads the page.
    fn until(&self, expression: &str) -> anyhow::Result<()> {
        let url = format!("{}/execute/sync", self.session);
        let call = json!({"script": format!("return Boolean({expression})"), "args": []});
        wait_for(expression, LIMIT, || {
            Ok(post(&url, &call)
                .ok()
                .filter(|value| *value == true)
                .map(drop))
        })
    }

    fn shows(&self, text: &str) -> anyhow::Result<()> {
        self.until(&format!("document.body.innerText.includes({text:?})"))
    }

    fn counts(&self, selector: &str, count: usize) -> anyhow::Result<()> {
        self.until(&format!(
            "document.querySelectorAll('{selector}').length == {count}"
        ))
    }

    fn click(&self, selector: &str, text: &str) -> anyhow::Result<()> {
        let all = format!("[...document.querySelectorAll('{selector}')]");
        self.until(&format!(
            "!{all}.find(e => e.textContent == {text:?}).click()"
        ))
    }
}

fn ctl(cluster: &Cluster, line: &str) -> anyhow::Result<String> {
    cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())
}

fn create(cluster: &Cluster, flags: &str, script: &str) -> anyhow::Result<String> {
    let line = format!("service create -d {flags} --entrypoint sh busybox -c");
    cluster.ctl_ok(0, &line.split(' ').chain([script]).collect::<Vec<_>>())
}

#[test]
#[ignore = "soak: drives a browser through an update and the loss of a node"]
fn a_user_follows_and_changes_a_cluster_in_a_browser() -> anyhow::Result<()> {
    if program_or_skip("chromedriver")?.is_none() {
        return Ok(());
    }
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    let mut console =
        ProcessGroup::start(cluster.ctl_command(0, &["console"]).stdout(Stdio::piped()))?;
    let output = BufReader::new(console.0.stdout.take().context("no output")?);
    let link = output.lines().next().context("no link")??;
    let browser = Browser::start(&cluster)?;
    browser.open(&link)?;
    browser.click("button", "Open the console")?;
    browser.shows("No services yet")?;

    let script = "echo '<b>hello</b>'; exec sleep 600";
    create(
        &cluster,
        "--name web --replicas 4 --update-delay 4s",
        script,
    )?;
    browser.counts(".tiles .good", 4)?;
    ctl(&cluster, "service update -d --env-add A=1 web")?;
    browser.counts(".tiles .old", 2)?;
    browser.shows("update-completed")?;

    cluster.kill(1)?;
    browser.counts(".column.bad", 1)?;
    browser.counts(".column.good .tiles .good", 4)?;

    create(&cluster, "--name big --reserve-memory 9000G", script)?;
    browser.click(".tiles .warn", "big.1")?;
    browser.shows("Nodes that cannot run it")?;

    browser.click("nav a", "Services")?;
    browser.click("td a", "web")?;
    browser.shows("<b>hello</b>")?;
    browser.click("a.button", "Scale")?;
    browser.shows("swarmctl service scale web=4")?;
    ctl(&cluster, "service scale -d web=3")?;
    browser.click("button", "Scale")?;
    browser.shows("The form is out of date")?;
    browser.open(&link.replace("login?", "service/scale?id=web&"))?;
    browser.shows("swarmctl service scale web=3")?;
    browser.until("document.querySelector('[name=replicas]').value = 6")?;
    browser.click("button", "Scale")?;
    browser.shows("6/6")?;
    let listed = ctl(
        &cluster,
        "service ls --filter name=web --format {{.Replicas}}",
    )?;
    assert_eq!(listed.trim(), "6/6");
    promote_a_canary(&cluster, &browser)?;
    visit_the_published_console(&cluster, &browser)
}

fn promote_a_canary(cluster: &Cluster, browser: &Browser) -> anyhow::Result<()> {
    let update = "service update -q --canary 1 --update-delay 0s --update-monitor 100ms";
    ctl(cluster, &format!("{update} --env-add A=2 web"))?;
    browser.click("a.button.on", "Promote")?;
    browser.shows("swarmctl service promote web")?;
    // The form must not promote a newer canary than the one that it showed.
    ctl(cluster, &format!("{update} --env-add A=3 web"))?;
    browser.click("button", "Promote")?;
    browser.shows("The form is out of date")?;
    browser.click("nav a", "Services")?;
    browser.click("td a", "web")?;
    browser.click("a.button.on", "Promote")?;
    browser.click("button", "Promote")?;
    cluster.wait("the update", LIMIT, |cluster| {
        let output = ctl(cluster, "service inspect web")?;
        Ok(output.contains("update completed").then_some(()))
    })
}

fn visit_the_published_console(cluster: &Cluster, browser: &Browser) -> anyhow::Result<()> {
    ctl(
        cluster,
        "ingress enable --http-port=18080 --https-port=18443",
    )?;
    ctl(cluster, "console publish console.internal")?;
    ctl(cluster, "user add alice --role viewer")?;
    let link = ctl(cluster, "user link alice")?;
    wait_for("the certificate", LIMIT, || {
        browser.open(link.trim()).map(Some)
    })?;
    browser.click("button", "Open the console")?;
    browser.shows("Cluster map")?;
    ctl(cluster, "service scale -d web=2")?;
    browser.counts(".column.good .tiles .good", 2)?;
    browser.click("nav a", "Services")?;
    browser.click("td a", "web")?;
    browser.shows("Details")?;
    browser.counts("header .button, #logs", 0)?;
    browser.click("button", "Log out")?;
    browser.shows("You are logged out")?;
    browser.open(crate::users_console::URL)?;
    browser.shows("You are not logged in")
}

#[test]
#[ignore = "soak: waits for samples of usage before and after a leader change"]
fn events_and_usage_outlast_a_leader() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 0)?;
    create(&cluster, "--name web --mode global", "exec sleep 600")?;
    let leader = cluster.leader(0)?;
    let other = (leader + 1) % 3;
    let sampled = |cluster: &Cluster| {
        let answer = cluster.ctl_ok(other, &["top", "--format", "json"]);
        let top: Value = serde_json::from_str(&answer.unwrap_or("{}".into()))?;
        let tasks = top["Tasks"].as_array().into_iter().flatten();
        let known = tasks.filter(|task| task["MemoryBytes"].as_u64() > Some(0));
        Ok((known.count() >= 2).then_some(()))
    };
    cluster.wait("figures of tasks", LIMIT, sampled)?;
    let created = ["events", "--filter", "type=service", "--format", "{{.ID}}"];
    let id = cluster.ctl_ok(leader, &created)?;
    cluster.kill(leader)?;
    let resumed = cluster.wait("the event of the lost node", LIMIT, |cluster| {
        let events = cluster.ctl_ok(other, &["events", "--after", id.trim()])?;
        Ok(events.contains(" down").then_some(events))
    })?;
    assert!(!resumed.contains("service web created"), "{resumed}");
    assert!(resumed.contains(" started: on "), "{resumed}");
    cluster.wait("figures from the new leader", LIMIT, sampled)
}
