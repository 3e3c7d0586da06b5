//! The variables that the cluster stores for a project, and the question of `down -v`.

use anyhow::Result;

use crate::advice::advice;
use crate::users::Site;

const SHOP: &str = r#"
name: shop
services:
  web:
    image: busybox
    environment:
      PASSWORD: ${PASSWORD:?}
      URL: db://app:${DB_PASSWORD}@db
"#;

fn site() -> Result<Site> {
    let site = Site::new()?;
    std::fs::write(site.cluster.dir().join("compose.yaml"), SHOP)?;
    site.ok("for u in ci eye boss; do root user token $u > $u.token; done")?;
    site.eventually("as boss user whoami")?;
    Ok(site)
}

#[test]
fn a_deploy_needs_no_env_file_and_viewers_see_no_value() -> Result<()> {
    let site = site()?;
    site.ok("printf 'DB_PASSWORD=telltale-db\\r\\n' > production.env
        root compose env set --from-file production.env
        echo 'telltale$1' | as ci compose env set PASSWORD")?;

    let inspected = site.ok("as ci compose up -d; as ci service inspect shop_web")?;
    assert!(inspected.contains("PASSWORD=telltale$1"), "{inspected}");
    assert!(inspected.contains("db://app:telltale-db@db"), "{inspected}");
    let repeated = site.ok("as ci compose env set 'PASSWORD=telltale$1' 2>&1")?;
    assert!(repeated.contains("unchanged"), "{repeated}");

    let seen = site.ok("as eye compose env ls; as eye compose ps; cat audit first-audit")?;
    assert!(seen.contains("set=PASSWORD") && !seen.contains("telltale"), "{seen}");
    site.refuses("as eye compose env ls --values", "a viewer may not")?;
    site.refuses("as eye compose env rm PASSWORD", "a viewer may not")?;
    site.refuses("as ci compose -p blog env set A=1", "not one of your stacks")?;
    let mistyped = site.run("echo a | as ci compose env set PASSWORD telltale")?.refused(2)?;
    assert!(
        mistyped.contains("its value with \"=\"") && !mistyped.contains("telltale"),
        "{mistyped}"
    );
    site.refuses("as ci compose env rm MISSING", "has no stored variable MISSING")?;

    // They outlive the project, because its backups need the same passwords.
    let kept = site.ok("as ci compose down -v; as ci compose config --stored-env")?;
    assert!(kept.contains("telltale-db"), "{kept}");
    Ok(())
}

#[test]
fn a_deployers_value_gets_no_privileges_by_being_removed_during_an_admins_deploy() -> Result<()> {
    let site = site()?;
    let privileged = format!("{SHOP}    env_file: gate.env\n    cap_add: [SYS_ADMIN]\n");
    std::fs::write(site.cluster.dir().join("compose.yaml"), privileged)?;

    for command in ["up -d", "run -d web"] {
        // The command reads the variables, and then waits at the pipe until it is closed.
        let script = format!(
            "as ci compose -p shop env set PASSWORD=telltale
            rm -f gate.env; mkfifo gate.env; touch empty.env
            root compose -p shop {command} & deploy=$!
            exec 3> gate.env; mv empty.env gate.env
            as ci compose -p shop env rm PASSWORD
            exec 3>&-; wait $deploy"
        );
        site.refuses(&script, "has read a variable that a deployer")?;
        assert!(!site.ok("root service ls")?.contains("shop_web"));
    }

    site.ok("root compose env set PASSWORD=approved; root compose up -d").map(drop)
}

#[test]
fn a_deployers_variable_alone_is_no_change_for_an_admins_deploy() -> Result<()> {
    let site = site()?;
    site.ok("as ci compose env set PASSWORD=a; as ci compose up -d")?;
    assert!(site.ok("root compose up --dry-run")?.contains("shop_web (unchanged)"));

    let shown = site.ok("as ci compose env set PASSWORD=b; root compose up --dry-run")?;
    assert!(shown.contains("PASSWORD") && !shown.contains("unapproved"), "{shown}");
    site.ok("root compose up -d")?;
    for script in ["root", "as ci", "root compose env set PASSWORD=b; root"] {
        let shown = site.ok(&format!("{script} compose up --dry-run"))?;
        assert!(shown.contains("shop_web (unchanged)"), "{script}: {shown}");
    }
    site.refuses("root service update -d --cap-add SYS_ADMIN shop_web", "has read a variable")
}

#[test]
#[ignore = "soak: deploys many times"]
fn an_admin_who_has_approved_a_value_adds_privileges_and_rolls_back_and_forth() -> Result<()> {
    let site = site()?;
    let file = site.cluster.dir().join("compose.yaml");
    let volume = "volumes: {data: {}}\n";
    std::fs::write(&file, format!("{SHOP}    volumes: ['data:/data']\n{volume}"))?;
    site.ok("as ci compose env set PASSWORD=a; root compose up -d")?;

    let privileged = "    volumes: ['data:/data']\n    cap_add: [SYS_ADMIN]\n";
    std::fs::write(&file, format!("{SHOP}{privileged}{volume}"))?;
    site.refuses("root compose up -d", "approve")?;
    site.ok("root compose env set PASSWORD=a; root compose up -d")?;

    for (release, is_privileged) in [(1, false), (2, true)] {
        site.ok(&format!("root compose rollback {release}"))?;
        let spec = site.ok("root service inspect --format '{{json .Spec}}' shop_web")?;
        assert_eq!(spec.contains("SYS_ADMIN"), is_privileged, "{spec}");
        assert_eq!(spec.contains("unapproved"), !is_privileged, "{spec}");
    }
    Ok(())
}

#[test]
fn a_change_through_the_local_socket_has_the_same_author_as_a_release() -> Result<()> {
    let site = site()?;
    let listed = site.ok("unset SUDO_USER USER LOGNAME
        root compose env set PASSWORD=a >&2; root compose up -d >&2
        root compose env ls --format '{{.ChangedBy}}'; root compose history --format '{{.User}}'
        echo uid:$(id -u)")?;

    let authors: Vec<_> = listed.lines().collect();
    assert_eq!(authors, [authors[2]; 3]);
    Ok(())
}

#[test]
fn a_deploy_empties_a_running_value_only_if_that_is_accepted() -> Result<()> {
    let site = site()?;
    site.ok("root compose env set PASSWORD=a DB_PASSWORD=telltale; root compose up -d
        root compose env rm DB_PASSWORD")?;

    for flag in ["--dry-run", "-d"] {
        let warning = "shop_web loses the value of environment.URL, because DB_PASSWORD is not set";
        site.refuses(&format!("root compose up {flag}"), warning)?;

        let output = site.ok(&format!("root compose up --accept {flag} 2>&1"))?;
        assert!(output.contains(warning) && !output.contains("telltale"), "{output}");
    }
    Ok(())
}

#[test]
fn on_a_terminal_down_asks_before_it_deletes_the_volumes_of_a_remote_cluster() -> Result<()> {
    let site = Site::new()?;
    site.ok("root user token boss > boss.token; root compose -p shop up -d")?;
    site.eventually("as boss compose -p shop --dry-run down -v | grep 'volume shop_data'")?;

    let program = site.cluster.ctl_command(1, &[]).get_program().display().to_string();
    let url = format!("https://{}", site.address);
    let output = site.ok(&format!(
        "echo n | SWARMCTL_TOKEN_FILE=boss.token timeout 60 \
         script -qec '{program} -H {url} compose -p shop down -v' /dev/null || true"
    ))?;

    for text in [url.as_str(), "volume shop_data", "nothing was changed"] {
        assert!(output.contains(text), "{text}: {output}");
    }
    site.ok("root service inspect shop_web").map(drop)
}

#[test]
fn the_next_user_of_an_abandoned_stack_does_not_get_its_variables() -> Result<()> {
    let mut site = site()?;
    site.ok("as ci compose env set PASSWORD=telltale; root user rm ci")?;

    let add = "root user add stranger --role deployer --stack shop";
    let error = site.run(add)?.refused(1)?;
    let remove = advice("remove them with `swarmctl compose -p {name} env rm --all`");
    remove.printed_in(&error)?.run(&mut site.cluster, 0)?;
    site.ok(add).map(drop)
}
