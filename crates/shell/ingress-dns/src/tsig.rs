//! TSIG keys, and the signatures of requests and responses (RFC 8945).
//!
//! The library's own signer lacks `hmac-sha1`, so this module computes the signatures, over the
//! bytes that the library selects.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::op::Message;
use hickory_proto::rr::Name;
use hickory_proto::rr::rdata::tsig::{
    TSIG, TsigAlgorithm, TsigError, make_tsig_record, signed_bitmessage_to_buf,
};
use hickory_proto::serialize::binary::BinEncoder;

use crate::error::{Error, Result};
use crate::message::{Response, encode, parse_name};

/// How many seconds the clocks of the two sides may differ.
const FUDGE: u16 = 300;

const FORMATS: &str = "must hold a TSIG key as ALGORITHM:NAME:SECRET, or as the output of \
                       tsig-keygen or keymgr";

pub(crate) struct Key {
    name: Name,
    algorithm: TsigAlgorithm,
    hmac: hmac::Key,
}

struct KeyFields<'a> {
    algorithm: &'a str,
    name: &'a str,
    secret: &'a str,
}

/// Reads a key in the form of `nsupdate -y`, BIND or Knot.
fn parse_key_fields(text: &str) -> Option<KeyFields<'_>> {
    let is_separator = |c: char| c.is_whitespace() || "\"'{};:".contains(c);
    let words: Vec<_> = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .flat_map(|line| line.split(is_separator))
        .filter(|word| !word.is_empty())
        .collect();
    let after = |keyword: &str| {
        let pair = words.windows(2).find(|pair| pair[0] == keyword)?;
        Some(pair[1])
    };

    match words[..] {
        [name, secret] => Some(KeyFields { algorithm: "hmac-sha256", name, secret }),
        [algorithm, name, secret] => Some(KeyFields { algorithm, name, secret }),
        _ => {
            // A file with several keys would leave it to chance which one is used.
            if words.iter().filter(|word| **word == "secret").count() > 1 {
                return None;
            }
            let name = after("id").or(after("key"))?;
            Some(KeyFields { algorithm: after("algorithm")?, name, secret: after("secret")? })
        }
    }
}

impl Key {
    /// Reads a key. The error completes a sentence about the secret, and never quotes it.
    pub(crate) fn parse(text: &str) -> std::result::Result<Self, &'static str> {
        let fields = parse_key_fields(text).ok_or(FORMATS)?;
        let normalize = |name: &str| name.trim_end_matches('.').to_ascii_lowercase();

        let (algorithm, digest) = match normalize(fields.algorithm).as_str() {
            "hmac-sha1" => (TsigAlgorithm::HmacSha1, hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
            "hmac-sha256" => (TsigAlgorithm::HmacSha256, hmac::HMAC_SHA256),
            "hmac-sha384" => (TsigAlgorithm::HmacSha384, hmac::HMAC_SHA384),
            "hmac-sha512" => (TsigAlgorithm::HmacSha512, hmac::HMAC_SHA512),
            other if other.starts_with("hmac-") => {
                return Err("holds a key with an unsupported algorithm; use hmac-sha256");
            }
            _ => return Err(FORMATS),
        };

        let name = parse_name(&normalize(fields.name)).map_err(|_| FORMATS)?;
        let secret = STANDARD.decode(fields.secret).map_err(|_| FORMATS)?;
        Ok(Self { name, algorithm, hmac: hmac::Key::new(digest, &secret) })
    }

    /// Signs a request at `now`, in seconds since 1970. Returns the signature, which the signature
    /// of the response covers.
    pub(crate) fn sign(&self, request: &mut Message, now: u64) -> Result<Vec<u8>> {
        let algorithm = self.algorithm.clone();
        let tsig = TSIG::new(algorithm, now, FUDGE, Vec::new(), request.id, None, Vec::new());
        let mut variables = Vec::new();
        tsig.emit_tsig_for_mac(&mut BinEncoder::new(&mut variables), &self.name)
            .map_err(|error| Error::of_zone(format!("cannot sign the request: {error}")))?;

        let covered = [encode(request)?, variables].concat();
        let signature = hmac::sign(&self.hmac, &covered).as_ref().to_vec();
        let record = make_tsig_record(self.name.clone(), tsig.set_mac(signature.clone()));
        request.set_signature(Box::new(record));
        Ok(signature)
    }

    /// Checks that a response comes from a server with the key, and answers the request with this
    /// signature. That also rules out replays, so the time needs no check.
    pub(crate) fn verify(&self, response: &Response, request_signature: &[u8]) -> Result<()> {
        let unsigned = || Error::of_zone("the name server did not sign its answer with the key");
        let tsig = &response.message.signature().ok_or_else(unsigned)?.data;
        match tsig.error {
            None => {}
            Some(TsigError::BadTime) => {
                return Err(Error::of_zone(
                    "the clocks of the name server and the leader differ by more than 5 minutes",
                ));
            }
            Some(code) => {
                let error = Error::of_zone(
                    "the name server rejects the TSIG key; check its name, algorithm and secret, \
                     and that the zone allows it",
                );
                // Knot also gives this answer if a valid key may not make the change.
                return Err(if code == TsigError::BadKey { error.denied() } else { error });
            }
        }

        let (covered, _) = signed_bitmessage_to_buf(&response.bytes, Some(request_signature), true)
            .map_err(|_| unsigned())?;
        hmac::verify(&self.hmac, &covered, &tsig.mac).map_err(|_| unsigned())
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{OpCode, ResponseCode};
    use hickory_proto::rr::RecordType;

    use super::*;
    use crate::message::request;

    fn query() -> Message {
        let mut query = request(OpCode::Query, "example.org", RecordType::A).unwrap();
        query.metadata.id = 1;
        query
    }

    fn received(answer: &Message) -> Response {
        let bytes = encode(answer).unwrap();
        Response::parse(bytes.clone(), &bytes).unwrap()
    }

    fn signature(key: &str) -> Vec<u8> {
        let key = Key::parse(key).unwrap_or_else(|why| panic!("{key}: {why}"));
        key.sign(&mut query(), 1_800_000_000).unwrap()
    }

    /// The expected values were computed from RFC 8945 without this code.
    #[test]
    fn signatures_are_those_of_the_standard() {
        for (algorithm, expected) in [
            ("hmac-sha1", "IvaSHY48gdYlewNFWkP+LrluhCc="),
            ("hmac-sha256", "dGWuHRWoYxvv3xy+eHLVjZ0mZIMKWMX969TFiFuZyfE="),
        ] {
            assert_eq!(
                STANDARD.encode(signature(&format!("{algorithm}:swarm:c2VjcmV0"))),
                expected
            );
        }
    }

    #[test]
    fn all_forms_of_a_key_sign_alike() {
        for form in [
            "swarm:c2VjcmV0Lw==\r\n",
            "HMAC-SHA256.:Swarm.:c2VjcmV0Lw==",
            "key \"swarm\" {\n\talgorithm hmac-sha256;\n\tsecret \"c2VjcmV0Lw==\";\n};\n",
            "# hmac-sha256:swarm:c2VjcmV0Lw==\nkey:\n  - id: swarm\n    \
             algorithm: hmac-sha256\n    secret: c2VjcmV0Lw==\n",
        ] {
            assert_eq!(signature(form), signature("hmac-sha256:swarm:c2VjcmV0Lw=="));
        }
        assert_ne!(signature("a:c2VjcmV0Lw=="), signature("b:c2VjcmV0Lw=="));
    }

    #[test]
    fn an_unusable_key_is_refused() {
        let key = "key a { algorithm hmac-sha256; secret c2VjcmV0; };";
        for text in ["", "c2VjcmV0", "a:not base64!", "a..b:c2VjcmV0", &key.repeat(2)] {
            assert_eq!(Key::parse(text).err(), Some(FORMATS), "{text}");
        }
        let why = Key::parse("hmac-md5:a:c2VjcmV0").err().unwrap();
        assert!(why.contains("unsupported algorithm"));
    }

    #[test]
    fn only_a_rejected_key_counts_as_a_denied_change() {
        let key = Key::parse("swarm:c2VjcmV0").unwrap();

        for (code, is_denied) in
            [(TsigError::BadKey, true), (TsigError::BadSig, false), (TsigError::BadTime, false)]
        {
            let mut answer = query().into_response();
            key.sign(&mut answer, 1).unwrap();
            answer.signature.as_mut().unwrap().data.error = Some(code);

            let error = key.verify(&received(&answer), &[]).unwrap_err();
            assert_eq!(error.is_denied, is_denied, "{code:?}");
        }
    }

    #[test]
    fn an_answer_without_the_signature_for_this_request_is_refused() {
        let key = Key::parse("swarm:c2VjcmV0").unwrap();
        let asked = signature("swarm:c2VjcmV0");
        let mut answer = query().into_response();
        assert!(key.verify(&received(&answer), &asked).is_err());

        // A server's signature also covers that of the request.
        key.sign(&mut answer, 1).unwrap();
        assert!(key.verify(&received(&answer), &asked).is_err());
        let bytes = encode(&answer).unwrap();
        let (covered, _) = signed_bitmessage_to_buf(&bytes, Some(&asked), true).unwrap();
        answer.signature.as_mut().unwrap().data.mac =
            hmac::sign(&key.hmac, &covered).as_ref().into();
        assert_eq!(key.verify(&received(&answer), &asked), Ok(()));

        assert!(key.verify(&received(&answer), &signature("other:c2VjcmV0")).is_err());
        answer.metadata.response_code = ResponseCode::NXDomain;
        assert!(key.verify(&received(&answer), &asked).is_err());
    }
}
