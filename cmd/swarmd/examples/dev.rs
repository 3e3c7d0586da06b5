//! `cargo dev`: builds both programs and runs `swarmd dev`.
//!
//! Cargo enables the features of dev-dependencies only if a test or an example is selected. This
//! is an example so that it builds exactly the libraries that the tests use. After
//! `cargo run -p swarmd`, the tests would build half of them again.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, ensure};

fn main() -> anyhow::Result<()> {
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--workspace", "--example=dev", "--bin=swarmd", "--bin=swarmctl"]);
    build.arg("--no-default-features");

    // Cargo has set these for this program. Build scripts that watch them would run again.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|start| text.starts_with(start))
        {
            build.env_remove(&name);
        }
    }
    ensure!(build.status().context("cannot run cargo")?.success(), "the programs do not build");

    // This program is `target/debug/examples/dev`.
    let example = env::current_exe().context("cannot find this program")?;
    let programs = example.ancestors().nth(2).context("cannot find the target directory")?;

    let error =
        Command::new(programs.join("swarmd")).arg("dev").args(env::args_os().skip(1)).exec();
    Err(error).context("cannot run swarmd")
}
