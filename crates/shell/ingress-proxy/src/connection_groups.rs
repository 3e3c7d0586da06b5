//! Closes the connections to one local address, before that address moves to another node.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use crate::lock;

/// A connection that has not closed in this time is no longer awaited. It most likely carries an
/// event stream, or its client has vanished.
pub const CLOSING_TIMEOUT: Duration = Duration::from_secs(30);

/// The connections to one local address that were accepted since it was last closed.
///
/// A connection holds its group until it ends or becomes a tunnel, which has no end to wait for.
pub(crate) struct ConnectionGroup {
    address: IpAddr,
    /// Cancelled when the connections must finish their requests and close.
    pub(crate) closing: CancellationToken,
    closing_since: OnceLock<Instant>,
}

/// The groups that still have connections.
#[derive(Default)]
pub(crate) struct ConnectionGroups(Mutex<Vec<Weak<ConnectionGroup>>>);

impl ConnectionGroups {
    /// Returns the group of a new connection.
    pub(crate) fn join(&self, address: IpAddr) -> Arc<ConnectionGroup> {
        let mut groups = lock(&self.0);
        let open = with_address(&groups, address).find(|group| !group.closing.is_cancelled());
        if let Some(group) = open {
            return group;
        }

        let group = Arc::new(ConnectionGroup {
            address,
            closing: CancellationToken::new(),
            closing_since: OnceLock::new(),
        });
        groups.retain(|other| other.strong_count() > 0);
        groups.push(Arc::downgrade(&group));
        group
    }

    /// Tells the present connections to close. Later ones are not affected.
    pub(crate) fn close(&self, address: IpAddr) {
        for group in with_address(&lock(&self.0), address) {
            group.closing_since.get_or_init(Instant::now);
            group.closing.cancel();
        }
    }

    /// Returns the number of groups that were told to close, and are still awaited.
    pub(crate) fn count_closing(&self, address: IpAddr) -> usize {
        with_address(&lock(&self.0), address)
            .filter_map(|group| group.closing_since.get().copied())
            .filter(|since| since.elapsed() < CLOSING_TIMEOUT)
            .count()
    }
}

fn with_address(
    groups: &[Weak<ConnectionGroup>],
    address: IpAddr,
) -> impl Iterator<Item = Arc<ConnectionGroup>> {
    groups.iter().filter_map(Weak::upgrade).filter(move |group| group.address == address)
}
