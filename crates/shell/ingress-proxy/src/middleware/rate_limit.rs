//! Limits the rate of each client's requests on one entry node.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use governor::clock::Clock;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use hashlink::LruCache;
use http::header::RETRY_AFTER;
use http::{Response, StatusCode};
use ingress_routes::middleware;

use crate::body::{Body, plain};
use crate::limits::BUCKETS_MAX;
use crate::lock;

/// The token buckets of all routes, by limit and client. When there are too many, the one that has
/// been idle longest is forgotten, so a client that keeps sending stays limited.
pub(crate) struct Buckets(Mutex<LruCache<(u64, IpAddr), DefaultDirectRateLimiter>>);

impl Default for Buckets {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(BUCKETS_MAX)))
    }
}

pub(super) struct RateLimit {
    id: u64,
    quota: Quota,
}

impl RateLimit {
    pub(super) fn new(settings: middleware::RateLimit) -> Option<Self> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Some(Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            quota: Quota::with_period(settings.interval)?.allow_burst(settings.burst),
        })
    }

    /// Takes a token, or returns how long the client must wait for one.
    fn take(&self, buckets: &Buckets, client: IpAddr) -> Result<(), Duration> {
        // One subscriber has a whole /64.
        let client = match client {
            IpAddr::V4(_) => client,
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        };
        let take = |bucket: &DefaultDirectRateLimiter| {
            (bucket.check()).map_err(|until| until.wait_time_from(bucket.clock().now()))
        };
        let mut buckets = lock(&buckets.0);
        if let Some(bucket) = buckets.get(&(self.id, client)) {
            return take(bucket);
        }
        let bucket = RateLimiter::direct(self.quota);
        let taken = take(&bucket);
        buckets.insert((self.id, client), bucket);
        taken
    }

    /// Returns the response for a request above the limit.
    pub(super) fn check(&self, buckets: &Buckets, client: IpAddr) -> Option<Response<Body>> {
        let wait = self.take(buckets, client).err()?;
        let mut response = plain(StatusCode::TOO_MANY_REQUESTS, "too many requests\n");
        let seconds = wait.as_secs() + 1;
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
        Some(response)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::num::NonZeroU32;

    use super::*;

    fn hourly() -> RateLimit {
        let (interval, burst) = (Duration::from_secs(3_600), NonZeroU32::MIN);
        RateLimit::new(middleware::RateLimit { interval, burst }).unwrap()
    }

    #[test]
    fn a_million_clients_neither_grow_the_table_nor_free_a_busy_client() {
        let (buckets, limit) = (Buckets::default(), hourly());
        let busy = IpAddr::from([192, 0, 2, 1]);
        assert!(limit.take(&buckets, busy).is_ok());
        for number in 0..1_000_000_u32 {
            assert!(limit.take(&buckets, Ipv4Addr::from_bits(number).into()).is_ok());
            assert!(!number.is_multiple_of(10_000) || limit.take(&buckets, busy).is_err());
        }
        assert_eq!(lock(&buckets.0).len(), BUCKETS_MAX);
    }

    #[test]
    fn a_client_is_an_ipv6_network_and_each_limit_counts_alone() {
        let (buckets, limit) = (Buckets::default(), hourly());
        let passes =
            |limit: &RateLimit, ip: &str| limit.take(&buckets, ip.parse().unwrap()).is_ok();
        assert!(passes(&limit, "2001:db8::1") && !passes(&limit, "2001:db8::2"));
        assert!(passes(&limit, "2001:db8:0:1::1") && passes(&hourly(), "2001:db8::1"));
    }
}
