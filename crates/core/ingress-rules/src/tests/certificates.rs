//! Certificates are renewed in time, and within the limits of the CA.

use std::time::Duration;

use cluster_state::Key;
use types::entropy::SeededEntropy;
use types::ingress::{Attempts, HostCertificate, IssuedCertificate};
use types::route::Challenge;
use types::{SecretBytes, Timestamp};

use super::*;
use crate::certificate_secrets::{check_certificate, check_new_secret};
use crate::certificates::{self, Step};

const HOST: &str = "shop.example.com";
const DIRECTORY: &str = "https://ca.example.com";
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn with_acme(routes: &[&str]) -> World {
    let mut world = with_ingress();
    world.edit_ingress(|ingress| {
        DIRECTORY.clone_into(&mut ingress.settings.acme_directory);
        ingress.account = SecretBytes::new(*b"account");
    });
    world.deploy(routed("web", routes));
    world
}

fn edit_row(world: &mut World, edit: impl FnOnce(&mut HostCertificate)) {
    let seen = world.state.ingress().unwrap().clone();
    let mut entropy = SeededEntropy::new(2);
    world.write(|draft| certificates::edit_host(draft, (&seen, HOST), &mut entropy, edit)).unwrap();
}

/// Returns a cluster whose only host has just got a certificate for 90 days, and that time.
fn with_certificate() -> (World, Timestamp) {
    let mut world = with_acme(&[&format!("{HOST}:80")]);
    let at = world.now;
    let issued = IssuedCertificate {
        directory: DIRECTORY.to_owned(),
        at,
        not_after: at.plus(90 * DAY),
        pem: SecretBytes::default(),
        advice: Default::default(),
    };
    edit_row(&mut world, |row| certificates::obtained(row, issued));
    (world, at)
}

fn next_step(world: &World) -> Option<(Timestamp, Step)> {
    certificates::schedule(&world.state, world.now)
        .into_iter()
        .next()
        .map(|(due, _, step)| (due, step))
}

#[test]
fn each_host_gets_the_issuer_that_can_sign_it() {
    for (route, expected) in [
        ("shop.example.com:80", Some(Step::Place(Challenge::Http))),
        ("shop.internal:80", Some(Step::IssueLocally)),
        ("shop.example.com:80,certificate=local", Some(Step::IssueLocally)),
        ("shop.example.com:80,certificate=tls", None),
        ("shop.example.com:80,scheme=http", None),
        ("shop.example.com:80,challenge=dns", None),
        ("*.example.com:80", None),
    ] {
        assert_eq!(next_step(&with_acme(&[route])).map(|(_, step)| step), expected, "{route}");
    }
}

#[test]
fn an_order_needs_an_account_and_an_entry_node_and_is_continued_by_any_leader() {
    let mut world = with_acme(&[&format!("{HOST}:80")]);

    let mut unregistered = world.clone();
    unregistered.edit_ingress(|ingress| ingress.account = SecretBytes::default());
    assert_eq!(next_step(&unregistered).unwrap().1, Step::Register);

    let mut unanswered = world.clone();
    unanswered.remove(Key::Proxy(node_id(1)));
    assert_eq!(next_step(&unanswered), None);

    let key = SecretBytes::new(*b"key");
    edit_row(&mut world, |row| certificates::placed(row, "order".to_owned(), key.clone()));
    let complete = Step::Complete { url: "order".to_owned(), key, challenge: Challenge::Http };
    assert_eq!(next_step(&world).unwrap().1, complete);
}

#[test]
fn a_certificate_is_renewed_after_two_thirds_of_its_life_or_for_another_ca() {
    let (mut world, at) = with_certificate();
    assert_eq!(next_step(&world).unwrap().1, Step::AskForAdvice);

    let mut other_ca = world.clone();
    other_ca.edit_ingress(|ingress| ingress.settings.acme_directory.push('2'));
    assert_eq!(next_step(&other_ca), Some((Timestamp::ZERO, Step::Place(Challenge::Http))));

    world.now = at.plus(60 * DAY);
    assert_eq!(next_step(&world), Some((world.now, Step::Place(Challenge::Http))));
}

#[test]
fn the_advice_of_a_ca_causes_neither_a_series_of_orders_nor_a_late_renewal() {
    let (mut world, at) = with_certificate();
    let mut advised = |start: Duration, end: Duration| {
        let window = Some((at.plus(start), at.plus(end)));
        edit_row(&mut world, |row| certificates::advised(row, window, Duration::ZERO, at));

        let advice =
            &certificates::row(&world.state, HOST).unwrap().issued.as_ref().unwrap().advice;
        assert_eq!(advice.next_check, at.plus(MINUTE));
        advice.renew_at.since(at)
    };

    assert_eq!(advised(Duration::ZERO, MINUTE), 60 * MINUTE);
    assert_eq!(advised(89 * DAY, 90 * DAY), 72 * DAY);
    assert!((30 * DAY..31 * DAY).contains(&advised(30 * DAY, 31 * DAY)));
}

#[test]
fn failures_stay_below_the_limits_of_the_ca_and_only_a_transient_one_keeps_the_order() {
    let fail = |failures, is_transient, retry_after| {
        let before = Attempts { failures, order_url: "order".to_owned(), ..Attempts::default() };
        let cause = (is_transient, retry_after);
        let after = certificates::failed(&before, String::new(), cause, Timestamp::ZERO);
        assert_eq!(after.failures, failures + 1);
        (after.next.since(Timestamp::ZERO), after.order_url == "order")
    };

    assert_eq!(fail(0, false, None), (MINUTE, false));
    assert_eq!(fail(26, false, None), (60 * MINUTE, false));
    assert_eq!(fail(27, false, None), (DAY / 2, false));
    assert_eq!(fail(1, true, None), (MINUTE / 2, true));
    assert!(!fail(7, true, None).1);
    assert_eq!(fail(0, false, Some(DAY)).0, DAY);
    assert_eq!(fail(0, false, Some(100 * DAY)).0, 7 * DAY);
}

#[test]
fn a_certificate_is_kept_while_it_is_valid_or_routed() {
    let (mut world, at) = with_certificate();
    let expiry = at.plus(90 * DAY);
    assert_eq!(certificates::obsolete(&world.state, expiry), []);

    world.deploy(service("web"));
    assert_eq!(certificates::obsolete(&world.state, expiry.minus(MINUTE)), []);
    assert!(matches!(certificates::obsolete(&world.state, expiry)[..], [Key::HostCertificate(_)]));

    world.remove(Key::Node(node_id(2)));
    assert_eq!(certificates::obsolete(&world.state, at), [Key::Proxy(node_id(2))]);
}

#[test]
fn no_secret_replaces_the_certificate_of_a_site_unless_it_is_usable() {
    let mut world = with_acme(&[&format!("{HOST}:80,certificate=local")]);
    world.add_secret("tls", "not a certificate");
    let check = |certificate: &str| {
        let spec = routed("api", &[&format!("{HOST}/api:80,certificate={certificate}")]);
        check_certificate(&world.state, None, &spec, spec.options.routes.values().next().unwrap())
    };

    assert_eq!(crate::certificate_secrets::users(&world.state, "local").count(), 1);
    assert_eq!(check("local"), Ok(()));
    assert_refused(check("missing"), "does not exist");
    assert_refused(check("tls"), "secret \"tls\"");
    assert_refused(check_new_secret(&world.state, "Local"), "means the local CA");
    assert!(check_new_secret(&with_ingress().state, "local").is_ok());
}
