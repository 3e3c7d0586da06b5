//! Property tests of request normalization.

use std::net::IpAddr;

use http::request::Parts;
use http::{HeaderValue, Request};
use proptest::prelude::*;

use crate::headers;

const CLIENT: [u8; 4] = [198, 18, 0, 7];

/// Header names that a proxy interprets, in the spellings that servers treat alike.
const NAME: &str = "host|connection|upgrade|te|keep-alive|transfer-encoding|content-length|expect|\
    proxy-connection|proxy-authorization|cookie|forwarded|x[-_.~]real[-_.+]ip|own-[ab]|\
    x[-_.!]forwarded[-_.*](for|host|proto|prefix)|swarm-hop-(target|ticket|reserve|failure)";

/// Header values that mix meaningful tokens with arbitrary ones.
const VALUE: &str = "((upgrade|WebSocket|h2c|close|trailers|host|own-a|x-forwarded-for|x-real-ip|\
    forged|a\\.test|é)(, ?| )?){0,3}";

fn head(target: &str, lines: &[(String, String)]) -> Option<Parts> {
    let mut request = Request::get(target);
    for (name, value) in lines {
        request = request.header(name, value.as_bytes());
    }
    Some(request.body(()).ok()?.into_parts().0)
}

fn values<'a>(head: &'a Parts, name: &str) -> Vec<&'a [u8]> {
    let all = head.headers.get_all(name).iter();
    all.map(HeaderValue::as_bytes).collect()
}

/// Heads that the proxy accepts, as they were sent and as it has normalized them.
fn accepted() -> impl Strategy<Value = (Parts, Parts)> {
    let lines = prop::collection::vec((NAME, VALUE), 0..12);
    lines.prop_filter_map("refused", |lines| {
        let sent = head("https://a.test/x?y", &lines)?;
        let mut normal = sent.clone();
        headers::normalize(&mut normal).ok()?;
        Some((sent, normal))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn strips_forged_and_hop_by_hop_headers(
        (_, mut head) in accepted(),
    ) {
        let peer = headers::PeerAddress::new(IpAddr::from(CLIENT));
        headers::forward(&mut head.headers, &peer, true, |_| false);
        for (name, value) in &head.headers {
            let expected = match name.as_str() {
                "host" | "x-forwarded-host" => "a.test",
                "x-forwarded-for" | "x-real-ip" => "198.18.0.7",
                "x-forwarded-proto" => "https",
                "connection" => "upgrade",
                "x-forwarded-port" => "443",
                "upgrade" if !value.to_str().unwrap().split(", ").any(|p| p == "h2c") => continue,
                "te" => "trailers",
                "cookie" | "content-length" | "own-a" | "own-b" => continue,
                other => return Err(TestCaseError::fail(other.to_owned())),
            };
            prop_assert_eq!(value, expected);
        }
        for name in ["host", "x-forwarded-for", "x-forwarded-proto", "x-real-ip"] {
            prop_assert_eq!(values(&head, name).len(), 1);
        }
    }

    #[test]
    fn other_headers_arrive_unchanged_also_after_the_hop((sent, normal) in accepted()) {
        prop_assert_eq!(values(&normal, "own-b"), values(&sent, "own-b"));
        let cookies = |head| values(head, "cookie").join(&b"; "[..]);
        prop_assert_eq!(cookies(&normal), cookies(&sent));
        let mut again = normal.clone();
        headers::to_h2(&mut again);
        again.version = normal.version;
        prop_assert_eq!(headers::normalize(&mut again), Ok("a.test".to_owned()));
        prop_assert_eq!((again.uri, again.headers), (normal.uri, normal.headers));
    }

    #[test]
    fn forwards_the_matched_host(
        target in "(https://[aA.:1@]{1,5})?/",
        hosts in prop::collection::vec("[aA.:1]{0,5}|[aA.:1@/ %\\[\\]]{0,5}", 0..3),
    ) {
        let lines: Vec<_> = hosts.iter().map(|host| ("host".to_owned(), host.clone())).collect();
        let Some(mut head) = head(&target, &lines) else { return Ok(()) };
        let Ok(matched) = headers::normalize(&mut head) else { return Ok(()) };
        prop_assert!(hosts.len() < 2 && head.uri == "/");
        let host = head.headers["host"].to_str().unwrap().to_ascii_lowercase();
        let port = host.strip_prefix(&matched).unwrap().trim_start_matches('.');
        let is_number = |text: &str| text.parse::<u16>().is_ok();
        prop_assert!(port.is_empty() || port.strip_prefix(':').is_some_and(is_number), "{}", host);
        prop_assert!(!host.contains(['@', '/', ' ', '%']), "{}", host);
    }
}
