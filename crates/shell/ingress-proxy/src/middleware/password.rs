//! Checks a password against a hash of an `htpasswd` file.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ingress_routes::middleware::HashKind;
use md5::{Digest, Md5};
use sha2::Sha256;

/// Returns whether a password has this hash. It may take a second.
pub(super) fn verify(password: &[u8], hash: &str) -> bool {
    let computed = match HashKind::of(hash) {
        Some(HashKind::Bcrypt) => return bcrypt::verify(password, hash).unwrap_or(false),
        Some(HashKind::Md5Crypt) => {
            let mut fields = hash.split('$').skip(1);
            let (variant, salt) = (fields.next(), fields.next());
            let magic = format!("${}$", variant.unwrap_or_default());
            md5_crypt(password, &magic, salt.unwrap_or_default())
        }
        Some(HashKind::Sha1) => {
            let sum = digest(&SHA1_FOR_LEGACY_USE_ONLY, password);
            format!("{{SHA}}{}", STANDARD.encode(sum))
        }
        None => return false,
    };

    // Compare digests, so that the timing does not reveal how much of the hash matched.
    Sha256::digest(computed) == Sha256::digest(hash)
}

/// MD5-crypt, which `htpasswd` uses by default. No maintained crate has it.
fn md5_crypt(password: &[u8], magic: &str, salt: &str) -> String {
    const DIGITS: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    const ORDER: [&[usize]; 6] =
        [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];

    let salt_bytes = salt.as_bytes();
    let alternate = Md5::digest([password, salt_bytes, password].concat());
    let mut input = [password, magic.as_bytes(), salt_bytes].concat();
    input.extend(alternate.iter().cycle().take(password.len()));
    let mut bits = password.len();
    while bits > 0 {
        input.push(if bits & 1 == 1 { 0 } else { password[0] });
        bits >>= 1;
    }

    let mut sum = Md5::digest(input);
    for round in 0..1_000 {
        let (first, last) = match round % 2 {
            1 => (password, &sum[..]),
            _ => (&sum[..], password),
        };
        let salt = if round % 3 == 0 { &[] } else { salt_bytes };
        let again = if round % 7 == 0 { &[] } else { password };
        sum = Md5::digest([first, salt, again, last].concat());
    }

    // The format has its own Base64, with the bytes in this order.
    let mut hash = format!("{magic}{salt}$");
    for group in ORDER {
        let bits = group.iter().fold(0, |bits, at| bits << 8 | usize::from(sum[*at]));
        hash.extend((0..=group.len()).map(|at| char::from(DIGITS[bits >> (6 * at) & 63])));
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_of_other_programs_verify_only_their_password() {
        for (password, hash) in [
            ("secret", "$apr1$Zx81.q/k$XWiqDdqs7hoDBkYeNEPuV0"),
            ("a pässword that is longer than a digest", "$apr1$Zx81.q/k$.BFCp8CJICqqUebxUN4aM/"),
            ("", "$1$ab$rn6aQS/o7141mj179E/zA."),
            ("secret", "$1$Zx81.q/k$99TEU.6n5VmG.Pty3D56U/"),
            ("secret", "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="),
            ("secret", "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW"),
        ] {
            assert!(verify(password.as_bytes(), hash), "{hash}");
            assert!(!verify(format!("{password}x").as_bytes(), hash), "{hash}");
        }
    }
}
