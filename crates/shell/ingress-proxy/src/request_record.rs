//! Records a client's request in the metrics and the access log.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use http::header::{HOST, USER_AGENT};
use http::{HeaderValue, Request};
use ingress_routes::{Cause, Entry};
use serde::Serialize;
use tokio::time::Instant;

use crate::abandonment::Unserved;
use crate::limits::LOG_FIELD_BYTES_MAX;
use crate::metrics::Meter;
use crate::state::Proxy;

/// The status that nginx logs for a client that disconnects before the response.
const STATUS_ABANDONED: u16 = 499;

/// The metrics count a request that was abandoned after a long wait like a gateway timeout.
const STATUS_UNSERVED: u16 = 504;

/// Records a request on drop, so that it also counts if the client disconnects.
pub(crate) struct RequestRecord<'a> {
    proxy: &'a Proxy,
    since: Instant,
    fields: Option<RequestFields>,
    pub(crate) status: u16,
    /// The meter of the matched route.
    pub(crate) meter: Option<Arc<Meter>>,
    /// The last task that was tried, if the request is logged.
    task: String,
    /// Why the request has no response from a task.
    pub(crate) cause: Option<Cause>,
    /// The wait that makes the request a failure if the client leaves.
    pub(crate) unserved: Option<Unserved>,
}

/// The request's fields in the access log. The query is omitted, since it often holds tokens.
#[derive(Serialize)]
struct RequestFields {
    time: f64,
    client: IpAddr,
    #[serde(skip_serializing_if = "String::is_empty")]
    forwarded_for: String,
    method: String,
    host: String,
    path: String,
    protocol: String,
    user_agent: String,
}

#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    fields: &'a RequestFields,
    status: u16,
    duration_ms: f64,
    route: &'a str,
    service: &'a str,
    task: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

impl RequestFields {
    fn new<B>(client: IpAddr, is_trusted: bool, request: &Request<B>) -> Self {
        let text = |bytes: &[u8]| {
            String::from_utf8_lossy(&bytes[..bytes.len().min(LOG_FIELD_BYTES_MAX)]).into_owned()
        };
        let header = |name: &str| request.headers().get(name).map(HeaderValue::as_bytes);
        let host = request.uri().host().map(str::as_bytes).or(header(HOST.as_str()));
        let forwarded_for = if is_trusted { header("x-forwarded-for") } else { None };

        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        Self {
            time: now.unwrap_or_default().as_millis() as f64 / 1_000.0,
            client,
            forwarded_for: text(forwarded_for.unwrap_or_default()),
            method: text(request.method().as_str().as_bytes()),
            host: text(host.unwrap_or_default()),
            path: text(request.uri().path().as_bytes()),
            protocol: format!("{:?}", request.version()),
            user_agent: text(header(USER_AGENT.as_str()).unwrap_or_default()),
        }
    }
}

impl<'a> RequestRecord<'a> {
    pub(crate) fn begin<B>(
        proxy: &'a Proxy,
        entry: &Entry,
        client: IpAddr,
        request: &Request<B>,
    ) -> Self {
        Self {
            proxy,
            since: Instant::now(),
            fields: entry
                .has_access_log
                .then(|| RequestFields::new(client, entry.trusts(client), request)),
            status: STATUS_ABANDONED,
            meter: None,
            task: String::new(),
            cause: None,
            unserved: None,
        }
    }

    pub(crate) fn set_meter(&mut self, meter: &Arc<Meter>) {
        if !self.meter.as_ref().is_some_and(|own| Arc::ptr_eq(own, meter)) {
            self.meter = Some(meter.clone());
        }
    }

    pub(crate) fn set_task(&mut self, task: &str) {
        if self.fields.is_some() {
            task.clone_into(&mut self.task);
        }
    }
}

impl Drop for RequestRecord<'_> {
    fn drop(&mut self) {
        let meter = self.meter.as_ref().unwrap_or(&self.proxy.unmatched);
        let wait = self.since.elapsed();
        let unserved = self.unserved.filter(|_| self.status == STATUS_ABANDONED);
        let failure = unserved.and_then(|unserved| unserved.failure(self.since + wait));
        let cause = failure.or(self.cause);
        let counted_status = if failure.is_some() {
            STATUS_UNSERVED
        } else if cause == Some(Cause::RequestBody) {
            // Any visitor can cancel an upload, which must not make the route look broken.
            STATUS_ABANDONED
        } else {
            self.status
        };
        meter.record_response(counted_status, wait, cause);

        let Some(fields) = &self.fields else { return };
        let line = Line {
            fields,
            status: self.status,
            duration_ms: wait.as_micros() as f64 / 1_000.0,
            route: &meter.route,
            service: &meter.owner.name,
            task: &self.task,
            error: cause.map(Cause::code),
        };
        if let Ok(line) = serde_json::to_string(&line) {
            self.proxy.log.push(&line);
        }
    }
}
