//! HTTP basic authentication.
//!
//! A password hash is slow on purpose. So a correct login is remembered, and other logins are
//! checked one at a time for each route, on at most half of the processors.

use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hashlink::LruCache;
use http::header::{AUTHORIZATION, RETRY_AFTER, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Response, StatusCode};
use ingress_routes::middleware;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use super::{password, remove_spellings};
use crate::body::{Body, plain};
use crate::headers::header_value;
use crate::limits::{LOGIN_BYTES_MAX, LOGINS_WAITING_MAX};
use crate::lock;
use crate::state::Proxy;

/// The number of correct logins that a route remembers.
const KNOWN_MAX: usize = 1_024;

/// Returns the permits for the password checks of a whole proxy.
pub(crate) fn hashing_permits() -> Arc<Semaphore> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    Arc::new(Semaphore::new((processors / 2).max(1)))
}

pub(super) struct BasicAuth {
    settings: middleware::BasicAuth,
    challenge: HeaderValue,
    user_header: Option<HeaderName>,
    /// The position of the user, by the digest of a correct `Authorization` header.
    known: Mutex<LruCache<[u8; 32], usize>>,
    /// Limits the number of logins that wait for `turn`.
    waiting: Semaphore,
    /// Lets one login of this route be checked at a time.
    turn: Semaphore,
}

fn credentials(header: &HeaderValue) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") || encoded.len() > LOGIN_BYTES_MAX {
        return None;
    }
    let login = STANDARD.decode(encoded.trim()).ok()?;
    let colon = login.iter().position(|byte| *byte == b':')?;
    Some((login[..colon].to_vec(), login[colon + 1..].to_vec()))
}

/// Too many logins wait to be checked.
struct Busy;

impl BasicAuth {
    pub(super) fn new(settings: middleware::BasicAuth) -> Option<Self> {
        let user_header = settings.user_header.as_deref().map(HeaderName::try_from);
        Some(Self {
            challenge: header_value(&settings.challenge)?,
            user_header: user_header.transpose().ok()?,
            known: Mutex::new(LruCache::new(KNOWN_MAX)),
            waiting: Semaphore::new(LOGINS_WAITING_MAX),
            turn: Semaphore::new(1),
            settings,
        })
    }

    /// Returns the response for a request without a correct login.
    pub(super) async fn check(&self, proxy: &Proxy, head: &mut Parts) -> Option<Response<Body>> {
        let user = match head.headers.get(AUTHORIZATION) {
            Some(header) => self.identify(proxy, header).await,
            None => Ok(None),
        };

        match user {
            Ok(Some(user)) => {
                self.admit(user, head);
                None
            }
            Ok(None) => {
                let mut response = plain(StatusCode::UNAUTHORIZED, "a login is required\n");
                response.headers_mut().insert(WWW_AUTHENTICATE, self.challenge.clone());
                Some(response)
            }
            Err(Busy) => {
                let mut response = plain(StatusCode::TOO_MANY_REQUESTS, "too many logins\n");
                response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(1));
                Some(response)
            }
        }
    }

    fn admit(&self, user: usize, head: &mut Parts) {
        if self.settings.removes_header {
            head.headers.remove(AUTHORIZATION);
        }
        if let Some(name) = &self.user_header {
            remove_spellings(&mut head.headers, name);
            if let Some(value) = header_value(&self.settings.users[user].0) {
                head.headers.insert(name, value);
            }
        }
    }

    /// Returns the position of the user whose correct login a header has.
    async fn identify(&self, proxy: &Proxy, header: &HeaderValue) -> Result<Option<usize>, Busy> {
        let key: [u8; 32] = Sha256::digest(header).into();
        let remembered = || lock(&self.known).get(&key).copied();
        if let Some(user) = remembered() {
            return Ok(Some(user));
        }
        let Some((name, password)) = credentials(header) else {
            return Ok(None);
        };

        let _waiting = self.waiting.try_acquire().or(Err(Busy))?;
        let _turn = self.turn.acquire().await.or(Err(Busy))?;
        // A browser sends many requests at once with a new login.
        if let Some(user) = remembered() {
            return Ok(Some(user));
        }

        let users = &self.settings.users;
        let user = users.iter().position(|(known, _)| known.as_bytes() == name);
        // Check an unknown name against the first user's hash, so that it takes as long as a wrong
        // password. It is rejected even if the password matches, because `user` is `None`.
        let hash = users[user.unwrap_or(0)].1.clone();
        let permit = proxy.hashing.clone().acquire_owned().await.or(Err(Busy))?;
        let verified = tokio::task::spawn_blocking(move || {
            let _held_even_if_the_client_leaves = permit;
            password::verify(&password, &hash)
        });
        if !verified.await.unwrap_or(false) {
            return Ok(None);
        }

        if let Some(user) = user {
            lock(&self.known).insert(key, user);
        }
        Ok(user)
    }
}
