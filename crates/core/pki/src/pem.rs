//! PEM and DER forms that the libraries read but do not write.

use base64::Engine;
use rcgen::KeyPair;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;

use crate::csr::PrivateKeyPem;

const END: &[u8] = b"-----END CERTIFICATE-----\n";

/// Algorithm identifiers of PKCS#8 (RFC 5480, RFC 8017), as DER.
const P256: &[u8] = b"\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
                      \x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384: &[u8] = b"\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x22";
const RSA: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";

/// Encodes a certificate as canonical PEM, which Docker Engines do not reformat.
pub(crate) fn certificate(der: &[u8]) -> String {
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines = text.as_bytes().chunks(64).map(String::from_utf8_lossy);
    let body = lines.collect::<Vec<_>>().join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
}

/// Splits a canonical PEM chain after its first certificate.
pub(crate) fn split_first(chain: &[u8]) -> (&[u8], &[u8]) {
    let end = chain.windows(END.len()).position(|window| window == END);
    chain.split_at(end.map_or(chain.len(), |at| at + END.len()))
}

/// Parses a private key. OpenSSL and CFSSL write SEC1 and PKCS#1 keys, but `rcgen` reads only
/// PKCS#8, so such keys are first wrapped in a PKCS#8 structure.
pub(crate) fn key_pair(key: &PrivateKeyPem) -> Option<KeyPair> {
    let key = PrivateKeyDer::from_pem_slice(key.expose().as_bytes()).ok()?;
    let algorithms: &[&[u8]] = match &key {
        PrivateKeyDer::Sec1(_) => &[P256, P384],
        PrivateKeyDer::Pkcs1(_) => &[RSA],
        _ => return KeyPair::try_from(&key).ok(),
    };
    algorithms.iter().find_map(|algorithm| {
        let version = b"\x02\x01\x00".as_slice();
        let fields = [version, algorithm, &element(0x04, key.secret_der())?].concat();
        KeyPair::try_from(element(0x30, &fields)?).ok()
    })
}

fn element(tag: u8, content: &[u8]) -> Option<Vec<u8>> {
    let head = match u16::try_from(content.len()).ok()?.to_be_bytes() {
        [0, short @ ..0x80] => vec![tag, short],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    Some([&head, content].concat())
}
