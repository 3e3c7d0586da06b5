//! Quotas, withdrawn grants and what the audit log says about them.

use anyhow::Result;

use crate::commands::assert_has;
use crate::users::Site;

const CREATE: &str = "as ci service create --name shop_web";

fn site() -> Result<Site> {
    let site = Site::new()?;
    site.ok("for u in ci eye boss; do root user token $u > $u.token; done")?;
    site.eventually("as boss user ls")?;
    Ok(site)
}

#[test]
fn a_stack_stays_within_its_quota() -> Result<()> {
    let mut site = site()?;
    site.refuses(&format!("{CREATE} --dry-run --replicas 1000000 busybox"), "may use 10000 tasks")?;
    site.ok("root stack grant shop --quota-tasks 3 --quota-cpus 1.5 --quota-memory 1g")?;
    site.refuses(&format!("{CREATE} busybox"), "needs a CPU limit")?;
    site.ok(&format!("{CREATE} --replicas 2 --limit-cpu 0.5 --limit-memory 256m busybox"))?;
    site.cluster.stop(1)?;
    site.cluster.resume(1)?;
    site.eventually("as ci service scale shop_web=3")?;
    assert_has(
        site.ok("root stack grant shop")?,
        "quota tasks 3 (3 used)\nquota cpus 1.5 (1.5 used)\nquota memory 1GiB (768MiB used)\n",
    );
    site.refuses("as ci service scale shop_web=4", "would need 4 tasks")?;
    site.refuses(
        "as ci service update --autoscale min=1,max=9,cpu=0.2 shop_web",
        "would need 9 tasks",
    )?;
    site.ok("root stack grant shop --port 8080")?;
    site.refuses("as ci compose -p shop up -d", "needs a CPU limit")?;
    assert_eq!(site.ok("root secret ls -q")?, "");

    assert_has(
        site.ok("root stack grant shop --quota-tasks 2 2>&1")?,
        "warning: stack shop needs 3 tasks",
    );
    site.eventually("as eye alert ls | grep access-quota")?;
    site.ok("as ci service scale shop_web=2")?;
    site.eventually("! as eye alert ls | grep access-quota")?;
    assert_has(site.ok("grep Users/Grant audit")?, r#""detail":"quota-tasks=2""#);
    Ok(())
}

#[test]
fn withdrawing_a_host_or_a_port_takes_it_from_the_services() -> Result<()> {
    let site = site()?;
    site.ok(&format!(
        "root user add bo --role deployer --stack blog
        root stack grant shop --host a.internal --port 8080
        {CREATE} --replicas 2 -p 8080:80 busybox
        as ci service update -d --route-add a.internal/login:80 shop_web"
    ))?;
    site.refuses("root service create -d --name mail --route a.internal:80 busybox", "shop_web")?;
    assert_has(
        site.ok("as boss stack grant shop --host-rm a.internal --port-rm 8080 2>&1")?,
        "removed from service shop_web: route a.internal/login, port 8080",
    );
    site.ok("as ci service rollback shop_web; as ci service scale shop_web=3")?;
    let left = site.ok("root route ls; root service ls; root service inspect shop_web")?;
    assert!(!left.contains("a.internal") && !left.contains(":8080"), "{left}");
    site.ok("root stack grant blog --host a.internal --port 8080")?;
    assert_has(
        site.ok("grep user:boss audit")?,
        r#""object":"shop","detail":"host-rm=a.internal port-rm=8080""#,
    );
    Ok(())
}

#[test]
fn a_user_cannot_write_control_characters_to_the_audit_log() -> Result<()> {
    let site = site()?;
    site.run("as ci service create -d --name 'a\u{9b}2J\u{202e}' busybox")?.refused(1)?;
    let audit = site.ok("cat audit")?;
    assert!(audit.is_ascii() && audit.contains(r"a\u009b2J\u202e"), "{audit}");
    Ok(())
}

#[test]
fn doctor_tells_a_user_where_to_run_it() -> Result<()> {
    let site = site()?;
    for user in ["eye", "boss"] {
        let report = site.ok(&format!("! as {user} doctor"))?;
        assert_has(report, "run this command on a node");
    }
    Ok(())
}
