//! Reads a kit that a mail program, a password manager or a word processor has changed.
//!
//! Those wrap or join lines, add text around them, and replace or escape quotes. Undoing that takes
//! guesses, such as whether a line break has replaced a space. The checksum confirms them.

use super::{FIRST_LINE, Kit, KitError, MAGIC, checksum_line, setting};

const CHECKSUM: &str = "checksum";
const KEYS: [&str; 7] =
    ["cluster", "unlock-key", "target", "location", "password", "credential", CHECKSUM];

/// The number of line breaks within values for which every combination is tried. That keeps the
/// chance of a damaged kit that matches its checksum near one in a million.
const GUESSED_BREAKS_MAX: usize = 12;

/// The most kits that are looked for in one text.
const COPIES_MAX: usize = 32;

/// Each undoes one kind of change.
const DECODERS: [fn(&str) -> String; 6] =
    [str::to_owned, with_plain_punctuation, from_quoted_printable, from_html, from_csv, from_json];

/// A key and its value, which may have line breaks.
struct Setting<'a> {
    key: &'static str,
    value: &'a str,
}

/// What the line breaks within values stand for.
#[derive(Clone, Copy)]
enum Breaks {
    /// Nothing, and the white space around them is part of the value.
    Inserted,
    /// With the white space around them, a space where this mask has a bit, and otherwise nothing.
    Spaces(u64),
}

/// Returns the kit in a text.
pub(super) fn read(text: &str) -> Result<Kit, KitError> {
    for decode in DECODERS {
        let decoded = decode(text);
        let starts = decoded.match_indices(MAGIC).take(COPIES_MAX);
        let copies: Vec<_> = starts
            .filter_map(|(start, _)| settings_at(&decoded, start))
            .map(|settings| confirm(&split(&settings)?))
            .collect();

        if let Some(kit) = copies.iter().flatten().next() {
            // A damaged copy may be the newer one.
            let is_same =
                |copy: &Option<Kit>| copy.as_ref().is_some_and(|other| other.is_same_as(kit));
            return if copies.iter().all(is_same) {
                Ok(kit.clone())
            } else {
                Err(KitError::Several)
            };
        }
    }
    Err(KitError::Damaged)
}

/// Returns what follows the first line of a kit at `start`, unless that only mentions the format.
fn settings_at(text: &str, start: usize) -> Option<String> {
    let unquoted = without_reply_marks(text, start);
    let rest = unquoted.strip_prefix(MAGIC)?.trim_start().strip_prefix('1')?.trim_start();
    key_at(rest).map(|_| rest.to_owned())
}

/// Returns the text from `start` on. If its line is quoted as in a reply, all lines lose that mark.
fn without_reply_marks(text: &str, start: usize) -> String {
    let (before, rest) = text.split_at(start);
    let line = before.rsplit(['\n', '\r']).next().unwrap_or_default();
    let mark = line[..line.len() - line.trim_start_matches(['>', ' ']).len()].trim_end();

    let lines = rest.split(['\n', '\r']).map(|line| line.strip_prefix(mark).unwrap_or(line));
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the key with which a text begins, and what follows its opening quote.
fn key_at(text: &str) -> Option<(&'static str, &str)> {
    KEYS.into_iter().find_map(|key| Some((key, text.strip_prefix(key)?.strip_prefix("=\"")?)))
}

/// Splits a text into its settings, up to and including the checksum.
fn split(mut text: &str) -> Option<Vec<Setting<'_>>> {
    let mut settings = Vec::new();
    loop {
        let (key, rest) = key_at(text)?;
        if key == CHECKSUM {
            let (value, after) = rest.split_once('"')?;
            settings.push(Setting { key, value });
            return (!after.starts_with(char::is_alphanumeric)).then_some(settings);
        }

        // A value may contain quotes, so it ends at the one that the next key follows.
        let mut quotes = rest.match_indices('"').map(|(index, _)| index);
        let end = quotes.find(|index| key_at(rest[index + 1..].trim_start()).is_some())?;
        settings.push(Setting { key, value: &rest[..end] });
        text = rest[end + 1..].trim_start();
    }
}

/// Returns the kit if some way of joining the lines of its values matches the checksum.
fn confirm(settings: &[Setting<'_>]) -> Option<Kit> {
    let (checksum, settings) = settings.split_last()?;
    let checksum = setting(CHECKSUM, &checksum.value.split_whitespace().collect::<String>());

    let breaks: usize = settings.iter().map(|setting| pieces(setting.value).len() - 1).sum();
    let masks = (0..1_u64 << breaks.min(GUESSED_BREAKS_MAX)).chain([u64::MAX]);
    let guesses = masks.map(Breaks::Spaces).chain([Breaks::Inserted]);

    let mut bodies = guesses.map(|breaks| join(settings, breaks));
    let body = bodies.find(|body| checksum_line(body) == checksum)?;
    Kit::read_unchanged(&format!("{body}\n{checksum}")).ok()
}

/// Splits a value at its line breaks, and removes the white space around those.
fn pieces(value: &str) -> Vec<&str> {
    let Some((first, rest)) = value.split_once('\n') else { return vec![value] };
    let (middle, last) = rest.rsplit_once('\n').unwrap_or(("", rest));

    let middle = middle.split('\n').map(str::trim).filter(|piece| !piece.is_empty());
    [first.trim_end()].into_iter().chain(middle).chain([last.trim_start()]).collect()
}

/// Writes the lines that the checksum covers.
fn join(settings: &[Setting<'_>], mut breaks: Breaks) -> String {
    let mut lines = vec![FIRST_LINE.to_owned()];
    for Setting { key, value } in settings {
        let Breaks::Spaces(mask) = &mut breaks else {
            lines.push(setting(key, &value.replace('\n', "")));
            continue;
        };

        let mut joined = String::new();
        for (index, piece) in pieces(value).into_iter().enumerate() {
            if index > 0 {
                joined.extend((*mask & 1 == 1).then_some(' '));
                *mask = mask.rotate_right(1);
            }
            joined.push_str(piece);
        }
        lines.push(setting(key, &joined));
    }
    lines.join("\n")
}

/// Undoes the typography of word processors and web pages.
fn with_plain_punctuation(text: &str) -> String {
    text.replace(['\u{200b}', '\u{feff}', '\u{ad}'], "")
        .replace(['“', '”', '„', '«', '»'], "\"")
        .replace(['‘', '’'], "'")
        .replace(['\u{a0}', '\u{202f}'], " ")
        .replace(['\u{2028}', '\u{2029}'], "\n")
}

/// Decodes the source of an e-mail (RFC 2045).
fn from_quoted_printable(text: &str) -> String {
    quoted_printable::decode(text, quoted_printable::ParseMode::Robust)
        .map_or_default(String::from_utf8_lossy_owned)
}

/// Decodes the text of a web page, or of an XML export.
fn from_html(text: &str) -> String {
    const ESCAPES: [(&str, &str); 8] = [
        ("<br>", "\n"),
        ("<br/>", "\n"),
        ("&quot;", "\""),
        ("&#39;", "'"),
        ("&nbsp;", " "),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];
    ESCAPES.iter().fold(text.to_owned(), |text, (escape, plain)| text.replace(escape, plain))
}

/// Decodes a field of a password manager's CSV export.
fn from_csv(text: &str) -> String {
    text.replace("\"\"", "\"")
}

/// Decodes a string in the JSON that the command line of a password manager prints.
fn from_json(text: &str) -> String {
    let unescape = |part: &str| {
        part.replace("\\\"", "\"").replace("\\n", "\n").replace("\\r", "\r").replace("\\/", "/")
    };
    text.split("\\\\").map(unescape).collect::<Vec<_>>().join("\\")
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use types::SecretBytes;

    use super::*;
    use crate::kit::KitTarget;

    /// Stored by 0.6.0, and shown here without its comments.
    const RELEASED: &str = r#"swarmd-kit 1
cluster="893bze4h2yw4tj7pwt3q833hs"
target="offsite"
location="/tmp/tmp.E9jgRciEnK/target"
password="02dd9b278586a4729e0bbdfbe62fbf8c"
checksum="7064e9eb"
"#;

    fn kit(password: &str, key: &str) -> Kit {
        let target = KitTarget {
            name: "offsite".to_owned(),
            location: "s3:https://s3.eu-central-003.example.com/the-backups-of-production".into(),
            password: SecretBytes::new(password.as_bytes()),
            credentials: [("AWS_SECRET_ACCESS_KEY".into(), SecretBytes::new(key.as_bytes()))]
                .into(),
        };
        Kit { cluster: "c1".to_owned(), unlock_key: None, targets: vec![target] }
    }

    /// Breaks long lines at a space, which is dropped, or else within a word.
    fn wrap(text: &str, width: usize) -> String {
        let mut wrapped = String::new();
        for line in text.lines() {
            let mut rest = line;
            while let Some((end, _)) = rest.char_indices().nth(width) {
                let space = rest[..end].rfind(' ');
                writeln!(wrapped, "{}", &rest[..space.unwrap_or(end)]).unwrap();
                rest = &rest[space.map_or(end, |space| space + 1)..];
            }
            writeln!(wrapped, "{rest}").unwrap();
        }
        wrapped
    }

    fn quoted_printable(text: &str) -> String {
        let mut encoded = String::new();
        for (index, byte) in text.bytes().enumerate() {
            match byte {
                b'=' | 128.. => write!(encoded, "={byte:02X}").unwrap(),
                _ => encoded.push(char::from(byte)),
            }
            encoded.push_str(if index % 25 == 24 { "=\r\n" } else { "" });
        }
        encoded
    }

    fn change_layout(text: &str, way: usize, width: usize) -> String {
        match way {
            0 => text.to_owned(),
            1 => wrap(text, width),
            2 => wrap(text, width).replace('\n', "\r\n  "),
            3 => format!("> > {}", wrap(text, width).replace('\n', "\n> > ")),
            4 => text.replace('\n', " "),
            _ => text.replace('\n', ""),
        }
    }

    fn change_characters(text: &str, way: usize) -> String {
        match way {
            0 => text.to_owned(),
            1 => text.replace("=\"", "=“").replace('"', "”").replace(' ', "\u{a0}"),
            2 => quoted_printable(text),
            3 => text.replace('&', "&amp;").replace('"', "&quot;").replace('\n', "<br>"),
            4 => format!("name,note\nkit,\"{}\"\n", text.replace('"', "\"\"")),
            _ => {
                let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
                format!("{{\"notes\":\"{}\"}}", escaped.replace('\n', "\\n").replace('\r', "\\r"))
            }
        }
    }

    #[test]
    fn a_released_kit_is_read_in_both_ways() {
        for text in [RELEASED.to_owned(), format!("Production\n{}", wrap(RELEASED, 30))] {
            assert!(Kit::read(&text).unwrap().write().ends_with(RELEASED));
        }
    }

    #[test]
    fn several_kits_must_be_the_same() {
        let [old, new] = ["old", "new"].map(|password| kit(password, "key").write());
        assert!(Kit::read(&format!("the swarmd-kit again:\n{new}\n{new}")).is_ok());

        let damaged = new.replace("offsite", "of site");
        for first in [&new, &damaged] {
            assert_eq!(Kit::read(&format!("{first}\n{old}")).err(), Some(KitError::Several));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(47), ..<_>::default() })]

        #[test]
        fn a_kit_survives_mail_programs_and_password_managers(
            password in "[\"#=&'\\\\a-zé]{1,12}( [\"#=&'\\\\a-zé]{1,12}){0,8}",
            key in "[A-Za-z0-9/+=]{40,200}",
            width in 60..100_usize,
            layout in 0..6_usize,
            characters in 0..6_usize,
        ) {
            let kit = kit(&password, &key);
            let letter = format!("Here it is, \"as promised\":\n\n{}\n-- \nAnn\n", kit.write());
            let stored = change_characters(&change_layout(&letter, layout, width), characters);

            prop_assert_eq!(Kit::read(&stored).map(|read| read.targets), Ok(kit.targets));
            prop_assert!(Kit::is_in(&stored));
        }

        #[test]
        fn a_changed_character_never_gives_another_kit(
            position in any::<prop::sample::Index>(),
            replacement in "\\PC{0,2}",
            layout in 0..6_usize,
        ) {
            let kit = kit("correct horse battery staple", &"k".repeat(150));
            let mut text = change_layout(&kit.write(), layout, 60);
            let position = position.index(text.len());
            text.replace_range(position..=position, &replacement);

            prop_assert!(Kit::read(&text).ok().is_none_or(|read| read.is_same_as(&kit)));
        }
    }
}
