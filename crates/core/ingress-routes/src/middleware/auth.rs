//! The settings of basic and forward authentication.

use std::fmt;

use super::Result;
use super::headers::{name, names};
use super::options::Options;
use crate::header_name;
use crate::pattern::Pattern;
use crate::server_url::Url;

/// Each step doubles the time of a check. At 14, one takes about a second.
const BCRYPT_COST_MAX: u32 = 14;

/// The password hashes that `htpasswd` and `openssl passwd` write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashKind {
    /// `$2a$`, `$2b$` or `$2y$`.
    Bcrypt,
    /// `$apr1$` or `$1$`.
    Md5Crypt,
    /// `{SHA}`.
    Sha1,
}

impl HashKind {
    /// Returns the kind of a well-formed hash.
    pub fn of(hash: &str) -> Option<Self> {
        let is_digest = |text: &str, length| {
            let is_digit = |b: u8| b.is_ascii_alphanumeric() || b"./+=".contains(&b);
            text.len() == length && text.bytes().all(is_digit)
        };
        let is_cost = |text: &str| {
            let cost = text.parse::<u32>();
            text.len() == 2 && cost.is_ok_and(|cost| (4..=BCRYPT_COST_MAX).contains(&cost))
        };

        match hash.split('$').collect::<Vec<_>>()[..] {
            ["", "2a" | "2b" | "2y", cost, rest] if is_cost(cost) && is_digest(rest, 53) => {
                Some(Self::Bcrypt)
            }
            ["", "apr1" | "1", salt, rest] if salt.len() <= 8 && is_digest(rest, 22) => {
                Some(Self::Md5Crypt)
            }
            [whole] if is_digest(whole.strip_prefix("{SHA}")?, 28) => Some(Self::Sha1),
            _ => None,
        }
    }
}

/// HTTP basic authentication.
#[derive(Clone)]
pub struct BasicAuth {
    /// The names and password hashes of the users. It is empty only until the leader has added
    /// those of the route's secret.
    pub users: Vec<(String, String)>,
    /// The value of `WWW-Authenticate`.
    pub challenge: String,
    /// The header that tells the task the user's name.
    pub user_header: Option<String>,
    /// Whether `Authorization` is kept from the task.
    pub removes_header: bool,
}

impl fmt::Debug for BasicAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<users and password hashes>")
    }
}

fn user(text: &str) -> Result<(String, String)> {
    let Some((name, hash)) = text.split_once(':').filter(|(name, _)| !name.is_empty()) else {
        return Err(NO_USER.to_owned());
    };
    match HashKind::of(hash) {
        Some(_) => Ok((name.to_owned(), hash.to_owned())),
        None => Err(format!(
            "the password of user {name:?} is not a bcrypt hash with a cost of at most \
             {BCRYPT_COST_MAX}, an MD5 hash or a SHA-1 hash; create one with `htpasswd -nB`, and \
             protect its dollar signs with single quotes in a shell and as $$ in a compose file"
        )),
    }
}

/// Reads an `htpasswd` file, and returns its users as `NAME:HASH`.
///
/// # Errors
/// Completes a sentence that begins with the file's name. It quotes nothing, because the file may
/// be an unrelated secret.
pub fn read_users(content: &[u8]) -> Result<Vec<String>> {
    let text = text::decode(content).map_err(|_| "is not text in UTF-8")?;

    let mut users = Vec::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if line.contains([' ', ',']) || line.contains(char::is_control) || user(line).is_err() {
            return Err(format!("has an invalid user in line {}; {NO_USER}", index + 1));
        }
        users.push(line.to_owned());
    }

    if users.is_empty() { Err(format!("has no user; {NO_USER}")) } else { Ok(users) }
}

const NO_USER: &str = "write each user as NAME:HASH, as `htpasswd -nB NAME` prints it";

impl BasicAuth {
    pub(super) fn new(value: &str, options: &mut Options<'_>) -> Result<Self> {
        let users = super::list(value).map(user).collect::<Result<Vec<_>>>()?;
        let secret = options.take("secret");
        if secret == Some("") {
            return Err("the option secret needs the name of a secret".to_owned());
        }
        if users.is_empty() && secret.is_none() {
            return Err(NO_USER.to_owned());
        }

        let realm = options
            .take("realm")
            .unwrap_or("restricted")
            .replace('\\', "\\\\")
            .replace('"', "\\\"");
        Ok(Self {
            users,
            challenge: format!("Basic realm=\"{realm}\""),
            user_header: options.take("user-header").map(name).transpose()?,
            removes_header: options.flag("remove-header")?,
        })
    }
}

/// Authentication by another service, which is asked about each request.
#[derive(Debug, Clone)]
pub struct ForwardAuth {
    /// Whether the URL begins with `https`.
    pub is_https: bool,
    /// The host and port, as in the URL.
    pub authority: String,
    /// The host in lower case.
    pub host: String,
    /// The port, also if it is the default.
    pub port: u16,
    /// The path and the query.
    pub target: String,
    /// The client's headers that the service gets; empty for all.
    pub request_headers: Vec<String>,
    /// The cookies of the service's approval that the client gets.
    pub cookies: Vec<String>,
    response_headers: Vec<String>,
    response_pattern: Option<Pattern>,
}

impl ForwardAuth {
    pub(super) fn new(url: &str, options: &mut Options<'_>) -> Result<Self> {
        let invalid = || "write a URL such as http://auth:9091/verify, without a login".to_owned();
        let Url { is_https, authority, host, port, target } =
            Url::parse(url).ok_or_else(invalid)?;

        let pattern =
            options.take("response-headers-regex").map(|text| Pattern::new(&format!("(?i){text}")));
        Ok(Self {
            is_https,
            authority,
            host,
            port,
            target,
            request_headers: options.list("request-headers"),
            cookies: options.list("cookies"),
            response_headers: names(options.list("response-headers"))?,
            response_pattern: pattern.transpose()?,
        })
    }

    /// Returns the name of the service that is asked, or `None` for a server outside the cluster.
    /// Such a name is never looked up in DNS.
    pub fn service(&self) -> Option<&str> {
        let is_external = self.host.contains(['.', ':']) || self.host == "localhost";
        (!is_external).then_some(&self.host)
    }

    /// Returns whether only the service may give the task a header, whose name is in lower case.
    pub fn owns_header(&self, name: &str) -> bool {
        if self.response_headers.iter().any(|listed| header_name::is_same(listed, name)) {
            return true;
        }
        let Some(pattern) = &self.response_pattern else {
            return false;
        };
        if name == "host" || super::headers::name(name).is_err() {
            return false;
        }

        let matches = |spelling: &str| pattern.is_match(spelling) != Ok(false);
        let mut separators = ["-", "_", "."].into_iter();
        matches(name)
            || separators.any(|separator| matches(&header_name::with_separator(name, separator)))
    }
}
