//! A deploy sends the edits of the files that Git tracks, and a rollback restores the earlier ones.

use std::process::Command;

use super::*;
use crate::backups::assert_has;

const SITE: &str = r#"services:
  web:
    <<: *base
    command: [sh, -c, "! grep crash /www/page && sleep 900"]
    environment: {VERSION: "${VERSION:-1}"}
    volumes: ["./html:/www"]
"#;

impl Shop {
    fn track(&self, path: &str) -> Result<()> {
        for arguments in [&["init", "--quiet"][..], &["add", path]] {
            ensure!(Command::new("git").args(arguments).current_dir(&self.dir).status()?.success());
        }
        Ok(())
    }

    fn in_site(&self, script: &str) -> Result<String> {
        self.cluster.ctl_ok(0, &["exec", "shop_web", "sh", "-c", &format!("cd /www; {script}")])
    }

    fn refused_up(&self, flags: &str) -> Result<String> {
        self.compose(format!("up -d --pull never {flags}").trim_end())?.refused(1)
    }
}

#[test]
#[ignore = "soak: deploys and rolls back edited files a dozen times on a real engine"]
fn tracked_edits_follow_deploys_and_rollbacks() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("git")?, cluster(1, 0)?) else {
        return Ok(());
    };
    let shop = Shop::new(cluster, SITE)?;
    shop.write("html/page", "1")?;
    shop.track("html")?;
    shop.up("")?;

    // An untracked file holds back the tracked edit too, until it is left out.
    shop.write("html/page", "2")?;
    shop.write("html/test-data", "x")?;
    assert_has(shop.refused_up("")?, "your edits of ./html are left out");
    assert_eq!(shop.in_site("cat page")?, "1");
    assert_has(shop.up("--accept")?, "updated file ./html/page");
    assert_eq!(shop.in_site("cat page; ls")?, "2page\n");

    shop.compose("rollback")?.ok()?;
    assert_eq!(shop.in_site("cat page")?, "1");
    shop.compose("rollback 2")?.ok()?;
    assert_eq!(shop.in_site("cat page")?, "2");

    // The file itself keeps every task from running.
    shop.write("html/page", "crash")?;
    shop.write(".env", "VERSION=2")?;
    assert_has(shop.refused_up("")?, "restored file ./html/page");
    let page = shop.cluster.wait("a task to run", SLOW, |_| shop.in_site("cat page").map(Some))?;
    assert_eq!(page, "2");

    shop.write("html/page", "3")?;
    shop.in_site("printf theirs > page")?;
    assert_has(shop.refused_up("--accept")?, "both you and the application have changed");
    assert_has(shop.compose("rollback 1")?.refused(1)?, "the application has changed");
    shop.compose("rollback 1 --accept")?.ok()?;
    assert_eq!(shop.in_site("cat page")?, "theirs");
    Ok(())
}

#[test]
#[ignore = "soak: deploys a project seven times on a real engine"]
fn a_deploy_fails_while_a_volume_differs_from_the_tracked_files() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("git")?, cluster(1, 0)?) else {
        return Ok(());
    };
    let shop = Shop::new(cluster, SITE)?;
    shop.write("html/page", "1")?;
    shop.write("html/draft", "1")?;
    shop.track("html")?;
    shop.up("")?;

    fs::remove_file(shop.dir.join("html/draft"))?;
    assert_has(shop.refused_up("")?, "you have removed ./html/draft");
    shop.in_site("rm draft")?;
    assert!(!shop.up("")?.contains("warning"));

    // The record of what was sent ends with the project, and returns with an equal volume.
    shop.compose("down")?.ok()?;
    shop.up("")?;
    shop.write("html/page", "2")?;
    assert_has(shop.up("")?, "updated file ./html/page");

    shop.compose("down")?.ok()?;
    shop.write("html/page", "3")?;
    assert_has(shop.refused_up("")?, "the services run, but the volume does not have your version");
    assert_has(shop.refused_up("")?, "nothing was changed");
    Ok(())
}
