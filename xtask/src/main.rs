//! Development tasks, run as `cargo xtask TASK`:
//!
//! - `tidy` checks the project rules that the compiler cannot.
//! - `proto` generates the protobuf and gRPC code.
//! - `measure` prints code statistics.
//! - `bench` measures the published figures, and writes them to the docs.
//! - `callgrind` counts the instructions of hot paths.
//! - `sim` runs whole clusters in simulated time.
//! - `torture` injects faults into real clusters.
//! - `mutants` measures how many planted bugs a crate's own tests notice.
//! - `package` builds the packages.
//! - `release` turns the packages into the downloads and images of a release.
//! - `soak` runs every check that is too slow for `.ci/run`.

mod bench;
mod callgrind;
mod expiry;
mod manual;
mod measure;
mod mutants;
mod package;
mod proto;
mod release;
mod rings;
mod shared_build;
mod sim;
mod soak;
mod source;
mod tidy;
mod torture;
mod workspace;

use std::process::ExitCode;

/// Converts a result to an exit code, and prints any error to standard error.
fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why:#}");
            ExitCode::FAILURE
        }
    }
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.first().map(String::as_str) {
        Some("tidy") => tidy::run(),
        Some("package") => exit_code(package::run(&args[1..])),
        Some("release") => exit_code(release::run(&args[1..])),
        Some("proto") => proto::run(&args[1..]),
        Some("measure") => measure::run(&args[1..]),
        Some("mutants") => exit_code(mutants::run(&args[1..])),
        Some("bench") => exit_code(bench::run(&args[1..])),
        Some("callgrind") => callgrind::run(),
        Some("sim") => sim::run(&args[1..]),
        Some("soak") => exit_code(soak::run(&args[1..])),
        Some("torture") => torture::run(&args[1..]),
        _ => {
            eprintln!(
                "usage: cargo xtask tidy | proto [--check] | measure [LOG OF .ci/run] | callgrind \
                 | sim [--seeds N] [--seed S] [--show] [--until SECS] [--bug NAME] [--keep-going] \
                 | bench [--list] [--only NAME] [--programs DIR] [--rounds N] [--quick] \
                 | mutants [CRATE]... [--diff REVISION] [--sample N] [--seed N] [--minutes N] \
                 | package [--target TRIPLE|all] [--programs DIR] [--native DIR] [--out DIR] \
                 [--profile dist|release|dev] [--release-url URL] [--format deb|rpm|tar|dir] \
                 | release (check-tag | assemble | images) ... \
                 | soak [--list] [--check] [--emulated] [--changed] [--force] [--lanes N] \
                 [--minutes N] [--only AREA] [--filter TEXT] \
                 | torture [--minutes N] [--seed S] [--ground loopback|hosts] [--faults-secs N]"
            );
            ExitCode::from(2)
        }
    }
}
