//! Completion scripts and manual pages, as packaging asks for them.

use crate::fake_manager::run_at;

#[tokio::test]
async fn completion_scripts_know_the_flags() {
    let dir = tempfile::tempdir().unwrap();
    for shell in ["bash", "zsh", "fish"] {
        let outcome = run_at(&dir.path().join("none.sock"), &["completion", shell]).await;
        assert_eq!(outcome.code, 0, "{}", outcome.stderr);
        assert!(outcome.stdout.contains("update-parallelism"), "{shell}");
    }
}

#[tokio::test]
async fn manual_pages_are_written_for_every_command() {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().to_str().unwrap();
    let outcome = run_at(&dir.path().join("none.sock"), &["man", target]).await;
    assert_eq!(outcome.code, 0, "{}", outcome.stderr);
    for page in ["swarmctl.1", "swarmctl-service-create.1", "swarmctl-node-promote.1"] {
        assert!(dir.path().join(page).exists(), "{page}");
    }
}
