//! Runs the commands of the guides to staging, Git and previews.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result};

use super::site::{SHOP, Site, on_site};
use crate::commands::assert_has;

const STAGING: &str = include_str!("../../../../docs/guides/staging.md");
const GIT: &str = include_str!("../../../../docs/guides/git.md");
const PREVIEWS: &str = include_str!("../../../../docs/guides/previews.md");

/// Stands for Docker. Every build gives the image in `image.tar`.
const DOCKER: &str = "#!/bin/sh\n[ \"$1 $2\" != 'image save' ] || cat \"${0%/*}/../image.tar\"\n";

/// Runs the shell block of a guide that contains a text.
fn follow(site: &Site, guide: &str, text: &str, before: &str) -> Result<String> {
    let mut blocks = guide.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let block = blocks.find(|block| block.contains(text)).context("no block")?;
    let block = block.replace("git@git.example.com:acme/ops.git", &site.url());
    let block = block.replace("node-1", "n1");
    site.ok(&format!("{before}\n{block}"))
}

#[test]
#[ignore = "soak: needs sshd, and waits for checks"]
fn the_guide_to_git_deploys_a_push_with_an_encrypted_file() -> Result<()> {
    on_site(1, |site| {
        let added = follow(&site, GIT, "git add shop git@", "")?;
        for label in ["Deploy key:", "Host key:", "Age recipient:"] {
            assert_has(&added, label);
        }
        site.authorize_keys()?;
        assert_has(follow(&site, GIT, "git sync shop\n", "")?, "is deployed");

        let project = SHOP.replace("busybox", "busybox\n    env_file: app.env");
        fs::write(site.cluster.dir().join("work/shop/compose.yaml"), project)?;
        let own_key = "MY_RECIPIENT=$(age-keygen 2>/dev/null | age-keygen -y)";
        follow(
            &site,
            GIT,
            "sops encrypt",
            &format!("echo GREETING=word > shop/app.env; {own_key}"),
        )?;
        site.wait_until_deployed()?;
        assert_eq!(site.variable("GREETING")?, "word");

        follow(&site, GIT, "rollback", "")?;
        assert_eq!(
            (site.field("Status")?, site.variable("GREETING")?),
            ("paused".to_owned(), String::new())
        );
        follow(&site, GIT, "git resume", "")?;
        site.wait_until_deployed()
    })
}

#[test]
#[ignore = "soak: needs sshd, and waits for checks"]
fn the_guide_to_previews_follows_a_branch_until_it_is_deleted() -> Result<()> {
    on_site(1, |site| {
        site.deploy_shop("--interval 5s")?;
        let production = site.ok("swarmctl service ps -q shop_web; swarmctl volume ls -q")?;
        let previews = || site.ok("swarmctl compose -p shop previews --format '{{.Name}}'");

        // Simulated nodes have no backups. The tests on hosts cover previews with data.
        let guide = PREVIEWS.replace(" --preview-data\n", "\n").replace(" --with-data\n", "\n");
        site.ok("echo \"ann:$(openssl passwd -apr1 word)\" > ../reviewers.htpasswd")?;
        follow(&site, &guide, "--preview-domain", "cd ..")?;
        assert_has(follow(&site, &guide, "--preview 7 up", "cd shop")?, "7-shop.pr.example.com");
        assert_eq!(previews()?, "");

        follow(&site, PREVIEWS, "--preview-branches", "")?;
        site.ok("git push -q origin main:other; git checkout -qb feature/Ü_1
                 sed -i 's/:-1/:-2/; s/image: busybox/&\\n    build: ./' shop/compose.yaml; push")?;
        site.wait("the preview", || {
            let service = site.ok("swarmctl service ls --format '{{.Name}}' | grep ^feature")?;
            Ok(site.variable_of(&service, "VERSION")? == "2")
        })?;
        assert_eq!(previews()?, "feature/Ü_1");

        site.ok("git push -q origin :feature/Ü_1")?;
        site.wait("the removal", || {
            let now = site.ok("swarmctl service ps -q shop_web; swarmctl volume ls -q")?;
            Ok(previews()?.is_empty() && now == production)
        })?;
        assert_eq!((site.variable("VERSION")?, site.releases()?), ("1".to_owned(), 1));
        Ok(())
    })
}

#[test]
#[ignore = "soak: shares the site of the other guides, which needs sshd"]
fn the_guide_to_staging_gives_production_only_the_image_that_is_promoted() -> Result<()> {
    on_site(1, |site| {
        let dir = site.cluster.dir();
        fs::create_dir(dir.join("bin"))?;
        fs::write(dir.join("bin/docker"), DOCKER)?;
        fs::set_permissions(dir.join("bin/docker"), fs::Permissions::from_mode(0o755))?;
        fs::write(dir.join("work/shop/Dockerfile"), "FROM scratch\n")?;
        // Simulated nodes run no task with a route.
        let project =
            "services: {web: {build: ., x-routes: ['${HOST}:80'], deploy: {replicas: 0}}}";
        site.push_project(project)?;

        let in_project = "PATH=$PWD/../bin:$PATH; cd shop";
        let build_in_staging = |layer: &[u8]| {
            crate::images::archive(&site.cluster, &[layer])?;
            follow(&site, STAGING, "-p staging up", in_project)
        };
        let digest = |service: &str| {
            let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
            site.ok(&format!(
                "swarmctl service inspect --format '{format}' {service} | cut -d@ -f2"
            ))
        };

        follow(&site, STAGING, "env set", "")?;
        build_in_staging(b"first")?;
        follow(&site, STAGING, "--images-from", in_project)?;
        let promoted = digest("staging_web")?;
        assert_eq!(digest("shop_web")?, promoted);

        build_in_staging(b"second")?;
        site.ok(&format!("{in_project}; swarmctl compose -p shop up -d"))?;
        assert_ne!(digest("staging_web")?, promoted);
        assert_eq!(digest("shop_web")?, promoted);
        Ok(())
    })
}
