//! Changes to a routed service that must not take its site down.

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip};

use crate::advice::ingress::sh;
use crate::commands::{assert_has, ctl};
use crate::ingress::{PAGE, create_web, curl, enable, wait_output, wait_printed};
use crate::support::reserve_port;

/// Forms a cluster of one node that serves [`PAGE`] from a port.
fn site(port: u16, flags: &str) -> Result<Option<Cluster>> {
    for program in ["busybox", "faketime", "openssl"] {
        if program_or_skip(program)?.is_none() {
            return Ok(None);
        }
    }
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    enable(&cluster, "")?;
    create_web(&cluster, port, flags)?;
    wait_printed(&cluster, &curl(&cluster, 0, PAGE), "for=127.")?;
    Ok(Some(cluster))
}

fn update(cluster: &Cluster, flags: &[&str]) -> Result<integration::Output> {
    cluster.ctl(0, &[&["service", "update", "-d"], flags, &["web"]].concat())
}

#[test]
fn old_tasks_keep_their_port_until_they_are_replaced_and_others_follow_the_route() -> Result<()> {
    let (old, new) = (reserve_port()?, reserve_port()?);
    let (old, new) = (old.local_addr()?.port(), new.local_addr()?.port());
    let Some(cluster) = site(old, "")? else {
        return Ok(());
    };
    let request = curl(&cluster, 0, PAGE);
    // The second route shows when the proxy has the table of this update.
    let (route, marker) = (
        format!("--route-add=web.localhost:{new}"),
        "--route-add=web.localhost/marker,redirect=other.localhost",
    );
    update(&cluster, &[&route, marker, "--args=sleep 600"])?.ok()?;
    let marked = curl(&cluster, 0, "-i https://web.localhost:18443/marker");
    wait_printed(&cluster, &marked, "other.localhost")?;
    assert_has(sh(&cluster, &request)?, "for=127.");

    ctl(&cluster, "service rollback -q web")?.ok()?;
    update(&cluster, &[&route])?.ok()?;
    wait_printed(&cluster, &request, "no task is available")?;
    wait_output(&cluster, "route ls --no-trunc", "accepted no connection")
}

#[test]
fn a_certificate_that_cannot_work_does_not_replace_one_that_does() -> Result<()> {
    let port = reserve_port()?;
    let port = port.local_addr()?.port();
    let Some(cluster) = site(port, "")? else {
        return Ok(());
    };
    let make = |name: &str, shift: &str, curve: &str| {
        format!(
            "faketime -f {shift} openssl req -x509 -days 5 -newkey ec -nodes -subj /CN=web \
             -pkeyopt ec_paramgen_curve:{curve} -addext subjectAltName=DNS:web.localhost \
             -keyout {name}.key -out {name}.crt 2>/dev/null"
        )
    };
    sh(&cluster, &make("other", "+0", "P-256"))?;
    for (name, shift, curve, key, reason) in [
        ("mixed", "+0", "P-256", "other", "another certificate"),
        ("large", "+0", "P-521", "large", "unsupported private key"),
        ("old", "-10d", "P-256", "old", "expired at"),
        ("early", "+10d", "P-256", "early", "not valid before"),
    ] {
        sh(&cluster, &make(name, shift, curve))?;
        sh(&cluster, &format!("cat {name}.crt {key}.key > {name}.pem"))?;
        let file = cluster.dir().join(format!("{name}.pem"));
        ctl(&cluster, &format!("secret create {name} {}", file.display()))?.ok()?;
        let route = format!("--route-add=web.localhost:{port},certificate={name}");
        assert_has(update(&cluster, &[&route])?.refused(1)?, reason);
    }
    assert_has(sh(&cluster, &curl(&cluster, 0, PAGE))?, "for=127.");
    Ok(())
}

#[test]
#[ignore = "soak: waits for a slow start"]
fn a_stop_first_update_holds_requests_and_does_not_wait_for_an_event_stream() -> Result<()> {
    let port = reserve_port()?;
    let port = port.local_addr()?.port();
    let Some(cluster) = site(port, "--update-order stop-first")? else {
        return Ok(());
    };
    let events = "#!/bin/sh\nprintf 'Content-Type: text/event-stream\\r\\n\\r\\n'\n\
                  printf 'data: 1\\n\\n'\nexec sleep 100\n";
    std::fs::write(cluster.dir().join("www/cgi-bin/events"), events)?;
    let follow = curl(&cluster, 0, "-N -m100 https://web.localhost:18443/cgi-bin/events");
    let follow = format!("({follow}; echo \"status $?\") >events 2>&1 &");
    sh(&cluster, &format!("chmod +x www/cgi-bin/events; {follow}"))?;
    wait_printed(&cluster, "cat events", "data: 1")?;
    let www = cluster.dir().join("www");
    let server = format!("busybox httpd -f -p 127.0.0.1:{port} -h {}", www.display());
    update(&cluster, &[&format!("--args=sh -c 'sleep 15; exec {server}'")])?.ok()?;
    wait_printed(&cluster, "cat events", "status 0")?;
    assert_has(sh(&cluster, &curl(&cluster, 0, &format!("-m100 {PAGE}")))?, "for=127.");
    ensure!(!cluster.node(0).logged().contains("still has open requests"));
    Ok(())
}
