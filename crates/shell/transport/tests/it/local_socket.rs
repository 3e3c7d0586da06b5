//! The local socket's permissions, and the handling of stale socket files.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use transport::{BindError, DialError, LocalListener, connect_local};

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).expect("exists").permissions().mode() & 0o777
}

#[tokio::test]
async fn only_the_owner_can_open_a_new_socket() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("run/swarmd/swarmd.sock");
    let _listener = LocalListener::bind(&path).await.expect("bind");
    assert_eq!(mode(&path), 0o600);
    assert_eq!(mode(path.parent().expect("directory")), 0o700);
}

#[tokio::test]
async fn replaces_a_stale_socket() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("s.sock");
    drop(std::os::unix::net::UnixListener::bind(&path).expect("bind"));
    assert!(path.exists());
    LocalListener::bind(&path).await.expect("replaced");
}

#[tokio::test]
async fn does_not_replace_a_live_socket() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("s.sock");
    let _first = LocalListener::bind(&path).await.expect("bind");
    let error = LocalListener::bind(&path).await.expect_err("in use");
    assert!(matches!(error, BindError::Answered { .. }), "{error}");
}

#[tokio::test]
async fn never_removes_a_regular_file() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("precious");
    std::fs::write(&path, "data").expect("write");
    LocalListener::bind(&path).await.expect_err("not a socket");
    assert_eq!(std::fs::read_to_string(&path).expect("still there"), "data");
}

#[tokio::test]
async fn drop_removes_only_the_listeners_own_file() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("s.sock");
    drop(LocalListener::bind(&path).await.expect("bind"));
    assert!(!path.exists());
    let first = LocalListener::bind(&path).await.expect("bind");
    std::fs::remove_file(&path).expect("remove");
    std::fs::write(&path, "another's").expect("write");
    drop(first);
    assert!(path.exists());
}

#[tokio::test]
async fn missing_and_stale_sockets_have_hints() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("s.sock");
    let error = connect_local(&path).await.expect_err("missing");
    assert!(error.to_string().contains("is swarmd running, with this socket path"), "{error}");
    drop(std::os::unix::net::UnixListener::bind(&path).expect("bind"));
    let error = connect_local(&path).await.expect_err("silent");
    assert!(matches!(&error, DialError::LocalSocket { .. }), "{error}");
    assert!(error.to_string().contains("nobody answers"), "{error}");
}
