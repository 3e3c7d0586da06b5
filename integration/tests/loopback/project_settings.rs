//! A project has the `x-preview` of its last deploy or rollback, whichever services that named.

use anyhow::Result;

use crate::users::Site;

/// The services have no replicas, so that deploys end at once.
const SHOP: &str = r#"
name: shop
x-preview: {basic-auth.secret: "${LOGIN:-}"}
x-idle: &idle
  image: busybox
  deploy: {replicas: 0, update_config: {monitor: 1ms}, rollback_config: {monitor: 1ms}}
services: {web: *idle, worker: *idle}
"#;

/// The secret does not exist, so the refusal of a preview shows which one production names.
fn check_login(site: &Site, name: &str) -> Result<()> {
    site.refuses("as ci compose --preview 7 up -d", &format!("\"shop_{name}\", does not exist"))
}

/// A deployer deploys the project, and then `web` alone with another login.
fn site_with_two_logins() -> Result<Site> {
    let site = Site::new()?;
    std::fs::write(site.cluster.dir().join("compose.yaml"), SHOP)?;
    site.ok(
        "root user token ci > ci.token; root stack grant shop --preview-domain pr.example.com",
    )?;
    site.eventually("as ci user whoami")?;

    site.ok("export LOGIN=first; as ci compose up -d; LOGIN=second; as ci compose up -d web")?;
    site.ok("as ci service scale -d shop_worker=1; as ci service scale -d shop_worker=0")?;
    Ok(site)
}

#[test]
fn the_last_deploy_or_rollback_decides_even_if_it_changes_no_service() -> Result<()> {
    let site = site_with_two_logins()?;
    check_login(&site, "second")?;

    // The worker still has these settings. The repetition must not start another release.
    site.ok("export LOGIN=first; as ci compose up -d worker; as ci compose up -d worker")?;
    check_login(&site, "first")?;
    assert_eq!(site.ok("as ci compose history -q")?.lines().count(), 3);

    site.ok("as ci compose rollback 2")?;
    check_login(&site, "second")?;

    site.ok("sed -i /x-preview/d compose.yaml; as ci compose up -d web")?;
    site.ok("as ci compose --preview 7 up -d").map(drop)
}
