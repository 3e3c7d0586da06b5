//! Starts `swarmctl console`, and sends it what a browser would.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use http::{Method, Request, Response, Uri, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

/// A logged-in console session. The console process is killed on drop.
pub(super) struct Browser {
    console: Child,
    link: Uri,
    cookie: String,
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ended = self.console.kill().and_then(|()| self.console.wait());
    }
}

impl Browser {
    pub(super) async fn log_in(command: &mut Command) -> anyhow::Result<Self> {
        let mut browser = Self {
            console: command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?,
            link: Uri::default(),
            cookie: String::new(),
        };
        let output = BufReader::new(browser.console.stdout.take().context("no output")?);
        browser.link = output.lines().next().context("no link")??.parse()?;
        let form = browser.link.query().unwrap_or_default();
        let answer = browser.send(Method::POST, "/login", form).await?;
        let cookie = answer.headers().get(header::SET_COOKIE);
        browser.cookie = cookie.context("no cookie")?.to_str()?.to_owned();
        Ok(browser)
    }

    pub(super) fn pid(&self) -> i32 {
        self.console.id().cast_signed()
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        form: &str,
    ) -> anyhow::Result<Response<Incoming>> {
        let host = self.link.authority().context("no host")?;
        let stream = TcpStream::connect(("127.0.0.1", host.port_u16().unwrap_or(80))).await?;
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, host.as_str())
            .header(header::ORIGIN, format!("http://{host}"))
            .header(header::COOKIE, &self.cookie);
        Ok(sender.send_request(request.body(form.to_owned())?).await?)
    }

    /// Returns a streaming response body, which stays open until it is dropped.
    pub(super) async fn follow(&self, path: &str) -> anyhow::Result<Incoming> {
        let answer = self.send(Method::GET, path, "").await?;
        ensure!(answer.status().is_success(), "{path}: {}", answer.status());
        Ok(answer.into_body())
    }

    /// Loads a page, and returns its size.
    pub(super) async fn get(&self, path: &str) -> anyhow::Result<usize> {
        Ok(self.follow(path).await?.collect().await?.to_bytes().len())
    }
}
