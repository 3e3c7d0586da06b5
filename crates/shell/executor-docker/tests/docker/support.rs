//! Test fixtures for the local engine, with an image that is built from a static busybox.

use std::future::poll_fn;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use dataplane::LazyPlane;
use executor::{Executor, NodeFacts, TaskRun, testing};
use executor_docker::{DockerConfig, DockerExecutor};
use tokio::io::{AsyncBufRead, AsyncBufReadExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use types::service::ServiceSpec;
use types::{ContainerSpec, NodeId};

/// Image of the tests. Imported, so that no registry is needed.
pub(crate) const IMAGE: &str = "swarmd-test/busybox:1";

/// Returns whether an engine is available, and reports the test as skipped otherwise.
pub(crate) fn require_engine() -> bool {
    static IMPORT: OnceLock<Result<(), String>> = OnceLock::new();
    let import = IMPORT.get_or_init(make_image).as_ref();
    import.inspect_err(|error| test_skip::skip(error.trim())).is_ok()
}

fn make_image() -> Result<(), String> {
    if docker(&["image", "inspect", IMAGE]).is_ok() {
        return Ok(());
    }
    docker(&["version"])?;
    let tar = root_file_system()?;
    let mut import = Command::new("docker")
        .args(["import", "-", IMAGE])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .map_err(|e| e.to_string())?;
    import.stdin.take().unwrap().write_all(&tar).map_err(|e| e.to_string())?;
    let status = import.wait().map_err(|e| e.to_string())?;
    status.success().then_some(()).ok_or_else(|| "docker import failed".to_owned())
}

/// A tar archive of all that the tests need in a container.
pub(crate) fn root_file_system() -> Result<Vec<u8>, String> {
    let busybox = ["/bin/busybox", "/usr/bin/busybox"].iter().map(Path::new).find(|p| p.exists());
    let busybox = busybox.ok_or("there is no static busybox (package busybox-static)")?;
    let dir = tempfile::tempdir().map_err(|e| e.to_string())?;
    for sub in ["bin", "tmp", "etc", "run"] {
        std::fs::create_dir(dir.path().join(sub)).map_err(|e| e.to_string())?;
    }
    std::fs::copy(busybox, dir.path().join("bin/busybox")).map_err(|e| e.to_string())?;
    for applet in ["sh", "sleep", "cat", "id", "ls", "true", "false", "stat", "hostname", "wc"] {
        let link = dir.path().join("bin").join(applet);
        std::os::unix::fs::symlink("busybox", link).map_err(|e| e.to_string())?;
    }
    let tar = Command::new("tar").arg("-C").arg(dir.path()).args(["-c", "."]).output();
    Ok(tar.map_err(|e| e.to_string())?.stdout)
}

/// Runs `docker`, and returns its output or its error message.
pub(crate) fn docker(args: &[&str]) -> Result<String, String> {
    let output = Command::new("docker").args(args).output().map_err(|e| e.to_string())?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

/// A test node. Dropping it removes its containers and files.
pub(crate) struct TestNode {
    pub id: NodeId,
    pub files_dir: PathBuf,
}

impl TestNode {
    pub(crate) fn new() -> Self {
        let id = testing::node_id();
        Self { id, files_dir: Path::new("/dev/shm").join(format!("swarmd-test-{id}")) }
    }

    pub(crate) fn config(&self) -> DockerConfig {
        DockerConfig { files_dir: self.files_dir.clone(), ..DockerConfig::default() }
    }

    pub(crate) async fn open(&self) -> Arc<DockerExecutor> {
        Arc::new(DockerExecutor::connect(self.config(), &LazyPlane::default()).await.unwrap())
    }

    pub(crate) fn run(&self, fill: impl FnOnce(&mut ContainerSpec)) -> TaskRun {
        self.run_of(|spec| fill(spec.task.container_mut().unwrap()))
    }

    pub(crate) fn run_of(&self, fill: impl FnOnce(&mut ServiceSpec)) -> TaskRun {
        let task = testing::task_of("swarmd-test", |spec| {
            let container = spec.task.container_mut().unwrap();
            container.image = IMAGE.into();
            container.stop_grace_period = Some(Duration::from_secs(1));
            fill(spec);
        });
        let facts = NodeFacts { id: Some(self.id), hostname: "n1".into(), ..NodeFacts::default() };
        TaskRun::new(Arc::new(task), facts)
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        let label = format!("label=com.docker.swarm.node.id={}", self.id);
        for id in docker(&["ps", "-aq", "--filter", &label]).unwrap_or_default().lines() {
            let _ = docker(&["rm", "-fv", id]);
        }
        let _ = std::fs::remove_dir_all(&self.files_dir);
    }
}

/// The name of a test volume. Dropping it removes the volume.
pub(crate) struct TestVolume(pub String);

impl Drop for TestVolume {
    fn drop(&mut self) {
        let _ = docker(&["volume", "rm", "--force", &self.0]);
    }
}

/// A command for the image's shell.
pub(crate) fn shell(script: &str) -> Vec<String> {
    ["/bin/sh", "-c", script].map(str::to_owned).to_vec()
}

/// All the output of a task that ended, as text.
pub(crate) async fn output(executor: &dyn Executor, run: &TaskRun) -> String {
    let options = executor::LogOptions { follow: true, ..executor::LogOptions::default() };
    let mut stream = executor.logs(run.id(), options).await.unwrap();
    let mut text = String::new();
    while let Some(chunk) = stream.next().await {
        text.push_str(&String::from_utf8_lossy(&chunk.unwrap().data));
    }
    text
}

/// Serves each accepted connection in its own task. Dropping the set closes them all.
pub(crate) fn serve_each<S, F>(
    mut accept: impl FnMut(&mut Context<'_>) -> Poll<io::Result<S>> + Send + 'static,
    serve: impl Fn(S) -> F + Send + 'static,
) -> JoinSet<()>
where
    S: Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let mut server = JoinSet::new();
    server.spawn(async move {
        let mut streams = JoinSet::new();
        loop {
            let stream = poll_fn(&mut accept).await.unwrap();
            streams.spawn(serve(stream));
        }
    });
    server
}

/// The head of an HTTP call; `None` if the caller hung up before its end.
pub(crate) async fn head(stream: &mut (impl AsyncBufRead + Unpin)) -> Option<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await.unwrap_or(0) == 0 {
            return None;
        }
    }
    Some(head)
}

/// A relay to the engine's socket that can be cut to simulate a restart of the engine.
pub(crate) struct Relay {
    socket: PathBuf,
    // Dropped with the relay, and with it every connection.
    _connections: JoinSet<()>,
}

impl Relay {
    pub(crate) fn open(socket: &Path) -> Self {
        let listener = UnixListener::bind(socket).unwrap();
        let accept = move |cx: &mut Context<'_>| listener.poll_accept(cx).map_ok(|(near, _)| near);
        let relay = async |mut near: UnixStream| {
            let far = UnixStream::connect("/var/run/docker.sock").await;
            // Either end may hang up at any time.
            let _ = tokio::io::copy_bidirectional(&mut near, &mut far.unwrap()).await;
        };
        Self { socket: socket.to_owned(), _connections: serve_each(accept, relay) }
    }

    pub(crate) fn cut(self) {
        std::fs::remove_file(&self.socket).unwrap();
    }
}
