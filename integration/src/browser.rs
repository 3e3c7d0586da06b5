//! Drives the web console in headless Chromium, through WebDriver.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::{Cluster, signal, wait_for};

const LIMIT: Duration = Duration::from_secs(120);

/// A process group that is killed on drop.
struct ProcessGroup(Child);

impl ProcessGroup {
    fn start(command: &mut Command) -> Result<Self> {
        Ok(Self(command.process_group(0).spawn()?))
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        signal(-self.0.id().cast_signed(), Signal::SIGKILL);
        let _ended = self.0.wait();
    }
}

/// A running `swarmctl console`.
pub struct Console {
    /// The login link that it has printed.
    pub link: String,
    _process: ProcessGroup,
}

impl Console {
    /// Starts the command, and waits for its link.
    pub fn start(command: &mut Command) -> Result<Self> {
        let mut process = ProcessGroup::start(command.stdout(Stdio::piped()))?;
        let output = BufReader::new(process.0.stdout.take().context("no output")?);
        Ok(Self { link: output.lines().next().context("no link")??, _process: process })
    }

    /// Returns the URL of a page.
    pub fn url(&self, path: &str) -> String {
        let origin = self.link.split("/login").next().unwrap_or_default();
        format!("{origin}{path}")
    }
}

/// A browser that resolves only `localhost`, and `console.internal` to the first node. Its methods
/// wait for what they need, and never reload the page.
pub struct Browser {
    session: String,
    _driver: ProcessGroup,
}

fn post(url: &str, body: &Value) -> Result<Value> {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "-m", "100", "-d"]);
    curl.args([&body.to_string(), url]);
    let mut answer: Value = serde_json::from_slice(&curl.output()?.stdout)?;
    ensure!(answer["value"]["error"].is_null(), "{answer}");
    Ok(answer["value"].take())
}

impl Browser {
    /// Starts `chromedriver` and a session.
    pub fn start(cluster: &Cluster) -> Result<Self> {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let mut driver = Command::new("chromedriver");
        let driver =
            ProcessGroup::start(driver.arg(format!("--port={port}")).stdout(Stdio::null()))?;
        // The address of a host on a rig exists only inside the rig.
        let published = match cluster.rig() {
            Ok(_) => String::new(),
            Err(_) => format!("MAP console.internal {}, ", cluster.node(0).address),
        };
        let args = json!([
            "--headless",
            "--no-sandbox",
            "--no-proxy-server",
            "--disable-background-networking",
            "--disable-component-update",
            "--ignore-certificate-errors",
            "--window-size=1360,900",
            format!("--host-resolver-rules={published}MAP * ~NOTFOUND, EXCLUDE *.localhost"),
            format!("--user-data-dir={}/browser", cluster.dir().display()),
        ]);
        let capabilities =
            json!({"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": args}}}});
        let url = format!("http://127.0.0.1:{port}/session");
        let created = wait_for("a browser", LIMIT, || Ok(post(&url, &capabilities).ok()))?;
        let id = created["sessionId"].as_str().context("no session")?;
        Ok(Self { session: format!("{url}/{id}"), _driver: driver })
    }

    /// Loads a page.
    pub fn open(&self, url: &str) -> Result<()> {
        post(&format!("{}/url", self.session), &json!({"url": url})).map(drop)
    }

    /// Redeems a login link.
    pub fn log_in(&self, link: &str) -> Result<()> {
        self.open(link)?;
        self.click("button", "Open the console")?;
        self.shows("Cluster map")
    }

    fn evaluate(&self, expression: &str) -> Result<Value> {
        let call = json!({"script": format!("return {expression}"), "args": []});
        post(&format!("{}/execute/sync", self.session), &call)
    }

    /// Waits until a JavaScript expression is true. The error has the text of the page.
    pub fn until(&self, expression: &str) -> Result<()> {
        let holds = || {
            let value = self.evaluate(&format!("Boolean({expression})"));
            Ok(value.is_ok_and(|value| value == true).then_some(()))
        };
        wait_for(expression, LIMIT, holds).with_context(|| {
            let text = self.evaluate("document.body.innerText").unwrap_or_default();
            format!("the page shows:\n{}", text.as_str().unwrap_or_default())
        })
    }

    /// Waits until the page shows a text.
    pub fn shows(&self, text: &str) -> Result<()> {
        // The terminal draws spaces as no-break spaces.
        let shown = "document.body.innerText.replaceAll('\\xa0', ' ')";
        self.until(&format!("{shown}.includes({text:?})"))
    }

    /// Waits until a number of elements match a selector.
    pub fn counts(&self, selector: &str, count: usize) -> Result<()> {
        self.until(&format!("document.querySelectorAll('{selector}').length == {count}"))
    }

    /// Clicks the first element that matches a selector and has a text.
    pub fn click(&self, selector: &str, text: &str) -> Result<()> {
        let all = format!("[...document.querySelectorAll('{selector}')]");
        self.until(&format!("!{all}.find(e => e.textContent == {text:?}).click()"))
    }

    /// Sets the time zone, such as `Asia/Tokyo`, of the pages that are loaded from now on.
    pub fn set_time_zone(&self, zone: &str) -> Result<()> {
        self.devtools("Emulation.setTimezoneOverride", &json!({"timezoneId": zone})).map(drop)
    }

    /// Saves `NAME.png` and `NAME-phone.png`, if `SWARMD_SCREENSHOTS` names a directory.
    pub fn screenshot(&self, name: &str) -> Result<()> {
        let Some(dir) = std::env::var_os("SWARMD_SCREENSHOTS") else { return Ok(()) };
        std::fs::create_dir_all(&dir)?;

        for (suffix, width, height) in [("-phone", 390, 2400), ("", 1360, 1500)] {
            let screen =
                json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
            self.devtools("Emulation.setDeviceMetricsOverride", &screen)?;
            let captured = self.devtools("Page.captureScreenshot", &json!({}))?;
            let image = STANDARD.decode(captured["data"].as_str().context("no image")?)?;
            std::fs::write(Path::new(&dir).join(format!("{name}{suffix}.png")), image)?;
        }
        Ok(())
    }

    fn devtools(&self, command: &str, parameters: &Value) -> Result<Value> {
        let call = json!({"cmd": command, "params": parameters});
        post(&format!("{}/goog/cdp/execute", self.session), &call)
    }

    /// Presses keys in an element. A line feed is the Enter key.
    pub fn press(&self, selector: &str, keys: &str) -> Result<()> {
        self.until(&format!("!document.querySelector('{selector}').focus()"))?;
        let keys = keys.replace('\n', "\u{e007}");
        let press =
            |key: char| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key}));
        let actions: Vec<_> = keys.chars().flat_map(press).collect();
        let keyboard = json!({"actions": [{"type": "key", "id": "keys", "actions": actions}]});
        post(&format!("{}/actions", self.session), &keyboard).map(drop)
    }
}
