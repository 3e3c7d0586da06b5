//! The archive for a bug report.
//!
//! It includes only sources that hold no secrets: no specs, no task output and no files from the
//! state directory. The exception is the daemon's log, which is redacted.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tempfile::NamedTempFile;
use tokio::process::Command;
use tokio::time::timeout;

use super::collect::Evidence;
use super::report::{self, DoctorReport};
use crate::error::{CliError, Result};

/// The only directory in the archive.
const ROOT: &str = "swarmd-doctor";

const STATE_DIR_DEFAULT: &str = "/var/lib/swarmd";

/// How much of the end of a detached daemon's log is included.
const LOG_BYTES_MAX: u64 = 2 << 20;

const COMMAND_TIME_MAX: Duration = Duration::from_secs(10);

/// The names of files in the archive, each with the command whose output it holds.
const COMMANDS: [(&str, &str); 8] = [
    ("journal.log", "journalctl --unit=swarmd --lines=5000 --no-pager"),
    ("kernel.txt", "uname -a"),
    ("addresses.txt", "ip -d address show"),
    ("routes.txt", "ip route show table all"),
    ("rules.txt", "ip rule show"),
    ("nftables.txt", "nft list ruleset"),
    ("iptables.txt", "iptables-save"),
    ("disks.txt", "df -hl"),
];

/// Markers after which the rest of a line is redacted, because it can hold a join token, an unlock
/// key, a private key or the output of a health check.
const SECRET_MARKS: [&str; 4] = ["SWMTKN-", "SWMKEY-", "PRIVATE KEY", "health check failed"];

fn failed(path: &Path, why: impl std::fmt::Display) -> CliError {
    CliError::Failed(format!(
        "cannot write the bundle {}: {why}\nhint: name a new file in a directory that you can \
         write to",
        path.display()
    ))
}

/// Creates a private temporary file next to the bundle, so that an invalid path fails early.
///
/// # Errors
/// If the file exists, or its directory cannot be written to.
pub(super) fn reserve(path: &Path) -> Result<NamedTempFile> {
    if path.symlink_metadata().is_ok() {
        return Err(failed(path, "it exists"));
    }
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    NamedTempFile::new_in(dir.unwrap_or(Path::new("."))).map_err(|why| failed(path, why.kind()))
}

/// Writes the archive. Logs and settings of this machine are included if the daemon runs on it.
///
/// # Errors
/// If a file cannot be written, or `tar` fails.
pub(super) async fn write(
    file: NamedTempFile,
    path: &Path,
    evidence: &Evidence,
    report: &DoctorReport,
    is_local: bool,
) -> Result<()> {
    let mut files = vec![
        ("report.txt", report::text(report)),
        ("report.json", format!("{:#}\n", report::value(report))),
        ("evidence.txt", format!("{evidence:#?}\n")),
        ("version.txt", format!("{}\n", env!("CARGO_PKG_VERSION"))),
    ];
    if is_local {
        files.extend(detached_log(evidence).ok().map(|log| ("swarmd.log", log)));
        for (name, line) in COMMANDS {
            files.push((name, output_of(line).await));
        }
    }
    let packed = pack(&files, file.as_file()).await;
    packed.map_err(|why| failed(path, why))?;
    let kept = file.persist_noclobber(path);
    kept.map(drop).map_err(|why| failed(path, why.error))
}

async fn pack(files: &[(&str, String)], archive: &File) -> io::Result<()> {
    let dir = tempfile::tempdir()?;
    fs::create_dir(dir.path().join(ROOT))?;
    for (name, text) in files {
        fs::write(dir.path().join(ROOT).join(name), redacted(text))?;
    }
    let mut tar = Command::new("tar");
    tar.args(["-czf", "-", ROOT]).current_dir(dir.path());
    let status = tar.stdout(archive.try_clone()?).status().await;
    let status = status.map_err(|why| io::Error::other(format!("cannot run tar: {why}")))?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("tar failed ({status})"))) }
}

/// What a command prints, or why it cannot be run.
async fn output_of(line: &str) -> String {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).stdin(Stdio::null()).kill_on_drop(true);
    match timeout(COMMAND_TIME_MAX, command.output()).await {
        Ok(Ok(done)) => String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned(),
        Ok(Err(why)) => format!("cannot run {line}: {why}\n"),
        Err(_) => format!("{line} did not finish\n"),
    }
}

fn detached_log(evidence: &Evidence) -> io::Result<String> {
    let local = evidence.examined.get(&evidence.survey.node_id);
    let reported = local.and_then(|local| Some(local.state_disk.as_ref()?.path.clone()));
    let dir = reported.or_else(|| std::env::var("SWARMD_STATE_DIR").ok());
    let dir = Path::new(dir.as_deref().unwrap_or(STATE_DIR_DEFAULT));
    let mut file = File::open(dir.join("swarmd.log"))?;
    let start = file.metadata()?.len().saturating_sub(LOG_BYTES_MAX);
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    // Skip a truncated first line, which may have lost the prefix that marks a secret.
    let whole = text.split_inclusive('\n').skip(usize::from(start > 0));
    Ok(whole.collect())
}

fn redacted(text: &str) -> String {
    let line = |line: &str| {
        let end = |mark: &&str| Some(line.find(*mark)? + mark.len());
        match SECRET_MARKS.iter().filter_map(end).min() {
            Some(end) => format!("{}[redacted]\n", &line[..end]),
            None => format!("{line}\n"),
        }
    };
    text.lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_keys_and_the_output_of_health_checks_are_removed() {
        let log = "ready\n--token SWMTKN-1-a-b m:1 SWMKEY-1-c\nerr=its health check failed: pw\n";
        let expected = "ready\n--token SWMTKN-[redacted]\nerr=its health check failed[redacted]\n";
        assert_eq!(redacted(log), expected);

        let current = format!("err={}: hunter2\n", types::message::UNHEALTHY);
        assert!(!redacted(&current).contains("hunter2"));
    }
}
