//! Sizes as people write them: `1024`, `512m`, `1.5G` or `20 GiB`.
//!
//! Every unit is a power of 1024, whatever it is called. A setting that is stored as text must not
//! accept more than the last release does, because its managers and proxies read it too.

/// A kibibyte, in bytes.
pub const KIB: u64 = 1 << 10;
/// A mebibyte, in bytes.
pub const MIB: u64 = 1 << 20;
/// A gibibyte, in bytes.
pub const GIB: u64 = 1 << 30;
/// A tebibyte, in bytes.
pub const TIB: u64 = 1 << 40;

/// The first letter and the bytes of each unit, largest first.
pub(crate) const UNITS: [(char, u64); 5] =
    [('p', 1 << 50), ('t', TIB), ('g', GIB), ('m', MIB), ('k', KIB)];

/// A number with a unit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Size {
    number: f64,
    /// The exact number, if it is written without a point.
    whole_number: Option<u64>,
    unit: u64,
}

impl Size {
    /// Reads a decimal number and an optional unit, such as `m`, `MB` or `MiB`, in any case.
    pub fn parse(text: &str) -> Option<Self> {
        let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
        let (number, suffix) = text.split_at(text.find(|c| !is_numeric(c)).unwrap_or(text.len()));
        Some(Self {
            number: number.parse().ok()?,
            whole_number: number.parse().ok(),
            unit: parse_unit(&suffix.trim().to_ascii_lowercase())?,
        })
    }

    /// Returns the bytes of its unit.
    pub fn unit(self) -> u64 {
        self.unit
    }

    /// Returns the number of bytes, which the caller rounds.
    pub fn bytes(self) -> f64 {
        self.number * self.unit as f64
    }

    /// Returns the exact number of bytes, or `None` if the number has a point or is too large.
    pub fn whole_bytes(self) -> Option<u64> {
        self.whole_number?.checked_mul(self.unit)
    }
}

fn parse_unit(suffix: &str) -> Option<u64> {
    if matches!(suffix, "" | "b") {
        return Some(1);
    }
    UNITS.iter().find_map(|(letter, bytes)| {
        matches!(suffix.strip_prefix(*letter)?, "" | "b" | "ib").then_some(*bytes)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_is_binary_under_each_of_its_names() {
        for (letter, shift) in [('k', 10), ('M', 20), ('g', 30), ('T', 40), ('p', 50)] {
            for text in [format!("3{letter}"), format!("3{letter}b"), format!("3 {letter}iB ")] {
                assert_eq!(Size::parse(&text).unwrap().whole_bytes(), Some(3 << shift), "{text}");
            }
        }
        for text in ["", "m", ".", " 1", "-1", "1.2.3", "1e3", "1x", "1ib", "1 k b", "２k"] {
            assert_eq!(Size::parse(text), None, "{text}");
        }
    }

    #[test]
    fn only_whole_numbers_that_fit_are_exact() {
        let exact = |text| Size::parse(text).unwrap().whole_bytes();
        assert_eq!(exact("18446744073709551615b"), Some(u64::MAX));
        assert_eq!([exact("1.5k"), exact("1.k"), exact("16384p")], [None; 3]);
        assert_eq!(Size::parse(".5k").unwrap().bytes() as u64, 512);
    }
}
