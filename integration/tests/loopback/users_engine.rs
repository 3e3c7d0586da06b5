//! Sends every route of the Engine API as every kind of caller.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use docker_api::route::Route;
use integration::Role as NodeRole;
use policy::{ENGINE_TABLE, EngineCaller, decide_engine};
use types::access::Role;

use crate::users::Site;

/// One request for each row. Their bodies are invalid, so that an allowed one changes nothing.
const REQUESTS: &str = "GET /_ping; GET /version; GET /info; GET /events?since=1&until=NOW
    GET /nodes; GET /services; GET /services/other; GET /tasks; GET /networks; GET /secrets
    GET /configs; GET /services/none/logs?stdout=1; POST /services/create; POST /secrets/create
    POST /configs/create; POST /networks/create; DELETE /networks/none; DELETE /nodes/none
    POST /swarm/update; GET /swarm; GET /swarm/unlockkey; POST /swarm/unlock; POST /swarm/init
    POST /swarm/join; POST /swarm/leave; POST /networks/prune; POST /networks/none/connect
    POST /containers/create; GET /containers/json; GET /containers/none/json
    POST /exec/none/start; GET /images/json";

/// Gives each user a directory with the files of their certificate.
fn certify(site: &Site) -> Result<()> {
    site.ok("for u in eye ci boss; do
        mkdir $u; root user docker-context $u --endpoint tcp://a:1 | tar -xC $u; done")?;
    site.eventually(&format!("{} -f", curl(site, "boss", "/_ping")))
}

fn curl(site: &Site, user: &str, path: &str) -> String {
    let (keys, address) = (format!("{user}/tls/docker"), &site.address);
    let to = match user {
        "" => format!("--unix-socket read-only.sock 'http://docker{path}'"),
        _ => format!(
            "--cacert {keys}/ca.pem --cert {keys}/cert.pem --key {keys}/key.pem \
             'https://{address}{path}'"
        ),
    };
    format!("curl -sS -m60 --http1.1 --noproxy '*' {to}")
}

#[test]
fn every_caller_gets_the_routes_of_the_table_and_no_others() -> Result<()> {
    let site = Site::new()?;
    site.ok("echo canary | root secret create key -; echo canary | root config create site -")?;
    certify(&site)?;
    let mut walked = BTreeSet::new();
    for request in REQUESTS.split([';', '\n']) {
        let (method, target) = request.trim().split_once(' ').context("no path")?;
        let path = target.split('?').next().unwrap_or_default();
        let route = Route::parse(&method.parse::<hyper::Method>()?, path)?.0.name();
        walked.insert(route);
        for (user, caller) in [
            ("", EngineCaller::ReadOnlySocket),
            ("eye", EngineCaller::User(Role::Viewer)),
            ("ci", EngineCaller::User(Role::Deployer)),
            ("boss", EngineCaller::User(Role::Admin)),
        ] {
            let call = curl(&site, user, &target.replace("NOW", "'$(date +%s.%N)'"));
            let body = if method == "POST" { "-d '['" } else { "" };
            let output = site.ok(&format!("{call} -X {method} {body} -w ' %{{http_code}}'"))?;
            let is_refused = decide_engine(route, caller).is_none();
            assert_eq!(output.ends_with(" 403"), is_refused, "{user} {request}: {output}");
            // The second is `canary` in Base64.
            let has_value = output.contains("canary") || output.contains("Y2FuYXJ5");
            let is_confined = matches!(user, "eye" | "ci");
            assert!(!(is_confined && has_value), "{user} {request}: {output}");
            assert!(user == "boss" || !output.contains("SWMTKN"), "{user} {request}");
            if route == "Events" {
                assert!(output.contains("other"), "{user}: {output}");
                assert_eq!(output.contains("secret"), !user.is_empty(), "{user}: {output}");
            }
        }
    }
    assert_eq!(walked, ENGINE_TABLE.iter().map(|row| row.route).collect());
    Ok(())
}

#[test]
#[ignore = "soak: waits for a manager to give up on its leader"]
fn a_manager_that_has_missed_a_removal_gives_the_user_no_engine() -> Result<()> {
    let mut site = Site::new()?;
    let third = site.cluster.join(0, NodeRole::Manager, &[])?;
    site.cluster.wait_voters(0, 3)?;
    site.ok("root user token boss > boss.token")?;
    certify(&site)?;
    let engine = curl(&site, "boss", "/containers/json");
    assert!(site.ok(&engine)?.contains("no Docker Engine behind"));

    // A restart without a leader finds only the commits that a later entry has recorded.
    site.ok("root user token eye > eye.token")?;
    site.eventually("as eye user whoami")?;
    site.cluster.stop(1)?;
    crate::commands::ctl(&site.cluster, "user rm boss")?.ok()?;
    site.cluster.kill(0)?;
    site.cluster.kill(third)?;
    site.cluster.start(1, &["run"])?;
    // It still knows the user, and shows what it knew before the removal.
    site.eventually(&format!("{} -f", curl(&site, "boss", "/info")))?;
    let output = site.ok(&engine)?;
    assert!(output.contains("cannot reach a leader to confirm"), "{output}");
    let events = site.run(&curl(&site, "boss", "/events"))?;
    const CURL_TIMED_OUT: i32 = 28;
    assert_ne!(events.code, CURL_TIMED_OUT, "the connection stays open");

    site.cluster.resume(0)?;
    site.eventually(&format!("{engine} | grep 'not valid'"))
}
