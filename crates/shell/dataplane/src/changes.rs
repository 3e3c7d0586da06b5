//! Tells a periodic check whether the kernel has announced a change since the check last ran.
//!
//! A check runs several programs, and almost always finds nothing. The kernel announces changes of
//! the network over netlink, so a check can be skipped while its sockets stay empty. The content of
//! an announcement is not interpreted: the check itself still reads and repairs everything. When in
//! doubt, the check runs.

use std::io::{self, ErrorKind, Read};
use std::os::fd::AsRawFd;

use nix::libc::{AF_NETLINK, NETLINK_NETFILTER, NETLINK_ROUTE};
use nix::sys::socket::{NetlinkAddr, bind};
use socket2::{Socket, Type};

/// The multicast groups, from `linux/rtnetlink.h` and `linux/netfilter/nfnetlink.h`.
const RTNLGRP_LINK: u32 = 1;
const RTNLGRP_NEIGH: u32 = 3;
const RTNLGRP_IPV4_IFADDR: u32 = 5;
const RTNLGRP_IPV4_ROUTE: u32 = 7;
const RTNLGRP_IPV4_RULE: u32 = 8;
const RTNLGRP_IPV6_IFADDR: u32 = 9;
const RTNLGRP_IPV6_ROUTE: u32 = 11;
const RTNLGRP_IPV6_RULE: u32 = 19;
const RTNLGRP_IPV4_NETCONF: u32 = 24;
const RTNLGRP_IPV6_NETCONF: u32 = 25;
const NFNLGRP_NFTABLES: u32 = 7;

const INTERFACE_GROUPS: [u32; 3] = [RTNLGRP_LINK, RTNLGRP_IPV4_IFADDR, RTNLGRP_IPV6_IFADDR];

/// Routes, routing rules, and sysctls such as `rp_filter` and `forwarding`.
const ROUTING_GROUPS: [u32; 6] = [
    RTNLGRP_IPV4_ROUTE,
    RTNLGRP_IPV6_ROUTE,
    RTNLGRP_IPV4_RULE,
    RTNLGRP_IPV6_RULE,
    RTNLGRP_IPV4_NETCONF,
    RTNLGRP_IPV6_NETCONF,
];

/// Where a message about a neighbor has the index of its device: in `struct ndmsg`, which follows
/// the netlink header.
const NEIGHBOR_DEVICE_OFFSET: usize = 20;

/// These files show whether the legacy `iptables` is in use, whose changes are not announced.
const LEGACY_TABLES: [&str; 2] =
    ["/proc/thread-self/net/ip_tables_names", "/proc/thread-self/net/ip6_tables_names"];

/// The number of checks after a change. The second one repeats a check that has failed, or that has
/// run before another task could react to the same change.
const CHECKS_PER_CHANGE: u8 = 2;

/// The number of consecutive checks that may be skipped, in case a change is not announced.
const SKIPS_MAX: u8 = 23;

/// The number of messages that one call reads from a socket. More count as a change.
const MESSAGES_MAX: usize = 4_096;

/// Follows the changes in the network namespace in which it was created.
#[derive(Debug)]
pub struct ChangeWatch {
    /// `None` if the kernel has refused one of them.
    subscriptions: Option<Vec<Subscription>>,
    includes_firewall: bool,
    schedule: Schedule,
}

impl ChangeWatch {
    /// Follows links and their addresses.
    pub fn interfaces() -> Self {
        Self::new(Subscription::open(NETLINK_ROUTE, &INTERFACE_GROUPS))
    }

    /// Follows the interfaces and the routing.
    pub(crate) fn routing() -> Self {
        let groups = [&INTERFACE_GROUPS[..], &ROUTING_GROUPS[..]].concat();
        Self::new(Subscription::open(NETLINK_ROUTE, &groups))
    }

    /// Also follows the firewall.
    pub(crate) fn with_firewall(mut self) -> Self {
        self.includes_firewall = true;
        self.with(Subscription::open(NETLINK_NETFILTER, &[NFNLGRP_NFTABLES]))
    }

    /// Also follows the neighbors and the forwarding entries of the device with this index.
    pub(crate) fn with_neighbors_of(self, device: u32) -> Self {
        let all = Subscription::open(NETLINK_ROUTE, &[RTNLGRP_NEIGH]);
        self.with(all.map(|all| Subscription { only_device: Some(device), ..all }))
    }

    fn new(subscription: io::Result<Subscription>) -> Self {
        Self {
            subscriptions: subscription.ok().map(|subscription| vec![subscription]),
            includes_firewall: false,
            schedule: Schedule { checks_owed: 1, skips: 0 },
        }
    }

    fn with(mut self, subscription: io::Result<Subscription>) -> Self {
        let both = self.subscriptions.take().zip(subscription.ok());
        self.subscriptions = both.map(|(mut all, added)| {
            all.push(added);
            all
        });
        self
    }

    /// Returns whether this period's check must run. Call it once in each period and before the
    /// check, so that a change during the check is seen next time. It does not block.
    pub fn is_check_due(&mut self) -> bool {
        let Some(subscriptions) = &self.subscriptions else {
            return true;
        };

        let mut may_have_changed = self.includes_firewall && has_legacy_tables();
        for subscription in subscriptions {
            may_have_changed |= subscription.take_changes();
        }
        self.schedule.advance(may_have_changed)
    }
}

fn has_legacy_tables() -> bool {
    LEGACY_TABLES.iter().any(|path| match std::fs::read(path) {
        Ok(names) => !names.is_empty(),
        Err(error) => error.kind() != ErrorKind::NotFound,
    })
}

/// Decides in which periods a check runs.
#[derive(Debug)]
struct Schedule {
    checks_owed: u8,
    skips: u8,
}

impl Schedule {
    /// Begins a period, and returns whether its check runs.
    fn advance(&mut self, may_have_changed: bool) -> bool {
        if may_have_changed {
            self.checks_owed = CHECKS_PER_CHANGE;
        }

        let is_due = self.checks_owed > 0 || self.skips >= SKIPS_MAX;
        self.checks_owed = self.checks_owed.saturating_sub(1);
        self.skips = if is_due { 0 } else { self.skips + 1 };
        is_due
    }
}

/// A netlink socket in which the kernel queues announcements. Nothing waits on it.
#[derive(Debug)]
struct Subscription {
    socket: Socket,
    /// For neighbors, the only device that counts. Those of the others change all the time.
    only_device: Option<u32>,
}

impl Subscription {
    fn open(protocol: i32, groups: &[u32]) -> io::Result<Self> {
        let socket = Socket::new(AF_NETLINK.into(), Type::RAW, Some(protocol.into()))?;
        socket.set_nonblocking(true)?;

        let mask = groups.iter().fold(0_u32, |mask, group| mask | (1_u32 << (group - 1)));
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, mask))?;
        Ok(Self { socket, only_device: None })
    }

    /// Empties the queue, and returns whether anything may have changed.
    fn take_changes(&self) -> bool {
        let mut has_changed = false;
        for _ in 0..MESSAGES_MAX {
            // The kernel discards the part of a message that does not fit.
            let mut start = [0; 32];
            match (&self.socket).read(&mut start) {
                Ok(length) => has_changed |= self.is_relevant(&start[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return has_changed,
                // The queue has overflowed. It accepts messages again once it is empty.
                Err(_) => has_changed = true,
            }
        }
        true
    }

    fn is_relevant(&self, message: &[u8]) -> bool {
        let index = message.get(NEIGHBOR_DEVICE_OFFSET..).and_then(|rest| rest.first_chunk::<4>());
        match (self.only_device, index) {
            (Some(device), Some(index)) => u32::from_ne_bytes(*index) == device,
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};

    use super::*;
    use crate::namespace::Tool;

    #[test]
    fn a_change_is_checked_twice_and_silence_only_rarely() {
        let mut schedule = Schedule { checks_owed: 0, skips: 0 };
        let due: Vec<_> = (0..60).filter(|period| schedule.advance(*period == 3)).collect();
        assert_eq!(due, [3, 4, 28, 52]);
    }

    #[test]
    fn every_check_runs_without_a_subscription() {
        let mut watch = ChangeWatch::interfaces().with(Err(io::Error::other("refused")));
        assert!((0..5).all(|_| watch.is_check_due()));
    }

    /// Runs a test in an empty network namespace with one device, whose index is 77.
    fn in_new_namespace(test: fn()) {
        if !test_skip::require_root() {
            return;
        }

        let thread = std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            // Both devices stay down, so that the kernel changes nothing by itself.
            ip("link add watched index 77 type veth peer name other");
            test();
        });
        thread.join().unwrap();
    }

    fn ip(command: &str) {
        Tool::Ip.script(&format!("{command}\n")).unwrap();
    }

    fn settle(watch: &mut ChangeWatch) {
        assert!((0..10).any(|_| !watch.is_check_due()), "the checks never pause");
    }

    #[test]
    fn each_kind_of_change_makes_a_check_due() {
        in_new_namespace(|| {
            let changes: [fn(); 8] = [
                || ip("link set watched mtu 1400"),
                || ip("addr add 192.0.2.1/32 dev watched"),
                || ip("route add blackhole 198.18.0.0/24"),
                || ip("rule add fwmark 7 table 7"),
                || ip("neigh add 192.0.2.2 lladdr 02:00:00:00:00:02 dev watched nud permanent"),
                || crate::host::set_sysctl("ipv4/conf/watched/rp_filter", "7").unwrap(),
                || Tool::Nft.script("add table ip trial\n").unwrap(),
                || Tool::Nft.script("flush ruleset\n").unwrap(),
            ];

            let mut watch = ChangeWatch::routing().with_firewall().with_neighbors_of(77);
            for (number, change) in changes.into_iter().enumerate() {
                settle(&mut watch);
                change();
                assert!(watch.is_check_due(), "change {number} was missed");
            }
        });
    }

    #[test]
    fn reads_and_the_neighbors_of_other_devices_make_no_check_due() {
        in_new_namespace(|| {
            let mut watch = ChangeWatch::routing().with_firewall().with_neighbors_of(77);
            settle(&mut watch);

            ip("addr show");
            Tool::Nft.run(&["list", "ruleset"]).unwrap();
            ip("neigh add 192.0.2.2 lladdr 02:00:00:00:00:02 dev other nud permanent");
            assert!(!watch.is_check_due());
        });
    }

    #[test]
    fn changes_are_still_seen_after_an_overflow() {
        in_new_namespace(|| {
            let mut watch = ChangeWatch::interfaces();
            ip(&"link set watched mtu 1400\nlink set watched mtu 1500\n".repeat(1_000));
            settle(&mut watch);

            ip("link set watched mtu 1300");
            assert!(watch.is_check_due());
        });
    }
}
