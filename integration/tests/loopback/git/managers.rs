//! A leader that lacks space or a program, or that was restored, changes nothing.

use anyhow::Result;

use super::site::{on_site, with_own_mounts};
use crate::commands::assert_has;

#[test]
#[ignore = "soak: needs sshd, and waits for checks"]
fn a_fetch_ends_on_a_short_disk_and_is_repeated_when_there_is_room() -> Result<()> {
    with_own_mounts(|site| {
        site.deploy_shop("--interval 5s")?;
        let dir = site.cluster.node(0).state_dir.join("git");
        site.ok(&format!("mount -t tmpfs -o size=530m short {}", dir.display()))?;

        // The disk has enough room until this file is checked out.
        site.ok("yes | head -c 32M > large; sed -i 's/:-1/:-2/' shop/compose.yaml; push")?;
        assert_has(site.sh("swarmctl git sync shop")?.refused(3)?, "less than 512 MiB free");
        assert_eq!(site.variable("VERSION")?, "1");
        site.wait("the checkout to be deleted", || Ok(std::fs::read_dir(&dir)?.count() == 1))?;

        site.ok(&format!("mount -o remount,size=1g {}", dir.display()))?;
        site.wait_until_deployed()?;
        assert_eq!(site.variable("VERSION")?, "2");
        site.ok(&format!("umount --lazy {}", dir.display())).map(drop)
    })
}

#[test]
#[ignore = "soak: needs sshd"]
fn a_missing_program_is_named_by_the_sync_and_by_doctor() -> Result<()> {
    with_own_mounts(|site| {
        let hide = |name: &str| {
            site.ok(&format!(
                "for dir in $(echo $PATH | tr : ' ') /usr/local/bin /usr/bin; do
                   [ ! -f $dir/{name} ] || mount --bind /dev/null $dir/{name}
                 done"
            ))
        };
        site.deploy_shop("")?;
        let recipient = site.field("AgeRecipient")?;
        site.ok(&format!(
            "echo VERSION=2 > shop/.env; sops encrypt -i --age {recipient} shop/.env; push"
        ))?;

        hide("sops")?;
        let refused = site.sh("swarmctl git sync shop")?.refused(1)?;
        assert_has(&refused, ".env");
        assert_has(&refused, "sops is not installed");
        assert_has(site.sh("swarmctl doctor")?.out, "lacks sops");

        hide("git")?;
        assert_has(site.sh("swarmctl git sync shop")?.refused(1)?, "git is not installed");
        assert_has(site.sh("swarmctl doctor")?.out, "lacks git");
        assert_eq!((site.variable("VERSION")?, site.releases()?), ("1".to_owned(), 1));
        Ok(())
    })
}

#[test]
#[ignore = "soak: needs sshd"]
fn a_restored_cluster_keeps_its_keys_and_deploys_nothing_until_it_is_resumed() -> Result<()> {
    on_site(1, |mut site| {
        site.deploy_shop("--interval 5s")?;
        let backup = crate::restores::backup(&site.cluster)?;
        site.cluster.stop(0)?;
        std::fs::remove_dir_all(site.cluster.node(0).state_dir.join("raft"))?;
        let commit = site.ok("sed -i 's/:-1/:-2/' shop/compose.yaml; push; git rev-parse HEAD")?;

        site.cluster.start(0, &["restore", &backup])?;
        site.cluster.ready(0)?;
        site.wait("a check", || Ok(site.field("Newest")? == commit))?;
        assert_has(site.sh("swarmctl git sync shop")?.refused(1)?, "restored from a backup");
        site.wait("the problem", || Ok(site.ok("swarmctl alert ls")?.contains("git-paused")))?;
        assert_eq!(site.variable("VERSION")?, "1");

        site.ok("swarmctl git resume shop")?;
        site.wait_until_deployed()
    })
}
