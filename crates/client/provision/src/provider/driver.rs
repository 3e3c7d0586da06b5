//! Runs a driver, and reads its answer. The protocol is in `docs/reference/machine-drivers.md`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use docker_cli::parse::scalar;
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::wait::Wait;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use super::inventory::Record;
use crate::failed;
use crate::login::Login;
use crate::session::explanation;

const HCLOUD: &str = include_str!("../../../../../packaging/drivers/swarmctl-driver-hcloud");
const QEMU: &str = include_str!("../../../../../packaging/drivers/swarmctl-driver-qemu");

/// How much a driver may print to each of its outputs.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

const ID_BYTES_MAX: usize = 512;

/// How often a running driver is checked against its limits.
const WATCH_PERIOD: Duration = Duration::from_millis(100);

/// How often a machine is inspected while it starts or stops.
const POLL_PERIOD: Duration = Duration::from_secs(2);

/// Calls drivers, with the flags that all such commands share.
#[derive(Debug, clap::Args)]
pub(crate) struct Drivers {
    /// Time limit for each call of the driver, and for a machine to start or stop
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration, default_value = "10m")]
    pub driver_timeout: Duration,
}

/// The state of a machine at its provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Absent,
    Pending,
    Running,
    Stopped,
}

impl State {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Absent => "absent",
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Stopped => "stopped",
        }
    }
}

/// The answer to `inspect`.
#[derive(Debug, PartialEq, Eq)]
struct Description {
    state: State,
    id: Option<String>,
    login: Option<Login>,
}

/// A call that did not succeed.
pub(crate) struct Failure {
    error: CliError,
    /// Whether the driver was killed, so that its request may still take effect.
    pub is_uncertain: bool,
}

impl From<Failure> for CliError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

impl Drivers {
    /// Runs one operation of a machine's driver, and returns its standard output.
    pub(crate) async fn call(&self, record: &Record, operation: &str) -> Result<String, Failure> {
        let fail = |cause: &str, hint: &str, is_uncertain| {
            let Record { name, driver, .. } = record;
            let cause: String = out::escape::line(cause).chars().take(1_000).collect();
            let text = format!("driver {driver} cannot {operation} machine {name}: {cause}");
            Failure { error: failed(text, hint), is_uncertain }
        };
        let again = "fix the cause, then run the same command again";

        match self.execute(command(record, operation)).await {
            Ok(output) if output.status.success() => Ok(output.stdout),
            Ok(output) => {
                let (cause, hint) = explanation(&output.stderr);
                Err(fail(&cause, hint.as_deref().unwrap_or(again), output.status.code().is_none()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let hint = "use hcloud, qemu, the path of a driver, or NAME for a program called \
                            swarmctl-driver-NAME in your PATH";
                Err(fail("the driver or its interpreter was not found", hint, false))
            }
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                let cause = format!("it did not finish within {:?}", self.driver_timeout);
                let hint =
                    "run the same command again, if necessary with a longer --driver-timeout";
                Err(fail(&cause, hint, true))
            }
            Err(error) => Err(fail(&error.to_string(), again, true)),
        }
    }

    async fn execute(&self, mut command: Command) -> io::Result<Output> {
        // Use files, because a virtual machine that the driver starts would keep a pipe open.
        let stdout = tempfile::tempfile()?;
        let stderr = tempfile::tempfile()?;
        command.stdin(Stdio::null()).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
        let mut group = ProcessGroup::new()?;
        let mut child = command.process_group(group.id()?).spawn()?;

        let began = Instant::now();
        loop {
            let ended = timeout(WATCH_PERIOD, child.wait()).await;
            if stdout.metadata()?.len().max(stderr.metadata()?.len()) > OUTPUT_BYTES_MAX {
                return Err(io::Error::other("it printed more than 1 MiB"));
            }
            if let Ok(status) = ended {
                group.leader.kill().await?;
                return Ok(Output {
                    status: status?,
                    stdout: read(stdout)?,
                    stderr: read(stderr)?,
                });
            }
            if began.elapsed() > self.driver_timeout {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
    }

    /// Asks for the machine with the record's tag, and puts its ID and login into the record.
    pub(crate) async fn inspect(&self, record: &mut Record) -> Result<State> {
        let output = self.call(record, "inspect").await?;
        let subject = format!("driver {} describes machine {}", record.driver, record.name);
        let found = parse_description(&output).map_err(|why| {
            let hint = "see \"Machine drivers\" in the manual for what a driver must print";
            failed(format!("{subject} wrongly: {why}"), hint)
        })?;

        if let (Some(known), Some(reported)) = (&record.id, &found.id)
            && known != reported
        {
            let cause = format!("{subject} with ID {reported}, but it was created with ID {known}");
            return Err(failed(cause, "if that machine is a copy, remove its tag at the provider"));
        }
        record.id = record.id.take().or(found.id);
        record.login = found.login.or(record.login.take());
        Ok(found.state)
    }

    /// Waits until the machine is in a state.
    pub(crate) async fn wait_for(&self, record: &mut Record, wanted: State) -> Result<()> {
        let mut wait = Wait::begin().every(POLL_PERIOD).at_most(self.driver_timeout);
        loop {
            let state = self.inspect(record).await?;
            record.save()?;
            if state == wanted {
                return Ok(());
            }
            if !wait.try_again().await {
                let cause =
                    format!("machine {} is {}, not {}", record.name, state.name(), wanted.name());
                return Err(failed(
                    cause,
                    "check it at its provider, then run the same command again",
                ));
            }
        }
    }
}

/// Returns the error for a machine that existed, and that its driver no longer finds.
pub(crate) fn vanished(record: &Record) -> CliError {
    failed(
        format!("driver {} does not find machine {}", record.driver, record.name),
        "use the account and project that created it; if it was deleted, remove it with --destroy \
         and --force",
    )
}

struct Output {
    status: ExitStatus,
    stdout: String,
    stderr: String,
}

fn read(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// A new process group, whose leader kills all its members once a pipe closes. That happens when
/// this value is dropped, and also when `swarmctl` dies. Killing only the leader spares the others.
struct ProcessGroup {
    leader: tokio::process::Child,
}

impl ProcessGroup {
    fn new() -> io::Result<Self> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "read -r _; kill -s KILL -- -$$"]).process_group(0);
        let leader =
            shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Self { leader })
    }

    fn id(&self) -> io::Result<i32> {
        let id = self.leader.id().and_then(|id| i32::try_from(id).ok());
        id.ok_or_else(|| io::Error::other("cannot create a process group"))
    }
}

fn command(record: &Record, operation: &str) -> Command {
    let mut command = match record.driver.as_str() {
        "hcloud" => built_in(HCLOUD, "swarmctl-driver-hcloud"),
        // Machines from before this driver was built in belong to the user's program of its name.
        "qemu" if which::which("swarmctl-driver-qemu").is_err() => {
            built_in(QEMU, "swarmctl-driver-qemu")
        }
        path if path.contains('/') => Command::new(path),
        name => Command::new(format!("swarmctl-driver-{name}")),
    };

    command
        .arg(operation)
        .env("MACHINE_NAME", &record.name)
        .env("MACHINE_TAG", &record.tag)
        .env("MACHINE_ID", record.id.as_deref().unwrap_or_default());
    command.args(record.options.iter().map(|(key, value)| format!("{key}={value}")));
    command
}

fn built_in(script: &str, name: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", script, name]);
    shell
}

fn parse_description(output: &str) -> Result<Description, String> {
    let quote = |text: &str| format!("{:?}", text.chars().take(80).collect::<String>());
    let mut values = BTreeMap::new();
    for line in output.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (key, value) =
            line.split_once('=').ok_or_else(|| format!("{} is not KEY=VALUE", quote(line)))?;
        if values.insert(key.trim(), value.trim()).is_some() {
            return Err(format!("{} appears twice, as if two machines had its tag", quote(key)));
        }
    }
    values.retain(|_, value| !value.is_empty());

    let name = *values.get("state").ok_or("the state is missing")?;
    let mut states = [State::Absent, State::Pending, State::Running, State::Stopped].into_iter();
    let state = states.find(|state| state.name() == name);
    let state = state.ok_or_else(|| format!("{} is not a state", quote(name)))?;
    if state == State::Absent {
        return Ok(Description { state, id: None, login: None });
    }

    let id = *values.get("id").ok_or("the id is missing")?;
    if id.starts_with('-') || id.len() > ID_BYTES_MAX || !id.chars().all(|c| c.is_ascii_graphic()) {
        return Err(format!("{} is not an ID", quote(id)));
    }
    let login = match values.get("login") {
        Some(text) => Some(text.parse().map_err(|_| format!("{} is not a login", quote(text)))?),
        None if state == State::Running => return Err("the login is missing".to_owned()),
        None => None,
    };
    Ok(Description { state, id: Some(id.to_owned()), login })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_description_may_have_spaces_and_unknown_keys() {
        let found = parse_description("\nid = a/7\r\nzone=x\nstate=running\nlogin=me@[::1]:22\n");
        let login = "me@[::1]:22".parse().ok();
        assert_eq!(found, Ok(Description { state: State::Running, id: Some("a/7".into()), login }));
    }

    #[test]
    fn a_wrong_description_is_refused_with_its_cause() {
        for (output, cause) in [
            ("", "the state is missing"),
            ("<html>", "is not KEY=VALUE"),
            ("state=on", "is not a state"),
            ("state=stopped\nid=", "the id is missing"),
            ("state=stopped\nid=--all", "is not an ID"),
            ("state=stopped\nid=1\nid=2", "appears twice"),
            ("state=running\nid=1", "the login is missing"),
            ("state=running\nid=1\nlogin=-v", "is not a login"),
        ] {
            assert!(parse_description(output).unwrap_err().contains(cause), "{output}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_machine_is_absent_only_if_the_driver_says_so(
            output in "((state|id|login|.)=?(absent|stopped|running|7|.{0,3})\n){0,3}",
        ) {
            if let Ok(found) = parse_description(&output) {
                prop_assert_eq!(found.id.is_none(), output.contains("state=absent"));
            }
        }
    }
}
