//! One request to an S3 server: `ListObjectsV2` for the directory of volumes, with signature
//! version 4.

use aws_lc_rs::{digest, hmac};
use bytes::Bytes;
use http::Request;
use http::uri::Authority;
use https_client::Client;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use types::Timestamp;
use types::backup::VOLUMES_DIRECTORY;
use wire::swarm::v1::TargetCredential;

use super::{Entries, foreign};
use crate::error::{Error, Result};
use crate::moment::Moment;

const REGION_DEFAULT: &str = "us-east-1";

/// Amazon's server that redirects to the one of a bucket's region.
const GLOBAL_HOST: &str = "s3.amazonaws.com";

const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The characters that a signed request must escape.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A `GET` request before it is signed.
#[derive(Debug, PartialEq, Eq)]
struct Query {
    is_plaintext: bool,
    host: String,
    path: String,
    /// Sorted and escaped, as the signature needs them.
    parameters: String,
    region: String,
}

struct Keys {
    id: String,
    secret: String,
    session_token: Option<String>,
}

struct Answer {
    status: http::StatusCode,
    /// The region of the bucket, if the server has named it.
    region: Option<String>,
    body: String,
}

/// Lists the directory of volumes of the target at `url`, which is its location without `s3:`.
pub(super) async fn list(url: &str, credentials: &[TargetCredential]) -> Result<Entries> {
    let variable = |name: &str| {
        let found = credentials.iter().find(|credential| credential.name == name)?;
        Some(String::from_utf8_lossy(&found.value).into_owned())
    };
    let keys = Keys {
        id: variable("AWS_ACCESS_KEY_ID").unwrap_or_default(),
        secret: variable("AWS_SECRET_ACCESS_KEY").unwrap_or_default(),
        session_token: variable("AWS_SESSION_TOKEN"),
    };
    let region = variable("AWS_DEFAULT_REGION").unwrap_or_else(|| REGION_DEFAULT.to_owned());

    // restic finds the region by itself, so a target need not name it.
    let mut query = Query::of(url, region);
    let mut answer = Box::pin(query.send(&keys)).await?;
    if !answer.status.is_success()
        && let Some(region) = answer.region.take()
    {
        if query.host == GLOBAL_HOST {
            query.host = format!("s3.{region}.amazonaws.com");
        }
        query.region = region;
        answer = Box::pin(query.send(&keys)).await?;
    }

    if !answer.status.is_success() || !answer.body.contains("<ListBucketResult") {
        let code = element(&answer.body, "Code").unwrap_or("no listing");
        return Err(Error::new(format!("its server answered {} ({code:.60})", answer.status)));
    }
    Ok(read_entries(&answer.body))
}

impl Query {
    fn of(url: &str, region: String) -> Self {
        let plaintext = url.strip_prefix("http://");
        let address = plaintext.or(url.strip_prefix("https://")).unwrap_or(url);

        let mut parts = address.split('/').filter(|part| !part.is_empty());
        let host = parts.next().unwrap_or_default().to_owned();
        let bucket = parts.next().unwrap_or_default();
        let prefix = parts.chain([VOLUMES_DIRECTORY, ""]).collect::<Vec<_>>().join("/");

        Self {
            is_plaintext: plaintext.is_some(),
            host,
            path: format!("/{}", utf8_percent_encode(bucket, RESERVED)),
            parameters: format!(
                "delimiter=%2F&list-type=2&prefix={}",
                utf8_percent_encode(&prefix, RESERVED)
            ),
            region,
        }
    }

    async fn send(&self, keys: &Keys) -> Result<Answer> {
        let mut request = Request::get(format!("{}?{}", self.path, self.parameters));
        for (name, value) in self.headers(keys, Moment::now().time) {
            request = request.header(name, value);
        }
        let request = request.body(Bytes::new()).map_err(foreign)?;

        let server: Authority = self.host.parse().map_err(foreign)?;
        let response = self.client()?.send(&server, request).await.map_err(foreign)?;
        let (head, body) = response.into_parts();
        let body = https_client::read_body(body, RESPONSE_BYTES_MAX).await.map_err(foreign)?;
        let body = String::from_utf8_lossy(&body).into_owned();

        let header = head.headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        let is_name = |text: &&str| text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        let region = header.or_else(|| element(&body, "Region")).filter(is_name).map(str::to_owned);
        Ok(Answer { status: head.status, region, body })
    }

    /// Returns a client that trusts the same servers as restic.
    fn client(&self) -> Result<Client> {
        if self.is_plaintext {
            return Ok(Client::plaintext());
        }

        let mut roots = https_client::system_roots();
        for file in std::env::var("RESTIC_CACERT").unwrap_or_default().split(',') {
            let pem = std::fs::read(file).unwrap_or_default();
            roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).flatten());
        }
        Ok(Client::https(roots, None).map_err(foreign)?.with_system_proxy())
    }

    /// Returns the headers of the request. The last one has the signature.
    fn headers(&self, keys: &Keys, now: Timestamp) -> Vec<(&'static str, String)> {
        let time = format!("{:.19}Z", now.to_string()).replace(['-', ':'], "");
        let empty_body = sha256("");
        let mut headers = vec![
            ("host", self.host.clone()),
            ("x-amz-content-sha256", empty_body.clone()),
            ("x-amz-date", time.clone()),
        ];
        headers.extend(keys.session_token.clone().map(|token| ("x-amz-security-token", token)));

        let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let lines: Vec<_> = headers.iter().map(|(name, value)| format!("{name}:{value}")).collect();
        let request = format!(
            "GET\n{}\n{}\n{}\n\n{names}\n{empty_body}",
            self.path,
            self.parameters,
            lines.join("\n")
        );
        let scope = format!("{time:.8}/{}/s3/aws4_request", self.region);
        let statement = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(&request));

        // Each part of the scope derives the next key, and the last key signs the statement.
        let mut key = format!("AWS4{}", keys.secret).into_bytes();
        for text in scope.split('/').chain([statement.as_str()]) {
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes());
            key = tag.as_ref().to_vec();
        }

        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope},SignedHeaders={names},Signature={}",
            keys.id,
            hex::encode(&key)
        );
        headers.push(("authorization", authorization));
        headers
    }
}

fn sha256(text: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

/// Returns the text of the first element with this name.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split_once('<').map(|(text, _)| text)
}

/// Reads the last component of each common prefix. Names of volumes need no unescaping.
fn read_entries(xml: &str) -> Entries {
    let prefixes = xml.split("<CommonPrefixes>").skip(1).filter_map(|rest| element(rest, "Prefix"));
    let names = prefixes.filter_map(|prefix| prefix.trim_end_matches('/').rsplit('/').next());
    Entries {
        names: names.map(str::to_owned).collect(),
        is_truncated: element(xml, "IsTruncated") == Some("true"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_matches_the_published_example() {
        let query = Query {
            is_plaintext: false,
            host: "examplebucket.s3.amazonaws.com".to_owned(),
            path: "/".to_owned(),
            parameters: "max-keys=2&prefix=J".to_owned(),
            region: REGION_DEFAULT.to_owned(),
        };
        let keys = Keys {
            id: "example".to_owned(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            session_token: None,
        };

        let (_, signed) = query.headers(&keys, Timestamp::from_secs(1_369_353_600)).pop().unwrap();
        let signature = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
        assert!(signed.ends_with(signature), "{signed}");
    }

    #[test]
    fn a_location_gives_the_server_the_bucket_and_the_prefix() {
        let query = Query::of("http://s3.lan:8333/backups/a+b/c", String::new());
        assert!(query.is_plaintext);
        assert_eq!((query.host.as_str(), query.path.as_str()), ("s3.lan:8333", "/backups"));
        assert!(query.parameters.ends_with("&prefix=a%2Bb%2Fc%2Fvolumes%2F"));

        let bare = Query::of("s3.example.com/backups", String::new());
        assert!(!bare.is_plaintext && bare.parameters.ends_with("&prefix=volumes%2F"));
    }

    #[test]
    fn only_common_prefixes_are_entries() {
        let xml = "<ListBucketResult><Prefix>a/volumes/</Prefix><IsTruncated>true</IsTruncated>\
                   <CommonPrefixes><Prefix>a/volumes/db/</Prefix></CommonPrefixes>\
                   <CommonPrefixes>\n<Prefix>a/volumes/db@2/</Prefix></CommonPrefixes>";
        let names = vec!["db".to_owned(), "db@2".to_owned()];
        assert_eq!(read_entries(xml), Entries { names, is_truncated: true });
    }
}
