//! Reads a route as a user writes it. The result has only spellings that every release knows, so
//! all managers and proxies agree on its meaning.

use types::route::Route;
use types::route::middleware::{USERS_SECRET, kind, value_of};

use super::{Result, check};

/// The middlewares that need no value, so that a Boolean turns them on or off.
const SWITCHES: [&str; 3] = ["compress", "deny", "hsts"];

/// The options whose value is a Boolean.
const FLAGS: [&str; 7] = [
    "credentials",
    "insecure",
    "permanent",
    "preload",
    "remove-header",
    "rewrite-host",
    "subdomains",
];

/// Parses and checks a route from a flag or a compose file.
///
/// # Errors
/// Names the first invalid key. The text never contains a password hash.
pub fn read_route(text: &str) -> Result<Route> {
    let mut route: Route = join_user_lines(text).parse()?;

    for (key, value) in &mut route.middlewares {
        let is_flag = key.split_once('.').is_some_and(|(_, option)| FLAGS.contains(&option));
        if (is_flag || SWITCHES.contains(&key.as_str()))
            && let Some(is_on) = boolean(key, value)
        {
            *value = is_on.to_string();
        }
    }

    for switch in SWITCHES {
        let keys = &mut route.middlewares;
        let count = keys.len();
        keys.retain(|(key, value)| key != switch || value != "false");
        if keys.len() < count && keys.iter().all(|(key, _)| key != switch) {
            keys.retain(|(key, _)| kind(key) != switch);
        }
    }

    // A secret can supply all users, so the key that it is an option of may be omitted.
    if value_of(&route.middlewares, "basic-auth").is_none()
        && let Some(index) = route.middlewares.iter().position(|(key, _)| key == USERS_SECRET)
    {
        route.middlewares.insert(index, ("basic-auth".to_owned(), String::new()));
    }

    check(&route)?;
    // Without `deny`, the route may lack a port.
    route.to_string().parse()
}

/// Returns whether a stored route denies all requests with a value such as `false`.
pub fn has_false_denial(route: &Route) -> bool {
    let mut keys = route.middlewares.iter();
    keys.any(|(key, value)| key == "deny" && boolean(key, value) == Some(false))
}

fn boolean(key: &str, value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        // These are durations.
        "0" | "1" if key == "hsts" => None,
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Puts the users of `basic-auth` on one line, without the comments of an `htpasswd` file.
fn join_user_lines(mut text: &str) -> String {
    const KEY: &str = "basic-auth=";
    let mut joined = String::new();

    while let Some(position) = text.find(KEY) {
        let is_quoted = text[position + KEY.len()..].starts_with('"');
        let (before, value) = text.split_at(position + KEY.len() + usize::from(is_quoted));
        let end = value.find(if is_quoted { '"' } else { ',' });
        let (users, rest) = value.split_at(end.unwrap_or(value.len()));

        joined.push_str(before);
        if users.contains('\n') {
            let is_user = |line: &&str| !line.is_empty() && !line.starts_with('#');
            let lines: Vec<_> = users.lines().map(str::trim).filter(is_user).collect();
            joined.push_str(&lines.join(" "));
        } else {
            joined.push_str(users);
        }
        text = rest;
    }
    joined + text
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "{SHA}GpHWL3ymc5liWkNopqtdSjuqYHM=";

    fn stored(keys: &str) -> String {
        let route = read_route(&format!("a:80,{keys}")).unwrap();
        route.to_string().replace("host=a,port=80", "")
    }

    #[test]
    fn a_boolean_from_a_variable_turns_a_middleware_on_or_off() {
        assert_eq!(stored("deny=False,compress=no,hsts=OFF,hsts.preload"), "");
        assert_eq!(stored("hsts=TRUE,hsts.preload=Yes"), ",hsts=true,hsts.preload=true");
        assert_eq!(stored("hsts=0,deny=moved"), ",hsts=0,deny=moved");
        assert_eq!(stored("deny=,deny=false"), ",deny");

        assert!(read_route("a,deny=false").unwrap_err().contains("a port is required"));
        assert!(read_route("a:80,basic-auth=False").unwrap_err().contains("NAME:HASH"));
    }

    #[test]
    fn a_secret_supplies_users_as_editors_save_them() {
        use crate::middleware::read_users;

        assert_eq!(stored("basic-auth.secret=staff"), ",basic-auth,basic-auth.secret=staff");
        assert!(read_route("a:80,basic-auth.secret=").is_err());

        let file = format!("\u{feff}# staff\r\nann:{HASH}\r\n\r\n");
        assert_eq!(read_users(file.as_bytes()).unwrap(), [format!("ann:{HASH}")]);
        let error = read_users(format!("{file}hunter2:plain").as_bytes()).unwrap_err();
        assert!(error.contains("line 4") && !error.contains("hunter2"), "{error}");
        assert!(read_users(b"# nobody").is_err());
    }

    #[test]
    fn a_url_is_the_only_destination_of_its_route() {
        assert!(read_route("a,url=https://nas.test:5001/,url.insecure=yes").is_ok());
        for (route, cause) in [
            ("a:80,url=http://nas.test", "has no port"),
            ("a,url=http://nas.test,url=http://b.test", "twice"),
            ("a,url=nas.test", "write a URL"),
            ("a,url=http://ann:secret@nas.test", "without a login"),
            ("a,url=http://nas.test/ui", "add-prefix"),
            ("a,url=http://web:80", "does not resolve"),
            ("a:80,maintenance", "unknown key"),
        ] {
            assert!(read_route(route).unwrap_err().contains(cause), "{route}");
        }
    }

    #[test]
    fn only_users_may_be_on_several_lines() {
        let file = format!("ann:{HASH}\r\n\n#eve:{HASH}\nbob:{HASH}\n");
        let expected = format!(",basic-auth=ann:{HASH} bob:{HASH},hsts");
        assert_eq!(stored(&format!("basic-auth={file},hsts")), expected);
        assert_eq!(stored(&format!("basic-auth=\"# a, b\n{file}\",hsts")), expected);

        let header = format!("a:80,basic-auth={file},request-header=A: b\nC: d");
        assert!(read_route(&header).unwrap_err().contains("line break"));
        assert!(read_route("a:80,basic-auth=#a\n#b").unwrap_err().contains("NAME:HASH"));
    }
}
