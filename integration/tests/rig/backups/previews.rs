//! The previews of a Git source with a private registry and real backups, and the expiry of one.
//!
//! The steps share one cluster, because its start and its first backup take most of the time.

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip};

use super::copies::USERS;
use super::{SLOW, assert_has, ctl, exec, file, wait_listed};
use crate::git::{COMMIT, SERVER, run_script};
use crate::support::cluster;

const SHOP: &str = r#"
x-preview: {expires: "${EXPIRES:-1h}", basic-auth.secret: reviewers}
services:
  web:
    image: 127.0.0.1:5000/shop-web:${GIT_COMMIT}
    build: .
    command: [httpd, -f, -p, "8000", -h, /www]
    stop_signal: SIGKILL
    volumes: ["www:/www"]
    x-routes: ["shop.internal:8000"]
volumes:
  www: {x-backup: disk}
"#;

/// What a pipeline previews. Its volume has the name of production's.
const BUILT: &str = r#"
services:
  web:
    build: .
    command: [sleep, "900"]
    stop_signal: SIGKILL
    volumes: ["www:/www"]
volumes:
  www: {name: shop_www}
"#;

/// The user `ann` with the password `password`. The registry takes only bcrypt.
const REGISTRY_USERS: &str = "ann:$2b$04$abcdefghijklmnopqrstuughE8Ev8uGFaUgY2cNEySvxngrb/Jzdm\n";

const REGISTRY_CONFIG: &str = "{version: 0.1, storage: {inmemory: {}}, \
    http: {addr: '127.0.0.1:5000'}, auth: {htpasswd: {realm: test, path: registry-users}}}";

/// Pushes the image of the checked-out commit. The engine forgets it, so the node needs the login.
const PUSH_IMAGE: &str = r#"commit=$(git -C ops rev-parse HEAD)
image=127.0.0.1:5000/shop-web:$commit
printf 'FROM busybox\nENV COMMIT=%s\n' $commit | docker build -q -t $image -
docker push $image; docker rmi $image"#;

/// Lists what runs and what is stored, on the host and in the cluster.
const INVENTORY: &str = "docker ps --format '{{.Names}}' | sort; docker volume ls -q | sort
docker network ls --format '{{.Name}}' | sort
for kind in service network secret image; do swarmctl $kind ls -q | sort; done";

/// The only host.
const HOST: usize = 1;

/// Runs a script as a user whose Docker configuration the node does not read.
fn run(cluster: &Cluster, script: &str) -> Result<String> {
    let script = format!("export DOCKER_CONFIG=$PWD/docker DOCKER_BUILDKIT=0\n{script}");
    Ok(run_script(cluster, &script)?.trim().to_owned())
}

fn run_in(cluster: &Cluster, service: &str, script: &str) -> Result<String> {
    exec(cluster, HOST, service, &["sh", "-c", script])
}

fn start_private_registry(cluster: &Cluster) -> Result<()> {
    file(cluster, "registry-users", REGISTRY_USERS)?;
    file(cluster, "registry.yml", REGISTRY_CONFIG)?;
    run(cluster, "setsid -f docker-registry serve registry.yml </dev/null >/dev/null 2>&1")?;

    let probe = "curl -s -m5 --noproxy '*' -o /dev/null -w '%{http_code}' 127.0.0.1:5000/v2/";
    cluster.wait("the registry to ask for a login", SLOW, |cluster| {
        Ok((run(cluster, probe)? == "401").then_some(()))
    })?;
    run(cluster, "echo password | docker login -u ann --password-stdin 127.0.0.1:5000").map(drop)
}

/// Waits until a service runs the image of the checked-out commit.
fn await_commit(cluster: &Cluster, service: &str) -> Result<()> {
    let commit = run(cluster, "git -C ops rev-parse HEAD")?;
    run_in(cluster, service, &format!("test $COMMIT = {commit}")).map(drop)
}

/// Deploys `shop` from a commit whose image is pushed only later.
fn deploy_production(cluster: &Cluster) -> Result<()> {
    file(cluster, "compose.yaml", SHOP)?;
    run(cluster, SERVER)?;
    run(cluster, COMMIT)?;
    run(
        cluster,
        "mkdir store; swarmctl backup target add disk $PWD/store --cron=@yearly
         swarmctl ingress enable
         swarmctl git add shop ssh://root@127.0.0.1:2222$PWD/ops --path shop --interval 5s \
           --host shop.internal --with-registry-auth
         swarmctl git ls --format '{{.DeployKey}}' > authorized",
    )?;

    assert_has(run(cluster, "swarmctl git sync shop 2>&1 || echo exit code $?")?, "exit code 3");
    assert_has(run(cluster, "swarmctl git status shop")?, "push the image");

    run(cluster, PUSH_IMAGE)?;
    wait_listed(cluster, 0, "git ls --format={{.Status}}", "deployed")?;
    await_commit(cluster, "shop_web")
}

/// Leaves `backed-up` in production's newest backup, and `live` in its volume.
fn back_up_production(cluster: &Cluster) -> Result<()> {
    wait_listed(cluster, 0, "backup status --format={{.Volume}}={{.Status}}", "shop_www=ok")?;
    run_in(cluster, "shop_web", "echo backed-up > /www/index.html; sync")?;
    ctl(cluster, 0, "volume backup shop_www")?.ok()?;
    run_in(cluster, "shop_web", "echo live > /www/index.html").map(drop)
}

/// Returns production's container, its data, and the snapshots of all volumes.
fn production(cluster: &Cluster) -> Result<String> {
    let containers = cluster.rig()?.containers(HOST, "shop_web")?;
    let data = run_in(cluster, "shop_web", "grep -r . /www")?;
    let find = "find store -type f -path '*/snapshots/*' -not -path 'store/cluster/*' | sort";
    let snapshots = run(cluster, find)?;
    ensure!(data.contains("live") && !snapshots.is_empty(), "{data}\n{snapshots}");
    Ok(format!("{containers:?}\n{data}\n{snapshots}"))
}

/// Gives a branch a new commit, and then its image. Returns when its preview runs that.
fn push_branch(cluster: &Cluster, branch: &str) -> Result<()> {
    run(cluster, &format!("git -C ops checkout -q --detach; echo {branch} >> ops/log\n{COMMIT}"))?;
    run(cluster, &format!("git -C ops branch -f {branch}"))?;
    wait_listed(cluster, 0, "git status shop", &format!("Preview of {branch}: waiting"))?;

    run(cluster, PUSH_IMAGE)?;
    wait_listed(cluster, 0, "git status shop", &format!("Preview of {branch}: deployed"))?;
    await_commit(cluster, &format!("{branch}-shop_web"))
}

fn assert_a_branch_gets_data_only_by_the_grant(cluster: &Cluster) -> Result<()> {
    ctl(cluster, 0, &format!("secret create shop_reviewers {}", file(cluster, "users", USERS)?))?
        .ok()?;
    ctl(cluster, 0, "stack grant shop --preview-domain pr.internal")?.ok()?;
    ctl(cluster, 0, "git update shop --preview-branches pr-*")?.ok()?;
    push_branch(cluster, "pr-1")?;
    assert_eq!(run_in(cluster, "pr-1-shop_web", "ls -A /www")?, "");

    ctl(cluster, 0, "stack grant shop --preview-data")?.ok()?;
    push_branch(cluster, "pr-2")?;
    assert_eq!(run_in(cluster, "pr-2-shop_web", "cat /www/index.html")?, "backed-up");
    let listed = run(cluster, "swarmctl compose -p shop previews --format '{{.Name}}={{.Data}}'")?;
    assert_eq!(listed, "pr-1=none\npr-2=isolated");

    // The next commit keeps what the preview has written.
    run_in(cluster, "pr-2-shop_web", "echo reviewed > /www/index.html; echo new > /www/new")?;
    push_branch(cluster, "pr-2")?;
    let resolve = format!("pr-2-shop.pr.internal:443:{}", cluster.rig()?.address(HOST));
    let url = "https://pr-2-shop.pr.internal/";
    let get = ["curl", "-sk", "-m5", "--resolve", &resolve, "-u", "ann:password", url];
    cluster.wait("the preview to answer", SLOW, |cluster| {
        Ok((cluster.rig()?.client(&get)?.trim() == "reviewed").then_some(()))
    })
}

/// Production, the previews of both branches, and two objects with similar names must stay.
fn assert_the_expiry_removes_one_preview(cluster: &Cluster) -> Result<()> {
    run(cluster, "docker tag busybox 77-shop-web; swarmctl image push 77-shop-web")?;
    run(cluster, "docker volume create 77-shop_www")?;
    let before = run(cluster, INVENTORY)?;

    std::fs::create_dir(cluster.dir().join("pipeline"))?;
    file(cluster, "pipeline/compose.yaml", BUILT)?;
    file(cluster, "pipeline/Dockerfile", "FROM busybox\nCOPY compose.yaml /\n")?;
    let up = "cd pipeline; swarmctl compose -p shop --preview 7 up -d";
    run(cluster, &format!("{up} --build"))?;
    run_in(cluster, "7-shop_web", "echo expired > /www/index.html")?;

    let remains = || {
        let lists = "docker ps -a; docker volume ls; swarmctl network ls; swarmctl image ls";
        let listed = run(cluster, &format!("{lists}; swarmctl compose -p shop previews"))?;
        anyhow::Ok(listed.replace("77-shop", ""))
    };
    let listed = remains()?;
    for name in ["7-shop_web", "7-shop_www", "7-shop_default", "7-shop-web"] {
        assert_has(&listed, name);
    }

    // Only now does the lifetime become short, so that a slow build cannot outlast it.
    run(cluster, "swarmctl compose -p shop env set EXPIRES=30s; swarmctl git sync shop")?;
    run(cluster, &format!("{up} --no-wait"))?;
    cluster.wait("the expiry", SLOW, |cluster| {
        let listed = remains()?;
        ensure!(!listed.contains("7-shop"), "{listed}");
        let after = run(cluster, INVENTORY)?;
        ensure!(after == before, "before:\n{before}\nafter:\n{after}");
        Ok(Some(()))
    })
}

#[test]
#[ignore = "soak: runs a registry, a Git server, backups and three previews on a host"]
fn previews_from_git_and_a_private_registry_leave_production_alone_and_expire() -> Result<()> {
    for program in ["restic", "sshd", "docker-registry"] {
        if program_or_skip(program)?.is_none() {
            return Ok(());
        }
    }
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };

    start_private_registry(&cluster)?;
    deploy_production(&cluster)?;
    back_up_production(&cluster)?;
    let before = production(&cluster)?;

    assert_a_branch_gets_data_only_by_the_grant(&cluster)?;
    assert_eq!(production(&cluster)?, before);

    assert_the_expiry_removes_one_preview(&cluster)?;
    assert_eq!(production(&cluster)?, before);
    Ok(())
}
