//! Users reach a follower over TLS, with `swarmctl` and with `docker`, and get only their role.

use anyhow::Result;
use integration::{Cluster, Docker, Output, Problems, Role, expect_problems};

use crate::advice::advice;
use crate::images::archive;
use crate::support::{SOON, reserve_port};

const SHOP: &str = r#"
services:
  web:
    image: busybox
    environment: {PASSWORD: canary}
    ports: ["8080:80"]
    volumes: ["data:/data"]
    secrets: [key]
    configs: [site]
volumes: {data: {}}
secrets: {key: {file: ./compose.yaml}}
configs: {site: {content: canary}}
"#;

/// Two managers. Users connect to the second, which forwards their calls.
pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    pub(crate) address: String,
}

impl Site {
    pub(crate) fn new() -> Result<Self> {
        Self::with_executor("sim")
    }

    pub(crate) fn with_executor(executor: &str) -> Result<Self> {
        let mut cluster = Cluster::loopback(executor)?;
        let first_audit = format!("--audit-log={}/first-audit", cluster.dir().display());
        cluster.form_with(1, 0, &[&first_audit])?;
        let port = reserve_port()?;
        let address = port.local_addr()?.to_string();
        let audit = cluster.dir().join("audit").display().to_string();
        let read_only = format!("unix://{}/read-only.sock,read-only", cluster.dir().display());
        let tcp = format!("tcp://{address}");
        let flags = ["--api", &tcp, "--api", &read_only, "--audit-log", &audit];
        cluster.join(0, Role::Manager, &flags)?;
        std::fs::write(cluster.dir().join("compose.yaml"), SHOP)?;
        let site = Self { cluster, address };
        site.ok("root user add ci --role deployer --stack shop; root user add eye --role viewer
            root user add boss --role admin
            root service create -d --name other --env PASSWORD=canary busybox")?;
        Ok(site)
    }

    /// In a script, `root` is the control socket, and `as USER` is a token.
    fn script(&self, script: &str) -> String {
        let command = self.cluster.ctl_command(1, &[]);
        let (program, dir) = (command.get_program().display(), self.cluster.dir().display());
        let (socket, address) = (self.cluster.node(1).socket.display(), &self.address);
        format!(
            "cd {dir}; export DOCKER_CONFIG={dir}/docker; unset DOCKER_HOST
            root() {{ {program} --socket {socket} \"$@\"; }}
            as() {{ u=$1; shift; SWARMCTL_TOKEN_FILE=$u.token {program} -H https://{address} \"$@\"; }}
            {script}"
        )
    }

    pub(crate) fn run(&self, script: &str) -> Result<Output> {
        self.cluster.docker(1).sh(&self.script(script))
    }

    pub(crate) fn ok(&self, script: &str) -> Result<String> {
        self.run(script)?.ok()
    }

    pub(crate) fn refuses(&self, script: &str, words: &str) -> Result<()> {
        let error = self.run(script)?.refused(1)?;
        anyhow::ensure!(error.contains(words), "{script}: {error}");
        Ok(())
    }

    /// The follower learns of a credential a moment after the leader.
    pub(crate) fn eventually(&self, script: &str) -> Result<()> {
        self.cluster.wait(script, SOON, |_| Ok(self.ok(script).ok().map(drop)))
    }
}

#[test]
fn a_deployer_runs_a_project_with_a_token_until_they_are_removed() -> Result<()> {
    let mut site = Site::new()?;
    site.ok("for u in ci eye boss; do root user token $u > $u.token; done")?;
    site.eventually("as boss user ls")?;
    assert_eq!(site.ok("as ci user whoami")?.trim(), "ci (deployer of shop)");
    site.refuses("as ci compose -p shop up -d", "--port 8080")?;
    site.ok("as boss stack grant shop --port 8080; as ci compose -p shop up -d")?;
    site.refuses("as ci compose -p blog up -d", "not in any of your stacks")?;
    assert!(site.ok("as ci compose -p shop up -d")?.contains("unchanged"));

    assert!(site.ok("as ci service inspect shop_web")?.contains("canary"));
    let seen = site.ok("as ci service inspect other; as eye service inspect shop_web other
        as eye config inspect --pretty shop_site; as eye node ls; as eye cluster status
        as eye service ps other; as eye alert ls; as eye volume ls; as eye route ls")?;
    assert!(!seen.contains("canary") && seen.contains("hidden"), "{seen}");
    let built = site.cluster.dir().join("built.yaml");
    let preview = format!("as ci compose -p shop -f {} up --build --dry-run", built.display());
    std::fs::write(&built, "services: {app: {build: ., image: shop/app}}")?;
    site.refuses(&preview, "name a new image STACK-NAME")?;
    std::fs::write(&built, "services: {app: {build: ., image: shop-app}}")?;
    site.ok(&preview)?;

    site.refuses("as ci service rm other", "does not belong")?;
    site.refuses("as ci service logs other", "does not belong")?;
    site.refuses("as ci exec other true", "does not belong")?;
    site.refuses("as eye service scale shop_web=2", "a viewer may not")?;
    site.refuses("as ci join-token worker", "a deployer may not")?;
    site.refuses("as ci user token boss", "a deployer may not")?;

    site.cluster.stop(1)?;
    site.cluster.resume(1)?;
    site.eventually("as ci service scale shop_web=2")?;
    let ended = site.ok("as ci service logs -f shop_web 2> logs & pid=$!
        sleep 1; root user rm ci; wait $pid || cat logs")?;
    assert!(ended.contains("not valid"), "{ended}");
    site.refuses("as ci service ls", "not valid")?;
    let audit = site.ok("grep user:ci audit")?;
    assert!(audit.contains("Releases/Start") && audit.contains("refusal"), "{audit}");
    site.ok("root user add ci --role deployer --stack shop; root user token ci > ci.token")?;
    site.eventually("as ci user whoami")?;
    site.ok("as ci compose -p shop down").map(drop)
}

#[test]
fn only_admins_see_whose_token_expires() -> Result<()> {
    expect_problems(&[Problems::Access]);
    let site = Site::new()?;
    site.ok("for user in ci eye boss; do root user token $user > $user.token; done
        root user token --expires=13d boss")?;
    site.eventually("as boss alert ls | grep 'of user boss'")?;

    for user in ["ci", "eye"] {
        let listed = site.ok(&format!("as {user} alert ls"))?;
        assert!(!listed.contains("boss"), "{listed}");
    }
    Ok(())
}

#[test]
fn a_token_fails_over_to_the_next_manager_of_a_list() -> Result<()> {
    let site = Site::new()?;
    site.ok("root user token ci > ci.token")?;
    site.eventually("as ci user whoami")?;

    // This port accepts connections and never answers, like a machine that hangs.
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    let hosts = format!("https://{}, https://{}", silent.local_addr()?, site.address);
    let program = site.cluster.ctl_command(1, &[]).get_program().display().to_string();
    let output =
        site.ok(&format!("SWARMCTL_TOKEN_FILE=ci.token {program} -H '{hosts}' user whoami 2>&1"))?;

    assert!(output.contains("trying the next manager") && output.contains("deployer"), "{output}");
    Ok(())
}

#[test]
fn docker_logs_in_with_a_certificate_and_gets_only_its_role() -> Result<()> {
    if !Docker::is_installed()? {
        return Ok(());
    }
    let site = Site::new()?;
    site.ok(&format!(
        "root stack grant shop --port 8080
        sed -i 's/content: canary/file: compose.yaml/' compose.yaml
        for u in ci eye boss; do
            root user docker-context $u --endpoint tcp://{} | docker context import $u -
        done",
        site.address
    ))?;
    site.eventually("docker -c boss service inspect other | grep canary")?;
    site.ok("docker -c ci stack deploy --resolve-image never -c compose.yaml shop")?;
    let seen = site.ok("docker -c eye service inspect shop_web other; docker -c eye info
        docker -c ci service inspect other; docker -c eye config inspect --pretty shop_site")?;
    assert!(!seen.contains("canary") && !seen.contains("SWMTKN"), "{seen}");
    site.refuses("docker -c ci service rm other", "does not belong")?;
    site.refuses("docker -c ci ps", "a deployer may not")?;
    site.refuses("docker -c ci swarm join-token worker", "a deployer may not")?;
    site.refuses("docker -c eye service rm shop_web", "a viewer may not")?;
    site.ok("docker -c ci stack rm shop")?;
    site.ok("docker -c eye events & pid=$!; sleep 1; root user rm eye; wait $pid || true")?;
    site.refuses("docker -c eye service ls", "not valid")?;
    site.ok("grep user:ci audit | grep Control/CreateService").map(drop)
}

#[test]
fn a_node_that_runs_host_processes_gets_no_session_where_deployers_have_deployed() -> Result<()> {
    let mut site = Site::new()?;
    site.ok("root user token ci > ci.token")?;
    site.eventually(
        "as ci service create -d --name shop_all --mode global busybox touch $PWD/ran",
    )?;
    let node = site.cluster.add(&["--executor", "process"]);
    let [token, seed] = crate::advice::worker_join_args(&site.cluster)?;
    site.cluster.start(node, &["join", &token, &seed])?;
    let refused = "root node inspect $(root node ls -q) | grep 'does not isolate'";
    site.eventually(refused)?;
    assert!(site.cluster.node(node).stdout_text().is_empty());

    // The deployer's command outlives the deployer.
    site.ok("root user rm ci")?;
    site.cluster.kill(node)?;
    let before = site.cluster.node(node).logged().matches("not isolate").count();
    site.cluster.start(node, &["run"])?;
    site.cluster.wait("another refusal", SOON, |cluster| {
        let now = cluster.node(node).logged().matches("not isolate").count();
        Ok((now > before).then_some(()))
    })?;
    site.ok("root service rm shop_all")?;
    site.cluster.ready(node)?;
    site.ok("root service create -d --name own --mode global busybox touch $PWD/own")?;
    site.eventually("test -e own")?;
    site.ok("test ! -e ran").map(drop)
}

#[test]
fn a_deployer_replaces_an_admins_image_only_after_the_stack_has_adopted_it() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let mut site = Site::new()?;
    let first = archive(&site.cluster, &[b"first"])?;
    site.ok(&format!(
        "root user token ci > ci.token; root image push --file {first}
        root service create -d --name shop_web --label com.docker.stack.namespace=shop web:1"
    ))?;
    site.eventually("as ci image ls")?;
    let push = format!("as ci image push --file {}", archive(&site.cluster, &[b"second"])?);
    let error = site.run(&push)?.refused(1)?;
    let adopt = advice("ask them to run: swarmctl stack grant STACK --adopt").printed_in(&error)?;
    adopt.with(&["shop"]).run(&mut site.cluster, 0)?;
    site.eventually(&push)
}

const PRIVILEGED: &str = "
services:
  agent: {image: shop-agent, volumes: ['/srv:/host'], configs: [inline, shop_script]}
configs: {inline: {content: text}, shop_script: {external: true}}
";

#[test]
fn a_deployer_cannot_replace_the_image_or_config_of_a_privileged_service() -> Result<()> {
    let site = Site::new()?;
    std::fs::write(site.cluster.dir().join("agent.yaml"), PRIVILEGED)?;
    let deploy = "root stack deploy --detach -c agent.yaml shop";
    let create = "config create --label com.docker.stack.namespace=shop shop_script agent.yaml";
    let push = |who: &str, layer: &[u8]| -> Result<String> {
        let file = archive(&site.cluster, &[layer])?;
        Ok(format!("{who} image push --file {file} shop-agent"))
    };
    site.ok(&push("root", b"first")?)?;
    site.ok(&format!("root user token ci > ci.token; root {create}; {deploy}"))?;
    site.eventually("as ci image ls")?;
    site.refuses(&push("as ci", b"second")?, "settings that are for admins")?;
    site.ok(&push("root", b"third")?)?;
    assert!(site.ok(deploy)?.contains("updated service"));

    site.ok(&format!("as ci service rm shop_agent; as ci config rm shop_script; as ci {create}"))?;
    site.refuses(deploy, "may come from a deployer")
}

#[test]
fn a_deployment_does_not_give_privileges_to_the_image_that_a_deployer_chose() -> Result<()> {
    expect_problems(&[Problems::Data]);
    let site = Site::new()?;
    site.ok("root user token ci > ci.token
        echo 'services: {agent: {image: busybox, volumes: [\"/srv:/host\"]}}' > agent.yaml")?;
    site.eventually(
        "as ci service create -d --name shop_agent --label com.docker.stack.namespace=shop \
         --label com.docker.stack.image=busybox other.test/own",
    )?;

    // An update keeps that image, and a deploy gives the service the image of its file.
    let update = "root service update -d --mount-add type=bind,src=/srv,dst=/host shop_agent";
    site.refuses(update, "may come from a deployer")?;
    site.ok("root stack deploy --detach --resolve-image changed -c agent.yaml shop")?;
    site.eventually("root service ls --format {{.Image}} | grep busybox").map(drop)
}

#[test]
fn a_deployers_unchanged_deployment_with_a_login_keeps_the_rollback_target() -> Result<()> {
    let site = Site::new()?;
    site.ok(r#"mkdir -p docker; root user token ci > ci.token
        echo '{"auths":{"a.test":{"username":"u","password":"p"}}}' > docker/config.json"#)?;
    site.eventually("as ci user whoami")?;
    // Without tasks, no update is in progress when the next deployment starts.
    let deploy = |tag: u8| {
        site.ok(&format!(
            "echo 'services: {{api: {{image: \"a.test/a:{tag}\", deploy: {{replicas: 0}}}}}}' >a.yml
            as ci stack deploy --detach --with-registry-auth --resolve-image never -c a.yml shop"
        ))
    };
    deploy(1)?;
    assert!(deploy(2)?.contains("updated service"));
    assert!(deploy(2)?.contains("unchanged service"));
    assert!(site.ok("root service inspect shop_api")?.contains("a.test/a:1"));
    Ok(())
}
