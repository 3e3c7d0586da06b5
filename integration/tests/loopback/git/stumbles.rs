//! What a team runs into with its first source.

use std::net::TcpListener;

use anyhow::Result;

use super::site::{SHOP, on_site};
use crate::commands::assert_has;

#[test]
#[ignore = "soak: needs sshd"]
fn the_network_of_a_held_or_failed_commit_does_not_fail_the_next_one() -> Result<()> {
    let with_network = |project: &str, settings: &str| {
        let attached = project.replace("busybox", "busybox\n    networks: [back]");
        format!("{attached}networks: {{back: {settings}}}\n")
    };

    on_site(1, |site| {
        site.deploy_shop("")?;
        site.push_project(&with_network(&SHOP.replace("data:", "other:"), "{}"))?;
        assert_has(site.sh("swarmctl git sync shop")?.refused(1)?, "is held");

        let failing = SHOP.replace("busybox", "busybox\n    labels: {sim.fail-start: broken}");
        site.push_project(&with_network(&failing.replace("1ms", "10s"), "{attachable: true}"))?;
        assert_has(site.sh("swarmctl git sync shop")?.refused(1)?, "rolled back");

        site.push_project(&with_network(SHOP, "{internal: true}"))?;
        site.ok("swarmctl git sync shop")?;
        let inspect = "swarmctl network inspect --format '{{.Internal}}' shop_back";
        assert_eq!(site.ok(inspect)?, "true");

        // A network that a service uses is never replaced.
        site.push_project(&with_network(SHOP, "{}"))?;
        assert_has(site.sh("swarmctl git sync shop")?.refused(1)?, "exists with other settings");
        assert_eq!(site.ok(inspect)?, "true");
        Ok(())
    })
}

#[test]
#[ignore = "soak: needs sshd"]
fn an_override_file_is_named_and_a_variable_says_when_it_is_deployed() -> Result<()> {
    on_site(1, |site| {
        site.ok("echo 'services: {web: {environment: [DEBUG=1]}}' > shop/compose.override.yaml
                 push")?;
        site.deploy_shop("")?;
        assert_eq!(site.variable("DEBUG")?, "1");
        assert_has(site.ok("swarmctl git status shop")?, "compose.yaml, compose.override.yaml");

        let set = |value: u8| site.ok(&format!("swarmctl compose -p shop env set A={value} 2>&1"));
        assert_has(set(1)?, "now deploys this change");
        site.ok("swarmctl git pause shop")?;
        assert_has(set(2)?, "is resumed");

        let nested = "printf 'db:\\n  password: a\\n' > ../app.yaml
            sops encrypt -i --age $(age-keygen 2>/dev/null | tee ../key | age-keygen -y) ../app.yaml
            SOPS_AGE_KEY_FILE=$PWD/../key swarmctl compose -p shop env set --from-file ../app.yaml";
        assert_has(site.sh(nested)?.refused(2)?, "cannot be nested");
        Ok(())
    })
}

#[test]
#[ignore = "soak: needs sshd"]
fn a_source_gets_another_role_and_keeps_its_deploy_key() -> Result<()> {
    on_site(1, |site| {
        site.push_project(&SHOP.replace("data:/data", "/etc/localtime:/etc/localtime:ro"))?;
        site.add_source("shop", "")?;
        assert_has(site.sh("swarmctl git sync shop")?.refused(1)?, "only an admin");

        site.ok("swarmctl git update shop --role admin")?;
        site.wait_until_deployed()?;

        site.ok("swarmctl git update shop --role deployer; sed -i 's/:-1/:-2/' shop/compose.yaml
                 push")?;
        assert_has(site.sh("swarmctl git sync shop")?.refused(1)?, "only an admin");
        assert_eq!(site.variable("VERSION")?, "1");
        Ok(())
    })
}

#[test]
#[ignore = "soak: needs sshd"]
fn adding_a_source_tries_no_login_with_a_key_that_the_server_cannot_know() -> Result<()> {
    on_site(1, |site| {
        // From OpenSSH 9.8 on, each connection that ends without a login earns a penalty.
        site.ok(": > ../sshd.log")?;
        assert_has(site.add_source("shop", "")?.err, "add the deploy key");
        site.ok("swarmctl git sync shop")?;

        assert_eq!(site.ok("grep -c 'authenticating user' ../sshd.log || true")?, "0");
        assert_eq!(site.ok("grep -c preauth ../sshd.log")?, "3");
        Ok(())
    })
}

#[test]
#[ignore = "soak: shares the site of the other tests, which needs sshd"]
fn a_private_server_bypasses_the_proxy_and_an_empty_pipe_removes_no_token() -> Result<()> {
    on_site(1, |mut site| {
        let proxy = TcpListener::bind("127.0.0.1:0")?;
        proxy.set_nonblocking(true)?;
        let variable = ("HTTPS_PROXY".into(), format!("http://{}", proxy.local_addr()?));
        site.cluster.node_mut(0).environment.extend([variable]);
        site.restart()?;

        let add =
            "echo word | swarmctl git add shop https://localhost:3000/a/b --token-file - 2>&1";
        assert_has(site.ok(add)?, "localhost port 3000");
        assert!(proxy.accept().is_err());

        for pipe in ["-", "/dev/stdin"] {
            let update = format!("echo | swarmctl git update shop --token-file {pipe}");
            assert_has(site.sh(&update)?.refused(2)?, "nothing was changed");
        }

        // These lose no token by accident.
        site.ok(": > ../empty; swarmctl git update shop --token-file ../empty
                 swarmctl git update shop --token-file /dev/null")?;
        site.add_source("blog", "")?;
        site.ok("echo | swarmctl git update blog --token-file -").map(drop)
    })
}
