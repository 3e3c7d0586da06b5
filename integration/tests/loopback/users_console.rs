//! The console behind the ingress: its logins, and every route as every role.

use anyhow::{Context, Result};
use policy::{CONSOLE_TABLE, CallerKind, console_row};
use types::access::Role;

use crate::advice::advice;
use crate::commands::assert_has;
use crate::users::Site;

pub(crate) const URL: &str = "https://console.internal:18443";

/// A cluster whose console is published. Browsers connect to a worker.
struct Published {
    site: Site,
    entry: String,
}

impl Published {
    fn new() -> Result<Self> {
        let mut site = Site::new()?;
        let worker = site.cluster.join(0, integration::Role::Worker, &[])?;
        let output = site.run("root user link eye")?.refused(1)?;
        let publish = advice("run `swarmctl console publish HOST` first").printed_in(&output)?;
        let output = site.run("root console publish a.internal")?.refused(1)?;
        // A simulated node does not say that it has a proxy, so the command waits for none.
        site.eventually("root ingress enable --http-port=18080 --https-port=18443")?;
        advice("needs the ingress\nhint: run `swarmctl ingress enable`")
            .printed_in(&output)?
            .run(&mut site.cluster, 0)?;
        let url = publish.with(&["console.internal"]).run(&mut site.cluster, 0)?;
        assert_eq!(url.trim(), URL);
        let link = advice("to let a user log in, run `swarmctl user link NAME`");
        assert_has(link.with(&["eye"]).run(&mut site.cluster, 0)?, URL);
        site.eventually("root ingress ca > ca.pem")?;
        let entry = site.cluster.node(worker).address.clone();
        let this = Self { site, entry };
        this.site.eventually(&this.curl("", "/ | grep 'not logged in'"))?;
        Ok(this)
    }

    /// Returns a command that prints the body and then the status. `rest` is a path and further
    /// arguments.
    fn curl(&self, jar: &str, rest: &str) -> String {
        format!(
            "curl -sS -m20 --noproxy '*' --cacert ca.pem --connect-to ::{}: -b {jar}.jar \
             -c {jar}.jar -w ' %{{http_code}}' {URL}{rest}",
            self.entry
        )
    }

    fn get(&self, jar: &str, path: &str) -> Result<String> {
        self.site.ok(&self.curl(jar, &format!("'{path}'")))
    }

    /// Only the status. The first byte of the body ends the request, because streams have no end.
    fn status(&self, jar: &str, path: &str) -> Result<String> {
        self.site.ok(&self.curl(jar, &format!("'{path}' -No /dev/full || true")))
    }

    fn post(&self, jar: &str, path: &str, form: &str) -> Result<String> {
        let rest = format!("{path} -i -H 'Origin: {URL}' -d '{form}'");
        self.site.ok(&self.curl(jar, &rest))
    }

    /// Logs in with a new link. Returns the submitted form and the response.
    fn log_in(&self, user: &str) -> Result<(String, String)> {
        let link = self.site.ok(&format!("root user link {user}"))?;
        let path = link.trim().strip_prefix(URL).context("another address")?;
        let open = self.curl(user, &format!("'{path}' | grep 'logs you in as {user}'"));
        self.site.eventually(&open)?;
        let form = path.replace("/login?", "");
        let answer = self.post(user, "/login", &form)?;
        assert_has(&answer, " 303");
        Ok((form, answer))
    }

    fn inspect(&self, object: &str, field: &str) -> Result<String> {
        let line = format!("root {object} --format '{{{{{field}}}}}'");
        Ok(self.site.ok(&line)?.trim().to_owned())
    }

    fn scale_form(&self, service: &str) -> Result<String> {
        let read = |field| self.inspect(&format!("service inspect {service}"), field);
        let (id, version) = (read(".ID")?, read(".Version.Index")?);
        Ok(format!("id={id}&version={version}&replicas=2"))
    }
}

#[test]
fn a_user_logs_in_once_with_a_link_and_stays_until_the_login_is_ended() -> Result<()> {
    let console = Published::new()?;
    let site = &console.site;
    let (spent, answer) = console.log_in("boss")?;
    let cookie = answer.lines().find(|l| l.contains("__Host-swarm-console="));
    assert_has(cookie.context("no cookie")?, "; Path=/; Secure; HttpOnly; SameSite=Strict");
    assert_has(console.get("boss", "/")?, "Cluster map");
    assert_has(console.post("other", "/login", &spent)?, "not logged in");
    assert_has(site.ok("root route ls")?, "console.internal");

    let form = console.scale_form("other")?;
    for origin in ["", "https://app.internal:18443", "http://console.internal:18443"] {
        let forged = format!("/service/scale -H 'Origin: {origin}' -d '{form}'");
        assert_has(site.ok(&console.curl("boss", &forged))?, "wrong host or origin");
    }
    assert_has(console.post("boss", "/service/scale", &form)?, " 303");
    assert_has(console.post("boss", "/service/scale", &form)?, "out of date");
    site.refuses(
        "root service create -d --name thief --route console.internal/a:80 busybox",
        "belongs to the web console",
    )?;

    // A copy of the cookie is invalid after the logout.
    site.ok("cp boss.jar copy.jar")?;
    assert_has(console.post("boss", "/logout", "")?, "logged out");
    assert_has(console.get("copy", "/")?, "not logged in");

    console.log_in("eye")?;
    let follow = console.curl("eye", "/changes -N > changes");
    site.ok(&format!(
        "{follow} & pid=$!; timeout 20 sh -c 'until grep -q data changes; do sleep 0.1; done'
        root user rm eye; wait $pid"
    ))?;
    assert_has(console.get("eye", "/")?, "not logged in");

    console.log_in("ci")?;
    assert_has(console.post("ci", "/node/drain", "")?, " 403");
    // Either manager may have served a request.
    let reasons = ["link has been used", "wrong host or origin", "role deployer may not"];
    site.cluster.wait("the refusals to be logged", crate::support::SOON, |_| {
        let audit = site.ok("cat first-audit audit")?;
        Ok(reasons.iter().all(|reason| audit.contains(reason)).then_some(()))
    })?;
    site.ok("root console unpublish; ! root user ls | grep session")?;
    site.eventually(&format!("! {}", console.curl("ci", "/ -f")))
}

/// Makes two releases of the stack `shop`, as the deployer `ci`.
fn deploy_twice(site: &Site) -> Result<()> {
    site.ok("root user token ci > ci.token; root stack grant shop --port 8080")?;
    site.eventually("as ci compose -p shop up -d")?;
    site.ok("sed -i 's/PASSWORD: canary/PASSWORD: second-canary/' compose.yaml")?;
    site.ok("as ci compose -p shop up -d").map(drop)
}

fn running_task(site: &Site, service: &str) -> Result<String> {
    let line = format!("root service ps -q --no-trunc -f desired-state=running {service}");
    Ok(site.ok(&line)?.trim().to_owned())
}

#[test]
#[ignore = "soak: waits for three releases"]
fn a_rollback_and_a_shell_are_held_to_the_stack_and_the_origin_and_audited() -> Result<()> {
    let console = Published::new()?;
    let site = &console.site;
    deploy_twice(site)?;
    console.log_in("ci")?;
    console.log_in("eye")?;
    let shell = |jar: &str, service: &str, origin: &str| {
        let task = running_task(site, service)?;
        let rest = format!(
            "/task/shell?id={task} --http1.1 -iN -m3 -H 'Origin: {origin}' \
             -H 'Connection: Upgrade' -H 'Upgrade: websocket' -H 'Sec-WebSocket-Version: 13' \
             -H 'Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==' | tr -cd '[:print:]'"
        );
        site.ok(&console.curl(jar, &rest))
    };
    for origin in ["", "https://app.internal:18443"] {
        assert_has(shell("ci", "shop_web", origin)?, "wrong host or origin");
    }
    assert_has(shell("eye", "shop_web", URL)?, "your role is viewer");
    assert_has(shell("ci", "other", URL)?, "does not belong");
    assert_has(shell("ci", "shop_web", URL)?, "HTTP/1.1 101");

    for path in ["/release?id=shop&number=2", "/service?id=shop_web"] {
        assert_has(console.get("ci", path)?, "second-canary");
        let page = console.get("eye", path)?;
        assert!(page.ends_with(" 200") && !page.contains("canary"), "{page}");
    }
    let roll_back = |form| console.post("ci", "/stack/rollback", form);
    assert_has(roll_back("id=shop&number=1&newest=1")?, "since you opened");
    assert_has(roll_back("id=shop&number=9&newest=2")?, "release 9");
    assert_has(roll_back("id=shop&number=1&newest=2&harms=1")?, "the form has not shown");
    let form = console.get("ci", "/stack/rollback?id=shop&number=1")?;
    assert_has(&form, "variable PASSWORD gets an earlier value");
    let shown = form.split(r#"name="harms" value=""#).nth(1).unwrap_or_default();
    let shown = shown.split('"').next().unwrap_or_default();
    let confirmed = format!("id=shop&number=1&newest=2&harms={shown}");
    assert_has(console.post("ci", "/stack/rollback", &confirmed)?, "number=3");
    site.eventually("root service inspect shop_web -f '{{json .Spec}}' | grep PASSWORD=canary")?;
    let restore = |form| console.post("ci", "/volume/restore", form);
    assert_has(restore("id=shop_data&slot=0")?, "choose a backup");
    assert_has(restore("id=shop_data&slot=0&snapshot=1234")?, "choose between");
    assert_has(restore("id=shop_data&slot=0&snapshot=1234&into=copy")?, "enter the name");
    assert_has(restore("id=shop_data&slot=0&snapshot=1234&into=live&name=x")?, "named a new");
    assert_has(restore("id=shop_data&slot=0&snapshot=1234&into=live")?, "no backup target");

    // Either manager may have served a request.
    let audit = site.ok("cat first-audit audit")?;
    for call in ["Exec/Run", "Releases/Rollback", "Backups/Start"] {
        let is_entry = |line: &str| line.contains("user:ci") && line.contains(call);
        assert!(audit.lines().any(is_entry), "{call}: {audit}");
    }
    Ok(())
}

#[test]
fn every_role_gets_the_routes_of_the_table_and_only_its_own_stack() -> Result<()> {
    let console = Published::new()?;
    let site = &console.site;
    deploy_twice(site)?;
    let task = running_task(site, "shop_web")?;
    let own = console.inspect("service inspect shop_web", ".ID")?;
    let node = site.cluster.node(0).name.clone();
    // This cluster has no such operation, backup or Git source.
    let missing =
        ["/operation", "/volume/restore", "/stack/sync", "/stack/resume", "/stack/attempt"];
    for (user, role) in ["eye", "ci", "boss"].into_iter().zip(Role::ALL) {
        console.log_in(user)?;
        for (path, _) in CONSOLE_TABLE {
            let id = match *path {
                "/task" | "/task/shell" | "/logs/task" => task.trim(),
                "/stack" | "/logs/stack" | "/release" => "shop",
                _ if path.starts_with("/stack/") || path.starts_with("/preview") => "shop",
                _ if path.starts_with("/node") => node.as_str(),
                _ if path.starts_with("/volume") => "shop_data",
                _ => own.as_str(),
            };
            let allows = console_row(path).is_some_and(|r| r.allows(CallerKind::User(role)));
            let target = format!("{path}?id={id}&slot=0&number=1");
            let output = console.status(user, &target)?;
            let status = if !allows {
                " 403"
            } else if missing.contains(path) {
                " 404"
            } else if *path == "/node/recover" {
                // The node is not down.
                " 400"
            } else {
                " 200"
            };
            assert!(output.ends_with(status), "{user} {path}: {output}");
            if role == Role::Viewer {
                assert!(console.status("nobody", &target)?.ends_with(" 403"), "{path}");
            }
            if !allows {
                let output = console.post(user, path, &console.scale_form("shop_web")?)?;
                assert!(output.ends_with(" 403"), "{user} {path}: {output}");
            }
        }
    }

    let (form, other) = (console.scale_form("other")?, "service inspect other");
    assert_has(console.post("ci", "/service/scale", &form)?, "does not belong");
    assert_has(console.post("ci", "/service/restart", &form)?, "does not belong");
    let logs = format!("/logs/service?id={}", console.inspect(other, ".ID")?);
    assert_has(console.get("ci", &logs)?, "does not belong");
    assert_eq!(console.scale_form("other")?, form);
    let form = console.scale_form("shop_web")?;
    assert_has(console.post("ci", "/service/scale", &form)?, " 303");
    let replicas = ".Spec.Mode.Replicated.Replicas";
    assert_eq!(console.inspect("service inspect shop_web", replicas)?, "2");
    Ok(())
}

#[test]
fn a_deployer_changes_a_variable_whose_value_no_page_shows() -> Result<()> {
    let console = Published::new()?;
    let site = &console.site;
    site.ok("root stack grant shop --port 8080; root compose -p shop up -d")?;
    console.log_in("ci")?;
    let save = |form: &str| console.post("ci", "/stack/variable", form);

    assert_has(save("id=shop&variable=+PASSWORD+&value=tell%24tale%0D%0Atwo%0D%0A")?, " 303");
    assert_has(save("id=shop&variable=PASSWORD&value=")?, "nothing was changed");
    assert_has(save("id=blog&variable=PASSWORD&value=a")?, "not one of your stacks");
    let listed = site.ok("root compose -p shop env ls --values --format json")?;
    assert_has(listed, r#""tell$tale\ntwo""#);
    for path in ["/stack?id=shop", "/stack/variable?id=shop&variable=PASSWORD"] {
        let page = console.get("ci", path)?;
        assert!(page.contains("PASSWORD") && !page.contains("tell$tale"), "{page}");
    }

    assert_has(save("id=shop&variable=PASSWORD&value=&remove=on")?, " 303");
    assert_eq!(site.ok("root compose -p shop env ls -q")?, "");
    Ok(())
}

#[test]
#[ignore = "soak: waits for a leader change, and for the loss of the quorum"]
fn a_login_outlasts_a_manager_and_shows_the_loss_of_the_quorum() -> Result<()> {
    let mut console = Published::new()?;
    let third = (console.site.cluster).join(0, integration::Role::Manager, &[])?;
    console.site.cluster.wait_voters(0, 3)?;
    console.site.eventually("root route ls | grep -E 'console +3'")?;
    console.log_in("boss")?;
    console.site.cluster.kill(0)?;
    console.site.eventually("root service scale -d other=1")?;
    let form = console.scale_form("other")?;
    assert_has(console.post("boss", "/service/scale", &form)?, " 303");

    console.site.cluster.kill(third)?;
    let overview = console.curl("boss", "/ | grep 'No quorum'");
    console.site.eventually(&overview)?;
    assert_has(console.get("boss", "/services")?, "other");
    // Only the second manager is left.
    let form = "id=none&version=1";
    assert_has(console.post("boss", "/service/promote", form)?, " 503");
    console.site.ok("grep user:boss audit | grep Scaling/Promote").map(drop)
}
