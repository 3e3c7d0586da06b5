//! `placeholder`: runs in a task of the throw-away cluster, and serves its ports on loopback.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

use crate::exit;

const HEAD_BYTES_MAX: u64 = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Flags of `placeholder`.
#[derive(Debug, clap::Args)]
pub(crate) struct PlaceholderArgs {
    /// Name of the task
    #[arg(long, default_value = "")]
    task: String,
    /// Image that this process replaces
    #[arg(long)]
    image: Option<String>,
    /// Exit at once
    #[arg(long)]
    exit: bool,
    /// Port on which to answer HTTP requests
    #[arg(long)]
    serve: Vec<u16>,
    /// Port to forward, as FROM:TO
    #[arg(long, value_parser = pair)]
    forward: Vec<(u16, u16)>,
}

fn pair(text: &str) -> Result<(u16, u16), &'static str> {
    let ports = |(from, to): (&str, &str)| from.parse().ok().zip(to.parse().ok());
    let parsed = text.split_once(':').and_then(ports);
    parsed.ok_or("expected FROM:TO")
}

/// Serves until the process is ended.
pub(crate) fn main(args: &PlaceholderArgs) -> anyhow::Result<ExitCode> {
    let mut page = String::new();
    if let Some(image) = &args.image {
        let why = format!("swarmd dev has no container engine, so a placeholder runs for {image}");
        say!("{why}");
        page = format!("Hello from task {}.\n\n{why}.\n", args.task);
    }
    if args.exit {
        return Ok(exit::DONE);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the runtime")?;
    runtime.block_on(serve(args, page.into()))
}

async fn serve(args: &PlaceholderArgs, page: Arc<str>) -> anyhow::Result<ExitCode> {
    let mut listeners = JoinSet::new();
    for port in args.serve.iter().copied().collect::<BTreeSet<_>>() {
        let page = page.clone();
        let answer =
            move |stream| tokio::time::timeout(REQUEST_TIMEOUT, answer(stream, page.clone()));
        listeners.spawn(accept(listen(port)?, answer));
    }
    for (from, to) in args.forward.iter().copied() {
        listeners.spawn(accept(listen(from)?, move |stream| forward(stream, to)));
    }
    match listeners.join_next().await {
        Some(ended) => Err(ended?).context("cannot accept a connection"),
        None => std::future::pending().await,
    }
}

/// Listens beside the other replicas. The kernel spreads the connections among them.
fn listen(port: u16) -> anyhow::Result<TcpListener> {
    let bind = || {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.set_reuseport(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
        socket.listen(128)
    };
    bind().with_context(|| format!("cannot listen on port {port}; use a free port above 1023"))
}

async fn accept<F>(listener: TcpListener, handle: impl Fn(TcpStream) -> F) -> std::io::Error
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(handle(stream))),
            Err(error) => return error,
        }
    }
}

async fn answer(mut stream: TcpStream, page: Arc<str>) -> Option<()> {
    let mut lines = BufReader::new((&mut stream).take(HEAD_BYTES_MAX)).lines();
    let request = lines.next_line().await.ok()??;
    while !lines.next_line().await.ok()??.is_empty() {}
    say!("{request} 200");
    let body = if request.starts_with("HEAD ") { "" } else { &*page };
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        page.len()
    );
    stream.write_all(response.as_bytes()).await.ok()
}

async fn forward(mut stream: TcpStream, port: u16) -> std::io::Result<(u64, u64)> {
    let mut task = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    tokio::io::copy_bidirectional(&mut stream, &mut task).await
}
