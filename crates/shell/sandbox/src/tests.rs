//! Programs that try what the sandbox forbids.

use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use super::*;

/// Set when a test runs itself as the program in the sandbox, or as the daemon.
const CHILD: &str = "SANDBOX_TEST_CHILD";

/// Both processes hold standard output open for longer than `DEADLINE`.
const STUBBORN: &str = "trap '' INT TERM; sleep 90 & echo; echo >&2; sleep 90";
const DEADLINE: Duration = Duration::from_secs(60);

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).stderr(Stdio::piped());
    command
}

fn this_test(argument: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.arg(std::thread::current().name().unwrap());
    command.env(CHILD, argument).stdout(Stdio::piped());
    command
}

#[tokio::test]
async fn a_program_can_connect_but_neither_listen_nor_detach() {
    if let Ok(address) = std::env::var(CHILD) {
        TcpStream::connect(address).unwrap();
        let error = TcpListener::bind("127.0.0.1:0").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
        assert_eq!(nix::unistd::setsid(), Err(nix::Error::EPERM));
        return;
    }
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let command = this_test(&server.local_addr().unwrap().to_string());
    let (child, _group) = spawn(command, &Writable::Anywhere).unwrap();
    let output = child.wait_with_output().await.unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
    TcpListener::bind("127.0.0.1:0").expect("the caller is not restricted");
}

#[tokio::test]
async fn a_program_writes_only_below_its_directories() {
    let probe = std::thread::spawn(|| restrictions::limit_writes(&[]).unwrap());
    if !test_skip::require(probe.join().unwrap(), "needs Landlock") {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    std::fs::create_dir(root.path().join("own")).unwrap();
    std::fs::write(root.path().join("other"), "").unwrap();
    let writable = Writable::Below(vec![root.path().join("own")]);
    for (script, is_allowed) in [
        ("mkdir own/a; echo >own/f; ln own/f own/a; mkfifo own/p >/dev/null", true),
        ("echo >new", false),
        ("rm other", false),
        ("ln -s ../other own/link; echo >>own/link", false),
    ] {
        let mut command = shell(script);
        command.current_dir(&root);
        let (child, _group) = spawn(command, &writable).unwrap();
        let output = child.wait_with_output().await.unwrap();
        assert_eq!(output.status.success(), is_allowed, "{script}: {output:?}");
    }
}

#[tokio::test]
async fn dropping_the_group_kills_the_program_and_its_children() {
    let mut command = shell(STUBBORN);
    command.stdout(Stdio::piped());
    let (mut child, group) = spawn(command, &Writable::Anywhere).unwrap();
    child.stderr.as_mut().unwrap().read_u8().await.unwrap();
    drop(group);
    assert!(timeout(DEADLINE, child.wait_with_output()).await.is_ok());
}

#[tokio::test]
async fn a_program_does_not_outlive_a_crashed_daemon() {
    if std::env::var_os(CHILD).is_some() {
        let (mut child, _group) = spawn(shell(STUBBORN), &Writable::Anywhere).unwrap();
        child.stderr.as_mut().unwrap().read_u8().await.unwrap();
        std::process::exit(42);
    }
    let output = timeout(DEADLINE, this_test("").output()).await;
    assert_eq!(output.unwrap().unwrap().status.code(), Some(42));
}
