//! Runs the steps of `steps.sh` on one machine, over one SSH connection.

use std::fmt;
use std::io::{Read, Seek};
use std::process::{Output, Stdio};

use manager_client::error::{CliError, Result};
use manager_client::out;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdout, Command};

use crate::failed;
use crate::login::Login;

const SCRIPT: &str = include_str!("steps.sh");

/// The prefix of output lines that contain a result.
const MARK: &str = "swarmd-machine:";

/// Runs its first argument in bash as root. Every login shell parses it the same way.
const AS_ROOT: &str =
    r#"if [ "$(id -u)" = 0 ]; then exec bash -c "$1"; else exec sudo -n bash -c "$1"; fi"#;

/// The exit code with which `ssh` reports its own failure.
const SSH_FAILED: i32 = 255;

const SSH_OPTIONS: [&str; 3] = ["-T", "-oConnectTimeout=30", "-oServerAliveInterval=15"];

/// How much of the output of a failed login is quoted.
const LOGIN_BYTES_MAX: u64 = 500;

const RUN_AGAIN: &str = "run the same command again; it continues where it stopped";

/// The results of a step.
#[derive(Debug, Default)]
pub(crate) struct Reply(Vec<(String, String)>);

impl Reply {
    /// Parses the result lines of a step, and ignores other output such as login banners.
    pub(crate) fn parse(output: &str) -> Self {
        let result = |line: &str| {
            let (key, value) = line.strip_prefix(MARK)?.split_once('=')?;
            Some((key.to_owned(), value.trim().to_owned()))
        };
        Self(output.lines().filter_map(result).collect())
    }

    /// All values of a key.
    pub(crate) fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        let found = self.0.iter().filter(move |(k, v)| k == key && !v.is_empty());
        found.map(|(_, value)| value.as_str())
    }

    /// The first value of a key.
    pub(crate) fn get(&self, key: &str) -> Option<String> {
        self.all(key).next().map(str::to_owned)
    }

    /// Whether a key has a value.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.all(key).next().is_some()
    }
}

/// A machine on which steps can run.
pub(crate) struct Session {
    /// The login and the directory of its shared connection; `None` for this machine.
    remote: Option<(Login, TempDir)>,
}

impl Session {
    /// The machine that runs this program.
    pub(crate) fn local() -> Self {
        Self { remote: None }
    }

    /// Logs in. `ssh` asks about host keys and passwords on the terminal, as it always does.
    pub(crate) async fn open(login: &Login) -> Result<Self> {
        // Use /tmp, because TMPDIR may be too long for the path of a Unix socket.
        let dir = tempfile::Builder::new()
            .prefix("swarmctl")
            .tempdir_in("/tmp")
            .map_err(|error| CliError::Failed(format!("cannot write to /tmp: {error}")))?;
        let mut ssh = Command::from(ssh(login, &dir, &["-M", "-oControlPersist=600"]));
        let session = Self { remote: Some((login.clone(), dir)) };

        // Use a file, because the shared connection would keep a pipe open.
        let mut printed = tempfile::tempfile()?;
        ssh.arg("true").stdin(Stdio::null()).kill_on_drop(true);
        let status = ssh.stdout(printed.try_clone()?).status().await.map_err(|error| {
            failed(format!("cannot run ssh: {error}"), "install an OpenSSH client")
        })?;
        if status.success() {
            return Ok(session);
        }

        let mut message = Vec::new();
        printed.rewind()?;
        printed.take(LOGIN_BYTES_MAX).read_to_end(&mut message)?;
        Err(login_error(login, &String::from_utf8_lossy(&message)))
    }

    /// Runs a step. `attempt` describes it in errors.
    pub(crate) async fn run(&self, attempt: &str, words: &[&str]) -> Result<Reply> {
        self.send(attempt, words, &[]).await
    }

    /// Runs a step and sends it `data` on standard input. `words` are the step's name and
    /// arguments.
    pub(crate) async fn send(&self, attempt: &str, words: &[&str], data: &[u8]) -> Result<Reply> {
        let cannot = |why: &dyn fmt::Display| format!("{self}: cannot {attempt}: {why}");
        if words.iter().any(|word| word.contains(char::is_control)) {
            return Err(CliError::Failed(cannot(&"a value has a control character")));
        }

        let header = format!("{SCRIPT}{}\n", words.join("\n"));
        let output =
            self.exchange(&header, data).await.map_err(|error| CliError::Failed(cannot(&error)))?;

        let reply = Reply::parse(&String::from_utf8_lossy(&output.stdout));
        let (cause, hint) = explanation(&String::from_utf8_lossy(&output.stderr));
        match output.status.code() {
            Some(0) if reply.has("begun") => Ok(reply),
            Some(SSH_FAILED) | None => Err(failed(cannot(&"the connection was lost"), RUN_AGAIN)),
            Some(_) if reply.has("begun") => {
                let again = || format!("fix the cause, then {RUN_AGAIN}");
                Err(failed(cannot(&cause), hint.unwrap_or_else(again)))
            }
            Some(_) => Err(failed(
                format!("{self}: cannot run commands as root: {cause}"),
                "log in as root, or as a user who can run sudo without a password; the machine \
                 also needs bash",
            )),
        }
    }

    async fn exchange(&self, header: &str, data: &[u8]) -> std::io::Result<Output> {
        // Bash reads exactly the script from standard input, which leaves the arguments and the
        // data for the script to read.
        let read_script = format!(r#"read -r -N {} script && eval "$script""#, SCRIPT.len());
        let mut command = match &self.remote {
            Some((login, dir)) => {
                let mut command = Command::from(ssh(login, dir, &["-oControlMaster=no"]));
                command.arg(format!("sh -c '{AS_ROOT}' sh '{read_script}'"));
                command
            }
            None => {
                let mut command = Command::new("sh");
                command.args(["-c", AS_ROOT, "sh", &read_script]);
                command
            }
        };
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;

        let input = child.stdin.take();
        let write = async move {
            let mut input = input.ok_or(std::io::ErrorKind::BrokenPipe)?;
            input.write_all(header.as_bytes()).await?;
            input.write_all(data).await
        };
        let results = self.read_results(child.stdout.take());
        // Ignore write errors. A step that stops reading has failed, and its output has the cause.
        let (_written, stdout, output) = tokio::join!(write, results, child.wait_with_output());
        Ok(Output { stdout: stdout?, ..output? })
    }

    /// Reads the output of a step, and tells the user at once what the step waits for.
    async fn read_results(&self, stdout: Option<ChildStdout>) -> std::io::Result<Vec<u8>> {
        let mut stdout = BufReader::new(stdout.ok_or(std::io::ErrorKind::BrokenPipe)?);
        let mut all = Vec::new();
        let mut line = Vec::new();
        let mut announced = None;
        while stdout.read_until(b'\n', &mut line).await? > 0 {
            let awaited = Reply::parse(&String::from_utf8_lossy(&line)).get("waiting");
            if let Some(what) = awaited.filter(|what| announced.as_ref() != Some(what)) {
                out::note(&format!("{self}: waiting up to five minutes for {what}"));
                announced = Some(what);
            }
            all.append(&mut line);
        }
        Ok(all)
    }
}

/// The error of a failed login. Cloud images that forbid root print which user to log in as.
fn login_error(login: &Login, printed: &str) -> CliError {
    match printed.split_whitespace().collect::<Vec<_>>().join(" ") {
        message if message.is_empty() => failed(
            format!("{login}: cannot log in"),
            "check the host name, the user and your SSH key; ssh must be able to log in there",
        ),
        message => failed(
            format!("{login}: cannot log in: {}", out::escape::line(&message)),
            "log in as a user who can run sudo without a password, as in USER@HOST",
        ),
    }
}

fn ssh(login: &Login, dir: &TempDir, options: &[&str]) -> std::process::Command {
    let mut command = std::process::Command::new("ssh");
    command.args(SSH_OPTIONS).args(options);
    command.arg("-S").arg(dir.path().join("ssh"));
    command.args(login.arguments());
    command
}

/// The cause and the hint in what a step wrote to standard error.
pub(crate) fn explanation(stderr: &str) -> (String, Option<String>) {
    const LINES_MAX: usize = 6;
    let lines = stderr.lines().map(str::trim).filter(|l| !l.is_empty());
    let (hints, causes): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("hint: "));
    let cause = match &causes[causes.len().saturating_sub(LINES_MAX)..] {
        [] => "it failed without a message".to_owned(),
        last => last.join("; "),
    };
    let hint = hints.first().and_then(|line| line.strip_prefix("hint: "));
    (cause, hint.map(str::to_owned))
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remote {
            Some((login, _)) => write!(f, "{login}"),
            None => f.write_str("this machine"),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some((login, dir)) = &self.remote {
            let _already_closed = ssh(login, dir, &["-O", "exit"]).output();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_is_ascii_and_ends_with_a_newline() {
        assert!(SCRIPT.is_ascii() && SCRIPT.ends_with('\n'));
    }

    #[test]
    fn results_are_found_among_the_output_of_login_scripts() {
        let reply = Reply::parse("Welcome!\na=0\nswarmd-machine:a=1=2\r\nswarmd-machine:b=\n");
        assert_eq!(reply.get("a").as_deref(), Some("1=2"));
        assert!(!reply.has("b"));
    }

    #[test]
    fn a_failed_step_keeps_its_hint() {
        let (cause, hint) = explanation("one\n\ntwo\nhint: fix it\n");
        assert_eq!((&*cause, hint.as_deref()), ("one; two", Some("fix it")));
    }
}
