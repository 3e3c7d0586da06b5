//! `backup kit`: writes the file that restores the cluster after the loss of every machine.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use wire::kit::{Kit, KitTarget};
use wire::swarm::v1::GetKitRequest;

use crate::client::{Client, call};
use crate::cluster::state_backup::save;
use crate::error::{CliError, Result};
use crate::{input, out};

/// Arguments of `backup kit`.
#[derive(Debug, Args)]
pub(crate) struct KitArgs {
    /// Write nothing, and fail if the file is damaged or outdated
    #[arg(long)]
    check: bool,
    /// Replace a file that is not a kit of this cluster
    #[arg(short, long, conflicts_with = "check")]
    force: bool,
    /// File to write, or "-" for standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Tells the user that a change of the targets needs a new kit.
pub(super) fn remind() {
    out::note(
        "hint: `swarmctl backup kit FILE` writes all that you need after losing every machine",
    );
}

pub(super) async fn run(client: &Client, args: &KitArgs) -> Result<()> {
    let text = call("read the kit", client.backups().get_kit(GetKitRequest {})).await?.text;
    let current = Kit::read(&text).map_err(|_| {
        CliError::Failed("cannot read the leader's kit\nhint: upgrade swarmctl".to_owned())
    })?;
    if args.check {
        return check(&args.file, &current);
    }

    // Avoid `CliError::Output`, which would treat a closed pipe as a success.
    let file = args.file.display();
    let failed = |error: io::Error| CliError::Failed(format!("cannot write {file}: {error}"));
    if args.file == Path::new("-") {
        let mut stdout = io::stdout();
        stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()).map_err(failed)?;
    } else {
        if !args.force {
            check_replaceable(&args.file, &current)?;
        }
        keep_earlier(&args.file, &current).map_err(failed)?;
        save(&args.file, text.as_bytes()).map_err(failed)?;
        out::print(&file.to_string())?;
    }

    describe_secrecy(&current);
    Ok(())
}

fn read(path: &Path) -> std::result::Result<Kit, String> {
    let bytes = input::bytes(path).map_err(|error| error.to_string())?;
    let text = text::decode_lossy(&bytes);
    if !Kit::is_in(&text) {
        return Err("it is not a kit".to_owned());
    }
    Kit::read(&text).map_err(|error| error.to_string())
}

fn check(path: &Path, current: &Kit) -> Result<()> {
    let fault = match read(path) {
        Ok(kept) if kept.is_same_as(current) => return out::print("the kit is up to date"),
        Ok(kept) if kept.cluster != current.cluster => {
            format!("it belongs to another cluster, {}", kept.cluster)
        }
        Ok(_) => "it is outdated, because a target or the unlock key has changed".to_owned(),
        Err(why) => why,
    };
    Err(CliError::Failed(format!("cannot use {}: {fault}\nhint: write a new kit", path.display())))
}

/// Protects a file that may be the only way to the backups of another cluster.
fn check_replaceable(path: &Path, current: &Kit) -> Result<()> {
    let has_content = path.metadata().is_ok_and(|found| found.is_file() && found.len() > 0);
    if !has_content || read(path).is_ok_and(|kept| kept.cluster == current.cluster) {
        return Ok(());
    }
    Err(CliError::Failed(format!(
        "{} exists, and is not a kit of this cluster\nhint: name another file, or add --force",
        path.display()
    )))
}

/// Copies the kit at `path` to a new file beside it, if it has a secret that the cluster has
/// forgotten. Nothing else may open the backups from that time.
fn keep_earlier(path: &Path, current: &Kit) -> io::Result<()> {
    if !path.is_file() {
        return Ok(());
    }
    let Some(earlier) = read(path).ok().filter(|kept| opens_more(kept, current)) else {
        return Ok(());
    };

    let copy = unused_name(&path.canonicalize()?);
    save(&copy, earlier.write().as_bytes())?;
    out::note(&format!(
        "The earlier kit is now {}. Keep it for the backups that need its unlock key or passwords.",
        copy.display()
    ));
    Ok(())
}

/// Whether an earlier kit of the same cluster opens backups that the current one does not. Access
/// keys do not count, because the provider can issue new ones.
fn opens_more(earlier: &Kit, current: &Kit) -> bool {
    let is_forgotten = |old: &KitTarget| {
        !current
            .targets
            .iter()
            .any(|new| new.location == old.location && new.password == old.password)
    };
    let has_other_key = earlier.unlock_key.is_some() && earlier.unlock_key != current.unlock_key;
    earlier.cluster == current.cluster
        && (has_other_key || earlier.targets.iter().any(is_forgotten))
}

/// Turns `shop.kit` into `shop.earlier-1.kit`, which an ignore rule for `*.kit` still matches.
fn unused_name(path: &Path) -> PathBuf {
    let extension = path.extension().map(|found| format!(".{}", found.display()));
    let extension = extension.unwrap_or_default();

    let mut number = 1;
    loop {
        let name = path.with_extension(format!("earlier-{number}{extension}"));
        if name.symlink_metadata().is_err() {
            return name;
        }
        number += 1;
    }
}

fn describe_secrecy(kit: &Kit) {
    let names: Vec<_> = kit.targets.iter().map(|target| target.name.as_str()).collect();
    let unlock_key = if kit.unlock_key.is_some() { ", and the unlock key" } else { "" };
    out::note(&format!("The kit has the password and keys of {}{unlock_key}.", names.join(", ")));
    out::note("It is as secret as root on a manager: it opens all secrets and all backed-up data.");
    out::note("Keep it outside the cluster, such as in a password manager, and not on a target.");
    out::note("Write it again after you change a target or the unlock key.");
}
