//! `cargo xtask proto [--check]`: generates the messages of `wire` and the services of `rpc` from
//! `proto/`.
//!
//! The result is kept in the repository, so that a first build needs no Protocol Buffers compiler.

mod services;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;

use anyhow::{Context, ensure};
use prost_build::{Service, ServiceGenerator};

use crate::tidy::files_below;
use crate::workspace::root;

const MESSAGES_DIR: &str = "crates/codec/wire/src/generated";
const SERVICES_DIR: &str = "crates/codec/rpc/src/generated";

/// The directories of the generated code.
pub(crate) const GENERATED: [&str; 2] = [MESSAGES_DIR, SERVICES_DIR];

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
    ".swarm.v1.ObjectRecord.object.git_source",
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
    let services = generate_messages(fresh.path())?;

    for path in files_below(&[fresh.path().to_owned()], "rs") {
        let name = Path::new(MESSAGES_DIR).join(path.strip_prefix(fresh.path())?);
        update(&name, &std::fs::read_to_string(&path)?, check)?;
    }

    for (name, code) in services::generate(&services) {
        update(&Path::new(SERVICES_DIR).join(name), &code, check)?;
    }

    Ok(())
}

fn update(name: &Path, code: &str, check: bool) -> anyhow::Result<()> {
    let (path, name) = (root().join(name), name.display());
    // Writing an unchanged file would rebuild everything.
    if std::fs::read_to_string(&path).is_ok_and(|current| current == code) {
        return Ok(());
    }
    ensure!(!check, "{name} is behind proto/: run `cargo xtask proto`");
    std::fs::write(&path, code).with_context(|| format!("write {name}"))
}

/// Collects the services that prost finds, so that their code can go into another crate.
#[derive(Clone, Default)]
struct ServiceCollector(Rc<RefCell<Vec<Service>>>);

impl ServiceGenerator for ServiceCollector {
    fn generate(&mut self, service: Service, _code: &mut String) {
        self.0.borrow_mut().push(service);
    }
}

/// Writes one file of messages for each package, and returns the services of all packages.
fn generate_messages(into: &Path) -> anyhow::Result<Vec<Service>> {
    let protos: [PathBuf; 1] = [root().join("proto")];
    let descriptors = protox::compile(files_below(&protos, "proto"), &protos);
    // Its debug form has the file, the line and the column.
    let descriptors = descriptors.map_err(|error| anyhow::anyhow!("{error:?}"))?;

    let services = ServiceCollector::default();
    let mut config = prost_build::Config::new();
    config.btree_map(["."]).bytes(PAYLOAD_FIELDS).out_dir(into);
    config.service_generator(Box::new(services.clone()));
    for field in BOXED_FIELDS {
        config.boxed(field);
    }
    config.compile_fds(descriptors)?;

    Ok(services.0.take())
}
