//! The middleware keys of a route. Their values stay text here, because the log must decode in
//! every later release. `ingress_routes::middleware` gives them their meaning.

/// The key and value of a middleware, or of one of its options, such as `basic-auth.realm`.
pub type MiddlewareKey = (String, String);

/// All kinds of middleware.
pub const MIDDLEWARES: [&str; 18] = [
    "add-prefix",
    "allow",
    "basic-auth",
    "compress",
    "cors",
    "deny",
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
    key == "deny" || key.starts_with("redirect-")
}
