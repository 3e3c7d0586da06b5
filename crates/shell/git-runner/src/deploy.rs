//! Runs one job: `swarmctl` on a fresh checkout, with a socket that acts as the source's user.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::chown;
use std::time::Duration;

use cluster_state::Draft;
use releases::git::{Report, Run, Target};
use tokio::net::UnixListener;
use types::git::{GitSource, Outcome, user_name};

use crate::checkout::Checkout;
use crate::jail::{Jail, Network, USER_ID, cannot_create};
use crate::{Runner, output, programs};

/// For how long the program may wait for its turn and follow its release, which continues without
/// it.
const TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// Where a deploy sees its checkout. It is deep, so that a path with too many `..` is recognized,
/// and not taken for one of a node.
const REPOSITORY: &str = "/swarmd-git/source/of/stack/repository";

/// Runs the program in a directory of the checkout, with both of its streams in one. Without
/// that directory, it prints a [`types::git::ReportLine`] itself.
const START: &str = r#"cd -P "$SWARMCTL_REPOSITORY/$1" 2>/dev/null || {
  printf '\036failed the commit has no directory %s\n' "$1"; exit; }
shift; unset OLDPWD; exec swarmctl --socket /manager/s git run "$@" 2>&1"#;

pub(crate) async fn run(runner: &Runner, run: &Run) -> Report {
    let result = Box::pin(try_run(runner, run)).await;
    result.unwrap_or_else(|outcome| Report { outcome, output: String::new() })
}

async fn try_run(runner: &Runner, run: &Run) -> Result<Report, Outcome> {
    let Run { source, job, .. } = run;
    let checkout = Checkout::new(&runner.dir).map_err(Outcome::Waiting)?;
    let jail = prepare_jail(runner, run, &checkout).map_err(Outcome::Waiting)?;
    let has_files = !job.commit.is_empty();
    if has_files {
        let summary = checkout.fetch(&runner.dir, source, &job.commit, &run.baseline).await?;
        let describe = |draft: &mut Draft| releases::git::describe_commit(draft, run, &summary);
        let _only_for_display = runner.store.write(describe).await;
    }

    let socket = checkout.sockets.join("s");
    let listener = UnixListener::bind(&socket)
        .and_then(|listener| chown(&socket, Some(USER_ID), Some(USER_ID)).map(|()| listener))
        .map_err(|error| Outcome::Waiting(cannot_create(&socket, &error)))?;
    let _server = (runner.serve)(listener, user_name(&source.annotations.name), run.login);

    let flags = flags(run);
    let path = if has_files { source.settings.path.as_str() } else { "" };
    let mut arguments = vec!["sh", "-c", START, "sh", path];
    arguments.extend(flags.iter().map(String::as_str));
    let expired = crate::job_clock::expire(runner, source, TIME_MAX);
    let ended = jail.run_until(&arguments, expired).await.map_err(Outcome::Waiting)?;

    // The runtime's threads carry raft's messages, and the search for values can take seconds.
    let stack = source.annotations.name.clone();
    let report = tokio::task::spawn_blocking(move || output::report(&ended, &stack)).await;
    report.map_err(|error| Outcome::Waiting(error.to_string()))
}

/// This jail has neither a network nor the credentials for the repository, and it cannot write a
/// decrypted value to the checkout.
fn prepare_jail(runner: &Runner, run: &Run, checkout: &Checkout) -> Result<Jail, String> {
    let GitSource { keys, settings, .. } = &run.source;
    let mut jail = Jail::new(&runner.dir, Network::None)?;
    jail.mount("ro", &checkout.repository, REPOSITORY);
    jail.env("SWARMCTL_REPOSITORY", REPOSITORY);
    // Git must never search for its directory. A commit can have one that looks like it, whose
    // settings name programs to run.
    jail.mount("ro", &checkout.git_dir, "/git");
    jail.env("GIT_DIR", "/git");
    jail.env("GIT_WORK_TREE", REPOSITORY);
    jail.mount("ro", &checkout.sockets, "/manager");
    if !jail.add_program("swarmctl") {
        return Err(programs::not_installed("swarmctl"));
    }
    // Without it, the deploy names the file that it cannot decrypt.
    jail.add_program("sops");

    let (branch, age) = match &run.job.target {
        Target::Stack | Target::DryRun => (&settings.branch, &keys.age),
        Target::Preview(branch) | Target::Removal(branch) => (branch, &keys.preview_age),
    };
    jail.env("GIT_BRANCH", branch);
    jail.env("GIT_COMMIT", &run.job.commit);
    // These are variables, because `swarmctl` may be of another release, and ignores unknown ones.
    jail.env("SWARMCTL_GIT_BASELINE", &run.baseline);
    if run.source.builder.is_some() {
        jail.env("SWARMCTL_GIT_BUILDS", "1");
    }
    if run.holds_lacking {
        jail.env("SWARMCTL_GIT_HOLDS_LACKING", "1");
    }
    // Without a home, the checkout could supply Docker's config.json, and with it a helper to run.
    jail.env("DOCKER_CONFIG", "/keys");
    if !age.private.is_empty() {
        jail.env("SWARMCTL_AGE_KEY", OsStr::from_bytes(age.private.expose()));
    }
    if !keys.registry_logins.is_empty() {
        jail.env("DOCKER_AUTH_CONFIG", OsStr::from_bytes(keys.registry_logins.expose()));
    }
    Ok(jail)
}

/// Returns the arguments of `swarmctl git run`, which end with those of `swarmctl compose`.
fn flags(run: &Run) -> Vec<String> {
    let GitSource { annotations, settings, keys, .. } = &run.source;
    let mut flags = Vec::new();
    flags.extend((!run.applied.is_empty()).then(|| format!("--applied={}", run.applied)));
    flags.extend(run.accepts_unset.then(|| "--accept-unset".to_owned()));
    flags.extend(["--".to_owned(), format!("--project-name={}", annotations.name)]);

    match &run.job.target {
        Target::Stack => {}
        Target::DryRun => flags.push("--dry-run".to_owned()),
        Target::Preview(branch) => flags.push(format!("--preview={branch}")),
        Target::Removal(branch) => {
            flags.extend([format!("--preview={branch}"), "down".to_owned()]);
            return flags;
        }
    }
    flags.extend(settings.files.iter().map(|file| format!("--file={file}")));
    flags.extend(settings.env_files.iter().map(|file| format!("--env-file={file}")));
    flags.extend(settings.profiles.iter().map(|profile| format!("--profile={profile}")));

    flags.extend(["up", "--detach", "--remove-orphans", "--no-build"].map(str::to_owned));
    let pulls = run.job.target == Target::Stack && run.source.progress.pull_request != 0;
    flags.extend(pulls.then(|| "--pull=always".to_owned()));
    flags.extend(run.with_data.then(|| "--with-data".to_owned()));
    flags.extend((!keys.registry_logins.is_empty()).then(|| "--with-registry-auth".to_owned()));
    flags
}
