//! Splits a command that is written as one text, as Docker Compose does.

/// The words of a command. Compose runs no shell, and it ends the command at the first unquoted
/// shell operator; that operator is returned too.
pub(super) fn split(text: &str) -> Result<(Vec<String>, Option<char>), &'static str> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    // The character that closes the current quote or command substitution. Quotes are removed, but
    // a substitution stays in its word with its delimiters.
    let mut closer = None;

    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, closer) {
            ('\\', _) if closer != Some('\'') => {
                let next = chars.next().ok_or("nothing follows a backslash")?;
                word.get_or_insert_default().push(next);
            }
            ('"' | '\'', Some(closing)) if c == closing => closer = None,
            (_, Some(closing)) => {
                if c == closing {
                    closer = None;
                }
                word.get_or_insert_default().push(c);
            }
            ('"' | '\'', None) => {
                closer = Some(c);
                word.get_or_insert_default();
            }
            ('`' | '(', None) => {
                closer = Some(if c == '(' { ')' } else { c });
                word.get_or_insert_default().push(c);
            }
            (' ' | '\t' | '\r' | '\n', None) => words.extend(word.take()),
            (';' | '&' | '|' | '<' | '>', None) => {
                // In `2>file`, the digit belongs to the redirection and is not an argument.
                let is_descriptor = |word: &String| word.starts_with(|c: char| c.is_ascii_digit());
                words.extend(word.filter(|word| c != '>' || !is_descriptor(word)));
                return Ok((words, Some(c)));
            }
            (_, None) => word.get_or_insert_default().push(c),
        }
    }

    words.extend(word);
    match closer {
        Some(_) => Err("a quote or parenthesis is not closed"),
        None => Ok((words, None)),
    }
}
