//! DNS zones, their credentials and the certificates that they make possible.

use std::time::Duration;

use control::ingress;
use control::ingress::dns;
use ingress_rules::certificates;
use ingress_rules::certificates::Step;
use types::ingress::{IngressSettings, IssuedCertificate};
use types::route::Challenge;

use super::*;

const NOW: Timestamp = Timestamp(1 << 60);
const DAY: Duration = Duration::from_secs(86_400);
const CA: &str = "https://ca.example";

fn request(zone: &str, secret: &str) -> pb::SetDnsZoneRequest {
    pb::SetDnsZoneRequest {
        zone: zone.to_owned(),
        provider: Some("Hetzner".to_owned()),
        credentials: Some(secret.to_owned()),
        manage_records: Some(true),
        ..<_>::default()
    }
}

fn add(world: &mut World, request: &pb::SetDnsZoneRequest) -> Result<()> {
    let tested = dns::requested(&world.state, request)?.access;
    let added = world.edit(&ADMIN, |d, _| dns::set(d, request, &tested, NOW));
    added.map(drop)
}

fn create_secret(world: &mut World, annotations: Annotations) -> Result<SecretReference> {
    let spec = SecretSpec { annotations, data: SecretBytes::new(*b"t0ken"), ..<_>::default() };
    let created = world.edit(&ADMIN, |d, e| secret::create(d, spec, e))?;
    Ok(SecretReference {
        secret_id: created.id,
        secret_name: created.spec.annotations.name.clone(),
        file: Some(types::container::FileTarget::named("file")),
    })
}

/// A cluster with an ACME account and the zone example.org, whose secret it returns.
fn with_zone() -> (World, SecretReference) {
    let mut world = World::new();
    let settings = IngressSettings {
        http_port: 80,
        https_port: 443,
        acme_directory: CA.to_owned(),
        ..<_>::default()
    };
    let enable = |d: &mut Draft, e: &mut SeededEntropy| {
        ingress::enable(d, settings, e)?;
        let seen = d.state().ingress().unwrap().clone();
        certificates::edit_ingress(d, &seen, |row| row.account = SecretBytes::new(*b"a"))
    };
    world.edit(&ADMIN, enable).unwrap();
    let token = create_secret(&mut world, Annotations::named("token")).unwrap();
    add(&mut world, &request(" Example.ORG. ", "token")).unwrap();
    (world, token)
}

fn routed(name: &str, route: &str) -> ServiceSpec {
    let mut spec = plain(name);
    let routes = &mut spec.options.routes;
    routes.insert("0".to_owned(), route.parse().unwrap());
    spec
}

#[track_caller]
fn fails<T>(result: Result<T>, cause: &str) {
    let text = result.err().expect("it was accepted").to_string();
    assert!(text.contains(cause), "{text}");
}

fn next_step(world: &World, now: Timestamp) -> Option<(Timestamp, Step)> {
    let first = certificates::schedule(&world.state, now).into_iter().next();
    first.map(|(at, _, step)| (at, step))
}

fn edit_host(
    world: &mut World,
    host: &str,
    edit: impl FnOnce(&mut types::ingress::HostCertificate),
) {
    let seen = world.state.ingress().unwrap().clone();
    let edited = world.edit(&ADMIN, |d, e| certificates::edit_host(d, (&seen, host), e, edit));
    edited.unwrap();
}

fn issue(world: &mut World, host: &str, directory: &str, at: Timestamp) {
    let issued = IssuedCertificate {
        pem: SecretBytes::new(*b"pem"),
        directory: directory.to_owned(),
        at,
        not_after: at.plus(90 * DAY),
        advice: <_>::default(),
    };
    edit_host(world, host, |row| certificates::obtained(row, issued));
}

#[test]
fn no_service_gets_credentials_and_no_secret_of_a_service_becomes_one() {
    let (mut world, token) = with_zone();
    let mounting = |secret: &SecretReference| {
        let mut spec = plain("web");
        container_mut(&mut spec).secrets.push(secret.clone());
        spec
    };
    fails(world.create(&ADMIN, mounting(&token)), "only managers");
    let id = token.secret_id.to_string();
    let remove = |d: &mut Draft, _: &mut SeededEntropy| secret::remove(d, &id);
    fails(world.edit(&ADMIN, remove), "DNS zone example.org");
    let used = create_secret(&mut world, Annotations::named("used")).unwrap();
    world.create(&ADMIN, mounting(&used)).unwrap();
    fails(add(&mut world, &request("a.org", "used")), "\"web\"");
    // A rollback would mount it again.
    let unmount = |spec: &mut ServiceSpec| container_mut(spec).secrets.clear();
    world.update(&ADMIN, "web", unmount).unwrap();
    fails(add(&mut world, &request("a.org", "used")), "\"web\"");
    create_secret(&mut world, labeled("of-stack", "wiki")).unwrap();
    fails(add(&mut world, &request("a.org", "of-stack")), "stack");
    let forget = |d: &mut Draft, _: &mut SeededEntropy| dns::remove(d, "example.org.");
    world.edit(&ADMIN, forget).unwrap();
    world.edit(&ADMIN, remove).unwrap();
}

#[test]
fn a_zone_is_read_as_people_type_it_or_refused_with_the_cause() {
    let (world, _) = with_zone();
    let server = |zone: &str, provider: &str, server: &str| {
        let request = pb::SetDnsZoneRequest {
            provider: Some(provider.to_owned()),
            server: Some(server.to_owned()),
            ..request(zone, "token")
        };
        dns::requested(&world.state, &request).map(|zone| zone.access.server)
    };
    for (given, stored) in [
        ("192.0.2.1", "192.0.2.1:53"),
        ("[2001:db8::1]", "[2001:db8::1]:53"),
        ("2001:db8::1", "[2001:db8::1]:53"),
        (" NS1.example.org.:5353", "ns1.example.org:5353"),
    ] {
        assert_eq!(server("a.org", "rfc2136", given).unwrap(), stored);
    }
    fails(server("a.org", "rfc2136", ""), "--server");
    fails(server("a.org", "rfc2136", "dns://ns"), "HOST:PORT");
    fails(server("a.org", "hetzner", "http://192.0.2.1:80"), "https://");
    fails(server("a.org", "hetzner", "https://a:b@c"), "without a login");
    fails(server("a.org", "route53", ""), "use cloudflare");
    fails(server("*.a.org", "hetzner", ""), "not a zone");
    fails(server("https://a.org", "hetzner", ""), "not a name");
    fails(server("bücher.org", "hetzner", ""), "Punycode");
    let moved = pb::SetDnsZoneRequest {
        provider: Some("cloudflare".to_owned()),
        credentials: None,
        ..request("example.org", "")
    };
    fails(dns::requested(&world.state, &moved), "--credentials");
}

#[test]
fn a_deployer_gets_records_and_local_certificates_only_for_granted_hosts() {
    let (mut world, _) = with_zone();
    let grant = pb::GrantRequest {
        stack: "shop".to_owned(),
        add_hosts: vec!["*.shop.example.org".to_owned()],
        ..<_>::default()
    };
    world.edit(&ADMIN, |d, _| users::grant(d, &grant)).unwrap();
    let shop = deployer("shop");
    for host in ["example.org", "*.example.org", "myshop.example.org"] {
        let spec = routed("shop_web", &format!("{host}:80,challenge=dns"));
        forbidden(world.create(&shop, spec), host);
    }
    let spec = routed("shop_web", "a.shop.example.org:80,certificate=local");
    world.create(&shop, spec).unwrap();
    let store = |d: &mut Draft, _: &mut SeededEntropy| dns::store_routed_names(d, NOW);
    world.edit(&ADMIN, store).unwrap();
    let names = &world.state.ingress().unwrap().dns_zones[0].names;
    assert_eq!(Vec::from_iter(names.keys()), ["a.shop.example.org"]);
    let visible = masked(&world.state, &shop);
    let token = visible.secrets().by_name("token").next().unwrap();
    assert!(token.spec.data.is_empty());
}

#[test]
fn a_local_certificate_is_replaced_after_the_clock_was_ahead() {
    let (mut world, _) = with_zone();
    let spec = routed("web", "a.example.org:80,certificate=local");
    world.create(&ADMIN, spec).unwrap();
    let at_once = Some((Timestamp::ZERO, Step::IssueLocally));
    assert_eq!(next_step(&world, NOW), at_once);
    issue(&mut world, "a.example.org", "", NOW.plus(2 * DAY));
    let later = Some((NOW.plus(62 * DAY), Step::IssueLocally));
    assert_eq!(next_step(&world, NOW.plus(2 * DAY)), later);
    assert_eq!(next_step(&world, NOW), at_once);
    let shadow = create_secret(&mut world, Annotations::named("local"));
    fails(shadow, "means the local CA");
}

#[test]
fn a_secret_named_local_keeps_its_meaning() {
    let (mut world, _) = with_zone();
    create_secret(&mut world, Annotations::named("local")).unwrap();
    let spec = routed("web", "a.example.org:80,certificate=local");
    fails(world.create(&ADMIN, spec), "holds no PEM certificate");
}

#[test]
fn a_renewal_follows_the_advice_of_the_ca_within_limits() {
    let (mut world, _) = with_zone();
    let (host, day) = ("*.example.org", |days: u32| NOW.plus(days * DAY));
    let spec = routed("web", "*.example.org:80");
    world.create(&ADMIN, spec).unwrap();
    let place = Step::Place(Challenge::Dns);
    assert_eq!(next_step(&world, NOW), Some((Timestamp::ZERO, place.clone())));
    let hour = NOW.plus(DAY / 24);
    for (window, renewal) in [
        (None, day(60)..=day(60)),
        (Some((day(20), day(22))), day(20)..=day(22)),
        (Some((Timestamp::ZERO, Timestamp::ZERO)), hour..=hour),
        (Some((day(95), day(99))), day(72)..=day(72)),
    ] {
        issue(&mut world, host, CA, NOW);
        let ask = Some((Timestamp::ZERO, Step::AskForAdvice));
        assert_eq!(next_step(&world, NOW), ask);
        let advise = |row: &mut _| certificates::advised(row, window, Duration::ZERO, NOW);
        edit_host(&mut world, host, advise);
        let ask = Some((NOW.plus(Duration::from_secs(60)), Step::AskForAdvice));
        assert_eq!(next_step(&world, NOW), ask);
        let (at, step) = next_step(&world, day(80)).unwrap();
        assert!(step == place && renewal.contains(&at), "{window:?}: {at}");
    }
}
