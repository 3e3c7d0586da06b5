//! `cargo xtask package`: builds the programs with full LTO, and runs `packaging/build` on them.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, bail, ensure};

const USAGE: &str =
    "usage: cargo xtask package [--programs DIR] [--out DIR] [--format deb|rpm|tar]";

/// Builds the packages. With `--programs`, it packages programs that are already built.
pub(crate) fn run(args: &[String]) -> anyhow::Result<()> {
    let root = crate::workspace::root();
    let target = std::env::var_os("CARGO_TARGET_DIR");
    let target = target.map_or_else(|| root.join("target"), PathBuf::from);
    let (mut programs, mut out, mut formats) = (None, target.join("packages"), Vec::new());
    for pair in args.chunks(2) {
        match pair {
            [flag, dir] if flag == "--programs" => programs = Some(PathBuf::from(dir)),
            [flag, dir] if flag == "--out" => out = dir.into(),
            [flag, format] if flag == "--format" => formats.push(format),
            _ => bail!(USAGE),
        }
    }
    let script = root.join("packaging/build");
    // A missing tool must not be found after a release build.
    finish(Command::new(&script).arg("--check").args(&formats))?;
    if programs.is_none() {
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let build = "build --profile=dist --locked -p swarmd -p swarmctl --target-dir";
        finish(Command::new(cargo).args(build.split(' ')).arg(&target))?;
    }
    let programs = programs.unwrap_or_else(|| target.join("dist"));
    finish(Command::new(&script).args([programs, out]).args(&formats))
}

fn finish(command: &mut Command) -> anyhow::Result<()> {
    let program = command.get_program().display().to_string();
    let status = command
        .status()
        .with_context(|| format!("cannot run {program}"))?;
    ensure!(status.success(), "{program} failed");
    Ok(())
}
