//! The shim as a separate program, for tests and for nodes that need a small one. `swarmd` has the
//! same code as a hidden subcommand.

use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    match std::env::args_os().nth(1) {
        Some(dir) => executor_process::shim::main(Path::new(&dir)),
        None => ExitCode::FAILURE,
    }
}
