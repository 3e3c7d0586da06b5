//! TSIG keys, and the signatures of requests and responses (RFC 8945).

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::error::{Error, Result};
use crate::message::{ANY, Request, Response, Section, TSIG, encode_name};

/// How many seconds the clocks of the two sides may differ.
const FUDGE: u16 = 300;

const BAD_KEY: u16 = 17;
const BAD_TIME: u16 = 18;

const FORMATS: &str = "must hold a TSIG key as ALGORITHM:NAME:SECRET, or as the output of \
                       tsig-keygen or keymgr";

pub(crate) struct Key {
    name: String,
    algorithm: String,
    hmac: hmac::Key,
}

struct KeyFields<'a> {
    algorithm: &'a str,
    name: &'a str,
    secret: &'a str,
}

/// Reads a key in the form of `nsupdate -y`, BIND or Knot.
fn parse_key_fields(text: &str) -> Option<KeyFields<'_>> {
    let is_separator = |c: char| c.is_whitespace() || "\u{feff}\"'{};:".contains(c);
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
        let algorithm = normalize(fields.algorithm);
        let name = normalize(fields.name);

        let digest = match algorithm.as_str() {
            "hmac-sha1" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            "hmac-sha256" => hmac::HMAC_SHA256,
            "hmac-sha384" => hmac::HMAC_SHA384,
            "hmac-sha512" => hmac::HMAC_SHA512,
            other if other.starts_with("hmac-") => {
                return Err("holds a key with an unsupported algorithm; use hmac-sha256");
            }
            _ => return Err(FORMATS),
        };

        encode_name(&name).map_err(|_| FORMATS)?;
        let secret = STANDARD.decode(fields.secret).map_err(|_| FORMATS)?;
        Ok(Self { name, algorithm, hmac: hmac::Key::new(digest, &secret) })
    }

    /// Returns the fields of a TSIG record that its signature covers.
    fn variables(&self, time_and_fudge: &[u8], error_and_other: &[u8]) -> Result<Vec<u8>> {
        let name = encode_name(&self.name)?;
        let algorithm = encode_name(&self.algorithm)?;
        let class_and_ttl = [0, ANY as u8, 0, 0, 0, 0];
        let parts: [&[u8]; 5] =
            [&name, &class_and_ttl, &algorithm, time_and_fudge, error_and_other];
        Ok(parts.concat())
    }

    /// Signs a request at `now`, in seconds since 1970. Returns the signature with its length,
    /// which the signature of the response covers.
    pub(crate) fn sign(&self, request: &mut Request, now: u64) -> Result<Vec<u8>> {
        let time_and_fudge = [&now.to_be_bytes()[2..], &FUDGE.to_be_bytes()[..]].concat();
        let variables = self.variables(&time_and_fudge, &[0; 4])?;
        let tag = hmac::sign(&self.hmac, &[&request.0[..], &variables[..]].concat());
        let length = (tag.as_ref().len() as u16).to_be_bytes();
        let signature = [&length[..], tag.as_ref()].concat();

        let algorithm = encode_name(&self.algorithm)?;
        let id = request.id();
        let data: [&[u8]; 5] = [&algorithm, &time_and_fudge, &signature, &id, &[0; 4]];
        let head = (TSIG, ANY, 0);
        request.add(Section::Additional, &self.name, head, &data.concat())?;
        Ok(signature)
    }

    /// Checks that a response comes from a server with the key, and answers the request with this
    /// signature. That also rules out replays, so the time needs no check.
    pub(crate) fn verify(&self, response: &Response, request_signature: &[u8]) -> Result<()> {
        let unsigned = || Error::of_zone("the name server did not sign its answer with the key");
        let signed = Signed::read(response).ok_or_else(unsigned)?;
        match signed.error {
            0 => {}
            BAD_TIME => {
                return Err(Error::of_zone(
                    "the clocks of the name server and the leader differ by more than 5 minutes",
                ));
            }
            code => {
                let error = Error::of_zone(
                    "the name server rejects the TSIG key; check its name, algorithm and secret, \
                     and that the zone allows it",
                );
                // Knot also gives this answer if a valid key may not make the change.
                return Err(if code == BAD_KEY { error.denied() } else { error });
            }
        }

        let variables = self.variables(signed.time_and_fudge, &signed.error_and_other)?;
        let covered = [request_signature, &signed.message[..], &variables[..]].concat();
        hmac::verify(&self.hmac, &covered, signed.tag).map_err(|_| unsigned())
    }
}

/// A response, taken apart at its TSIG record.
struct Signed<'a> {
    /// The response as it was before it was signed.
    message: Vec<u8>,
    time_and_fudge: &'a [u8],
    tag: &'a [u8],
    error: u16,
    error_and_other: Vec<u8>,
}

impl<'a> Signed<'a> {
    fn read(response: &'a Response) -> Option<Self> {
        let record = response.records.last().filter(|record| record.kind == TSIG)?;

        let mut reader = response.data(record);
        let _algorithm = reader.name()?;
        let time_and_fudge = reader.take(8)?;
        let tag_length = reader.number()?;
        let tag = reader.take(tag_length.into())?;
        let original_id = reader.take(2)?;
        let error = reader.number()?;
        let length = reader.number()?;
        let other = reader.take(length.into())?;

        // Restore the header: its original ID, and its count of additional records without TSIG.
        let mut message = response.bytes[..record.start].to_vec();
        let additional = u16::from_be_bytes([message[10], message[11]]).checked_sub(1)?;
        message[..2].copy_from_slice(original_id);
        message[10..12].copy_from_slice(&additional.to_be_bytes());

        Some(Self {
            message,
            time_and_fudge,
            tag,
            error,
            error_and_other: [&error.to_be_bytes()[..], &length.to_be_bytes()[..], other].concat(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::A;

    fn signature(key: &str) -> Vec<u8> {
        let mut request = Request::new(1, 0, "example.org", A).unwrap();
        let key = Key::parse(key).unwrap_or_else(|why| panic!("{key}: {why}"));
        key.sign(&mut request, 1_800_000_000).unwrap()
    }

    #[test]
    fn all_forms_of_a_key_sign_alike() {
        for form in [
            "\u{feff}swarm:c2VjcmV0Lw==\r\n",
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
        const BAD_SIGNATURE: u16 = 16;
        let key = Key::parse("swarm:c2VjcmV0").unwrap();

        for (code, is_denied) in [(BAD_KEY, true), (BAD_SIGNATURE, false), (BAD_TIME, false)] {
            let mut answer = Request::new(1, 1 << 15, "example.org", A).unwrap();
            key.sign(&mut answer, 1).unwrap();
            let error_field = answer.0.len() - 4;
            answer.0[error_field..][..2].copy_from_slice(&code.to_be_bytes());

            let response = Response::parse(answer.0.clone(), &answer).unwrap();
            assert_eq!(key.verify(&response, &[]).unwrap_err().is_denied, is_denied, "{code}");
        }
    }

    #[test]
    fn an_answer_without_the_signature_for_this_request_is_refused() {
        let key = Key::parse("swarm:c2VjcmV0").unwrap();
        let mut answer = Request::new(1, 1 << 15, "example.org", A).unwrap();
        let verify = |answer: &Request, asked: &[u8]| {
            key.verify(&Response::parse(answer.0.clone(), answer).unwrap(), asked)
        };
        assert!(verify(&answer, &[]).is_err());
        // A request is signed like the response to a request without a signature.
        key.sign(&mut answer, 1).unwrap();
        assert_eq!(verify(&answer, &[]), Ok(()));
        assert!(verify(&answer, &[0, 1, 9]).is_err());
        answer.0[3] ^= 3;
        assert!(verify(&answer, &[]).is_err());
    }
}
