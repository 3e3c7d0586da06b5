//! A deployer's whole day on real engines, with nothing but a token.

use std::fs;

use anyhow::{Context, Result};
use integration::{Role, program_or_skip};

use crate::support::{SOON, empty_cluster, sleepers};

const PROJECT: &str = "
services:
  web:
    build: .
    ports: ['8080:80']
    stop_signal: SIGKILL
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE, DAC_OVERRIDE]
    tmpfs: [/tmp]
    logging: {options: {max-size: 1m}}
    secrets: [key]
    volumes: ['./site:/home:ro', './seed:/seed', 'data:/data']
    deploy: {placement: {constraints: [node.role == worker]}}
volumes:
  data: {x-backup: {to: disk, how: live}}
secrets:
  key: {file: ./site/index.html}
";

const DOCKERFILE: &str = r#"
FROM busybox
CMD ["sh", "-c", "echo started; exec httpd -f -p 80 -h /home"]
"#;

#[test]
#[ignore = "soak: builds an image and backs up a volume on hosts"]
fn a_deployer_builds_deploys_backs_up_and_removes_a_project() -> Result<()> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("restic")?, empty_cluster(2)?) else {
        return Ok(());
    };
    cluster.form_with(1, 0, &["--api", "tcp://0.0.0.0:2376"])?;
    cluster.join(0, Role::Worker, &[])?;
    let (dir, store) = (cluster.dir().join("shop"), cluster.dir().join("store"));
    for path in [dir.join("site"), dir.join("seed"), store.clone()] {
        fs::create_dir_all(path)?;
    }
    for (name, text) in [
        ("compose.yaml", PROJECT),
        ("Dockerfile", DOCKERFILE),
        ("site/index.html", "hello\n"),
        ("seed/rows", "seeded\n"),
    ] {
        fs::write(dir.join(name), text)?;
    }
    let root = |line: &str| cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>());
    root(&format!("backup target add disk {} --cron=@yearly", store.display()))?;
    root("user add ci --role deployer --stack shop")?;
    root("stack grant shop --port 8080")?;
    let token = cluster.dir().join("token");
    fs::write(&token, root("user token ci")?)?;
    let (rig, program) = (cluster.rig()?, cluster.ctl_command(0, &[]));
    // On the manager's host: the addresses of hosts exist only within the rig.
    let ci = |line: &str| {
        let script = format!(
            "cd {}; DOCKER_BUILDKIT=0 SWARMCTL_TOKEN_FILE={} {} --host https://127.0.0.1 {line}",
            dir.display(),
            token.display(),
            program.get_program().display(),
        );
        rig.on(1, &["sh", "-ec", &script])
    };

    ci("compose up -d --wait-timeout=180")?;
    let files = ci("exec shop_web cat /run/secrets/key /home/index.html /seed/rows")?;
    assert_eq!(files, "hello\nhello\nseeded\n");
    assert!(ci("compose logs")?.contains("started"));
    ci("exec shop_web cp /seed/rows /data/rows")?;
    ci("volume backup shop_data")?;
    ci("exec shop_web mv /data/rows /data/renamed")?;
    ci("volume restore shop_data")?;
    cluster.wait("the restored data", SOON, |_| {
        Ok(ci("exec shop_web cat /data/rows").ok().filter(|rows| rows == "seeded\n"))
    })?;
    ci("backup verify shop_data")?;
    let kept = cluster.wait("the previous data to be listed", SOON, |_| {
        let all = root("volume ls -q")?;
        Ok(all.lines().find(|name| name.contains(".before-")).map(str::to_owned))
    })?;
    ci(&format!("volume rm {kept}"))?;
    ci("volume restore shop_data --as other 2>&1 | grep 'does not belong'")?;
    ci("compose down --volumes")?;
    assert!(!root("volume ls -q")?.lines().any(|name| name == "shop_data"));
    Ok(())
}

#[test]
#[ignore = "soak: builds images on a host"]
fn a_service_that_names_a_tag_before_an_admin_builds_it_does_not_get_the_image() -> Result<()> {
    const FILE: &str = "
services:
  base: {build: base, network_mode: host, stop_signal: SIGKILL}
  web: {build: web, network_mode: host, stop_signal: SIGKILL}
";
    let Some(mut cluster) = empty_cluster(1)? else {
        return Ok(());
    };
    cluster.form_with(1, 0, &["--api", "tcp://0.0.0.0:2376"])?;
    let dir = cluster.dir().join("crm");
    for (name, text) in [
        ("base", "FROM busybox\nCMD [\"sleep\", \"1000\"]\n"),
        ("web", "FROM crm-base\nRUN echo private >/code\n"),
    ] {
        fs::create_dir_all(dir.join(name))?;
        fs::write(dir.join(name).join("Dockerfile"), text)?;
    }
    fs::write(dir.join("compose.yaml"), FILE)?;
    let (rig, program) = (cluster.rig()?, cluster.ctl_command(0, &[]));
    let root = |line: &str| cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>());
    root("user add ci --role deployer --stack shop")?;
    root("user add boss --role admin")?;
    for user in ["ci", "boss"] {
        fs::write(cluster.dir().join(user), root(&format!("user token {user}"))?)?;
    }
    let run = |user: &str, line: &str| {
        let (dir, program) = (dir.display(), program.get_program().display());
        let script = format!(
            "cd {dir}; DOCKER_BUILDKIT=0 SWARMCTL_TOKEN_FILE=../{user} {program} \
             --host https://127.0.0.1 {line} 2>&1"
        );
        rig.on(1, &["sh", "-ec", &script])
    };
    let create = "service create -d --no-resolve-image --pull never --name shop_peek";
    run("ci", &format!("{create} crm-web"))?;

    // The second build finds the name in the store.
    for flags in ["", "--build"] {
        let output = run("boss", &format!("compose up -d --wait-timeout=180 {flags}"))?;
        assert!(output.contains("names image crm-web"), "{output}");
        assert_eq!(root("exec crm_web cat /code")?, "private\n");
        let tags = rig.on(1, &["docker", "image", "ls", "--format={{.Repository}}"])?;
        let plain: Vec<_> = tags.lines().filter(|it| it.starts_with("crm-")).collect();
        assert_eq!(plain, ["crm-base"]);
    }
    let private = "build.swarmd.internal/crm/crm-web";
    let refused = run("ci", &format!("{create}2 {private} 2>&1 || true"))?;
    assert!(refused.contains("does not belong"), "{refused}");
    Ok(())
}

#[test]
#[ignore = "soak: builds images on a host"]
fn a_build_never_starts_from_another_projects_build_of_its_base() -> Result<()> {
    const FILE: &str = "
services:
  base: {image: 'shop/base:1', build: {context: base, args: [OWNER]}}
  web: {image: shop/web, build: {context: web, args: {TAG: '1'}}}
";
    let Some(mut cluster) = empty_cluster(1)? else {
        return Ok(());
    };
    cluster.form(1, 0)?;
    let dir = cluster.dir().join("shop");
    fs::create_dir_all(dir.join("base"))?;
    fs::create_dir_all(dir.join("web"))?;
    fs::write(dir.join("compose.yaml"), FILE)?;
    fs::write(dir.join("base/Dockerfile"), "FROM busybox\nARG OWNER\nLABEL owner=$OWNER\n")?;

    let (rig, program) = (cluster.rig()?, cluster.ctl_command(0, &[]));
    let build = |project: &str, service: &str, dockerfile: &str| {
        fs::write(dir.join("web/Dockerfile"), dockerfile)?;
        let (dir, program) = (dir.display(), program.get_program().display());
        let socket = cluster.node(0).socket.display();
        let script = format!(
            "cd {dir}; DOCKER_BUILDKIT=0 OWNER={project} {program} --socket {socket} \
             compose -p {project} build {service} 2>&1 && echo succeeded; true"
        );
        rig.on(1, &["sh", "-ec", &script])
    };
    let from_base = "FROM shop/base:1\n";
    for project in ["live", "staging"] {
        assert!(build(project, "", from_base)?.contains("succeeded"));
    }

    for dockerfile in [
        from_base,
        "ARG TAG=0\nARG NAME=shop/base\nfrom --platform=linux $NAME:${TAG} AS first\n",
        "FROM busybox\nCOPY --from=docker.io/shop/base:1 /bin/sh /sh\n",
    ] {
        let output = build("live", "web", dockerfile)?;
        assert!(output.contains("a build of project staging"), "{dockerfile}: {output}");
    }
    let unrelated = build("live", "web", "FROM busybox\n# FROM shop/base:1\n")?;
    assert!(unrelated.contains("succeeded"), "{unrelated}");

    for service in ["base", "web"] {
        let output = build("live", service, from_base)?;
        assert!(output.contains("succeeded"), "{output}");
    }
    let owner = ["docker", "image", "inspect", "--format={{.Config.Labels.owner}}", "shop/web"];
    assert_eq!(rig.on(1, &owner)?.trim(), "live");
    Ok(())
}

/// Returns the shell block of the guide that contains a text.
fn from_guide(text: &str) -> Result<&'static str> {
    let guide = include_str!("../../../docs/guides/staging.md");
    let blocks = guide.split("```sh\n").skip(1);
    let mut blocks = blocks.filter_map(|rest| rest.split("```").next());
    blocks.find(|block| block.contains(text)).context("no block")
}

#[test]
#[ignore = "soak: builds images on hosts"]
fn the_pipeline_of_the_manual_builds_and_deploys_after_one_command() -> Result<()> {
    let Some(mut cluster) = empty_cluster(1)? else {
        return Ok(());
    };
    cluster.form(1, 0)?;
    let dir = cluster.dir().join("shop");
    fs::create_dir(&dir)?;
    let project =
        "services: {web: {build: ., stop_signal: SIGKILL, x-routes: ['a.example.com:80']}}";
    fs::write(dir.join("compose.yaml"), project)?;
    let (rig, program) = (cluster.rig()?, cluster.ctl_command(0, &[]));
    let run = |variable: &str, script: &str| {
        let (dir, program) = (dir.display(), program.get_program().display());
        let script = format!(
            "cd {dir}; export DOCKER_BUILDKIT=0 {variable}
            swarmctl() {{ {program} \"$@\"; }}\n{script}"
        );
        rig.on(1, &["sh", "-ec", &script])
    };
    let admin = format!("SWARM_SOCKET={}", cluster.node(0).socket.display());
    let working = DOCKERFILE.replace("/home", "/etc");
    fs::write(dir.join("Dockerfile"), &working)?;
    run(&admin, "swarmctl compose up -d")?;

    let token = run(&admin, from_guide("user add ci")?)?;
    let token = format!("SWARMCTL_TOKEN={}", token.trim());
    let script = from_guide("up --dry-run")?.replace("m1.example.com", "127.0.0.1");
    fs::write(dir.join("Dockerfile"), format!("{working}ENV V=second"))?;
    run(&token, &script)?;
    let version = run(&admin, "swarmctl exec shop_web sh -c 'echo $V'")?;
    assert_eq!(version, "second\n");

    let broken = "FROM busybox\nCMD echo no such module; exit 3";
    fs::write(dir.join("Dockerfile"), broken)?;
    let log = run(&token, &format!("! ({script}) 2>&1"))?;
    assert!(log.contains("exit code 3\n  | no such module\n"), "{log}");
    Ok(())
}

#[test]
#[ignore = "soak: fills the buffers between a container and a client"]
fn a_removed_user_loses_a_command_whose_output_nobody_reads() -> Result<()> {
    let Some(mut cluster) = empty_cluster(1)? else {
        return Ok(());
    };
    cluster.form_with(1, 0, &["--api", "tcp://0.0.0.0:2376"])?;
    sleepers(&cluster, 0, "app", 1)?;
    cluster.ctl_ok(0, &["user", "add", "boss", "--role", "admin"])?;
    let token = cluster.dir().join("token");
    fs::write(&token, cluster.ctl_ok(0, &["user", "token", "boss"])?)?;
    let script = format!(
        "(SWARMCTL_TOKEN_FILE={} {} --host https://127.0.0.1 exec app yes | sleep 900) \
         </dev/null >/dev/null 2>&1 &",
        token.display(),
        cluster.ctl_command(0, &[]).get_program().display(),
    );
    cluster.rig()?.on(1, &["sh", "-c", &script])?;
    let holds = |what: &str, script: &str| {
        cluster.wait(what, 3 * SOON, |cluster| {
            let line = ["exec", "app", "sh", "-c", script];
            cluster.ctl_ok(0, &line).map(|_| Some(()))
        })
    };
    holds(
        "the command to stall",
        r#"io=/proc/$(pidof yes)/io && a=$(grep wchar $io) && [ "$a" != "wchar: 0" ] &&
           sleep 5 && [ "$a" = "$(grep wchar $io)" ]"#,
    )?;
    cluster.ctl_ok(0, &["user", "rm", "boss"])?;
    holds("the command to end", "! pidof yes")
}
