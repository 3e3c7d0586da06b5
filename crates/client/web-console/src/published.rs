//! Serves the console behind the ingress, to users who have logged in with a link.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method, Request, StatusCode};
use hyper::body::Incoming;
use manager_client::client::{Client, call};
use manager_client::error::Result;
use pki::users::{login_of_link, login_of_session};
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use types::access::Login;
use wire::swarm::v1 as pb;

use crate::login::{self, header};
use crate::reply::{self, Fields, Reply};
use crate::server::{ACCEPT_RETRY, serve_connection};
use crate::view::Page;
use crate::{Visitor, app};

/// The connection limit. Each open page uses two or three connections.
const CONNECTIONS_MAX: usize = 512;

/// The name of the session cookie. Browsers accept a `__Host-` cookie only over HTTPS and only from
/// the host itself, so an application on another host of the domain cannot set it.
const COOKIE: &str = "__Host-swarm-console=";
const ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Strict";

/// How long a follower may take to learn that a session has begun or ended.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);
const CATCH_UP_PERIOD: Duration = Duration::from_millis(10);

/// The manager that serves the console.
pub trait Manager: Send + Sync + 'static {
    /// The host under which the console is published.
    fn host(&self) -> Option<String>;

    /// Authenticates a credential, and returns its user as a visitor from the address `from`.
    fn visitor(&self, login: Login, from: IpAddr) -> Option<Visitor>;

    /// Returns a client with the manager's own identity, which is used only to start and end
    /// sessions. A logout cannot use the user's client, because revoking the session would cancel
    /// that call.
    fn own_client(&self) -> Client;

    /// Writes a login or logout to the audit log.
    fn audit(&self, user: &str, from: IpAddr, what: &'static str);

    /// Writes a request that the console itself has rejected to the audit log.
    fn audit_refusal(&self, user: Option<&str>, from: IpAddr, call: &str, reason: &str);
}

/// Serves the connections of the node's proxy until it is dropped.
pub async fn serve(listener: UnixListener, manager: Arc<dyn Manager>) -> ! {
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if connections.len() < CONNECTIONS_MAX {
            let manager = manager.clone();
            let answer = move |request| answer(manager.clone(), request);
            connections.spawn(serve_connection(stream, answer));
        }
    }
}

async fn answer(manager: Arc<dyn Manager>, request: Request<Incoming>) -> Reply {
    let manager = &*manager;
    let method = request.method();
    let headers = request.headers();
    let path = request.uri().path();
    let from = address(headers);

    // The query is left out, because that of a link is secret.
    let call = format!("{method} {path}");
    let audit = |user: Option<&str>, reason: &str| manager.audit_refusal(user, from, &call, reason);

    let is_same_origin = |host: String| login::is_same_origin(("https://", &host), method, headers);
    if !manager.host().is_some_and(is_same_origin) {
        audit(None, "wrong host or origin");
        return reply::text(StatusCode::FORBIDDEN, "wrong host or origin\n");
    }

    // Assets and the login page need no session.
    if let Some(asset) = reply::asset(path) {
        return asset;
    }
    if path == "/login" {
        let reply = log_in(manager, from, request).await;
        return reply.unwrap_or_else(|error| app::bare_failure(&error));
    }

    let find_session = |secret| {
        let session = login_of_session(secret);
        Some((session, manager.visitor(session, from)?))
    };
    let Some((session, mut visitor)) = login::cookies(headers, COOKIE).find_map(find_session)
    else {
        // Opening a page without a session is how every visit starts.
        if method != Method::GET || login::cookies(headers, COOKIE).next().is_some() {
            audit(None, "there is no valid session");
        }
        return refusal();
    };
    if method == Method::POST && path == "/logout" {
        let reply = log_out(manager, from, session, visitor.account.name()).await;
        return reply.unwrap_or_else(|error| app::bare_failure(&error));
    }

    // This only records the refusal. `app::respond` enforces it.
    let account = &mut visitor.account;
    if policy::console_row(path).is_some() && !account.may_use(path) {
        let reason = format!("the role {} may not use this page", account.role());
        audit(Some(account.name()), &reason);
    }
    account.can_log_out = true;
    app::respond(&visitor, request).await
}

/// Returns the visitor's IP address from `X-Real-IP`. The header is trusted, because only the
/// ingress proxy can connect, and the proxy sets it.
fn address(headers: &HeaderMap) -> IpAddr {
    let given = header(headers, "x-real-ip").and_then(|text| text.parse().ok());
    given.unwrap_or(Ipv4Addr::UNSPECIFIED.into())
}

fn refusal() -> Reply {
    let text =
        "Ask an admin of this cluster for a login link. A link works once, within 15 minutes.";
    let page = Page::notice("", "You are not logged in", text);
    reply::page(StatusCode::FORBIDDEN, &page)
}

async fn log_in(manager: &dyn Manager, from: IpAddr, request: Request<Incoming>) -> Result<Reply> {
    let (head, body) = request.into_parts();
    let fields = match head.method {
        Method::POST => Fields::read(body).await.unwrap_or_default(),
        _ => Fields::parse(head.uri.query().unwrap_or_default().as_bytes()),
    };
    let secret = fields.get("token").to_owned();

    // Check locally first, so that unauthenticated requests never reach the leader.
    let Some(Visitor { account, .. }) = manager.visitor(login_of_link(&secret), from) else {
        let call = format!("{} /login", head.method);
        manager.audit_refusal(None, from, &call, "the link has been used, or has expired");
        return Ok(refusal());
    };

    if head.method != Method::POST {
        let name = account.name();
        let role = account.describe();
        let text = format!("This link works once. It logs you in as {name} ({role}) for 30 days.");
        return Ok(login::form(text, secret));
    }

    let mut users = manager.own_client().users();
    let session = call("log in", users.log_in(pb::LogInRequest { secret })).await?;
    manager.audit(account.name(), from, "login");
    let login = login_of_session(&session.secret);
    catch_up(|| manager.visitor(login, from).is_some()).await;

    let max_age = session.lifetime_secs;
    let cookie = format!("{COOKIE}{}; Max-Age={max_age}; {ATTRIBUTES}", session.secret);
    Ok(reply::with_cookie(reply::redirect("/"), &cookie))
}

async fn log_out(manager: &dyn Manager, from: IpAddr, session: Login, user: &str) -> Result<Reply> {
    let request = pb::RevokeCredentialRequest { user: user.to_owned(), id: session.id() };
    call("log out", manager.own_client().users().revoke(request)).await?;
    manager.audit(user, from, "logout");
    catch_up(|| manager.visitor(session, from).is_none()).await;
    let text = "To come back, ask an admin of this cluster for a new login link.";
    let page = reply::page(StatusCode::OK, &Page::notice("", "You are logged out", text));
    let cookie = format!("{COOKIE}; Max-Age=0; {ATTRIBUTES}");
    Ok(reply::with_cookie(page, &cookie))
}

/// Waits briefly until this manager's state shows a login or logout that the leader has stored.
async fn catch_up(is_done: impl Fn() -> bool) {
    let wait = async {
        while !is_done() {
            sleep(CATCH_UP_PERIOD).await;
        }
    };
    let _timed_out = timeout(CATCH_UP_MAX, wait).await;
}
