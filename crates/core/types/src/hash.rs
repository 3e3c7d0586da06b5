//! A hash whose results never change, for names that are derived from text.

/// Returns the 32-bit FNV-1a hash of a text. Existing volumes and services are found by names that
/// contain it. It does not protect against deliberate collisions.
pub fn fnv1a(text: &str) -> u32 {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    text.bytes().fold(0x811c_9dc5, step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_the_published_test_vectors() {
        let hashes = ["", "a", "foobar"].map(fnv1a);
        assert_eq!(hashes, [0x811c_9dc5, 0xe40c_292c, 0xbf9c_f968]);
    }
}
