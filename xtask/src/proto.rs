//! `cargo xtask proto [--check]`: generates the messages and services of `wire` from `proto/`.
//!
//! The result is kept in the repository, so that a first build needs no compiler of protocols.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};

use crate::tidy::{files_below, root};

/// Where the generated code is kept.
pub(crate) const GENERATED: &str = "crates/codec/wire/src/generated";

/// Fields that carry payloads: they are shared with the buffer they arrived in, not copied.
const PAYLOAD_FIELDS: &[&str] = &[
    ".docker.swarmkit.v1.SecretSpec.data",
    ".docker.swarmkit.v1.ConfigSpec.data",
    ".docker.swarmkit.v1.LogMessage.data",
    ".swarm.v1",
];

/// Large parts of records in log and snapshots. Inline, each would make every action and every item
/// as large as itself, and those come by the thousand.
const BOXED_FIELDS: &[&str] = &[
    ".swarm.v1.Action.action.create",
    ".swarm.v1.Action.action.update",
    ".swarm.v1.ObjectRecord.object.cluster",
    ".swarm.v1.ObjectRecord.object.node",
    ".swarm.v1.ObjectRecord.object.node_record",
    ".swarm.v1.ObjectRecord.object.service",
    ".swarm.v1.ObjectRecord.object.task",
    ".swarm.v1.ObjectRecord.object.network",
    ".swarm.v1.ObjectRecord.object.volume",
    ".swarm.v1.RevisionRecord.spec",
    ".swarm.v1.TaskRecord.service_spec",
];

/// Writes the generated code, or with `--check` fails where it is not what `proto/` gives.
pub(crate) fn run(args: &[String]) -> ExitCode {
    let check = match args {
        [] => false,
        [flag] if flag == "--check" => true,
        _ => {
            eprintln!("usage: cargo xtask proto [--check]");
            return ExitCode::from(2);
        }
    };
    crate::exit_code(renew(check))
}

fn renew(check: bool) -> anyhow::Result<()> {
    let fresh = tempfile::tempdir().context("make a temporary directory")?;
    generate(fresh.path())?;
    for path in files_below(&[fresh.path().to_owned()], "rs") {
        let name = Path::new(GENERATED).join(path.strip_prefix(fresh.path())?);
        let (kept, code) = (root().join(&name), std::fs::read(&path)?);
        // A file that is written without need would have everything built again.
        if std::fs::read(&kept).is_ok_and(|kept| kept == code) {
            continue;
        }
        let name = name.display();
        ensure!(!check, "{name} is behind proto/: run `cargo xtask proto`");
        std::fs::write(&kept, code).with_context(|| format!("write {name}"))?;
    }
    Ok(())
}

fn generate(into: &Path) -> anyhow::Result<()> {
    let protos: [PathBuf; 1] = [root().join("proto")];
    let descriptors = protox::compile(files_below(&protos, "proto"), &protos);
    // Its debug form has the file, the line and the column.
    let descriptors = descriptors.map_err(|error| anyhow::anyhow!("{error:?}"))?;
    let builder = tonic_prost_build::configure().btree_map(".").out_dir(into);
    let builder = PAYLOAD_FIELDS
        .iter()
        .fold(builder, |builder, path| builder.bytes(path));
    let builder = BOXED_FIELDS
        .iter()
        .fold(builder, |builder, path| builder.boxed(path));
    Ok(builder.compile_fds(descriptors)?)
}
