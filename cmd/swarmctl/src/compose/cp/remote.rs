//! The files in the container of a task, through the archive requests of its node's engine.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use manager_client::node_engine::{self, EngineResponse};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite, empty};
use wire::api::Task;
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::{EngineAnswer, EngineRequest};

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::exec::Channel;

/// The header in which the engine describes a path, as JSON in base64.
const STAT_HEADER: &str = "x-docker-container-path-stat";

/// Bits of Go's `FileMode`.
const MODE_DIR: u64 = 1 << 31;
const MODE_SYMLINK: u64 = 1 << 27;

/// What is at a path.
pub(in crate::compose) struct Stat {
    pub is_dir: bool,
    /// The absolute path that a symbolic link resolves to.
    pub link_target: Option<String>,
}

impl Stat {
    fn read(answer: &EngineAnswer) -> Option<Self> {
        let mut headers = answer.headers.iter();
        let header = headers.find(|header| header.name.eq_ignore_ascii_case(STAT_HEADER))?;
        let stat: Value = serde_json::from_slice(&STANDARD.decode(&header.value).ok()?).ok()?;
        let mode = stat["mode"].as_u64()?;
        let target = if mode & MODE_SYMLINK == 0 { None } else { stat["linkTarget"].as_str() };
        Some(Self { is_dir: mode & MODE_DIR != 0, link_target: target.map(str::to_owned) })
    }
}

/// The container of a task.
pub(in crate::compose) struct Container<'a> {
    client: &'a Client,
    service: &'a str,
    task: &'a Task,
}

impl<'a> Container<'a> {
    pub(in crate::compose) fn new(client: &'a Client, service: &'a str, task: &'a Task) -> Self {
        Self { client, service, task }
    }

    fn attempt(&self, verb: &str, path: &str) -> String {
        format!("{verb} {}:{path}", self.service)
    }

    async fn open(&self, attempt: &str, method: &str, query: &[(&str, &str)]) -> Result<Channel> {
        let request = EngineRequest {
            task_id: self.task.id.clone(),
            query: form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish(),
            ..node_engine::request("", method, "archive")
        };
        Channel::open(self.client, attempt.to_owned(), Input::Request(request)).await
    }

    /// Describes a path, or returns `None` if the engine finds nothing there.
    pub(in crate::compose) async fn stat(&self, path: &str) -> Result<Option<Stat>> {
        let attempt = self.attempt("look at", path);
        let channel = self.open(&attempt, "HEAD", &[("path", path)]).await?;
        Ok(Stat::read(&channel.pump(empty(), Vec::<u8>::new()).await?))
    }

    /// Describes a path that must exist.
    pub(in crate::compose) async fn require(&self, path: &str) -> Result<Stat> {
        let attempt = self.attempt("read", path);
        let missing = || CliError::Failed(format!("cannot {attempt}: no such file or directory"));
        self.stat(path).await?.ok_or_else(missing)
    }

    /// Writes a tar archive of a path.
    pub(in crate::compose) async fn get(
        &self,
        path: &str,
        archive: impl AsyncWrite + Unpin,
    ) -> Result<()> {
        match self.download(path, archive).await? {
            EngineResponse { status: 200, .. } => Ok(()),
            refused => Err(refusal(&self.attempt("read", path), refused.body)),
        }
    }

    /// Like [`Self::get`], but returns `false` if the engine says that the path does not exist.
    pub(in crate::compose) async fn get_if_exists(
        &self,
        path: &str,
        archive: impl AsyncWrite + Unpin,
    ) -> Result<bool> {
        match self.download(path, archive).await? {
            EngineResponse { status: 200, .. } => Ok(true),
            EngineResponse { status: 404, .. } => Ok(false),
            refused => Err(refusal(&self.attempt("read", path), refused.body)),
        }
    }

    /// Writes the archive of a path, and returns the status, with the body of a refusal.
    async fn download(
        &self,
        path: &str,
        archive: impl AsyncWrite + Unpin,
    ) -> Result<EngineResponse> {
        let attempt = self.attempt("read", path);
        let mut channel = self.open(&attempt, "GET", &[("path", path)]).await?;
        channel.send(Input::End(true)).await;

        // The request body has ended already, so `pump` gets an input that never yields or ends.
        let (no_input, _open) = tokio::io::duplex(1);
        let status = channel.answer().await?.status;
        let mut body = Vec::new();
        if status == 200 {
            channel.pump(no_input, archive).await?;
        } else {
            channel.pump(no_input, &mut body).await?;
        }
        Ok(EngineResponse { status, body, headers: Vec::new() })
    }

    /// Extracts a tar archive in a directory. `chown` gives the files to the container's user.
    pub(in crate::compose) async fn put(
        &self,
        dir: &str,
        chown: bool,
        archive: impl AsyncRead + Unpin,
    ) -> Result<()> {
        let attempt = self.attempt("copy to", dir);
        let chown = chown.to_string();
        let query = [("path", dir), ("noOverwriteDirNonDir", "true"), ("copyUIDGID", &chown)];
        let channel = self.open(&attempt, "PUT", &query).await?;
        let mut body = Vec::new();
        match channel.pump(archive, &mut body).await?.status {
            200 => Ok(()),
            _ => Err(refusal(&attempt, body)),
        }
    }
}

fn refusal(attempt: &str, body: Vec<u8>) -> CliError {
    let response = EngineResponse { body, ..<_>::default() };
    CliError::Failed(format!("cannot {attempt}: {}", response.message()))
}
