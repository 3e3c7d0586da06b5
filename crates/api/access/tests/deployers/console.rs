//! Links and sessions of the published console.

use std::time::Duration;

use control::ingress;
use pki::users::{login_of_link, login_of_session};
use types::ingress::{Console, IngressSettings};

use super::*;

fn publish(world: &mut World, host: Option<&str>) -> Result<String> {
    let console = host.map(|host| Console { host: host.to_owned(), certificate: None });
    world.edit(&ADMIN, |d, _| ingress_rules::console::publish(d, console))
}

fn published() -> World {
    let mut world = World::new();
    let settings = IngressSettings { http_port: 80, https_port: 443, ..<_>::default() };
    let enable = |d: &mut Draft, e: &mut SeededEntropy| ingress::enable(d, settings, e);
    world.edit(&ADMIN, enable).unwrap();
    let url = publish(&mut world, Some("Console.Example.com")).unwrap();
    assert_eq!(url, "https://console.example.com");
    world
}

fn link(world: &mut World) -> pb::LogInRequest {
    let request = pb::IssueCredentialRequest { user: "shop".into(), link: true, ..<_>::default() };
    let issued = world.edit(&ADMIN, |d, e| users::issue(d, &request, e));
    let link = issued.unwrap().link;
    let secret = link.split_once("token=").unwrap().1.to_owned();
    pb::LogInRequest { secret }
}

#[test]
fn a_link_works_once_before_it_expires_and_is_not_a_session() {
    let mut world = published();
    let link = link(&mut world);
    let late = world.state.time().plus(Duration::from_secs(15 * 60));
    let mut draft = Draft::new(&world.state, late);
    forbidden(logins::log_in(&mut draft, &link, &mut world.entropy), "expired");
    let is_user = |w: &World, login| w.state.user_of(login, w.state.time()).is_some();
    assert!(!is_user(&world, login_of_session(&link.secret)));

    let session = world.edit(&ADMIN, |d, e| logins::log_in(d, &link, e));
    let secret = session.unwrap().secret;
    assert!(is_user(&world, login_of_session(&secret)));
    assert!(!is_user(&world, login_of_link(&link.secret)));
    for spent in [link, pb::LogInRequest { secret }] {
        forbidden(world.edit(&ADMIN, |d, e| logins::log_in(d, &spent, e)), "used");
    }
}

#[test]
fn logins_end_when_the_console_leaves_its_host() {
    for (next, left) in [(Some("console.example.com"), 2), (Some("a.test"), 0), (None, 0)] {
        let mut world = published();
        let (spent, _) = (link(&mut world), link(&mut world));
        world.edit(&ADMIN, |d, e| logins::log_in(d, &spent, e)).unwrap();
        publish(&mut world, next).unwrap();
        let user = world.state.users().by_name("shop").next().unwrap();
        assert_eq!(user.credentials.len(), left);
    }
}

#[test]
fn the_console_shares_its_host_with_nothing() {
    let mut world = published();
    let routed = |name: &str, host: &str| {
        let mut spec = plain(name);
        let route = format!("host={host},path=/app,port=80").parse().unwrap();
        spec.options.routes.insert("web".into(), route);
        spec
    };
    let refused = world.create(&ADMIN, routed("a", "console.example.com"));
    assert!(refused.unwrap_err().to_string().contains("web console"));
    world.create(&ADMIN, routed("b", "b.example.com")).unwrap();
    for (host, why) in [
        ("b.example.com", "a host of its own"),
        ("console.localhost", "could receive the logins"),
        ("127.0.0.1", "could receive the logins"),
        ("*.example.com", "not a host name"),
        ("a.test,path=/x", "not a host name"),
        ("", "not a host name"),
    ] {
        let error_for = publish(&mut world, Some(host)).unwrap_err().to_string();
        assert!(error_for.contains(why), "{host}: {error_for}");
    }
}
