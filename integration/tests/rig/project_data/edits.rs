//! A deploy sends the edits of the files that Git tracks, and a rollback restores the earlier ones.

use std::process::Command;

use super::*;
use crate::backups::assert_has;
use crate::git::{COMMIT, SERVER, run_script};

const SITE: &str = r#"services:
  web:
    <<: *base
    command: [sh, -c, "! grep crash /www/page && sleep 900"]
    environment: {VERSION: "${VERSION:-1}"}
    volumes: ["./html:/www"]
"#;

/// Its tasks end as soon as the page says so.
const WATCHING_SITE: &str = r#"services:
  web:
    <<: *base
    command: [sh, -c, "while ! grep crash /www/page; do sleep 0.3; done; exit 1"]
    environment: {VERSION: "${VERSION:-1}"}
    volumes: ["./html:/www"]
"#;

/// Each node has a copy of the page. Only a task with the file `fragile` ends if the page says so.
const SITE_ON_EACH_NODE: &str = r#"services:
  web:
    <<: *base
    command:
      [sh, -c, "until [ -e /www/fragile ] && grep crash /www/page; do sleep 0.3; done; exit 1"]
    deploy:
      {mode: global, update_config: {monitor: 3s}, restart_policy: {condition: any, delay: 2s}}
    volumes: ["./html:/www"]
"#;

const SITE_IN_GIT: &str = r#"services:
  web:
    image: busybox
    pull_policy: never
    stop_signal: SIGKILL
    command: [sh, -c, "! grep crash /www/page && sleep 900"]
    environment: {VERSION: first}
    deploy: {update_config: {monitor: 3s}, restart_policy: {condition: any, delay: 100ms}}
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

    /// Reads the page in the container of a host, once it has one that runs.
    fn page_on(&self, host: usize) -> Result<String> {
        self.cluster.wait("a container to show its page", SLOW, |cluster| {
            let running = cluster.rig()?.containers(host, "shop_web")?.pop();
            running.map(|name| self.docker(host, &format!("exec {name} cat /www/page"))).transpose()
        })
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

#[test]
#[ignore = "soak: crashes a service with its files three times on a real engine"]
fn files_that_crash_a_service_on_a_worker_are_undone_after_deploys_that_did_not_wait() -> Result<()>
{
    let (Some(_), Some(cluster)) = (program_or_skip("git")?, cluster(1, 1)?) else {
        return Ok(());
    };
    let shop = Shop::new(cluster, WATCHING_SITE)?;
    let send = |page: &str| {
        shop.write("html/page", page)?;
        shop.compose("up --no-wait --pull never")?.ok()
    };
    shop.ctl("node update --availability pause n1")?.ok()?;
    shop.write("html/page", "1")?;
    shop.track("html")?;
    shop.up("")?;

    // No spec changes, so the release has ended before the task does.
    assert_has(send("crash")?, "updated file ./html/page");
    shop.says("service ps shop_web", "non-zero exit")?;
    shop.compose("rollback")?.ok()?;
    assert_eq!(shop.page_on(2)?, "1");

    // The cluster rolls this release back by itself, and no command is there to restore the file.
    shop.write(".env", "VERSION=2")?;
    send("crash")?;
    shop.cluster.wait("the release to fail", SLOW, |_| {
        let outcomes = shop.compose("history --format {{.Outcome}}")?.ok()?;
        Ok(["failed\n", "rolled back\n"].into_iter().find(|end| outcomes.ends_with(end)))
    })?;
    shop.compose("rollback")?.ok()?;
    assert_eq!(shop.page_on(2)?, "1");

    // A correction reaches the volume too.
    send("crash")?;
    shop.write("html/page", "2")?;
    shop.up("")?;
    assert_eq!(shop.page_on(2)?, "2");
    Ok(())
}

#[test]
#[ignore = "soak: deploys edited files to two real engines"]
fn edits_of_separate_copies_need_consent_and_are_undone_where_the_task_crashes() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("git")?, cluster(1, 1)?) else {
        return Ok(());
    };
    let shop = Shop::new(cluster, SITE_ON_EACH_NODE)?;
    shop.write("html/page", "1")?;
    shop.track("html")?;
    shop.up("")?;

    let running = shop.cluster.rig()?.containers(2, "shop_web")?.remove(0);
    shop.docker(2, &format!("exec {running} touch /www/fragile"))?;
    shop.write("html/page", "crash")?;
    shop.compose("up --no-wait --pull never --accept")?.ok()?;
    shop.says("service ps shop_web", "non-zero exit")?;
    assert_eq!(shop.page_on(1)?, "crash");

    shop.compose("rollback")?.ok()?;
    assert_eq!([shop.page_on(1)?, shop.page_on(2)?], ["1", "1"]);

    shop.write("html/page", "2")?;
    assert_has(shop.refused_up("--dry-run")?, "./html has a copy on each node");
    assert_has(shop.refused_up("")?, "./html has a copy on each node");
    shop.up("--accept")?;
    assert_eq!([shop.page_on(1)?, shop.page_on(2)?], ["2", "2"]);
    Ok(())
}

#[test]
#[ignore = "soak: deploys four commits on a real engine"]
fn a_git_source_sends_edits_and_restores_those_of_a_commit_that_fails() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("sshd")?, cluster(1, 0)?) else {
        return Ok(());
    };
    fs::write(cluster.dir().join("compose.yaml"), SITE_IN_GIT)?;
    let run = |script: &str| run_script(&cluster, script);
    let commit = |page: &str| run(&format!("printf {page} > ops/shop/html/page; {COMMIT}"));
    let sync = || run("swarmctl git sync shop");
    let fail_to_sync = || run("! swarmctl git sync shop 2>&1");
    let page = || {
        let read = |_: &Cluster| run("swarmctl exec shop_web cat /www/page").map(Some);
        cluster.wait("a task to run", SLOW, read)
    };

    run(&format!("{SERVER}\nmkdir ops/shop/html"))?;
    commit("1")?;
    run("swarmctl git add shop ssh://root@127.0.0.1:2222$PWD/ops --path shop --interval 1h")?;
    run("swarmctl git ls --format '{{.DeployKey}}' > authorized")?;
    sync()?;

    commit("2")?;
    sync()?;
    assert_eq!(page()?, "2");

    run("sed -i s/first/second/ ops/shop/compose.yaml")?;
    commit("crash")?;
    fail_to_sync()?;
    assert_eq!(page()?, "2");

    run("swarmctl exec shop_web sh -c 'printf theirs > /www/page'")?;
    commit("3")?;
    assert_has(fail_to_sync()?, "both you and the application have changed");
    assert_eq!(page()?, "theirs");
    Ok(())
}

#[test]
#[ignore = "soak: deploys from two checkouts on a real engine"]
fn two_deploys_at_once_leave_the_files_and_the_specs_of_the_same_one() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("git")?, cluster(1, 0)?) else {
        return Ok(());
    };
    let shop = Shop::new(cluster, SITE)?;
    shop.write("html/page", "1")?;
    shop.track("html")?;
    shop.up("")?;

    let script = "for version in 2 3; do
  cp -r shop $version; printf $version > $version/html/page; echo VERSION=$version > $version/.env
done
up() { swarmctl compose -p shop --project-directory $1 up -d --pull never 2>&1; }
up 2 & other=$!
up 3; wait $other";
    assert_has(run_script(&shop.cluster, script)?, "waiting for the deploy of project shop");

    let seen = || shop.in_site("cat page; printf $VERSION");
    let last = seen()?;
    shop.compose("rollback")?.ok()?;
    let mut both = [last, seen()?];
    both.sort();
    assert_eq!(both, ["22", "33"]);
    Ok(())
}
