//! Checks and rewrites the heads of requests and responses.
//!
//! Within the proxy, a request has the form of HTTP/1.1: a path, and exactly one `Host` header.

use std::net::{IpAddr, SocketAddr};

use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, HOST, IntoHeaderName, TE, TRANSFER_ENCODING,
    UPGRADE,
};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, Version};
use ingress_routes::header_name;

/// Proxies use headers with this prefix among themselves. Clients and tasks cannot set them.
const HOP_PREFIX: &str = "swarm-hop-";

// A name that is given as text would be parsed again for each request.
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(crate) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The number of headers that [`forward`] adds.
const FORWARDING_HEADERS: usize = 5;

pub(crate) const DOT_SEGMENT: &str = "the path has a dot segment\n";

pub(crate) fn remove_where(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let names = headers.keys().filter(|name| is_unwanted(name.as_str()));
    for name in names.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
}

pub(crate) fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers
        .get_all(name)
        .into_iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
}

pub(crate) fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    tokens(headers, name).any(|given| given.eq_ignore_ascii_case(token))
}

/// Removes the headers that concern only one connection.
fn remove_hop_by_hop(headers: &mut HeaderMap) {
    // The usual values name no header that is not removed anyway, and need no allocation.
    let listed: Vec<_> = tokens(headers, CONNECTION)
        .filter(|token| !token.eq_ignore_ascii_case("keep-alive"))
        .map(str::to_ascii_lowercase)
        .collect();
    headers.remove(CONNECTION);
    remove_where(headers, |name| match name {
        "keep-alive"
        | "proxy-connection"
        | "proxy-authorization"
        | "te"
        | "transfer-encoding"
        | "upgrade" => true,
        _ => name.starts_with(HOP_PREFIX) || listed.iter().any(|listed| listed == name),
    });
}

/// Removes the hop-by-hop headers of a response, and leaves at most one `Content-Length`, which
/// is true (RFC 9112, section 6.3).
pub(crate) fn normalize_response(headers: &mut HeaderMap) {
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    // hyper has checked that repeated lengths are equal.
    let repeated = tokens(headers, CONTENT_LENGTH).nth(1).map(str::to_owned);
    if let Some(length) = repeated {
        set(headers, "content-length", &length);
    }
    remove_hop_by_hop(headers);
}

/// Returns the protocols in `Upgrade` that may be tunneled. Those that carry HTTP are left out,
/// because they would let a client send requests that no route has matched.
pub(crate) fn upgrade_protocols(headers: &HeaderMap) -> Option<HeaderValue> {
    let is_allowed = |protocol: &&str| {
        let name = protocol.split(['/', ' ', '\t', ';']).next().unwrap_or_default();
        let name = name.to_ascii_lowercase();
        !name.starts_with("h2") && !["", "http", "tls"].contains(&name.as_str())
    };
    let allowed: Vec<_> = tokens(headers, UPGRADE).filter(is_allowed).collect();
    let value = header_value(&allowed.join(", "));
    value.filter(|value| !value.is_empty())
}

/// Marks a request or a response as the start of a tunnel.
pub(crate) fn set_upgrade(headers: &mut HeaderMap, protocols: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, protocols);
}

/// Whether a header names an authentication scheme that logs in the connection, not the request.
pub(crate) fn has_connection_login(headers: &HeaderMap, name: HeaderName) -> bool {
    let mut schemes = tokens(headers, name).filter_map(|value| value.split_whitespace().next());
    schemes.any(|scheme| ["ntlm", "negotiate"].iter().any(|s| scheme.eq_ignore_ascii_case(s)))
}

/// Returns the host and port of a request. If both the URI and `Host` name them, they must agree.
fn authority(head: &Parts) -> Result<Authority, &'static str> {
    let mut given = head.headers.get_all(HOST).iter();
    let (header, None) = (given.next(), given.next()) else {
        return Err("the request has more than one Host header\n");
    };

    let header = header.map(|value| Authority::try_from(value.as_bytes()));
    let invalid = "the request has no valid host\n";
    let authority = match (head.uri.authority(), header.transpose().map_err(|_| invalid)?) {
        (Some(target), Some(header)) if *target != header => return Err(invalid),
        (Some(target), _) => target.clone(),
        (None, header) => header.ok_or(invalid)?,
    };

    // Reject user information before the host, and anything but a valid port after it.
    let port = authority.as_str().strip_prefix(authority.host());
    let is_plain = port.is_some_and(|port| port.is_empty() || authority.port_u16().is_some());
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte);
    let is_valid = is_plain && authority.as_str().bytes().all(is_allowed);
    is_valid.then_some(authority).ok_or(invalid)
}

/// Returns the size of a request's target and headers in bytes.
pub(crate) fn size(head: &Parts) -> usize {
    let target = head.uri.path_and_query().map_or(0, |p| p.as_str().len());
    let sizes = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    target + sizes.sum::<usize>()
}

/// Normalizes a request. Returns its host in lower case, or the reason to reject it.
pub(crate) fn normalize(head: &mut Parts) -> Result<String, &'static str> {
    let authority = authority(head)?;
    let path = head.uri.path();
    if head.method == Method::CONNECT || !path.starts_with('/') {
        return Err("the request has no path\n");
    }
    if ingress_routes::path::has_dot_segment(path) {
        return Err(DOT_SEGMENT);
    }
    let headers = &mut head.headers;
    if headers.contains_key(TRANSFER_ENCODING) && headers.contains_key(CONTENT_LENGTH) {
        return Err("the request has conflicting lengths\n");
    }

    // Of the hop-by-hop headers, only an upgrade and the wish for trailers are forwarded.
    let is_upgrade = head.version == Version::HTTP_11 && has_token(headers, CONNECTION, "upgrade");
    let protocols = is_upgrade.then(|| upgrade_protocols(headers)).flatten();
    let takes_trailers = has_token(headers, TE, "trailers");
    remove_hop_by_hop(headers);
    headers.remove(EXPECT);
    if let Some(protocols) = protocols {
        set_upgrade(headers, protocols);
    }
    if takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }

    // Convert what HTTP/2 writes differently.
    if headers.get_all(COOKIE).iter().nth(1).is_some() {
        join(headers, COOKIE, b"; ", None);
    }
    if headers.get(HOST).is_none_or(|host| host != authority.as_str()) {
        set(headers, HOST, authority.as_str());
    }
    let target = head.uri.path_and_query().cloned();
    head.uri = target.map(Uri::from).unwrap_or_default();
    head.version = Version::HTTP_11;
    head.extensions.clear();
    Ok(authority.host().trim_end_matches('.').to_ascii_lowercase())
}

/// Converts text to a header value. The conversions of `http` reject text outside ASCII.
pub(crate) fn header_value(text: &str) -> Option<HeaderValue> {
    HeaderValue::from_bytes(text.as_bytes()).ok()
}

/// Sets a header, unless `text` is an invalid header value.
pub(crate) fn set(headers: &mut HeaderMap, name: impl IntoHeaderName, text: &str) {
    if let Some(value) = header_value(text) {
        headers.insert(name, value);
    }
}

/// Merges all values of a header into one, and appends `last`.
fn join(headers: &mut HeaderMap, name: HeaderName, separator: &[u8], last: Option<&str>) {
    let values = headers.get_all(&name).iter().map(HeaderValue::as_bytes);
    let values: Vec<_> = values.chain(last.map(str::as_bytes)).collect();
    if !values.is_empty()
        && let Ok(value) = HeaderValue::from_bytes(&values.join(separator))
    {
        headers.insert(name, value);
    }
}

/// Returns the last address in `X-Forwarded-For` that is not a trusted proxy. The client can have
/// written the entries before it.
fn real_ip(headers: &HeaderMap, peer: IpAddr, trusts: impl Fn(IpAddr) -> bool) -> IpAddr {
    let lines = headers.get_all(FORWARDED_FOR).iter().rev();
    let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let parse = |entry: &[u8]| {
        let text = str::from_utf8(entry).ok()?.trim();
        let with_port = || text.parse::<SocketAddr>().ok().map(|address| address.ip());
        text.parse::<IpAddr>().ok().or_else(with_port)
    };

    let mut client = peer;
    for address in entries.map_while(parse) {
        if !trusts(client) {
            break;
        }
        client = address.to_canonical();
    }
    client
}

/// The remote address of a connection, formatted once for all its requests.
pub(crate) struct PeerAddress {
    pub(crate) ip: IpAddr,
    text: HeaderValue,
}

impl PeerAddress {
    pub(crate) fn new(ip: IpAddr) -> Self {
        // Every address is a valid header value.
        let text = HeaderValue::try_from(ip.to_string()).unwrap_or(HeaderValue::from_static(""));
        Self { ip, text }
    }
}

/// Returns whether a task may take a header for a proxy's statement about the client.
fn is_claim(name: &str) -> bool {
    header_name::starts_with(name, "x-forwarded-") || header_name::is_same(name, "x-real-ip")
}

/// Adds the `X-Forwarded-*` and `X-Real-IP` headers. Keeps existing ones only from a trusted proxy.
/// Returns the client's address.
pub(crate) fn forward(
    headers: &mut HeaderMap,
    peer: &PeerAddress,
    is_secure: bool,
    trusts: impl Fn(IpAddr) -> bool,
) -> IpAddr {
    let (scheme, port) = if is_secure { ("https", "443") } else { ("http", "80") };
    let scheme = HeaderValue::from_static(scheme);
    let host = headers.get(HOST).cloned();
    headers.reserve(FORWARDING_HEADERS);

    if trusts(peer.ip) {
        // No proxy writes such a spelling, so it comes from the client.
        remove_where(headers, |name| is_claim(name) && header_name::is_unusual(name));
        let client = add_addresses(headers, peer, trusts);
        headers.entry(FORWARDED_PROTO).or_insert(scheme);
        // A port that the proxy has left out is unknown, so only the host is added.
        if let Some(host) = host {
            headers.entry(FORWARDED_HOST).or_insert(host);
        }
        return client;
    }

    remove_where(headers, |name| is_claim(name) || name == "forwarded");
    headers.insert(REAL_IP, peer.text.clone());
    headers.insert(FORWARDED_FOR, peer.text.clone());
    headers.insert(FORWARDED_PROTO, scheme);
    if let Some(host) = host {
        headers.insert(FORWARDED_PORT, port_of(&host).unwrap_or(HeaderValue::from_static(port)));
        headers.insert(FORWARDED_HOST, host);
    }
    peer.ip.to_canonical()
}

/// Returns the port in a `Host` header.
fn port_of(host: &HeaderValue) -> Option<HeaderValue> {
    let (_, port) = host.to_str().ok()?.rsplit_once(':')?;
    let is_end_of_ipv6_address = port.ends_with(']');
    if is_end_of_ipv6_address { None } else { port.try_into().ok() }
}

/// Sets `X-Real-IP`, appends the peer to `X-Forwarded-For`, and returns the client's address.
fn add_addresses(
    headers: &mut HeaderMap,
    peer: &PeerAddress,
    trusts: impl Fn(IpAddr) -> bool,
) -> IpAddr {
    if headers.contains_key(FORWARDED_FOR) {
        let client = real_ip(headers, peer.ip, trusts);
        set(headers, REAL_IP, &client.to_string());
        join(headers, FORWARDED_FOR, b", ", peer.text.to_str().ok());
        return client;
    }

    // Some proxies name the client only in `X-Real-IP`.
    let named: Option<IpAddr> = headers.get(REAL_IP).and_then(|v| v.to_str().ok()?.parse().ok());
    headers.entry(REAL_IP).or_insert_with(|| peer.text.clone());
    headers.insert(FORWARDED_FOR, peer.text.clone());
    named.unwrap_or(peer.ip).to_canonical()
}

/// Converts a request from the proxy's form to that of HTTP/2.
pub(crate) fn to_h2(head: &mut Parts) {
    let host = head.headers.remove(HOST);
    let mut uri = std::mem::take(&mut head.uri).into_parts();
    uri.scheme = Some(Scheme::HTTP);
    uri.authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    head.uri = Uri::from_parts(uri).unwrap_or_default();
    head.version = Version::HTTP_2;
}
