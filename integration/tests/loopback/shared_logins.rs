//! Grants of a login service, and the keys in rules, as users see them through a follower.

use anyhow::Result;

use crate::commands::assert_has;
use crate::users::Site;

#[test]
fn a_login_service_is_granted_and_the_stack_is_taken_back() -> Result<()> {
    let site = Site::new()?;
    site.ok("root user token ci > ci.token; root stack grant shop --host a.internal")?;
    let create = "as ci service create -d --no-resolve-image --name shop_web \
                  --route a.internal:80,forward-auth=http://other/ busybox";
    site.refuses(create, "grant it with --login")?;

    assert_has(site.ok("root stack grant shop --login other")?, "login other");
    site.ok(create)?;
    assert_has(site.ok("root stack grant shop --login-rm other 2>&1")?, "is no longer served");

    site.refuses("root stack grant shop --disown", "still has the deployer ci")?;
    assert_has(site.ok("root user rm ci; root stack grant shop --disown 2>&1")?, "is now served");
    Ok(())
}

#[test]
fn a_viewer_reads_no_key_of_a_rule() -> Result<()> {
    let site = Site::new()?;
    site.ok("root user token eye > eye.token")?;
    let route = r#"a.internal:80,match="Header(`X-Key`, `sesame`)""#;
    site.ok(&format!("root service update -d --route-add '{route}' other"))?;
    assert_has(site.ok("root route ls --no-trunc")?, "sesame");

    for command in ["route ls --no-trunc", "service inspect other", "alert ls --format json"] {
        let shown = site.run(&format!("as eye {command}"))?.out;
        assert!(shown.contains("X-Key") && !shown.contains("sesame"), "{command}: {shown}");
    }
    Ok(())
}
