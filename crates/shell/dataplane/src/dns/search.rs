//! Keeps the name of a service without tasks from resolving through a search domain.
//!
//! A resolver that gets no address for `db` tries `db.example.com` next. If that domain has a
//! wildcard record, the client would connect to a machine outside the cluster.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long after an empty answer a longer name counts as part of the same lookup. It is short,
/// because an application may also use `db.example.com` in its own right.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);

/// Empty answers that are remembered for one network.
const REMEMBERED_MAX: usize = 256;

/// The recent answers without an address, oldest first.
#[derive(Debug, Default)]
pub(crate) struct EmptyAnswers(VecDeque<EmptyAnswer>);

#[derive(Debug)]
struct EmptyAnswer {
    sent_at: Instant,
    client: Ipv4Addr,
    /// The name, followed by the dot before a search domain.
    prefix: String,
}

impl EmptyAnswers {
    /// Remembers that a client got no address for a name in lower case.
    pub(crate) fn add(&mut self, client: Ipv4Addr, name: &str, now: Instant) {
        let prefix = format!("{name}.");
        self.0.retain(|answer| answer.client != client || answer.prefix != prefix);

        if self.0.len() == REMEMBERED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(EmptyAnswer { sent_at: now, client, prefix });
    }

    /// Returns whether the lower-case `name` is a name for which this client recently got an empty
    /// answer, followed by a search domain. `resolv_conf` is called only if the first part matches.
    pub(crate) fn is_continued_by(
        &self,
        client: Ipv4Addr,
        name: &str,
        now: Instant,
        resolv_conf: impl Fn() -> String,
    ) -> bool {
        self.0
            .iter()
            .rev()
            .take_while(|answer| now.duration_since(answer.sent_at) < LOOKUP_TIME_MAX)
            .filter(|answer| answer.client == client)
            .filter_map(|answer| name.strip_prefix(answer.prefix.as_str()))
            .any(|domain| is_search_domain(&resolv_conf(), domain))
    }
}

/// The context for deciding whether a query repeats an earlier one with a search domain appended.
pub(crate) struct Search<'a> {
    pub(crate) empty: &'a Mutex<EmptyAnswers>,
    pub(crate) now: Instant,
    pub(crate) resolv_conf: fn() -> String,
}

impl Search<'_> {
    fn empty_answers(&self) -> MutexGuard<'_, EmptyAnswers> {
        self.empty.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Post-processes a lookup result. An unknown name gets an empty answer if it only appends a
    /// search domain to a name that just got one.
    pub(crate) fn filter(
        &self,
        client: Ipv4Addr,
        name: &str,
        found: Option<Vec<Ipv4Addr>>,
    ) -> Option<Vec<Ipv4Addr>> {
        let Some(addresses) = found else {
            let name = name.to_lowercase();
            let is_continued =
                self.empty_answers().is_continued_by(client, &name, self.now, self.resolv_conf);
            return is_continued.then(Vec::new);
        };

        if addresses.is_empty() {
            self.empty_answers().add(client, &name.to_lowercase(), self.now);
        }
        Some(addresses)
    }
}

fn is_search_domain(resolv_conf: &str, domain: &str) -> bool {
    resolv_conf.lines().any(|line| {
        let mut words = line.split_whitespace();
        matches!(words.next(), Some("search" | "domain"))
            && words.any(|word| word.trim_end_matches('.').eq_ignore_ascii_case(domain))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

    fn conf() -> String {
        "# search other.com\nsearch corp.example Example.com.\nnameserver 192.0.2.1\n".to_owned()
    }

    #[test]
    fn blocks_search_domains_only_for_the_same_client_and_lookup() {
        let (mut empty, now) = (EmptyAnswers::default(), Instant::now());
        empty.add(CLIENT, "db", now);
        assert!(empty.is_continued_by(CLIENT, "db.example.com", now, conf));
        assert!(!empty.is_continued_by(CLIENT, "dba.example.com", now, conf));
        assert!(!empty.is_continued_by(CLIENT, "db.other.com", now, conf));
        assert!(!empty.is_continued_by(Ipv4Addr::LOCALHOST, "db.example.com", now, conf));
        assert!(!empty.is_continued_by(CLIENT, "db.example.com", now + LOOKUP_TIME_MAX, conf));
    }

    #[test]
    fn a_client_that_polls_does_not_displace_others() {
        let (mut empty, now) = (EmptyAnswers::default(), Instant::now());
        empty.add(CLIENT, "db", now);
        for _ in 0..2 * REMEMBERED_MAX {
            empty.add(Ipv4Addr::LOCALHOST, "cache", now);
        }
        assert!(empty.is_continued_by(CLIENT, "db.example.com", now, conf));
    }
}
