//! The middleware of a route: what its keys mean, and which values are valid.
//!
//! Clients, the leader and the proxies all use [`parse`], so they agree on what a route does.

mod auth;
mod headers;
mod input;
mod options;
mod rewrite;
mod site;
#[cfg(test)]
mod tests;

use std::num::NonZeroU32;
use std::time::Duration;

use types::route::middleware::{ERROR_PAGE, MiddlewareKey, URL};
use types::size::{GIB, Size};

pub use self::auth::{BasicAuth, ForwardAuth, HashKind, read_users};
pub use self::headers::{Cors, Header};
pub use self::input::{has_false_denial, read_route};
use self::options::{Options, list};
pub use self::rewrite::{Redirect, Rewrite, Rewritten};
pub use self::site::{ExternalServer, MAINTENANCE, Maintenance};
use crate::network::{self, Network};
use crate::rule::Rule;

const KEYS_MAX: usize = 100;
const BYTES_MAX: usize = 32 * 1024;

/// A smaller response gains too little from compression.
const COMPRESS_BYTES_MIN: u64 = 1_024;

type Result<T> = std::result::Result<T, String>;

/// One step between a client and the tasks.
#[derive(Debug, Clone)]
pub enum Middleware {
    /// Refuses clients outside these networks.
    Allow(Vec<Network>),
    /// Refuses every client.
    Deny,
    /// Asks for a user name and a password.
    BasicAuth(BasicAuth),
    /// Lets another service decide.
    ForwardAuth(ForwardAuth),
    /// Limits the requests of each client.
    RateLimit(RateLimit),
    /// Refuses a larger request body.
    MaxBody(u64),
    /// Sets or removes a header of the request.
    RequestHeader(Header),
    /// Sets or removes a header of the response.
    ResponseHeader(Header),
    /// Sends this `Strict-Transport-Security` header over HTTPS.
    Hsts(String),
    /// Answers preflight requests, and adds the headers of CORS.
    Cors(Cors),
    /// Redirects some requests.
    Redirect(Redirect),
    /// Changes the path.
    Rewrite(Rewrite),
    /// Compresses responses.
    Compress(Compress),
    /// Sends the request to this server, after all other steps.
    Url(ExternalServer),
    /// Answers with a notice.
    Maintenance(Maintenance),
    /// Names an error page. The leader replaces this key with the page.
    ErrorPage,
}

/// A token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateLimit {
    /// The time in which a client gains one request. It is not zero.
    pub interval: Duration,
    /// The number of requests that a client may send at once.
    pub burst: NonZeroU32,
}

/// Which responses are compressed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compress {
    /// The smallest size, if the size is known.
    pub min_size: u64,
    only: Vec<String>,
    except: Vec<String>,
}

impl Compress {
    /// Returns whether responses with this `Content-Type` are compressed.
    pub fn applies_to(&self, content_type: &str) -> bool {
        // Streams must not be delayed, and the other types are compressed already.
        const SKIPPED: [&str; 9] = [
            "application/grpc",
            "text/event-stream",
            "image/",
            "video/",
            "audio/",
            "font/woff",
            "application/zip",
            "application/gzip",
            "application/zstd",
        ];

        let kind = content_type.split(';').next().unwrap_or_default().trim();
        let is_in = |kinds: &[String]| kinds.iter().any(|one| one.eq_ignore_ascii_case(kind));
        let is_skipped = kind != "image/svg+xml" && SKIPPED.iter().any(|s| kind.starts_with(s));
        !is_skipped && !is_in(&self.except) && (self.only.is_empty() || is_in(&self.only))
    }
}

/// Checks the keys of a route that its parser leaves as text.
///
/// # Errors
/// Names the first invalid key. The text never contains a password hash.
pub fn check(route: &types::route::Route) -> Result<()> {
    if let Some(rule) = &route.rule {
        rule.parse::<Rule>().map_err(|why| format!("match: {why}"))?;
    }
    site::check_combination(route)?;

    let all = parse(&route.middlewares)?;
    if route.strip && all.iter().any(|one| matches!(one, Middleware::Rewrite(_))) {
        Err("together with a rewrite, use strip-prefix in place of strip".to_owned())
    } else {
        Ok(())
    }
}

/// Reads the middleware keys of a route.
///
/// # Errors
/// See [`check`].
pub fn parse(keys: &[MiddlewareKey]) -> Result<Vec<Middleware>> {
    let bytes: usize = keys.iter().map(|(_, value)| value.len()).sum();
    if keys.len() > KEYS_MAX || bytes > BYTES_MAX {
        return Err(format!("a route can have {KEYS_MAX} middleware keys with 32 KiB of values"));
    }

    let build = |mut options: Options<'_>| {
        let built = build(&mut options).and_then(|built| options.finish().map(|()| built));
        built.map_err(|why| format!("{}: {why}", options.kind))
    };
    options::group(keys)?.into_iter().map(build).collect()
}

fn build(options: &mut Options<'_>) -> Result<Middleware> {
    let value = options.value.clone();
    Ok(match options.kind {
        "allow" => Middleware::Allow(networks(&value)?),
        URL => Middleware::Url(ExternalServer::new(&value, options)?),
        MAINTENANCE => Middleware::Maintenance(Maintenance::new(value, options)?),
        ERROR_PAGE if value.is_empty() => return Err("name a config with the page".to_owned()),
        ERROR_PAGE => Middleware::ErrorPage,
        "deny" => Middleware::Deny,
        "basic-auth" => Middleware::BasicAuth(BasicAuth::new(&value, options)?),
        "forward-auth" => Middleware::ForwardAuth(ForwardAuth::new(&value, options)?),
        "rate-limit" => Middleware::RateLimit(rate_limit(&value, options)?),
        "max-body" => Middleware::MaxBody(size(&value)?),
        "request-header" => Middleware::RequestHeader(Header::new(&value)?),
        "response-header" => Middleware::ResponseHeader(Header::new(&value)?),
        "hsts" => Middleware::Hsts(headers::hsts(&value, options)?),
        "cors" => Middleware::Cors(Cors::new(&value, options)?),
        "redirect-path" | "redirect-scheme" | "redirect-url" => {
            Middleware::Redirect(Redirect::new(&value, options)?)
        }
        "add-prefix" | "rewrite" | "strip-prefix" | "strip-regex" => {
            Middleware::Rewrite(Rewrite::new(options.kind, &value)?)
        }
        "compress" if ["", "true", "gzip"].contains(&value.as_str()) => {
            Middleware::Compress(Compress {
                min_size: options.take("min-size").map_or(Ok(COMPRESS_BYTES_MIN), size)?,
                only: options.list("only"),
                except: options.list("except"),
            })
        }
        "compress" => return Err("it takes no value; the encoding is gzip".to_owned()),
        _ => return Err("this release does not know it".to_owned()),
    })
}

fn networks(value: &str) -> Result<Vec<Network>> {
    let parse = |text| {
        network::parse(text).ok_or_else(|| format!("{text:?} is not an address or a CIDR network"))
    };
    let all: Vec<_> = list(value).map(parse).collect::<Result<_>>()?;
    if all.is_empty() { Err("name at least one address or network".to_owned()) } else { Ok(all) }
}

/// Reads a duration such as `500ms`, `1m30s` or `365d`. A bare number counts seconds. Like
/// [`types::route::seconds`], it reads a stored form that no library has.
fn duration(text: &str) -> Option<Duration> {
    let number = |digits: &str| digits.parse::<u32>().ok().map(u64::from);
    let days = || number(text.strip_suffix('d')?).map(|days| days * 24 * 60 * 60);
    let millis = || number(text.strip_suffix("ms")?).map(Duration::from_millis);
    let seconds = number(text).or_else(days).map(Duration::from_secs);
    seconds.or_else(millis).or_else(|| types::route::seconds(text))
}

/// Reads a whole number with a unit up to `g`. The last release reads no other stored size.
fn size(text: &str) -> Result<u64> {
    let size = Size::parse(text.strip_prefix('+').unwrap_or(text));
    let bytes = size.filter(|size| size.unit() <= GIB).and_then(Size::whole_bytes);
    bytes.ok_or_else(|| format!("{text:?} is not a size such as 10m"))
}

fn rate_limit(value: &str, options: &mut Options<'_>) -> Result<RateLimit> {
    const PERIOD_MAX: Duration = Duration::from_secs(24 * 60 * 60);
    const REFILL_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

    let (count, period) = value.split_once('/').unwrap_or((value, "s"));
    let period = match period.trim() {
        "s" | "sec" | "second" => duration("1s"),
        "m" | "min" | "minute" => duration("1m"),
        "h" | "hour" => duration("1h"),
        "d" | "day" => duration("1d"),
        other => duration(other),
    };

    let rate = || {
        let count = count.trim().parse::<NonZeroU32>().ok()?;
        let interval = period.filter(|period| *period <= PERIOD_MAX)? / count.get();
        (!interval.is_zero()).then_some(RateLimit { interval, burst: count })
    };
    let Some(RateLimit { interval, burst: default_burst }) = rate() else {
        return Err(format!(
            "{value:?} is not a rate such as 100/s or 30/5m, with a period of at most a day"
        ));
    };

    let burst = options
        .take("burst")
        .map_or(Ok(default_burst), str::parse)
        .ok()
        .filter(|burst| interval * burst.get() <= REFILL_MAX)
        .ok_or("burst must be from 1 to the number of requests in a year")?;
    Ok(RateLimit { interval, burst })
}
