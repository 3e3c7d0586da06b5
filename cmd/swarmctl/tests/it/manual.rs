//! The compose files in the user manual pass a dry run.

use std::path::Path;
use std::process::Command;

/// The YAML blocks of a page that are whole compose files.
fn compose_files(page: &str) -> impl Iterator<Item = &str> {
    let blocks = page.split("```").skip(1).step_by(2);
    let blocks = blocks.filter_map(|block| block.strip_prefix("yaml\n"));
    blocks.filter(|block| block.lines().any(|line| line == "services:"))
}

/// Creates the files and directories that a compose file refers to as `./NAME`.
fn create_referenced_files(dir: &Path, compose: &str) -> std::io::Result<()> {
    let words = compose.split([' ', '\n', ':', '"', '[', ']', ',', '}']);
    for path in words.filter_map(|word| Some(dir.join(word.strip_prefix("./")?))) {
        if path.extension().is_none() {
            std::fs::create_dir_all(path)?;
        } else {
            std::fs::create_dir_all(path.parent().unwrap_or(dir))?;
            std::fs::write(path, "KEY=value\n")?;
        }
    }
    Ok(())
}

#[test]
fn every_compose_file_in_the_manual_passes_a_dry_run() -> std::io::Result<()> {
    let mut count = 0;
    for page in command_reference::pages()? {
        for compose in compose_files(&page.text) {
            let dir = tempfile::tempdir()?;
            std::fs::write(dir.path().join("compose.yaml"), compose)?;
            create_referenced_files(dir.path(), compose)?;
            // Without a manager behind the socket, a dry run validates the file alone.
            let output = Command::new(env!("CARGO_BIN_EXE_swarmctl"))
                .args(["--socket", "none.sock", "stack", "deploy", "--dry-run"])
                .args(["--no-resolve-image", "-c", "compose.yaml", "example"])
                .current_dir(&dir)
                .env_clear()
                .output()?;
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{}:\n{compose}{errors}", page.name);
            count += 1;
        }
    }
    assert!(count > 0, "the manual has no compose file");
    Ok(())
}
