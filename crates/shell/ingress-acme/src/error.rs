//! Certificate errors, with messages that tell the user what to check.

use std::time::Duration;

use instant_acme::Problem;

/// Longer error details from the CA are truncated. A detail may end with a signed link of several
/// hundred characters, which is useless unless it is whole.
const DETAIL_CHARS_MAX: usize = 2_000;

/// Part of the link with which Let's Encrypt lets a subscriber lift the pause of a host.
const UNPAUSE_PATH: &str = "/unpause?";

/// A step of an order that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The cause.
    pub message: String,
    /// Whether the order may still succeed, so that it should be resumed.
    pub is_transient: bool,
    /// Whether the CA no longer knows the account.
    pub is_account_lost: bool,
    /// How long the CA asked us to wait.
    pub retry_after: Option<Duration>,
}

impl Error {
    /// Creates an error after which the order must be discarded.
    pub fn fatal(message: impl ToString) -> Self {
        Self {
            message: message.to_string(),
            is_transient: false,
            is_account_lost: false,
            retry_after: None,
        }
    }

    /// Creates an error after which the order can be resumed.
    pub fn transient(message: impl ToString) -> Self {
        Self { is_transient: true, ..Self::fatal(message) }
    }

    /// Explains a failed DNS-01 challenge, for which advice about port 80 would mislead.
    pub(crate) fn of_dns_challenge(problem: &Problem) -> Self {
        if problem.r#type.as_ref().is_some_and(|t| t.ends_with(":caa")) {
            return Self::from(problem);
        }
        let detail = printable(problem.detail.as_deref().unwrap_or_default());
        Self::fatal(format!(
            "the CA does not find the TXT record; check that the domain is delegated to the \
             zone's provider ({detail})"
        ))
    }
}

fn printable(text: &str) -> String {
    let kept = text.chars().take(DETAIL_CHARS_MAX);
    kept.map(|c| if c.is_control() { ' ' } else { c }).collect()
}

impl From<&Problem> for Error {
    fn from(problem: &Problem) -> Self {
        let urn = problem.r#type.as_deref().unwrap_or_default();
        let kind = urn.rsplit(':').next().unwrap_or_default();
        let detail = printable(problem.detail.as_deref().unwrap_or(kind));
        let is_paused = detail.contains(UNPAUSE_PATH);

        let cause = match kind {
            _ if is_paused => {
                "the CA has paused this host after many failures; correct its DNS record, and open \
                 the link"
            }
            "unauthorized" if detail.to_lowercase().contains("external account") => {
                "the CA rejects the external account binding"
            }
            "dns" => "the CA finds no DNS record for the host",
            "connection" => "the CA cannot reach port 80; check the DNS record and the firewall",
            "unauthorized" | "incorrectResponse" => {
                "another server answered the CA; check that DNS points to the entry nodes"
            }
            "rateLimited" => "the CA's rate limit is reached",
            "externalAccountRequired" => {
                "the CA requires external account binding; enable the ingress with --acme-eab-kid \
                 and --acme-eab-key"
            }
            "caa" => "a CAA record forbids this CA",
            "rejectedIdentifier" => "the CA does not sign this name",
            _ => "the CA refused the request",
        };

        // The space keeps terminals and chat services from taking the parenthesis for the link.
        let end = if is_paused { " )" } else { ")" };
        Self {
            is_transient: matches!(kind, "rateLimited" | "serverInternal" | "badNonce"),
            is_account_lost: kind == "accountDoesNotExist",
            ..Self::fatal(format!("{cause} ({detail}{end}"))
        }
    }
}

impl From<instant_acme::Error> for Error {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            instant_acme::Error::Api(problem) => Self::from(&problem),
            other => {
                let detail = printable(&other.to_string());
                Self::transient(format!("no valid answer from the CA: {detail}"))
            }
        }
    }
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self::fatal(format!("cannot create a key or a certificate: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_limit_keeps_the_order_and_the_text_of_the_ca_stays_on_one_line() {
        let problem = r#"{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "a\nb"}"#;
        let error = Error::from(&serde_json::from_str::<Problem>(problem).unwrap());
        assert_eq!(error.message, "the CA's rate limit is reached (a b)");
        assert!(error.is_transient);
    }

    #[test]
    fn a_pause_is_named_and_keeps_its_whole_link() {
        let link = format!("https://ca.example/sfe/v1/unpause?jwt={}", "x".repeat(600));
        let problem = serde_json::json!({
            "type": "urn:ietf:params:acme:error:rateLimited",
            "detail": format!("No certificates for a.example for now. See: {link}"),
        });
        let error = Error::from(&serde_json::from_value::<Problem>(problem).unwrap());
        assert!(error.message.starts_with("the CA has paused this host"));
        assert!(error.message.split(' ').any(|word| word == link));
    }
}
