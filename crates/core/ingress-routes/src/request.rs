//! What routing knows of a request.

use std::net::IpAddr;

use crate::header_name;

/// The headers of a request.
pub trait Headers {
    /// Calls `visit` with each value of a header, whose name is in lower case.
    fn for_each(&self, name: &str, visit: &mut dyn FnMut(&str));

    /// Like [`Self::for_each`], with the headers that a task may take for this one.
    fn for_each_spelling(&self, name: &str, visit: &mut dyn FnMut(&str));
}

impl<const N: usize> Headers for [(&str, &str); N] {
    fn for_each(&self, name: &str, visit: &mut dyn FnMut(&str)) {
        for (_, value) in self.iter().filter(|(given, _)| *given == name) {
            visit(value);
        }
    }

    fn for_each_spelling(&self, name: &str, visit: &mut dyn FnMut(&str)) {
        for (_, value) in self.iter().filter(|(given, _)| header_name::is_same(given, name)) {
            visit(value);
        }
    }
}

/// A request.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The host in lower case, without a port.
    pub host: &'a str,
    /// The path as the client wrote it.
    pub path: &'a str,
    /// The query without the question mark.
    pub query: &'a str,
    /// The method.
    pub method: &'a str,
    /// Whether the client uses HTTPS.
    pub is_secure: bool,
    /// The client, also behind trusted proxies.
    pub client: IpAddr,
    /// The headers.
    pub headers: &'a dyn Headers,
}

#[cfg(test)]
impl<'a> Request<'a> {
    pub(crate) fn get(host: &'a str, target: &'a str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        Self {
            host,
            path,
            query,
            method: "GET",
            is_secure: true,
            client: [192, 0, 2, 1].into(),
            headers: &[("x-tier", "gold")],
        }
    }
}
