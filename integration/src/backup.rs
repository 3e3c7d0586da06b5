//! The external programs that backup tests need: restic and an S3 server.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::Context;

use crate::rig::{Rig, find_program};
use crate::waiting::wait_for;

const S3_PORT: u16 = 8333;

/// Returns the path of a program, or reports the test as skipped and returns `None`.
///
/// # Errors
/// This function currently returns no error.
///
/// # Panics
/// If the program is missing and `CI` is set.
pub fn program_or_skip(name: &str) -> anyhow::Result<Option<PathBuf>> {
    let found = find_program(name);
    if found.is_none() {
        test_skip::skip(&format!("needs the program {name}"));
    }
    Ok(found)
}

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/rig/weed.sh");

/// Older versions of curl sign a body without sending its digest.
const UNSIGNED: &str = "x-amz-content-sha256: UNSIGNED-PAYLOAD";

/// A SeaweedFS server on the rig's client host. Dropping it kills the server.
#[derive(Debug)]
pub struct S3Server {
    child: Child,
    /// A location for a backup target.
    pub location: String,
}

impl S3Server {
    /// The environment variables that authenticate a client.
    pub const CREDENTIALS: [&str; 2] = ["AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=s3cret"];

    /// Starts a server with one bucket, which keeps its files in a new directory.
    ///
    /// # Errors
    /// If the server does not start.
    pub fn start(rig: &Rig, dir: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir(dir)?;
        let (address, log) = (rig.client_address(), File::create(dir.join("log"))?);
        let mut command = rig.script();
        command.args(["client", SERVER, &address]).current_dir(dir);
        let child = command.stdout(Stdio::null()).stderr(log).spawn();
        let server = Self {
            child: child.context("start weed")?,
            location: format!("s3:http://{address}:{S3_PORT}/backups/shop"),
        };
        let bucket = format!("http://{address}:{S3_PORT}/backups");
        // A bucket can exist before the server can store and return an object.
        wait_for("the S3 server", Duration::from_secs(120), || {
            let _or_it_exists = s3_request(rig, &["-X", "PUT", &bucket]);
            let probe = format!("{bucket}/probe");
            s3_request(rig, &["-X", "PUT", "-H", UNSIGNED, "-d", "ready", &probe])?;
            Ok((s3_request(rig, &[&probe])? == "ready").then_some(()))
        })?;
        Ok(server)
    }
}

fn s3_request(rig: &Rig, args: &[&str]) -> anyhow::Result<String> {
    let curl = "curl -fsS --noproxy * -m 10 --aws-sigv4 aws:amz:us-east-1:s3 -u test:s3cret";
    rig.client(&curl.split(' ').chain(args.iter().copied()).collect::<Vec<_>>())
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _has_ended = self.child.kill().and_then(|()| self.child.wait());
    }
}
