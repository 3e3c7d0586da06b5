//! Encrypted files, tokens for HTTPS, and the keys of previews.

use anyhow::Result;
use integration::{Binaries, Release, program_or_skip};

use super::site::{SHOP, Site, on_site, with_programs};
use crate::advice::advice;
use crate::commands::assert_has;

const GITEA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/rig/gitea.sh");
const PASSWORD: &str = "telltale-password";

/// Writes `shop/.env`, encrypted for a recipient.
fn encrypt(site: &Site, recipient: &str) -> Result<()> {
    let script =
        format!("echo VERSION={PASSWORD} > shop/.env; sops encrypt -i --age {recipient} shop/.env");
    site.ok(&script).map(drop)
}

/// Checks the output of a command, the source's status, the logs and the checkouts.
fn assert_hidden(site: &Site, printed: &str, secret: &str) -> Result<()> {
    let node = site.cluster.node(0);
    let shown = site.ok("swarmctl git status shop; swarmctl alert ls")?;
    let files = site.sh(&format!("grep -rlF -e {secret} {}/git", node.state_dir.display()))?;
    for text in [printed, &shown, &node.logged()] {
        assert!(!text.contains(secret), "{text}");
    }
    assert_eq!(files.out, "");
    Ok(())
}

#[test]
#[ignore = "soak: needs sshd"]
fn a_decrypted_value_reaches_its_service_and_nothing_else() -> Result<()> {
    on_site(1, |site| {
        site.deploy_shop("")?;
        let recipient = site.field("AgeRecipient")?;
        encrypt(&site, &recipient)?;
        assert_hidden(&site, &site.ok("push; swarmctl git sync shop 2>&1")?, PASSWORD)?;
        assert_eq!(site.variable("VERSION")?, PASSWORD);

        // The same values in a new ciphertext change nothing.
        encrypt(&site, &recipient)?;
        site.ok("push; swarmctl git sync shop")?;
        assert_eq!(site.releases()?, 2);

        // Both the error and the diff would quote the value.
        for (key, flags) in [("ports", ""), ("command", "--dry-run")] {
            // Otherwise the leader might deploy the commit before its dry run.
            if !flags.is_empty() {
                site.ok("swarmctl git pause shop")?;
            }
            site.push_project(
                &SHOP.replace("busybox", &format!("busybox\n    {key}: [$VERSION]")),
            )?;
            let printed = site.ok(&format!("swarmctl git sync shop {flags} 2>&1 || true"))?;
            assert_has(&printed, "(hidden)");
            assert_hidden(&site, &printed, PASSWORD)?;
        }
        Ok(())
    })
}

/// Stored by 0.6.0, a service has the decrypted files of a mounted directory.
#[test]
#[ignore = "soak: needs sshd and the programs of a release"]
fn files_that_were_decrypted_stop_every_deploy_until_the_mount_decides() -> Result<()> {
    let Some(old) = Release::V0_6_0.programs()? else {
        return Ok(());
    };
    with_programs(&old, |mut site| {
        let mounting = |mount: &str| SHOP.replace(r#""data:/data""#, mount);
        site.deploy_shop("")?;
        site.ok(&format!(
            "swarmctl git pause shop; age-keygen -o ../key; mkdir shop/www; cd shop/www
             echo 'token: {PASSWORD}' > a.yaml; chmod 644 a.yaml
             sops encrypt -i --age {},$(age-keygen -y ../../../key) a.yaml",
            site.field("AgeRecipient")?
        ))?;
        site.push_project(&mounting("'./www:/www:ro'"))?;

        let up = "cd shop; SOPS_AGE_KEY_FILE=../../key swarmctl compose up -d";
        site.ok(up)?;
        site.cluster.install(&Binaries::built()?);
        site.restart()?;

        let has_secret = || {
            let spec = site.ok("swarmctl service inspect --format '{{json .Spec}}' shop_web");
            spec.map(|spec| spec.contains("SecretName"))
        };
        assert!(has_secret()?);

        let by_hand = site.sh(up)?.refused(1)?;
        site.ok("swarmctl git resume shop")?;
        let by_source = site.sh("swarmctl git sync shop")?.refused(1)?;
        for message in [by_hand, by_source] {
            for part in
                ["./www/a.yaml", "x-decrypt: false", "x-decrypt: true", "change the secrets"]
            {
                assert_has(&message, part);
            }
        }
        assert!(has_secret()?);

        let long = "{type: bind, source: ./www, target: /www, read_only: true, x-decrypt: false}";
        site.push_project(&mounting(long))?;
        site.ok("swarmctl git sync shop")?;
        assert!(!has_secret()?);
        Ok(())
    })
}

/// Syncs a commit with an encrypted file and a task that fails, and checks that only the history
/// has the task's error.
fn assert_only_the_history_quotes_a_task(site: &mut Site) -> Result<()> {
    encrypt(site, &site.field("AgeRecipient")?)?;

    // No search for the value finds it in this form.
    let encoded = "dGVsbHRhbGUtcGFzc3dvcmQ";
    let failing = format!("busybox\n    labels: {{sim.fail-start: {encoded}}}");
    site.push_project(&SHOP.replace("busybox", &failing).replace("1ms", "10s"))?;
    let refused = site.sh("swarmctl git sync shop")?.refused(1)?;
    assert_hidden(site, &refused, encoded)?;

    let status = site.ok("swarmctl git status shop")?;
    assert_has(&status, "service shop_web has failed");
    let read = advice("so read it with `swarmctl compose -p {stack} history {number}`");
    assert_has(read.printed_in(&status)?.run(&mut site.cluster, 0)?, encoded);
    Ok(())
}

#[test]
#[ignore = "soak: needs sshd"]
fn a_sync_that_has_decrypted_a_file_quotes_no_task() -> Result<()> {
    on_site(1, |mut site| {
        site.deploy_shop("")?;
        assert_only_the_history_quotes_a_task(&mut site)
    })
}

#[test]
#[ignore = "soak: needs sshd"]
fn the_history_shows_why_a_first_sync_with_a_decrypted_file_failed() -> Result<()> {
    on_site(1, |mut site| {
        site.add_source("shop", "")?;
        assert_only_the_history_quotes_a_task(&mut site)?;
        assert_eq!(site.releases()?, 1);
        Ok(())
    })
}

#[test]
#[ignore = "soak: needs sshd"]
fn no_file_of_a_deploy_that_is_under_way_has_a_decrypted_value() -> Result<()> {
    on_site(1, |site| {
        site.deploy_shop("--interval 5s")?;
        encrypt(&site, &site.field("AgeRecipient")?)?;
        site.push_project(&SHOP.replace("monitor: 1ms", "monitor: 1h"))?;
        site.wait("the release", || Ok(site.variable("VERSION")? == PASSWORD))?;

        // The jail is the daemon's child, and its program sees the files that are in memory.
        let daemon = site.cluster.pid(0)?;
        let root = site.ok(&format!(
            "echo /proc/$(pgrep -P $(pgrep -P {daemon} -x unshare) -x swarmctl)/root"
        ))?;
        let dir = site.cluster.node(0).state_dir.join("git");
        let places = format!("{root}/tmp {root}/keys {root}/swarmd-git {}", dir.display());
        let files_with = |text: &str| site.sh(&format!("grep -rlF -D skip {text} {places}"));
        assert_eq!(files_with("sops_mac")?.ok()?.lines().count(), 2);
        assert_eq!(files_with(PASSWORD)?.out, "");
        assert_eq!(files_with("AGE-SECRET-KEY")?.out, "");
        assert_hidden(&site, "", PASSWORD)
    })
}

#[test]
#[ignore = "soak: needs sshd"]
fn a_file_that_cannot_be_decrypted_is_named_and_never_deployed() -> Result<()> {
    on_site(1, |site| {
        site.deploy_shop("")?;
        let stranger = site.ok("age-keygen 2>/dev/null | age-keygen -y")?;
        let damage = "sed -i '1s/data:./data:AAAAA/' shop/.env";
        for (recipient, edit) in [(stranger, "true"), (site.field("AgeRecipient")?, damage)] {
            encrypt(&site, &recipient)?;
            let refused = site.sh(&format!("{edit}; push; swarmctl git sync shop"))?.refused(1)?;
            assert_has(&refused, ".env");
            assert_hidden(&site, &refused, PASSWORD)?;
            assert_eq!(site.variable("VERSION")?, "1");
        }
        Ok(())
    })
}

#[test]
#[ignore = "soak: needs sshd, and waits for checks"]
fn a_branch_cannot_decrypt_the_files_of_production() -> Result<()> {
    on_site(1, |site| {
        site.add_source("shop", "--interval 5s --preview-branches 'feature/*'")?;
        site.ok("swarmctl stack grant shop --preview-domain pr.example.com")?;
        encrypt(&site, &site.field("AgeRecipient")?)?;
        site.ok("push; swarmctl git sync shop; git checkout -qb feature/a; push")?;
        let has_state = |state: &str| -> Result<bool> {
            let status = site.ok("swarmctl git status shop")?;
            Ok(status.contains(&format!("Preview of feature/a: {state}")))
        };
        site.wait("the preview", || has_state("deployed"))?;
        let service = site.ok("swarmctl service ls --format '{{.Name}}' | grep ^feature")?;
        assert_eq!(site.variable_of(&service, "VERSION")?, "1");

        // Under any other name, the file is not skipped.
        site.ok("cp shop/.env shop/app.env")?;
        site.push_project(&SHOP.replace("busybox", "busybox\n    env_file: app.env"))?;
        site.wait("the hold", || has_state("held"))?;
        let status = site.ok("swarmctl git status shop")?;
        assert_has(&status, "a preview has no key for it");
        assert!(!status.contains("updatekeys") && !status.contains("--accept"), "{status}");

        encrypt(&site, &site.field("PreviewAgeRecipient")?)?;
        site.push_project(SHOP)?;
        site.wait("its own file", || Ok(site.variable_of(&service, "VERSION")? == PASSWORD))?;
        site.wait("the end of the deploy", || has_state("deployed"))?;
        assert_hidden(&site, "", PASSWORD)
    })
}

#[test]
#[ignore = "soak: needs Gitea"]
fn a_private_repository_is_read_over_https_with_a_token() -> Result<()> {
    const URL: &str = "https://127.0.0.1:3000/acme/ops.git";
    if program_or_skip("gitea")?.is_none() {
        return Ok(());
    }

    on_site(1, |site| {
        let dir = site.cluster.dir().join("gitea");
        let _gitea = site.cluster.docker(0).spawn(&format!("{GITEA} {}", dir.display()))?;
        let push = "GIT_SSL_CAINFO=$PWD/../gitea/cert.pem git push -q \
                    https://acme:$(cat ../gitea/token)@127.0.0.1:3000/acme/ops.git main";
        site.wait("Gitea", || site.ok(push).map(|_| true))?;

        let added = site.ok(&format!("swarmctl git add shop {URL} --path shop 2>&1"))?;
        assert_has(added, "certificate");
        assert_has(site.ok("swarmctl git update shop --ca-file ../gitea/cert.pem 2>&1")?, "token");

        // An editor on Windows has saved the token.
        site.ok(r"printf '\357\273\277%s\r\n' $(cat ../gitea/token) > ../token.txt")?;
        let printed =
            site.ok("swarmctl git update shop --token-file ../token.txt; swarmctl git sync shop")?;
        assert_eq!(site.variable("VERSION")?, "1");
        assert_hidden(&site, &printed, &site.ok("cat ../gitea/token")?)
    })
}
