//! The rules of the ingress, on a state without a cluster around it.

use std::time::Duration;

use ingress_routes::network::parse as network;
use ingress_rules::certificates::failed;
use types::Timestamp;
use types::ingress::{Attempts, IssuedCertificate};

use super::status::problem;

#[test]
fn a_host_fails_at_most_four_times_in_an_hour_and_retry_after_is_honoured() {
    let (mut attempts, mut count) = (Attempts::default(), 0);
    while attempts.next < Timestamp::from_secs(3_600) {
        attempts = failed(&attempts, String::new(), (false, None), attempts.next);
        count += 1;
    }
    assert_eq!(count, 4);
    let day = Some(Duration::from_secs(86_400));
    let limited = failed(&attempts, String::new(), (true, day), Timestamp::ZERO);
    assert_eq!(limited.next, Timestamp::from_secs(86_400));
}

#[test]
fn a_host_that_fails_for_two_years_is_not_paused_by_lets_encrypt() {
    let (mut attempts, days) = (Attempts::default(), 730);
    while attempts.next < Timestamp::from_secs(days * 86_400) {
        let now = attempts.next;
        attempts = failed(&attempts, String::new(), (false, None), now);
        let hours_max = if now.secs() < 86_400 { 1 } else { 12 };
        assert!(attempts.next.since(now) <= Duration::from_secs(hours_max * 3_600));
    }
    assert!(u64::from(attempts.failures) - days < 1_152);
    let outage = failed(&attempts, String::new(), (true, None), Timestamp::ZERO);
    assert_eq!(outage.next, Timestamp::from_secs(3_600));
}

#[test]
fn an_order_is_resumed_after_temporary_failures_but_not_for_ever() {
    let mut attempts = Attempts { order_url: "order".to_owned(), ..Attempts::default() };
    let after = |before: &Attempts, is_transient| {
        failed(before, String::new(), (is_transient, None), Timestamp::ZERO)
    };
    assert_eq!(after(&attempts, false).order_url, "");
    for _ in 0..7 {
        attempts = after(&attempts, true);
    }
    assert_eq!(attempts.order_url, "order");
    assert_eq!(after(&attempts, true).order_url, "");
}

#[test]
fn a_trusted_proxy_is_an_address_or_a_network() {
    assert_eq!(network("10.0.0.1").map(|(_, length)| length), Some(32));
    assert_eq!(network("fd00::/8").map(|(_, length)| length), Some(8));
    assert_eq!([network("10.0.0.0/33"), network("proxy")], [None, None]);
}

#[test]
fn a_renewal_that_is_overdue_is_reported_although_no_attempt_has_failed() {
    let day = |days: u64| Timestamp::from_secs(days * 86_400);
    let issued = IssuedCertificate {
        pem: <_>::default(),
        directory: String::new(),
        at: day(0),
        not_after: day(90),
        advice: <_>::default(),
    };
    let on = |days| problem(Some(&issued), None, day(days));
    assert_eq!(on(61), "");
    assert!(on(76).contains("expires soon"));
    assert!(on(90).contains("has expired"));
}
