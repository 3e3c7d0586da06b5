//! Previews from a pipeline, with a deployer's token.

use anyhow::Result;

use crate::advice::advice;
use crate::users::Site;

const SHOP: &str = r#"
name: shop
services:
  web:
    image: busybox
    environment: {PASSWORD: "${PASSWORD:-unset}"}
    volumes: ["data:/data"]
volumes:
  data: {name: shop_data}
"#;

fn site() -> Result<Site> {
    let site = Site::new()?;
    std::fs::write(site.cluster.dir().join("compose.yaml"), SHOP)?;
    site.ok("for u in ci eye; do root user token $u > $u.token; done")?;
    site.eventually("as eye user whoami")?;
    site.ok("as ci compose env set PASSWORD=telltale; as ci compose up -d")?;
    Ok(site)
}

#[test]
#[ignore = "soak: waits for the removal of a preview"]
fn a_pipeline_deploys_and_removes_a_preview_without_touching_production() -> Result<()> {
    let site = site()?;
    let production = site.ok("root service inspect shop_web")?;
    site.refuses("as ci compose --preview 7 up -d", "--preview-domain")?;
    site.refuses("as ci stack grant shop --preview-domain pr.example.com", "may not")?;
    site.ok("root stack grant shop --preview-domain pr.example.com")?;
    site.refuses("as ci compose --preview 7 up -d --with-data", "--preview-data")?;

    let preview = site.ok("as ci compose --preview 7 up -d; as ci service inspect 7-shop_web")?;
    assert!(preview.contains("7-shop_data") && !preview.contains("\"shop_data\""), "{preview}");
    assert!(preview.contains("PASSWORD=unset"), "{preview}");
    assert!(site.ok("as eye compose previews")?.contains("https://7-shop.pr.example.com"));
    site.refuses("as eye compose --preview 7 down", "may not")?;

    site.ok("root stack grant shop --preview-variables")?;
    for (name, stack) in [("7", "7-shop"), ("8", "8-shop")] {
        let script =
            format!("as ci compose --preview {name} up -d; as ci service inspect {stack}_web");
        assert!(site.ok(&script)?.contains("PASSWORD=telltale"));
    }

    site.ok("as ci compose --preview 7 down; as ci compose -p shop --preview 7 down")?;
    let left = site.ok("root service ls; root network ls; root compose previews")?;
    assert!(!left.contains("7-shop") && left.contains("8-shop"), "{left}");
    assert_eq!(site.ok("root service inspect shop_web")?, production);
    Ok(())
}

#[test]
fn a_refused_preview_names_the_grant_that_it_needs() -> Result<()> {
    let mut site = site()?;
    let error = site.run("as ci compose --preview 7 up -d")?.refused(1)?;
    let grant = advice("allow them with `swarmctl stack grant {name} --preview-domain DOMAIN`");
    grant.printed_in(&error)?.with(&["pr.example.com"]).run(&mut site.cluster, 1)?;
    site.ok("as ci compose --preview 7 up -d")?;

    let with_data = "as ci compose --preview 8 up -d --with-data";
    let error = site.run(with_data)?.refused(1)?;
    let grant = advice("allow that with `swarmctl stack grant {name} --preview-data`");
    grant.printed_in(&error)?.run(&mut site.cluster, 1)?;

    // The site has no backups, so the preview is now refused for another reason.
    let error = site.run(with_data)?.refused(1)?;
    assert!(!error.contains("may not have its data"), "{error}");
    Ok(())
}

#[test]
fn an_admins_preview_has_the_limits_of_a_deployer() -> Result<()> {
    let site = site()?;
    site.ok("root stack grant shop --preview-domain pr.example.com")?;
    let socket = "services: {web: {volumes: ['/var/run/docker.sock:/var/run/docker.sock']}}";
    std::fs::write(site.cluster.dir().join("compose.preview.yaml"), socket)?;

    site.refuses("root compose --preview 7 up -d", "docker.sock")?;
    site.refuses("root compose -p 7-shop up -d", "7-shop")?;
    site.refuses("root stack grant 7-shop --port 8080", "no grants of its own")?;
    assert!(!site.ok("root service ls")?.contains("7-shop"));
    Ok(())
}

#[test]
fn a_drill_names_the_volume_that_has_no_backup() -> Result<()> {
    let site = site()?;
    site.refuses("as ci backup drill shop", "volume \"shop_data\" has no backup")?;
    site.refuses("as ci backup drill blog", "not one of your stacks")?;
    site.refuses("as eye backup drill shop", "may not")
}

#[test]
fn a_token_for_previews_reaches_them_and_not_production() -> Result<()> {
    let mut site = site()?;
    let production = site.ok("root service inspect shop_web")?;
    site.ok(
        "root stack grant shop --preview-domain pr.example.com
             root user add pulls --stack shop --previews-only; root user token pulls > pulls.token",
    )?;
    site.eventually("as pulls user whoami")?;
    assert!(site.ok("root user ls")?.contains("previews of shop"));

    site.ok("as ci compose env set KEY=live; as ci compose env set --previews MAIL=mock
             as pulls compose --preview 7 env set OWN=1; as pulls compose --preview 7 up -d")?;
    assert_eq!(site.ok("as pulls compose --preview 7 env ls -q")?.trim(), "MAIL\nOWN");
    site.ok("root stack grant shop --preview-variables=PASSWORD")?;
    let preview = site.ok("as pulls compose --preview 8 up -d; root service inspect 8-shop_web")?;
    assert!(preview.contains("PASSWORD=telltale"), "{preview}");
    assert!(!site.ok("as pulls compose --preview 8 env ls --values")?.contains("live"));

    for line in ["compose env ls --values", "compose env set A=1", "compose up -d"] {
        site.refuses(&format!("as pulls {line}"), "only in the previews of stack shop")?;
    }
    for line in [
        "compose -p shop down -v --yes",
        "compose env set --previews MAIL=real",
        "service rm shop_web",
        "service logs shop_web",
        "backup drill shop",
    ] {
        site.run(&format!("as pulls {line}"))?.refused(1)?;
    }
    assert!(!site.ok("as pulls service inspect shop_web")?.contains("telltale"));

    site.ok("root stack grant shop --preview-data; as pulls compose --preview 7 down")?;
    let outbound = advice("allow that with `swarmctl stack grant {name} --preview-outbound`");
    assert!(outbound.with(&["shop"]).run(&mut site.cluster, 1)?.contains("preview outbound"));
    assert_eq!(site.ok("root service inspect shop_web")?, production);
    Ok(())
}

#[test]
fn a_stack_without_a_deployer_gets_previews_and_no_deployer() -> Result<()> {
    let site = site()?;
    site.ok("sed -i s/shop_data/wiki_data/ compose.yaml; root compose -p wiki up -d")?;
    let users = site.ok("root user ls -q")?;

    let granted = site.ok("root stack grant wiki --preview-domain pr.example.com")?;
    assert_eq!(granted.trim(), "preview domain pr.example.com");
    site.ok("root compose -p wiki --preview 7 up -d")?;
    assert_eq!(site.ok("root stack grant wiki")?, granted);
    assert_eq!(site.ok("root user ls -q")?, users);
    site.refuses("root stack grant wiki --port 8080", "never had a deployer")?;
    site.refuses("as ci compose -p wiki --preview 7 down", "not one of your stacks")?;

    site.ok("root stack grant wiki --preview-domain ''")?;
    site.eventually("! root service ls | grep 7-wiki")?;
    Ok(())
}
