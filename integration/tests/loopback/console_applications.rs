//! The console's pages of applications, in a real browser.
//!
//! With `SWARMD_SCREENSHOTS=DIR`, the test also saves each page that it visits.

use anyhow::Result;
use integration::{Browser, Console, program_or_skip};

use crate::users::Site;

const SHOP: &str = r#"
name: shop
services:
  web:
    image: shop/web
    environment: [MODE]
  db:
    image: postgres
    volumes: ["data:/data"]
volumes: {data: {}}
"#;

#[test]
#[ignore = "soak: drives a browser through two releases"]
fn the_console_opens_on_the_applications_and_shows_local_times() -> Result<()> {
    if program_or_skip("chromedriver")?.is_none() {
        return Ok(());
    }
    let site = Site::new()?;
    std::fs::write(site.cluster.dir().join("compose.yaml"), SHOP)?;
    site.ok("root compose up -d")?;

    let console = Console::start(&mut site.cluster.ctl_command(0, &["console"]))?;
    let browser = Browser::start(&site.cluster)?;
    browser.set_time_zone("Asia/Kolkata")?;
    browser.log_in(&console.link)?;
    browser.shows("Release 1")?;
    browser.until("document.querySelector('.list li')")?;
    browser.screenshot("overview")?;

    browser.click("td a", "shop")?;
    browser.click("a.button", "Add a variable")?;
    browser.press("[name=variable]", "MODE")?;
    browser.screenshot("variable")?;
    browser.press("[name=value]", "sale")?;
    browser.click("button", "Save")?;
    browser.shows("after release 1")?;
    site.ok("root compose up -d; root service inspect shop_web | grep MODE=sale")?;
    browser.shows("Release 2")?;
    browser.screenshot("stack")?;

    browser.click("td a", "Release 2")?;
    browser.until("/(IST|5:30)$/.test(document.querySelector('.moment').textContent)")?;
    browser.open(&console.url("/history?range=hour"))?;
    browser.screenshot("history")?;

    // The form shows local time, and its address keeps UTC.
    browser.open(&console.url("/logs?since=2026-01-02T10:00"))?;
    browser.until("document.querySelector('[name=since]').value == '2026-01-02T15:30'")?;
    browser.click("button", "Search")?;
    browser.until("location.search.includes('since=2026-01-02T10%3A00')")
}
