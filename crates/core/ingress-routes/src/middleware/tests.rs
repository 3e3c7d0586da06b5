//! The values that middleware keys accept, and what they mean.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use types::route::Route;
use types::route::middleware::MIDDLEWARES;

use super::*;

const HASH: &str = "$apr1$abcdefgh$0123456789012345678901";

fn read(keys: &str) -> Result<Vec<Middleware>> {
    parse(&format!("a.test:80,{keys}").parse::<Route>()?.middlewares)
}

fn only(keys: &str) -> Middleware {
    let [one] = <[Middleware; 1]>::try_from(read(keys).unwrap()).unwrap();
    one
}

#[test]
fn sizes_have_the_spellings_that_every_release_reads() {
    for text in ["2097152", "2097152b", "2048K", "2m", "+2m", "2 MB", "2MiB "] {
        assert_eq!(size(text), Ok(2 << 20), "{text}");
    }
    for text in ["1.5m", "1t", "2Mi", " 2m", "17179869184g"] {
        assert!(size(text).is_err(), "{text}");
    }
}

#[test]
fn errors_name_the_key_and_the_cause() {
    let costly = format!("basic-auth=a:$2y$31${}", "x".repeat(53));
    for (keys, cause) in [
        ("allow=10.0.0.0/33", "allow: \"10.0.0.0/33\" is not"),
        ("allow", "at least one"),
        ("basic-auth=", "NAME:HASH"),
        ("basic-auth=a:hunter2", "not a bcrypt hash"),
        (&costly, "cost of at most 14"),
        ("basic-auth.realm=x", "needs the key basic-auth"),
        ("forward-auth=auth:9091", "a URL such as"),
        ("forward-auth=http://me:hunter2@auth/", "without a login"),
        ("forward-auth=ftp://auth", "a URL such as"),
        ("rate-limit=0/s", "not a rate"),
        ("rate-limit=5/week", "not a rate"),
        ("rate-limit=1/d,rate-limit.burst=4000000000", "burst must"),
        ("rate-limit=5,rate-limit.bust=1", "\"bust\"; it has burst"),
        ("max-body=lots", "not a size"),
        ("request-header=Authorization hunter2", "NAME: VALUE"),
        ("request-header=Content-Length: 1", "itself"),
        ("request-header=Swarm-Hop-Target: t 22 http", "itself"),
        ("request-header=Host:", "needs a host name"),
        ("response-header=A B: c", "not a header name"),
        ("cors=app.test", "an origin such as"),
        ("hsts=soon", "not a duration"),
        ("hsts,hsts.preload,hsts.preload", "given twice"),
        ("rewrite=^/a", "its replacement"),
        ("redirect-url=( /b", "invalid regular expression"),
        ("strip-prefix=api", "not a path"),
        ("compress=br", "gzip"),
        (&["compress"; 101].join(","), "100 middleware keys"),
    ] {
        let why = read(keys).unwrap_err();
        assert!(why.contains(cause), "{keys}: {why}");
        assert!(!why.contains("hunter2"), "{why}");
    }
}

#[test]
fn every_kind_that_a_route_accepts_has_a_meaning() {
    for kind in MIDDLEWARES {
        let why = read(kind).err().unwrap_or_default();
        assert!(!why.contains("does not know"), "{why}");
    }
}

#[test]
fn repeated_lists_are_merged_and_options_find_their_middleware() {
    let keys = format!("basic-auth.realm=\"a, b\",basic-auth=a:{HASH},basic-auth=b:{HASH}");
    let Middleware::BasicAuth(auth) = only(&keys) else { panic!() };
    assert_eq!(auth.users.len(), 2);
    assert_eq!(auth.challenge, "Basic realm=\"a, b\"");
    let allow = only("allow=10.0.0.0/8 ::1,allow=192.0.2.1");
    assert!(matches!(allow, Middleware::Allow(all) if all.len() == 3));
    let limits = read("rate-limit=10/s,rate-limit=30/5m,rate-limit.burst=3").unwrap();
    let limits = limits.iter().map(|one| match one {
        Middleware::RateLimit(limit) => (limit.interval.as_millis(), limit.burst.get()),
        _ => panic!(),
    });
    assert_eq!(limits.collect::<Vec<_>>(), [(100, 10), (10_000, 3)]);
}

#[test]
fn a_redirect_of_a_path_keeps_the_query_and_stays_on_its_host() {
    let location = |keys: &str, target| match only(keys) {
        Middleware::Redirect(redirect) => redirect.location((false, "a.test:81", target), 443),
        _ => panic!(),
    };
    for (keys, target, expected) in [
        ("redirect-path=^/old/(.*) /$1", "/old/x?y", "http://a.test:81/x?y"),
        ("redirect-path=^/old/(.*) $1", "/old/@b.test", "http://a.test:81/@b.test"),
        ("redirect-path=^/old(.*) $1", "/old//b.test", "http://a.test:81//b.test"),
        ("redirect-path=^/d$ https://d.test/", "/d", "https://d.test/"),
        ("redirect-url=^http://a(.*) http://b${1}", "/?q", "http://b.test:81/?q"),
        ("redirect-scheme=https", "/x?y", "https://a.test/x?y"),
        ("redirect-path=^/(.*) /$1", "/loop", ""),
    ] {
        let found = location(keys, target).unwrap().unwrap_or_default();
        assert_eq!(found, expected, "{keys}");
    }
}

#[test]
fn only_a_name_without_a_dot_is_a_service() {
    for (url, service, port) in [
        ("http://Auth:9091/v?rd=https://a.test", Some("auth"), 9091),
        ("https://shop_auth", Some("shop_auth"), 443),
        ("http://localhost:2375", None, 2375),
        ("http://[::1]/", None, 80),
        ("https://auth.example.com", None, 443),
    ] {
        let Middleware::ForwardAuth(auth) = only(&format!("forward-auth={url}")) else { panic!() };
        assert_eq!((auth.service(), auth.port), (service, port), "{url}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        cases: 4_000,
        ..Default::default()
    })]

    #[test]
    fn an_accepted_url_fits_a_request_line_and_a_host_header(
        text in "https?://(\\[::1\\]|[aA1.:/?@# é\r\n]|:99999){0,6}",
    ) {
        if let Some(url) = crate::server_url::Url::parse(&text) {
            let mut bytes = url.authority.bytes().chain(url.target.bytes());
            prop_assert!(bytes.all(|byte| byte.is_ascii_graphic()));
            prop_assert!(url.target.starts_with('/') && !url.authority.contains('@'));
        }
    }

    #[test]
    fn a_file_of_users_is_a_valid_value_or_is_refused_without_a_quote(
        text in "(zq:HASH\n|zq|HASH|[:#, é\r\n]){0,5}",
    ) {
        match auth::read_users(text.replace("HASH", HASH).as_bytes()) {
            Ok(users) => {
                for user in users {
                    prop_assert!(parse(&[("basic-auth".to_owned(), user)]).is_ok());
                }
            }
            Err(error) => prop_assert!(!error.contains("zq") && !error.contains(HASH)),
        }
    }

    #[test]
    fn no_value_panics_and_every_rewrite_yields_a_path(
        kind in prop::sample::select(MIDDLEWARES.to_vec()),
        value in "(http://|[/a:$1 é,(\\[.*)ms]|99999999999){0,8}",
        path in "/[a/é]{0,4}",
    ) {
        for middleware in parse(&[(kind.to_owned(), value)]).unwrap_or_default() {
            if let Middleware::Rewrite(rewrite) = middleware
                && let Some(new) = rewrite.apply(&path).unwrap()
            {
                prop_assert!(new.path.starts_with('/'));
            }
        }
    }
}
