//! Serves the console on loopback.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use manager_client::endpoint::Endpoint;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::failover::{self, Connection};
use crate::login::{self, Login};
use crate::reply::{self, Fields, Reply};
use crate::server::{ACCEPT_RETRY, serve_connection};
use crate::view::Page;
use crate::visitor::Account;
use crate::{Visitor, app};

const CONNECTIONS_MAX: usize = 128;

/// A console that listens on loopback. A login is valid only while this console runs.
pub struct LocalConsole {
    v4: TcpListener,
    v6: Option<TcpListener>,
    link: String,
    managers: Vec<Endpoint>,
    shared: Arc<Shared>,
}

struct Shared {
    account: Account,
    connection: watch::Sender<Connection>,
    login: Mutex<Login>,
}

impl LocalConsole {
    /// Listens on `port`, or on a free port if it is 0. The browser that logs in acts as `visitor`.
    /// If the visitor's manager stops answering, the console connects to one of `managers`.
    ///
    /// # Errors
    /// If the port is taken.
    pub async fn bind(visitor: Visitor, managers: Vec<Endpoint>, port: u16) -> io::Result<Self> {
        let v4 = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let port = v4.local_addr()?.port();
        // Bind `::1` too. Browsers try it first, so another program that listened there would
        // receive the login token.
        let v6 = match TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            bound => bound.ok(),
        };
        let login = Login::new(Instant::now()).map_err(|e| io::Error::other(e.to_string()))?;
        let link = format!("http://{}:{port}/login?token={}", login.host, login.token);
        let shared = Arc::new(Shared {
            account: visitor.account,
            connection: watch::Sender::new(Connection::new(visitor.client)),
            login: Mutex::new(login),
        });
        Ok(Self { v4, v6, link, managers, shared })
    }

    /// The link that logs one browser in.
    pub fn link(&self) -> &str {
        &self.link
    }

    /// Serves until it is dropped.
    pub async fn serve(self) -> ! {
        tokio::select! {
            never = Box::pin(failover::run(&self.shared.connection, &self.managers)) => never,
            never = self.accept() => never,
        }
    }

    async fn accept(&self) -> ! {
        let mut connections = JoinSet::new();
        loop {
            // Without IPv6, this is only a placeholder for a branch that is disabled below.
            let v6 = self.v6.as_ref().unwrap_or(&self.v4);
            let accepted = tokio::select! {
                accepted = self.v4.accept() => accepted,
                accepted = v6.accept(), if self.v6.is_some() => accepted,
                Some(_) = connections.join_next() => continue,
            };
            match accepted {
                Ok((stream, _)) if connections.len() < CONNECTIONS_MAX => {
                    let shared = self.shared.clone();
                    let _best_effort = stream.set_nodelay(true);
                    let answer = move |request| shared.clone().answer(request);
                    connections.spawn(serve_connection(stream, answer));
                }
                Ok(_) => {}
                Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
            }
        }
    }
}

impl Shared {
    fn login(&self) -> MutexGuard<'_, Login> {
        self.login.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Reply {
        if !self.login().is_same_origin(request.method(), request.headers()) {
            let text = "wrong host or origin; open the link that `swarmctl console` printed\n";
            return reply::text(StatusCode::FORBIDDEN, text);
        }
        if let Some(asset) = reply::asset(request.uri().path()) {
            return asset;
        }
        let is_known = self.login().has_cookie(request.headers());
        match (request.uri().path() == "/login", is_known) {
            (true, true) => reply::redirect("/"),
            (true, false) => self.log_in(request).await.unwrap_or_else(refusal),
            (false, true) => self.respond(request).await,
            (false, false) => refusal(),
        }
    }

    /// Answers through the current connection. A read does not wait for a manager that is gone.
    async fn respond(&self, request: Request<Incoming>) -> Reply {
        let mut changes = self.connection.subscribe();
        let connection = changes.borrow().clone();
        let visitor = Visitor {
            client: connection.client,
            account: self.account.clone(),
            disconnected: connection.replaced,
        };
        let is_read = request.method() == Method::GET;
        if !connection.answers {
            return app::unanswered(&visitor, is_read);
        }
        tokio::select! {
            reply = Box::pin(app::respond(&visitor, request)) => reply,
            _ = changes.changed(), if is_read => app::unanswered(&visitor, is_read),
        }
    }

    async fn log_in(&self, request: Request<Incoming>) -> Option<Reply> {
        if request.method() == Method::POST {
            let fields = Fields::read(request.into_body()).await?;
            let cookie = self.login().redeem(fields.get("token"), Instant::now())?;
            return Some(reply::with_cookie(reply::redirect("/"), &cookie));
        }
        let query = Fields::parse(request.uri().query()?.as_bytes());
        let is_valid = self.login().is_valid(query.get("token"), Instant::now());
        let text = "This link works once. You stay logged in until the console stops.";
        is_valid.then(|| login::form(text.into(), query.get("token").into()))
    }
}

fn refusal() -> Reply {
    let text = "A link works once, within 15 minutes. Run swarmctl console to get a new one.";
    let page = Page::notice("", "You are not logged in", text);
    reply::page(StatusCode::FORBIDDEN, &page)
}
