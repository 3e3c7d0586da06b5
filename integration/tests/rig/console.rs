//! A user runs an application from the web console, in a real browser and on real engines.

use anyhow::Result;
use integration::{Browser, Cluster, Console, Role, program_or_skip};

use crate::backups::{SLOW, assert_has, ctl, file};
use crate::support::empty_cluster;

/// The first line is further back than the lines that the logs begin with.
const SHOP: &str = r#"
services:
  app:
    image: busybox:latest
    command: [sh, -c, "echo the Needle; seq 300; exec sleep 3000"]
    stop_signal: SIGKILL
    environment: {EDITION: FIRST}
    volumes: ["data:/data"]
volumes:
  data: {x-backup: disk}
"#;

const TERMINAL: &str = ".xterm-helper-textarea";

struct Story {
    browser: Browser,
    console: Console,
    cluster: Cluster,
}

impl Story {
    /// Deploys two releases on the worker `n2`, and logs in.
    fn begin() -> Result<Option<Self>> {
        if program_or_skip("chromedriver")?.is_none() || program_or_skip("restic")?.is_none() {
            return Ok(None);
        }
        let Some(mut cluster) = empty_cluster(2)? else {
            return Ok(None);
        };
        let (store, audit) = (cluster.dir().join("store"), cluster.dir().join("audit"));
        std::fs::create_dir(&store)?;
        let manager = cluster.add(&["--audit-log", &audit.display().to_string()]);
        cluster.start(manager, &["init"])?;
        cluster.ready(manager)?;
        cluster.join(0, Role::Worker, &[])?;
        let run = |line: &str| ctl(&cluster, 0, line)?.ok();
        // Under load, a shorter period could mark a node as down that is still on.
        run("cluster update --dispatcher-heartbeat=4s")?;
        let add = format!("backup target add disk {} --cron=@yearly", store.display());
        run(&format!("{add} --cluster-state=false"))?;
        run("node update --availability pause n1")?;
        for edition in ["first", "second"] {
            let compose = file(&cluster, "compose.yaml", &SHOP.replace("FIRST", edition))?;
            run(&format!("compose -p shop -f {compose} up -d --pull never"))?;
        }
        run("node update --availability active n1")?;
        let console = Console::start(&mut cluster.ctl_command(0, &["console"]))?;
        let browser = Browser::start(&cluster)?;
        browser.log_in(&console.link)?;
        Ok(Some(Self { browser, console, cluster }))
    }

    fn open(&self, path: &str) -> Result<&Browser> {
        self.browser.open(&self.console.url(path))?;
        Ok(&self.browser)
    }

    /// Waits until a script prints a text in the application's task.
    fn prints(&self, script: &str, expected: &str) -> Result<()> {
        self.cluster.wait(script, SLOW, |cluster| {
            let output = cluster.ctl(0, &["exec", "shop_app", "sh", "-c", script])?;
            Ok((output.code == 0 && output.out.trim() == expected).then_some(()))
        })
    }

    fn search_the_logs(&self) -> Result<()> {
        let browser = self.open("/stack?id=shop")?;
        browser.shows("shop_app.1  300")?;
        browser.until("!logs.innerText.includes('Needle')")?;
        browser.press("#logs input", "needle")?;
        browser.shows("the Needle")?;
        browser.until("!logs.innerText.includes('  300')")
    }

    fn roll_back(&self) -> Result<()> {
        let browser = self.open("/stack?id=shop")?;
        browser.click("td a", "Release 2")?;
        browser.shows("environment.EDITION")?;
        browser.click("dd a", "shop")?;
        browser.click("td a", "Roll back to this")?;
        browser.shows("swarmctl compose -p shop rollback 1")?;
        browser.until("document.querySelector('.added').textContent == 'first'")?;
        browser.click("button", "Roll back")?;
        browser.shows("Release 3 of shop")?;
        browser.counts("header .badge.good", 1)?;
        self.prints("echo $EDITION", "first")?;
        let browser = self.open("/service?id=shop_app")?;
        browser.shows("shop_data at /data")?;
        browser.click("summary", "Show 1")?;
        browser.shows("EDITION=first")
    }

    fn use_the_shell(&self) -> Result<()> {
        let browser = self.open("/service?id=shop_app")?;
        browser.click("header a", "Shell")?;
        browser.shows("Connected")?;
        // The output is larger than what the console sends without an acknowledgement.
        browser.press(TERMINAL, "seq 100000; echo kept > /data/x; echo $((6*7))ok\n")?;
        browser.shows("42ok")?;
        browser.press(TERMINAL, "exit 3\n")?;
        browser.shows("The shell exited with code 3")?;
        browser.click("button", "Start a new shell")?;
        browser.shows("Connected")?;
        self.prints("ps | grep -c ' sh$'", "1")?;
        // Leaving the page ends the shell.
        self.open("/")?;
        self.prints("ps | grep -c ' sh$' || true", "0")
    }

    fn restore_a_backup(&self) -> Result<()> {
        // The first backup, which begins by itself, could be in the way.
        self.cluster.wait("a backup", SLOW, |cluster| {
            ctl(cluster, 0, "volume backup shop_data")?.ok().map(Some)
        })?;
        self.prints("echo overwritten | tee /data/x", "overwritten")?;
        let browser = self.open("/stack?id=shop")?;
        browser.click("td a", "shop_data")?;
        browser.click("td button", "Backups")?;
        browser.click("td a", "Restore")?;
        browser.shows("swarmctl volume restore --snapshot")?;
        browser.click("input[value=live]", "")?;
        browser.click("button", "Restore")?;
        browser.shows("The previous data is kept in volume")?;
        self.prints("cat /data/x", "kept")
    }

    fn recover_the_node(&mut self) -> Result<()> {
        self.open("/nodes")?.shows(" free of ")?;
        let browser = &self.browser;
        browser.click("nav a", "Overview")?;
        self.cluster.cut_power(1)?;
        browser.counts(".consequences li", 2)?;
        browser.counts(".problems > li", 1)?;
        browser.click(".problems a", "Recover volumes")?;
        browser.shows("restore on n1")?;
        browser.until("!document.querySelector('[name=is_off]').click()")?;
        browser.click("button", "Recover")?;
        browser.shows("This node holds no volume that needs a recovery")?;
        self.prints("cat /data/x", "kept")
    }
}

#[test]
#[ignore = "soak: drives a browser through a rollback, a shell, a restore and a recovery"]
fn a_user_controls_an_application_in_a_browser() -> Result<()> {
    let Some(mut story) = Story::begin()? else {
        return Ok(());
    };
    story.search_the_logs()?;
    story.roll_back()?;
    story.use_the_shell()?;
    story.restore_a_backup()?;
    story.recover_the_node()?;
    let audit = std::fs::read_to_string(story.cluster.dir().join("audit"))?;
    for entry in ["Releases/Rollback", "Exec/Run", "restore slot=1", "NodeLoss/Recover"] {
        assert_has(&audit, entry);
    }
    Ok(())
}
