//! Connects to a remote manager over SSH. `ssh` runs `swarmctl dial-stdio` there, which connects
//! its standard streams to the control socket. The login and the socket's mode control access.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::str::FromStr;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, Join};
use tokio::process::{ChildStdin, ChildStdout, Command};

use crate::error::Result;

/// The line that `dial-stdio` prints once it has opened the socket. Any earlier output comes from
/// login scripts, and is discarded.
const GREETING: &str = "swarmctl: connected\n";

/// The maximum output of login scripts before the greeting.
const NOISE_BYTES_MAX: u64 = 64 << 10;

/// How long `ssh` waits for a machine to answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a machine may take to answer while another manager remains to be tried.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The address of a remote manager: `ssh://[USER@]HOST[:PORT][/SOCKET]` or `https://HOST[:PORT]`.
/// Several `https://` addresses, separated by commas, are tried in turn.
#[derive(Debug, Clone)]
pub struct Remote {
    /// The URL without the socket path, in the form that `ssh` accepts.
    pub(crate) url: String,
    socket: Option<String>,
    sudo: bool,
    connect_timeout: Duration,
}

impl FromStr for Remote {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected ssh://[USER@]HOST[:PORT][/SOCKET] or https://HOST[:PORT]";
        if text.split(',').all(|url| crate::https::address(url.trim()).is_some()) {
            return Ok(Self {
                url: text.to_owned(),
                socket: None,
                sudo: false,
                connect_timeout: CONNECT_TIMEOUT,
            });
        }
        let rest = text.strip_prefix("ssh://").ok_or(EXPECTED)?;
        let (host, socket) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        // Allow only safe characters, because the remote shell interprets the socket path.
        let is_plain =
            |text: &str, more: &str| text.chars().all(|c| c.is_alphanumeric() || more.contains(c));
        if host.is_empty() || !is_plain(host, "-_.@:[]%") || !is_plain(socket, "-_./") {
            return Err(EXPECTED);
        }
        Ok(Self {
            url: format!("ssh://{host}"),
            socket: (socket.len() > 1).then(|| socket.to_owned()),
            sudo: false,
            connect_timeout: CONNECT_TIMEOUT,
        })
    }
}

impl Remote {
    /// Sets whether to connect through `sudo`.
    #[must_use]
    pub fn with_sudo(self, sudo: bool) -> Self {
        Self { sudo, ..self }
    }

    /// Waits only for [`FAILOVER_TIMEOUT`]. A prompt for a password does not count.
    #[must_use]
    pub fn with_failover_timeout(self) -> Self {
        Self { connect_timeout: FAILOVER_TIMEOUT, ..self }
    }

    /// Returns the URL without the socket path.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Starts `ssh`. It prompts and reports errors on the terminal, and exits when its input
    /// closes.
    pub(crate) async fn dial(self) -> io::Result<Join<BufReader<ChildStdout>, ChildStdin>> {
        let timeout = format!("ConnectTimeout={}", self.connect_timeout.as_secs());
        let mut ssh = Command::new("ssh")
            .args(["-T", "-o", &timeout, "--", &self.url])
            .args(self.sudo.then_some(["sudo", "-n"]).into_iter().flatten())
            .arg("swarmctl")
            .args(self.socket.map(|path| format!("--socket={path}")))
            .arg("dial-stdio")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| io::Error::other(format!("cannot run ssh: {error}")))?;

        let failed = || io::Error::other("ssh must log in there and find swarmctl in the path");
        let (stdout, stdin) = ssh.stdout.take().zip(ssh.stdin.take()).ok_or_else(failed)?;

        // Skip whatever the login prints before the greeting.
        let mut stdout = BufReader::new(stdout).take(NOISE_BYTES_MAX);
        let mut output = Vec::new();
        while !output.ends_with(GREETING.as_bytes()) {
            if stdout.read_until(b'\n', &mut output).await? == 0 {
                return Err(failed());
            }
        }
        Ok(tokio::io::join(stdout.into_inner(), stdin))
    }
}

/// Implements `dial-stdio`: forwards bytes until either side closes.
///
/// # Errors
/// Fails if the socket does not accept the connection.
pub async fn serve(socket: &Path) -> Result<()> {
    let stream = crate::client::open(socket).await?.into_std()?;
    stream.set_nonblocking(false)?;
    crate::out::print(GREETING)?;
    let mut to_daemon = stream.try_clone()?;
    // Use an OS thread, because a blocked read of standard input would keep the runtime from
    // exiting.
    std::thread::spawn(move || {
        let _closed = forward(&mut io::stdin(), &mut to_daemon);
        to_daemon.shutdown(std::net::Shutdown::Both)
    });
    Ok(forward(&mut &stream, &mut io::stdout())?)
}

/// Copies bytes until the input ends. Unlike `io::copy`, this flushes after each write, because
/// standard output is line-buffered.
fn forward(from: &mut impl io::Read, to: &mut impl io::Write) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    while let count @ 1.. = from.read(&mut buffer)? {
        to.write_all(&buffer[..count])?;
        to.flush()?;
    }
    Ok(())
}
