//! The user, host and port with which `ssh` reaches a machine.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use manager_client::error::{CliError, Result};
use manager_client::ssh::Remote;
use serde::{Deserialize, Serialize};

const EXPECTED: &str = "expected [USER@]HOST[:PORT], with only letters, digits, dots, hyphens \
                        and underscores in the names, and no hyphen at their beginning";

/// `[ssh://][USER@]HOST[:PORT]`. No part of it can be read as an option or by a shell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Login {
    user: Option<String>,
    host: String,
    port: Option<u16>,
}

/// Whether a name means nothing special to a shell or to a program's option parser.
pub(crate) fn is_plain(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    !name.is_empty() && !name.starts_with('-') && name.chars().all(is_allowed)
}

/// Splits `HOST[:PORT]`, where the host may be an IPv6 address with or without brackets.
pub(crate) fn split_address(text: &str) -> Option<(&str, Option<u16>)> {
    let is_ipv6 = |host: &str| host.parse::<Ipv6Addr>().is_ok();
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !is_ipv6(text) && !text.ends_with(']') => {
            (host, Some(port.parse().ok().filter(|port| *port > 0)?))
        }
        _ => (text, None),
    };
    let bracketed = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    match bracketed {
        Some(host) => is_ipv6(host).then_some((host, port)),
        None => (is_plain(host) || is_ipv6(host)).then_some((host, port)),
    }
}

impl Login {
    /// The host name or address.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// The arguments of `ssh` that end its options and name the destination.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let user = self.user.iter().map(|user| format!("-l{user}"));
        let port = self.port.iter().map(|port| format!("-p{port}"));
        let host = ["--".to_owned(), self.host.clone()];
        user.chain(port).chain(host).collect()
    }

    /// The value of `--host` for this machine.
    pub(crate) fn url(&self) -> String {
        format!("ssh://{self}")
    }

    /// The argument of `scp` for a path on this machine.
    pub(crate) fn scp_operand(&self, path: &str) -> String {
        if self.port.is_none() {
            return format!("{self}:{path}");
        }

        // Only the URI form has a port for each operand, and `scp` decodes its user and its path.
        let login =
            Self { user: self.user.as_ref().map(|user| user.replace('@', "%40")), ..self.clone() };
        format!(
            "scp://{login}/{}",
            path.replace('%', "%25").replace('+', "%2B").replace('@', "%40")
        )
    }

    /// The manager on this machine.
    pub(crate) fn remote(&self, sudo: bool) -> Result<Remote> {
        let remote = self.url().parse::<Remote>();
        let remote = remote.map_err(|why| CliError::Usage(format!("{self}: {why}")))?;
        Ok(remote.with_sudo(sudo))
    }
}

impl FromStr for Login {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let text = text.strip_prefix("ssh://").unwrap_or(text);
        let text = text.strip_suffix('/').unwrap_or(text);
        let (user, address) = match text.rsplit_once('@') {
            // Directory services give users names such as `alice@example.com`.
            Some((user, address)) if user.split('@').all(is_plain) => (Some(user), address),
            Some(_) => return Err(EXPECTED),
            None => (None, text),
        };
        let (host, port) = split_address(address).ok_or(EXPECTED)?;
        Ok(Self { user: user.map(str::to_owned), host: host.to_owned(), port })
    }
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        if self.host.contains(':') {
            write!(f, "[{}]", self.host)?
        } else {
            f.write_str(&self.host)?
        }
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

impl TryFrom<String> for Login {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Login> for String {
    fn from(login: Login) -> Self {
        login.to_string()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn logins_are_read_as_people_write_them() {
        for (text, expected) in [
            ("m1", "-- m1"),
            (" root@m1.example.com\r\n", "-lroot -- m1.example.com"),
            ("ssh://ubuntu@10.0.0.1:2222/", "-lubuntu -p2222 -- 10.0.0.1"),
            ("a@corp.example@m1", "-la@corp.example -- m1"),
            ("root@fd00::1", "-lroot -- fd00::1"),
            ("[fd00::1]", "-- fd00::1"),
            ("[fd00::1]:22", "-p22 -- fd00::1"),
        ] {
            let login: Login = text.parse().unwrap();
            assert_eq!(login.arguments().join(" "), expected);
        }
    }

    #[test]
    fn options_and_shell_characters_are_refused() {
        let texts = [
            "", "-v", "root@-v", "-v@m1", "@m1", "m1;id", "$(id)", "a b", "m1:0", "m1:x", "[m1]",
            "m1/run", "a'b@m1",
        ];
        for text in texts {
            assert!(text.parse::<Login>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn valid_login_is_shell_safe_and_round_trips(
            text in r"([-a1.$ ;@]{1,3}@)?[-a1.:\[\]`]{1,6}(:[0-9]{1,5})?"
        ) {
            if let Ok(login) = text.parse::<Login>() {
                prop_assert!(!login.host().starts_with('-'));
                prop_assert!(!login.url().contains(['$', ' ', ';', '`']));
                prop_assert!(login.remote(false).is_ok());
                prop_assert_eq!(login.url().parse::<Login>(), Ok(login));
            }
        }
    }
}
