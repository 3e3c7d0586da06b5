//! The middleware keys of a route. Their values stay text here, because the log must decode in
//! every later release. `ingress_routes::middleware` gives them their meaning.

/// The key and value of a middleware, or of one of its options, such as `basic-auth.realm`.
pub type MiddlewareKey = (String, String);

/// The key that sends requests to a server outside the cluster.
pub const URL: &str = "url";

/// The key that names the config with a route's error page.
pub const ERROR_PAGE: &str = "error-page";

/// The key that names the secret with the users of basic authentication.
pub const USERS_SECRET: &str = "basic-auth.secret";

/// Returns the value of the first key with this name.
pub fn value_of<'a>(keys: &'a [MiddlewareKey], name: &str) -> Option<&'a str> {
    keys.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

/// All kinds of middleware.
pub const MIDDLEWARES: [&str; 20] = [
    "add-prefix",
    "allow",
    "basic-auth",
    "compress",
    "cors",
    "deny",
    ERROR_PAGE,
    "forward-auth",
    "hsts",
    "max-body",
    "rate-limit",
    "redirect-path",
    "redirect-scheme",
    "redirect-url",
    "request-header",
    "response-header",
    "rewrite",
    "strip-prefix",
    "strip-regex",
    URL,
];

/// Returns the kind of middleware that a key belongs to.
pub fn kind(key: &str) -> &str {
    key.split('.').next().unwrap_or_default()
}

/// Returns whether a key belongs to a middleware that decides who may reach the tasks.
pub fn is_protection(key: &str) -> bool {
    matches!(kind(key), "allow" | "basic-auth" | "deny" | "forward-auth")
}

/// Returns whether a middleware answers requests itself, so that its route needs no port.
pub(super) fn is_answer(key: &str) -> bool {
    key == "deny" || key == URL || key.starts_with("redirect-")
}
