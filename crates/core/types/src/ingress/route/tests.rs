//! The text form of a route.

use super::*;
use crate::Entropy;
use crate::entropy::SeededEntropy;

#[test]
fn the_short_and_the_long_form_mean_the_same() {
    let short: Route = " Shop.Example.com./api/:80, strip, drain=1m30s".parse().unwrap();
    let long = "host=shop.example.com,path=/api,port=80,strip=true,drain=90s";
    assert_eq!(short.to_string(), long);
}

#[test]
fn middlewares_keep_their_order_and_their_commas() {
    let text = r#"host=*,port=80,compress,response-header="A: ""b"", c",allow=::1"#;
    let route: Route = text.parse().unwrap();
    let keys: Vec<_> = route.middlewares.iter().map(|(key, _)| key).collect();
    assert_eq!(keys, ["compress", "response-header", "allow"]);
    assert_eq!(route.middlewares[1].1, r#"A: "b", c"#);
    assert_eq!(route.to_string(), text);
    assert_eq!(route.for_node().to_string(), "host=localhost,port=80");
}

#[test]
fn errors_name_the_cause() {
    for (text, cause) in [
        ("a.test", "a port is required"),
        ("https://a.test:80", "without a scheme"),
        ("a.test:65536", "not a port"),
        ("a_b.test:80", "not a host name"),
        ("10.0.0.256:80", "not a host name"),
        ("bücher.test:80", "Punycode"),
        ("a.test/x/../y:80", "plain URL path"),
        ("a.test/api/*:80", "plain URL path"),
        ("a.test:80,weight=1001", "from 0 to 1000"),
        ("a.test,redirect=b.test,sticky", "is not sticky"),
        ("a.test:80,drain=2h", "0s to 1h"),
        ("a.test,redirect=A.test", "to itself"),
        ("a.test:80,redirect=b.test", "has no port"),
        ("a.test:80,scheme=ftp", "https, http or both"),
        ("a.test,compress", "a port is required"),
        ("*:80,certificate=c", "has no certificate"),
        ("a.test:80,response-header=A: b\r\nC: d", "line break"),
        ("a.test:80,response-header=\"A: b", "do not enclose"),
        ("a.test:80,basic-auth=a:$1,b:$2", "unknown key \"b\";"),
    ] {
        let why = text.parse::<Route>().unwrap_err();
        assert!(why.contains(cause), "{text}: {why}");
    }
}

#[test]
fn accepted_values_round_trip() {
    let pieces = "a|.|*.|/|:8|=|,|,strip|,check=/|,drain=1m|,redirect=b|,certificate=| |é|-|\
                  ,sticky|,weight=0|,deny|,allow=|\"|,match=\"|,scheme=both|,protocol=https";
    let pieces: Vec<_> = pieces.split('|').collect();
    let (mut entropy, mut accepted) = (SeededEntropy::new(1), 0);
    for _ in 0..50_000 {
        let mut piece = || pieces[entropy.next_u128() as usize % pieces.len()];
        let text = ["a", piece(), piece(), piece(), piece()].concat();
        if let Ok(route) = text.parse::<Route>() {
            assert_eq!(route.to_string().parse(), Ok(route), "{text}");
            accepted += 1;
        }
    }
    assert!(accepted > 100, "{accepted}");
}

#[test]
fn long_poll_is_read_back() {
    let route: Route = "a.test/events:80,long-poll".parse().unwrap();
    assert!(route.to_string().parse::<Route>().unwrap().long_poll);
}

#[test]
fn durations_keep_their_stored_spellings() {
    let in_jiff = |text: &str| text.parse::<jiff::SignedDuration>().ok().map(|d| d.unsigned_abs());

    for (hours, minutes, secs) in (0..2000).map(|n| (n % 7, n % 101, n * 37)) {
        let text = format!("{hours}h{minutes}m{secs}s");
        assert_eq!(seconds(&text), in_jiff(&text), "{text}");
    }
    for (text, total) in [("30s1m", 90), ("1s1s", 2), ("1m+5s", 65)] {
        assert_eq!((seconds(text), in_jiff(text)), (Some(Duration::from_secs(total)), None));
    }
    for text in ["1.5h", "1 hour", "500ms", "1m 30s", "-5s"] {
        assert!(seconds(text).is_none() && in_jiff(text).is_some(), "{text}");
    }
}
