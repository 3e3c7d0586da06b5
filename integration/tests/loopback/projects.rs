//! Two projects of one compose file, and several commands for one project.
//!
//! A script takes the place of `docker`. No node can run stored images, so the services have no
//! replicas, and the tests read their specs.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use integration::{Binaries, Cluster, Docker, Release};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::commands::assert_has;
use crate::images::archive;
use crate::support::SOON;
use crate::users::Site;

/// Records its calls. A build lasts while the file `hold` exists, or for at most two minutes.
const DOCKER: &str = r#"#!/bin/sh
echo "$*" >>calls
case "$*" in
build*) for i in $(seq 1200); do [ -e hold ] || break; sleep 0.1; done ;;
"image save"*) cat image.tar ;;
"image inspect"*) echo sha256:earlier ;;
esac
"#;

const BUILT: &str = "image: web, build: .";

fn install_docker(dir: &Path) -> Result<()> {
    fs::create_dir(dir.join("bin"))?;
    fs::write(dir.join("bin/docker"), DOCKER)?;
    Ok(fs::set_permissions(dir.join("bin/docker"), fs::Permissions::from_mode(0o755))?)
}

/// A machine with a checkout, and its cluster.
struct Team {
    cluster: Cluster,
    swarmctl: PathBuf,
}

impl Team {
    fn new() -> Result<Self> {
        Self::with_managers_of(Binaries::built()?)
    }

    fn with_managers_of(binaries: Binaries) -> Result<Self> {
        let mut cluster = Cluster::loopback_with(binaries, "sim")?;
        cluster.form(1, 0)?;

        install_docker(cluster.dir())?;

        let team = Self { cluster, swarmctl: Binaries::built()?.swarmctl() };
        team.git("init -q")?;
        team.declare(BUILT)?;
        Ok(team)
    }

    fn declare(&self, keys: &str) -> Result<()> {
        let deploy = "replicas: 0, update_config: {monitor: 1ms}, rollback_config: {monitor: 1ms}";
        let web = format!("{keys}, environment: {{FLAG: '${{FLAG:-}}'}}, deploy: {{{deploy}}}");
        let file = format!("services: {{web: {{{web}}}}}");
        Ok(fs::write(self.cluster.dir().join("compose.yaml"), file)?)
    }

    fn git(&self, line: &str) -> Result<String> {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=a", "-c", "user.email=a@example.com"]).args(line.split(' '));
        let done = git.current_dir(self.cluster.dir()).output()?;
        ensure!(done.status.success(), "{done:?}");
        Ok(String::from_utf8(done.stdout)?.trim().to_owned())
    }

    /// Makes a commit from which a new image is built, and returns its revision.
    fn commit(&self, content: &str) -> Result<String> {
        archive(&self.cluster, &[content.as_bytes()])?;
        self.git(&format!("commit -q --allow-empty -m {content}"))?;
        self.git("describe --always")
    }

    fn command(&self, line: &str) -> Result<Command> {
        let dir = self.cluster.dir();
        let mut command = Command::new(&self.swarmctl);
        command.arg("--socket").arg(&self.cluster.node(0).socket).args(line.split(' '));
        command.env("PATH", format!("{}/bin:{}", dir.display(), std::env::var("PATH")?));
        command.current_dir(dir).stdin(Stdio::null());
        Ok(command)
    }

    /// Runs a command that must end with a code, and returns all its output.
    fn ends(&self, code: i32, line: &str) -> Result<String> {
        let done = self.command(line)?.output()?;
        let output = String::from_utf8([done.stdout, done.stderr].concat())?;
        ensure!(done.status.code() == Some(code), "{line}: {output}");
        Ok(output)
    }

    fn ok(&self, line: &str) -> Result<String> {
        self.ends(0, line)
    }

    /// Builds and deploys a new commit, and returns the reference of its image.
    fn ship(&self, project: &str, content: &str) -> Result<String> {
        self.commit(content)?;
        self.ok(&format!("compose -p {project} up -d --build"))?;
        self.image(project)
    }

    fn inspect(&self, service: &str, field: &str) -> Result<String> {
        let format = format!("{{{{.Spec.TaskTemplate.ContainerSpec.{field}}}}}");
        Ok(self.ok(&format!("service inspect --format {format} {service}"))?.trim().to_owned())
    }

    fn image(&self, project: &str) -> Result<String> {
        self.inspect(&format!("{project}_web"), "Image")
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.cluster.dir().join(file)).unwrap_or_default()
    }

    /// Starts a command with `FLAG` set, and waits until its log, of that name, has a text.
    fn start(&self, flag: &str, line: &str, text: &str) -> Result<Child> {
        let log = fs::File::create(self.cluster.dir().join(flag))?;
        let child =
            self.command(line)?.env("FLAG", flag).stdout(Stdio::null()).stderr(log).spawn()?;
        self.cluster.wait(text, SOON, |_| Ok(self.read(flag).contains(text).then_some(())))?;
        Ok(child)
    }

    /// Starts a deploy of `live` that stays in its build until [`Self::end_build`].
    fn start_slow_deploy(&self) -> Result<Child> {
        self.commit("slow")?;
        fs::write(self.cluster.dir().join("hold"), "")?;
        self.start("slow", "compose -p live up -d --build", "building image")
    }

    fn end_build(&self) -> Result<()> {
        Ok(fs::remove_file(self.cluster.dir().join("hold"))?)
    }
}

#[test]
fn no_command_gives_a_project_the_build_of_another_but_a_push_reaches_all() -> Result<()> {
    let team = Team::new()?;
    let main = team.ship("live", "main")?;
    let branch = team.ship("trial", "branch")?;
    assert_ne!(main, branch);
    team.ship("trial", "later")?;
    team.ok("compose -p trial rollback")?;

    for line in [
        "compose -p live up -d",
        "compose -p live pull",
        "compose -p live up -d --pull always --force-recreate",
        "stack deploy -c compose.yaml live",
        "service update -d --image web live_web",
        "service update -d --pull never --image web live_web",
    ] {
        team.ok(line)?;
        assert_eq!(team.image("live")?, main, "{line}");
    }
    team.ok("service create -d --name live_new -l com.docker.stack.namespace=live web")?;
    assert_eq!(team.inspect("live_new", "Image")?, main);

    if Docker::is_installed()? {
        let update = "docker service update -d --no-resolve-image --image web live_web";
        team.cluster.docker(0).ok(update)?;
        assert_eq!(team.image("live")?, main);
    }

    team.ok("compose -p live down")?;
    team.ok("compose -p live up -d")?;
    assert_eq!(team.image("live")?, main);

    team.commit("pushed")?;
    let pushed = team.ok("image push --file image.tar web")?;
    for project in ["trial", "live"] {
        team.ok(&format!("compose -p {project} up -d"))?;
        assert_has(&pushed, &team.image(project)?);
    }
    Ok(())
}

#[test]
fn a_new_project_builds_its_own_image_and_borrows_one_only_if_it_cannot() -> Result<()> {
    let team = Team::new()?;
    team.ship("trial", "first")?;
    let branch = team.ship("trial", "branch")?;
    for line in ["stack deploy -c compose.yaml once", "compose -p once up -d --no-build"] {
        assert_has(team.ends(1, line)?, "does not take one of another project (trial)");
    }

    team.declare("image: web")?;
    assert_has(team.ok("stack deploy -c compose.yaml once")?, "that project trial has built");
    team.declare(BUILT)?;
    team.ship("trial", "later")?;
    assert_has(team.ok("stack deploy -c compose.yaml once")?, "does not use the newer image");
    assert_eq!(team.image("once")?, branch);

    team.commit("main")?;
    assert_has(team.ok("compose -p live up -d")?, "building image web");
    assert_has(team.ok("compose -p third up --dry-run")?, "would build and push image web");

    team.declare("image: web")?;
    assert_has(team.ends(1, "stack deploy -c compose.yaml third")?, "does not take one");
    Ok(())
}

#[test]
fn a_stack_takes_the_image_of_a_project_that_only_builds() -> Result<()> {
    let team = Team::new()?;
    team.commit("main")?;
    team.ok("compose -p checkout build")?;
    assert_has(team.ok("stack deploy -c compose.yaml live")?, "that project checkout has built");
    Ok(())
}

#[test]
fn a_deploy_that_would_pass_over_a_build_fails_until_the_user_chooses() -> Result<()> {
    let team = Team::new()?;
    let own = team.ship("live", "main")?;
    let deploy = "stack deploy -c compose.yaml live";

    for chosen in ["live", "checkout"] {
        team.commit(chosen)?;
        team.ok("compose -p checkout build")?;
        for line in [deploy, "compose -p live up -d", "service update -d --image web live_web"] {
            assert_has(team.ends(1, line)?, "--images-from checkout");
        }
        team.ok("compose -p live up --dry-run --build")?;

        team.ok(&format!("{deploy} --images-from {chosen}"))?;
        team.ok(deploy)?;
        assert_eq!(team.image("live")? == own, chosen == "live");
    }
    Ok(())
}

#[test]
fn production_takes_the_tag_of_a_commit_that_staging_has_built() -> Result<()> {
    let team = Team::new()?;
    for commit in ["one", "two"] {
        team.declare(&format!("image: 'web:{commit}', build: ."))?;
        let tested = team.ship("trial", commit)?;
        team.ok("compose -p live up -d --no-build")?;
        assert_eq!(team.image("live")?, tested);
    }
    Ok(())
}

#[test]
fn a_deployers_build_under_another_name_reaches_only_their_own_stack() -> Result<()> {
    let site = Site::new()?;
    let dir = site.cluster.dir();
    install_docker(dir)?;
    site.ok("root user token ci > ci.token")?;
    site.eventually("as ci user whoami")?;

    let declare = |image: &str| {
        let deploy = "replicas: 0, update_config: {monitor: 1ms}";
        let web = format!("image: {image}, build: ., deploy: {{{deploy}}}");
        fs::write(dir.join("compose.yaml"), format!("services: {{web: {{{web}}}}}"))
    };
    let build = |project: &str| format!("PATH=$PWD/bin:$PATH; as ci compose -p {project} build");

    declare("shop-web")?;
    let mut deployed = BTreeSet::new();
    for project in ["shop", "checkout", "checkout"] {
        archive(&site.cluster, &[deployed.len().to_string().as_bytes()])?;
        site.ok(&build(project))?;
        site.ok("as ci stack deploy -c compose.yaml shop")?;

        let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
        let image = site.ok(&format!("root service inspect --format {format} shop_web"))?;
        assert!(deployed.insert(image), "{project}: {deployed:?}");
    }

    declare("blog-web")?;
    site.refuses(&build("blog"), "does not belong")
}

#[test]
fn a_refused_deploy_leaves_no_image_and_moves_no_tag() -> Result<()> {
    let team = Team::new()?;
    let main = team.ship("live", "main")?;
    let stored = || team.ok("image ls --format {{.ID}},{{.Status}},{{.Projects}}");
    let before = stored()?;

    team.commit("branch")?;
    for (project, port) in [("trial", "8080"), ("live", "8081")] {
        team.declare(&format!("{BUILT}, ports: ['{port}:80']"))?;
        let deploy = format!("compose -p {project} up -d --build");

        // Another service takes the port during the build.
        fs::write(team.cluster.dir().join("hold"), "")?;
        let mut building = team.start(project, &deploy, "building image")?;
        team.ok(&format!("service create -d --name other{port} -p {port}:80 busybox"))?;
        team.end_build()?;
        assert_eq!(building.wait()?.code(), Some(1));
        assert_has(team.read(project), port);
        assert_eq!(stored()?, before);
        assert!(team.read("calls").ends_with("image tag -- sha256:earlier web\n"));

        // The next attempt is refused before its build.
        fs::remove_file(team.cluster.dir().join("calls"))?;
        assert_has(team.ends(1, &deploy)?, port);
        assert!(!team.read("calls").contains("build"), "{}", team.read("calls"));
    }

    team.declare(BUILT)?;
    team.ok("compose -p live up -d")?;
    assert_eq!(team.image("live")?, main);
    Ok(())
}

#[test]
fn a_build_keeps_its_local_tag_from_a_project_that_runs_the_plain_name() -> Result<()> {
    let team = Team::new()?;
    team.declare("image: web")?;
    team.ok("compose -p live up -d --pull never")?;

    team.declare(BUILT)?;
    team.ship("trial", "branch")?;
    assert!(!team.read("calls").contains("image tag"), "{}", team.read("calls"));

    team.declare("image: web")?;
    team.ok("compose -p live up -d")?;
    assert_eq!(team.image("live")?, "web");
    Ok(())
}

#[test]
fn images_from_takes_a_build_once_and_the_history_names_its_commit() -> Result<()> {
    for keys in [BUILT, "build: ."] {
        let team = Team::new()?;
        team.declare(keys)?;
        let main = team.ship("live", "main")?;
        let tested = team.ship("trial", "tested")?;
        let built_from = team.git("describe --always")?;
        let checkout = team.commit("readme")?;

        let refused = team.ends(1, "compose -p live up -d --images-from trail")?;
        assert_has(refused, "project trail has built no image for service live_web");
        team.ends(2, "compose -p live up -d --images-from trial --build")?;
        assert_has(team.ok("compose -p live up --dry-run --images-from trial")?, &tested);
        assert_eq!(team.image("live")?, main);

        team.ok("compose -p live up -d --images-from trial")?;
        team.ship("trial", "later")?;
        team.ok("compose -p live up -d")?;
        assert_eq!(team.image("live")?, tested.replace("trial-web", "live-web"));

        let history = team.ok("compose -p live history")?;
        assert_has(history, &format!("{checkout} (images: {built_from})"));
        assert_has(team.ok("compose -p live history 2")?, &format!("built from {built_from}"));
    }
    Ok(())
}

#[test]
fn deploys_and_removals_run_in_their_order_of_arrival_and_a_rollback_at_once() -> Result<()> {
    let team = Team::new()?;
    team.ship("live", "first")?;
    team.ship("live", "second")?;
    let mut commands = vec![team.start_slow_deploy()?];

    let up = "compose -p live up -d";
    let lines = [up, "compose -p live down", up, "stack rm live", up, up, up];
    for (number, line) in lines.iter().enumerate() {
        commands.push(team.start(&format!("flag{number}"), line, "waiting for the deploy")?);
    }
    team.ok("compose -p live rollback")?;

    team.end_build()?;
    for mut command in commands {
        assert!(command.wait()?.success());
    }
    assert_eq!(team.inspect("live_web", "Env")?, "[FLAG=flag6]");
    assert_eq!(team.ok("compose -p live history -q")?, "1\n2\n3\n");
    assert_has(team.ok("compose -p live history 2")?, "flag4 -> flag5");
    Ok(())
}

#[test]
fn a_deploy_that_was_suspended_during_its_build_does_not_replace_a_later_one() -> Result<()> {
    let team = Team::new()?;
    let main = team.ship("live", "main")?;
    let mut slow = team.start_slow_deploy()?;
    let pid = Pid::from_raw(slow.id().try_into()?);

    kill(pid, Signal::SIGSTOP)?;
    let later = team.ok("compose -p live up -d --force-recreate");
    kill(pid, Signal::SIGCONT)?;
    team.end_build()?;
    later?;

    assert_eq!(slow.wait()?.code(), Some(1));
    assert_has(team.read("slow"), "a later command has changed project live");
    assert_eq!(team.image("live")?, main);
    Ok(())
}

/// Stored by 0.5.0, the builds of all projects share one tag.
#[test]
fn projects_stay_apart_through_an_upgrade() -> Result<()> {
    let Some(old) = Release::V0_5_0.programs()? else {
        return Ok(());
    };
    let mut team = Team::with_managers_of(old.clone())?;
    team.swarmctl = old.swarmctl();
    let main = team.ship("live", "main")?;
    let stored_by_old = team.ship("trial", "old")?;

    team.cluster.upgrade_at_once()?;
    team.swarmctl = Binaries::built()?.swarmctl();
    assert_has(team.ok("compose -p live up -d")?, "may be a build of project trial");
    assert_eq!(team.image("live")?, main);

    assert_ne!(team.ship("trial", "new")?, stored_by_old);
    team.ok("compose -p live up -d")?;
    assert_eq!(team.image("live")?, main);

    // The old client would take the newest build of all projects.
    team.swarmctl = old.swarmctl();
    assert_has(team.ends(1, "compose -p live up -d")?, "upgrade swarmctl");
    team.swarmctl = Binaries::built()?.swarmctl();
    assert_eq!(team.image("live")?, main);
    Ok(())
}
