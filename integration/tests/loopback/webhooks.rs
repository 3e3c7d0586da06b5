//! Webhooks whose receivers are strict, gone or overloaded.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use integration::Cluster;
use serde_json::Value;

use crate::advice::advice;
use crate::commands::{assert_has, ctl};

const SLOW: Duration = Duration::from_secs(120);

/// How many requests each path has received.
type Counts = Arc<Mutex<BTreeMap<String, usize>>>;

/// Answers one request as its path says. `/gone/…` works again from the fourth request on.
fn answer(stream: TcpStream, counts: &Counts) -> Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").unwrap_or("0").parse()?];
    reader.read_exact(&mut body)?;
    let fields = serde_json::from_slice::<BTreeMap<String, Value>>(&body)?;
    let path = head[0].split(' ').nth(1).unwrap_or_default();
    let mut counts = counts.lock().unwrap_or_else(PoisonError::into_inner);
    let count = counts.entry(path.to_owned()).or_default();
    *count += 1;
    let (status, text) = match path {
        _ if header("user-agent: swarmd/").is_none() => ("403 X", "who are you".to_owned()),
        "/busy" => ("429 X\r\nretry-after: 600", String::new()),
        "/strict" if !fields.keys().eq(["text"]) => ("400 X", "Unknown name".to_owned()),
        "/gone/t0ps3cret" if *count <= 3 => ("404 X", format!("Unknown Webhook {path}")),
        _ => ("200 X", String::new()),
    };
    let length = text.len();
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{text}");
    Ok(reader.get_mut().write_all(response.as_bytes())?)
}

/// Starts a receiver, and returns its origin.
fn receiver() -> Result<(String, Counts)> {
    let (listener, counts) = (TcpListener::bind("127.0.0.1:0")?, Counts::default());
    let (origin, shared) = (format!("http://{}", listener.local_addr()?), counts.clone());
    std::thread::spawn(move || {
        let mut streams = listener.incoming().flatten();
        streams.try_for_each(|stream| answer(stream, &shared))
    });
    Ok((origin, counts))
}

#[test]
fn a_receiver_that_rejects_unknown_fields_gets_only_the_text() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let (origin, _) = receiver()?;
    ctl(&cluster, &format!("alert webhook add full {origin}/strict"))?.ok()?;
    let refusal = ctl(&cluster, "alert webhook test full")?.refused(1)?;
    assert_has(&refusal, "400 Bad Request: Unknown name\nhint: ");
    assert_has(&refusal, "--payload text");
    let add = format!("alert webhook add --payload text chat {origin}/strict");
    ctl(&cluster, &add)?.ok()?;
    cluster.stop(0)?;
    cluster.resume(0)?;
    ctl(&cluster, "alert webhook test chat")?.ok().map(drop)
}

#[test]
#[ignore = "soak: waits for several retries"]
fn failing_webhooks_back_off_and_are_problems_on_every_manager_until_they_work() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    let (origin, counts) = receiver()?;
    for (name, path) in [("gone", "gone/t0ps3cret"), ("busy", "busy")] {
        let add = format!("alert webhook add --delay=0 {name} {origin}/{path}");
        ctl(&cluster, &add)?.ok()?;
    }
    let create = "service create -d --name=web --constraint=node.labels.missing==1 busybox";
    ctl(&cluster, create)?.ok()?;
    let follower = 1 - cluster.leader(0)?;
    let wait_for_problems = |cluster: &Cluster, expected: &str| {
        cluster.wait(expected, SLOW, |cluster| {
            let ls = ["alert", "ls", "--filter=kind=webhook-failing"];
            let listed =
                cluster.ctl_ok(follower, &[&ls[..], &["--format={{.Object}}"]].concat())?;
            ensure!(listed.split_whitespace().eq(expected.split(' ')), "{listed}");
            Ok(Some(()))
        })
    };
    wait_for_problems(&cluster, "busy gone")?;
    let hints = ctl(&cluster, "alert ls")?.err;
    let causes = advice("`swarmctl alert webhook ls` shows the cause").printed_in(&hints)?;
    let causes = causes.run(&mut cluster, 0)?;
    assert_has(&causes, "404 Not Found: Unknown Webhook (hidden)");
    assert_has(&causes, "429 Too Many Requests");
    wait_for_problems(&cluster, "busy")?;
    assert_eq!(counts.lock().unwrap()["/busy"], 1);
    Ok(())
}
