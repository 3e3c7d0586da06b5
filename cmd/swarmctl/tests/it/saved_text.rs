//! Tokens, keys and URLs work in every form in which Windows saves them.

use rpc::Refusal;
use tokio::process::Command;
use tonic::Status;
use wire::swarm::v1::{AddWebhookRequest, StatusRequest, UnlockRequest};

use crate::fake_manager::{STATUS, Script, run_with_input};

/// Returns a line with a byte order mark in UTF-8, and in both forms of UTF-16.
fn saved_forms(line: &str) -> [Vec<u8>; 3] {
    let marked = format!("\u{feff}{line}\r\n");
    let wide = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
    [marked.clone().into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)]
}

/// Refuses a call with the text that it has received, so that the command prints that.
fn echo(received: &str) -> Result<(), Status> {
    Err(Status::invalid_argument(format!("received <{received}>")))
}

#[tokio::test]
async fn the_url_of_a_webhook_is_read_from_standard_input() {
    const URL: &str = "http://127.0.0.1/hook";
    let script = Script::default()
        .unary("/swarm.v1.Alerts/AddWebhook", |request: AddWebhookRequest| echo(&request.url));

    for input in saved_forms(URL) {
        let line = ["alert", "webhook", "add", "hook", "-"];
        let outcome = run_with_input(script.clone(), &line, &input).await;
        assert!(outcome.stderr.contains(&format!("received <{URL}>")), "{outcome:?}");
    }
}

#[tokio::test]
async fn the_unlock_key_is_read_from_standard_input() {
    let key = seal::Key::generate().expose_text();
    let locked = || Refusal::Locked.mark(Status::failed_precondition("it is locked"));
    let script = Script::default()
        .unary(STATUS, move |_: StatusRequest| Err::<(), _>(locked()))
        .unary("/swarm.v1.Lock/Unlock", |_: UnlockRequest| echo("a valid key"));

    for input in saved_forms(&format!("\r\n{key}")) {
        let outcome = run_with_input(script.clone(), &["cluster", "unlock"], &input).await;
        assert!(outcome.stderr.contains("received <a valid key>"), "{outcome:?}");
    }
}

#[tokio::test]
async fn the_token_of_a_user_is_read_from_its_file() {
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = format!("--host=https://{}", server.local_addr().unwrap());
    let closes_connections = tokio::spawn(async move { while server.accept().await.is_ok() {} });
    let file = tempfile::NamedTempFile::new().unwrap();

    for content in saved_forms(&format!("SWMUSR-1-{0}-{0}", "0".repeat(64))) {
        std::fs::write(&file, content).unwrap();
        let mut swarmctl = Command::new(env!("CARGO_BIN_EXE_swarmctl"));
        swarmctl.args([&host, "node", "ls"]).env("SWARMCTL_TOKEN_FILE", file.path());

        // The command connects only with a valid token.
        let stderr = String::from_utf8(swarmctl.output().await.unwrap().stderr).unwrap();
        assert!(stderr.contains("cannot reach swarmd"), "{stderr}");
    }
    closes_connections.abort();
}
