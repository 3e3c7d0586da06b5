//! A process that unpauses containers if the daemon dies or hangs during a volume snapshot.

use std::io::Read;
use std::process::ExitCode;
use std::sync::mpsc;
use std::time::Duration;

use crate::cli::GuardArgs;
use crate::{executors, exit};

/// Waits for the end of standard input or of the pause, and resumes the containers. A daemon that
/// has resumed them itself kills this process first.
pub(crate) fn main(args: &GuardArgs) -> anyhow::Result<ExitCode> {
    // Close the inherited files of the raft log, because the next daemon needs their locks.
    executor_process::inherited::close();
    let _only_a_name = nix::sys::prctl::set_name(c"swarmd-guard");
    let (ended, end) = mpsc::channel();
    std::thread::spawn(move || ended.send(std::io::stdin().read(&mut [0])));
    let _either_way = end.recv_timeout(Duration::from_secs(args.seconds));
    let address = executors::docker(args.docker_host.as_deref(), false)?.address;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let resumed = executor_docker::unpause(address, &args.containers);
    runtime.enable_all().build()?.block_on(resumed)?;
    Ok(exit::DONE)
}
