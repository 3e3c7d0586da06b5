//! Tasks of the project: `cargo xtask tidy` checks the house rules that the compiler cannot;
//! `cargo xtask proto` generates the code of the wire;
//! `cargo xtask measure` prints figures about the shape of the code;
//! `cargo xtask callgrind` counts the instructions of hot paths; `cargo xtask sim` runs whole
//! clusters in simulated time; `cargo xtask torture` torments real ones;
//! `cargo xtask package` builds the packages;
//! `cargo xtask soak` runs every check that is too slow for `.ci/run`.

mod callgrind;
mod manual;
mod measure;
mod package;
mod proto;
mod rings;
mod sim;
mod soak;
mod source;
mod tidy;
mod torture;
mod workspace;

use std::process::ExitCode;

/// Success, or failure with the reason on standard error.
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
        Some("proto") => proto::run(&args[1..]),
        Some("measure") => measure::run(&args[1..]),
        Some("callgrind") => callgrind::run(),
        Some("sim") => sim::run(&args[1..]),
        Some("soak") => exit_code(soak::run(&args[1..])),
        Some("torture") => torture::run(&args[1..]),
        _ => {
            eprintln!(
                "usage: cargo xtask tidy | proto [--check] | measure [LOG OF .ci/run] | callgrind \
                 | sim [--seeds N] [--seed S] [--show] [--until SECS] [--bug NAME] [--keep-going] \
                 | package [--programs DIR] [--out DIR] [--format deb|rpm|tar] \
                 | soak [--list] [--changed] [--force] [--lanes N] [--only AREA] \
                 | torture [--minutes N] [--seed S] [--ground loopback|hosts] [--faults-secs N]"
            );
            ExitCode::from(2)
        }
    }
}
