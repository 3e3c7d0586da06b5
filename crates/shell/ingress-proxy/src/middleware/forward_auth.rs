//! Forward authentication: another service decides about each request. Only a status of 2xx lets a
//! request pass.

use std::sync::LazyLock;

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, SET_COOKIE, TE, UPGRADE};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, Request, Response, StatusCode, Uri};
use https_client::Client;
use hyper::body::Incoming;
use ingress_routes::{Cause, Upstream, header_name, middleware};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::Passage;
use crate::body::{self, Body, Payload, plain};
use crate::forward::{RETRY_PAUSE, send};
use crate::limits::{AUTH_BYTES_MAX, AUTH_TIMEOUT, WAITING_MAX};
use crate::state::Proxy;
use crate::{headers, load_balancer};

/// The client for servers outside the cluster, which trusts the machine's root certificates.
static HTTPS: LazyLock<Option<Client>> =
    LazyLock::new(|| Client::https(https_client::system_roots(), None).ok());

pub(super) struct ForwardAuth {
    settings: middleware::ForwardAuth,
    authority: Authority,
    target: Uri,
    /// Limits the requests that wait for a slow service.
    open: Semaphore,
}

async fn read(response: Response<Incoming>) -> Option<Response<Bytes>> {
    let (mut head, incoming) = response.into_parts();
    let body = https_client::read_body(incoming, AUTH_BYTES_MAX).await;
    headers::normalize_response(&mut head.headers);
    (!head.status.is_informational()).then_some(Response::from_parts(head, body.ok()?))
}

impl ForwardAuth {
    pub(super) fn new(settings: middleware::ForwardAuth) -> Option<Self> {
        Some(Self {
            authority: settings.authority.parse().ok()?,
            target: settings.target.parse().ok()?,
            open: Semaphore::new(WAITING_MAX),
            settings,
        })
    }

    /// Returns the response for a request that the service has not approved.
    pub(super) async fn check(
        &self,
        passage: &mut Passage<'_>,
        head: &mut Parts,
    ) -> Option<Response<Body>> {
        let question = self.question(passage, head);
        let ask = async {
            let _open = self.open.try_acquire().ok()?;
            match self.settings.service() {
                Some(name) => {
                    let service = passage.route.options.auth_services.get(name)?;
                    self.ask_tasks(passage.proxy, &service.id, question).await
                }
                None => self.ask_server(question).await,
            }
        };
        let Ok(Some(answer)) = timeout(AUTH_TIMEOUT, ask).await else {
            passage.cause = Some(Cause::AuthUnavailable);
            let text = "the authentication service did not answer\n";
            return Some(plain(StatusCode::SERVICE_UNAVAILABLE, text));
        };

        let (answer, body) = answer.into_parts();
        if answer.status.is_success() {
            self.admit(&answer.headers, passage, &mut head.headers);
            return None;
        }

        let mut response = Response::new(body::whole(body));
        *response.status_mut() = answer.status;
        *response.headers_mut() = answer.headers;
        Some(response)
    }

    /// Describes a request to the service. Nothing in the description comes from the client's or a
    /// trusted proxy's own claims, because services decide by it.
    fn question(&self, passage: &Passage<'_>, head: &Parts) -> Parts {
        let (mut question, ()) = Request::new(()).into_parts();
        question.uri = self.target.clone();
        question.headers = head.headers.clone();

        let sent = &mut question.headers;
        let wanted = &self.settings.request_headers;
        headers::remove_where(sent, |name| {
            let is_wanted = |listed: &String| listed.eq_ignore_ascii_case(name);
            header_name::starts_with(name, "x-original-")
                || [CONNECTION, CONTENT_LENGTH, TE, UPGRADE].iter().any(|framing| framing == name)
                || !(wanted.is_empty() || wanted.iter().any(is_wanted))
        });

        let host = head.headers.get(HOST).and_then(|host| host.to_str().ok());
        let scheme = if passage.is_secure { "https" } else { "http" };
        for (name, value) in [
            ("host", self.authority.as_str()),
            ("x-forwarded-for", &passage.client.to_string()),
            ("x-forwarded-host", host.unwrap_or_default()),
            ("x-forwarded-method", head.method.as_str()),
            ("x-forwarded-proto", scheme),
            ("x-forwarded-uri", &head.uri.to_string()),
        ] {
            headers::set(sent, name, value);
        }
        question
    }

    /// Replaces the request headers that the service controls with those of its answer, and keeps
    /// the configured cookies for the response.
    fn admit(&self, answer: &HeaderMap, passage: &mut Passage<'_>, request: &mut HeaderMap) {
        headers::remove_where(request, |name| self.settings.owns_header(name));
        for (name, value) in answer {
            if self.settings.owns_header(name.as_str()) {
                request.append(name, value.clone());
            }
        }

        for cookie in answer.get_all(SET_COOKIE) {
            let name = cookie.as_bytes().split(|byte| *byte == b'=').next();
            if (self.settings.cookies.iter()).any(|wanted| Some(wanted.as_bytes()) == name) {
                passage.cookies.push(cookie.clone());
            }
        }
    }

    /// Asks the tasks of a service in turn, until one answers or the caller gives up.
    async fn ask_tasks(
        &self,
        proxy: &Proxy,
        service: &str,
        question: Parts,
    ) -> Option<Response<Bytes>> {
        let upstream =
            Upstream { port: self.settings.port, h2c: false, tls: self.settings.is_https };
        let mut tried = Vec::new();
        let payload = Payload::Whole(Bytes::new());

        loop {
            let view = proxy.view()?;
            let endpoints = view.auth_services.get(service)?;
            let Some(endpoint) = load_balancer::by_load(endpoints, &tried) else {
                sleep(RETRY_PAUSE).await;
                tried.clear();
                continue;
            };

            let endpoint = endpoint.with_upstream(upstream);
            let _counted = endpoint.load.count();
            match send(proxy, &endpoint, Box::new(question.clone()), &payload).await {
                Ok((response, _held)) => return read(response).await,
                Err(_) => endpoint.load.fail(),
            }
            tried.push(endpoint.task);
        }
    }

    async fn ask_server(&self, question: Parts) -> Option<Response<Bytes>> {
        let client = if self.settings.is_https { HTTPS.clone()? } else { Client::plaintext() };
        let request = Request::from_parts(question, Bytes::new());
        read(client.send(&self.authority, request).await.ok()?).await
    }
}
