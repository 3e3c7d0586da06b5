//! The file with the keys of an S3 backup target.

use wire::swarm::v1::TargetCredential;

/// Reads an environment file, or an AWS credentials file with one profile. Errors quote no line,
/// because it may hold a secret.
///
/// # Errors
/// If a line is malformed, or the file sets no variable.
pub fn parse(text: &str) -> Result<Vec<TargetCredential>, String> {
    let mut parsed: Vec<TargetCredential> = Vec::new();
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with(['#', ';', '[']) {
            continue;
        }

        let pair = line.strip_prefix("export ").unwrap_or(line).split_once('=');
        let (name, value) = pair.ok_or_else(|| format!("line {number} is not NAME=VALUE"))?;
        let name = match name.trim().to_ascii_uppercase() {
            name if name == "REGION" || name == "AWS_REGION" => "AWS_DEFAULT_REGION".to_owned(),
            name => name,
        };
        if parsed.iter().any(|known| known.name == name) {
            return Err(format!("line {number} sets a variable for the second time"));
        }

        parsed.push(TargetCredential { name, value: bare_value(value).to_owned().into() });
    }

    if parsed.is_empty() { Err("it sets no variable".to_owned()) } else { Ok(parsed) }
}

/// Removes the quotes around a value, and the comment after it. As in a shell, a comment begins
/// with a `#` that follows a space outside quotes.
fn bare_value(written: &str) -> &str {
    let value = written.trim();
    let is_comment = |rest: &str| rest.trim_start().starts_with('#') && !rest.starts_with('#');

    for quote in ['"', '\''] {
        let Some(quoted) = value.strip_prefix(quote) else { continue };
        for (end, _) in quoted.match_indices(quote) {
            let rest = &quoted[end + 1..];
            if rest.is_empty() || is_comment(rest) {
                return &quoted[..end];
            }
        }
    }

    if value.starts_with("# ") {
        return "";
    }
    let comment = value.char_indices().find(|(index, _)| is_comment(&value[*index..]));
    comment.map_or(value, |(index, _)| &value[..index])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn an_unreadable_file_of_credentials_is_refused_without_showing_it() {
        for (text, why) in [
            ("s3cret", "line 1 is not NAME=VALUE"),
            ("[a]\nk = s3cret\n[b]\nk = s3cret", "line 4 sets a variable for the second time"),
            ("# s3cret", "it sets no variable"),
        ] {
            assert_eq!(parse(text).unwrap_err(), why);
        }
    }

    #[test]
    fn a_hash_inside_a_value_is_no_comment() {
        assert_eq!(bare_value(" 'a # b'  # it's new"), "a # b");
        assert_eq!(bare_value("a#b # c"), "a#b");
        assert_eq!(bare_value(" # none yet"), "");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(31), ..<_>::default() })]

        #[test]
        fn parses_credentials_in_all_file_formats(
            head in "(\\[default\\]\r?\n|# a=b\n|\n)? {0,2}(export )?",
            name in "AWS_ACCESS_KEY_ID|aws_access_key_id",
            equals in " ?= ?",
            quote in "[\"']?",
            value in "[A-Za-z0-9/+=#]{2,40}",
            end in "([ \t]+# ?[a-z'\"= ]{0,9})? ?(\r?\n)?",
        ) {
            let text = format!("{head}{name}{equals}{quote}{value}{quote}{end}");
            let (name, value) = ("AWS_ACCESS_KEY_ID".to_owned(), value.into());
            prop_assert_eq!(parse(&text), Ok(vec![TargetCredential { name, value }]));
        }
    }
}
