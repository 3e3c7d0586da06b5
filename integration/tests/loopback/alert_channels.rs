//! E-mail, ntfy and heartbeats, and alerts without a leader.

use std::fs::{self, File};
use std::net::TcpListener;
use std::process::Command;

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip};

use crate::advice::ingress::sh;
use crate::alert_inbox::{Inbox, SLOW};
use crate::alerts::{ChildGuard, GENERATE_KEYS};
use crate::commands::{assert_has, ctl};
use crate::support::reserve_port;

const BREAK_A_SERVICE: &str = "service create -d --name=web --constraint=node.labels.no==1 busybox";

/// Requires STARTTLS and a login, and prints each mail.
const MAIL_SERVER: &str = r#"
import email, email.policy, signal, ssl, sys
from aiosmtpd.controller import Controller
class Printer:
    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        print(envelope.rcpt_tos, mail["subject"], mail.get_content(), flush=True)
        return "250 OK"
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("mail.crt", "mail.key")
Controller(Printer(), "127.0.0.1", int(sys.argv[1]), server_hostname="mail.test", ready_timeout=60,
    tls_context=tls, require_starttls=True, auth_required=True,
    auth_callback=lambda _, user, password: (user, password) == (b"ann", b"p@ss #1")).start()
signal.pause()
"#;

/// Runs a command whose standard input is a secret, as an editor on Windows saves it.
fn with_secret(cluster: &Cluster, line: &str, secret: &str) -> Result<()> {
    let file = cluster.dir().join("secret");
    fs::write(&file, format!("\u{feff}{secret}\r\n"))?;
    let words: Vec<_> = line.split(' ').collect();
    let output = cluster.ctl_command(0, &words).stdin(File::open(file)?).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

#[test]
fn ntfy_gets_plain_text_with_its_token_and_invalid_receivers_are_refused() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let inbox = Inbox::start()?;
    with_secret(
        &cluster,
        &format!("alert ntfy add --token-stdin phone {}/ops", inbox.url),
        "tk_1",
    )?;
    ctl(&cluster, BREAK_A_SERVICE)?.ok()?;
    cluster.stop(0)?;
    cluster.resume(0)?;

    ctl(&cluster, "alert ntfy test phone")?.ok()?;
    let request = inbox.wait(&cluster, "POST /ops ")?;
    for part in ["Bearer tk_1\n", "x-priority: high", "\n\nCRITICAL: service web runs 0 of 1"] {
        assert_has(&request, part);
    }
    assert_eq!(ctl(&cluster, "alert email ls -q")?.ok()?, "");
    assert_eq!(ctl(&cluster, "alert webhook ls --format {{.Type}}")?.ok()?, "ntfy\n");

    for (line, cause) in [
        ("ntfy add a http://127.0.0.1:1/", "no topic"),
        ("heartbeat add --interval=1s a http://127.0.0.1:1/", "at least 5s"),
        ("email add --server=127.0.0.1:1 --from=a@b.test a ops", "not an e-mail address"),
        ("email add --server=a:b@127.0.0.1:1 --from=a@b.test a c@b.test", "--password-stdin"),
    ] {
        assert_has(ctl(&cluster, &format!("alert {line}"))?.refused(1)?, cause);
    }
    Ok(())
}

#[test]
#[ignore = "soak: waits for several retries"]
fn a_mail_server_that_is_down_or_hangs_is_reported_and_no_mail_is_lost() -> Result<()> {
    if program_or_skip("aiosmtpd")?.is_none() {
        return Ok(());
    }
    let mut cluster = Cluster::loopback("sim")?;
    sh(&cluster, &format!("set -- mail\n{GENERATE_KEYS}"))?;
    let node = cluster.add(&[]);
    let roots = cluster.dir().join("mail-ca.crt").display().to_string();
    cluster.node_mut(node).environment.push(("SSL_CERT_FILE".into(), roots));
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;

    let add = |name: &str, server: String, password: &str| {
        let line = format!(
            "alert email add --delay=0 --server={server} --from=swarmd@shop.test --user=ann \
             --password-stdin {name} a@shop.test,b@shop.test"
        );
        with_secret(&cluster, &line, password)
    };
    let reserved = reserve_port()?;
    let address = reserved.local_addr()?;
    let silent = TcpListener::bind("127.0.0.1:0")?;
    add("ops", address.to_string(), "p@ss #1")?;
    add("hangs", silent.local_addr()?.to_string(), "any")?;

    let inbox = Inbox::of(&cluster)?;
    ctl(&cluster, BREAK_A_SERVICE)?.ok()?;
    assert_has(ctl(&cluster, "alert email test hangs")?.refused(1)?, "answer");
    inbox.wait_open(&cluster, "webhook-failing webhook ops")?;
    assert_has(ctl(&cluster, "alert email ls")?.ok()?, "Connection refused");
    ctl(&cluster, "service rm web")?.ok()?;

    let mailbox = cluster.dir().join("mailbox");
    let mut python = Command::new("/usr/bin/python3");
    python.args(["-c", MAIL_SERVER, &address.port().to_string()]).current_dir(cluster.dir());
    let _server = ChildGuard(python.stdout(File::create(&mailbox)?).spawn()?);
    let mails = cluster.wait("both mails", SLOW, |_| {
        Ok(Some(fs::read_to_string(&mailbox)?)
            .filter(|text| text.contains("Resolved: service web")))
    })?;
    assert_has(&mails, "['a@shop.test', 'b@shop.test'] swarmd: CRITICAL: service web runs 0 of 1");

    add("typo", address.to_string(), "wrong")?;
    assert_has(ctl(&cluster, "alert email test typo")?.refused(1)?, "(535)");
    add("impostor", format!("localhost:{}", address.port()), "p@ss #1")?;
    assert_has(ctl(&cluster, "alert email test impostor")?.refused(1)?, "not valid for name");
    Ok(())
}

#[test]
#[ignore = "soak: waits for the loss of the quorum to be reported"]
fn without_a_quorum_the_survivor_posts_and_the_heartbeat_stops() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    let inbox = Inbox::of(&cluster)?;
    ctl(&cluster, &format!("alert heartbeat add --interval=5s alive {}/ping", inbox.url))?.ok()?;
    inbox.wait(&cluster, "GET /ping")?;

    let leader = cluster.leader(0)?;
    cluster.kill(leader)?;
    let heartbeats = inbox.matching("GET /ping").len();
    inbox.wait_open(&cluster, "no-quorum")?;
    assert!(inbox.matching("GET /ping").len() <= heartbeats + 1, "one may have been under way");

    cluster.resume(leader)?;
    inbox.wait_resolved(&cluster, "no-quorum")?;
    assert_eq!(inbox.matching("\"key\":\"no-quorum").len(), 1);
    cluster.wait("heartbeats", SLOW, |_| {
        Ok((inbox.matching("GET /ping").len() > heartbeats + 1).then_some(()))
    })
}
