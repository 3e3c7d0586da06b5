//! Environment variables from flags and files.

type Result<T> = std::result::Result<T, String>;

/// Parses `NAME=VALUE` or `NAME`. A bare name gets its value from `lookup`. If there is none, the
/// name stays bare, which unsets the image's variable.
///
/// # Errors
/// If it has no name.
pub fn variable(text: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<String> {
    match text.split_once('=') {
        Some(("", _)) => Err("expected NAME=VALUE or NAME".into()),
        Some(_) => Ok(text.to_owned()),
        None if text.trim().is_empty() || text.contains(char::is_whitespace) => {
            Err("expected NAME=VALUE or NAME".into())
        }
        None => Ok(match lookup(text) {
            Some(value) => format!("{text}={value}"),
            None => text.to_owned(),
        }),
    }
}

/// Parses an env file with one variable per line. Like Docker, it skips empty lines, comments, and
/// bare names that `lookup` does not know.
///
/// # Errors
/// If a line is invalid. The error has the line number.
pub fn file(text: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<Vec<String>> {
    let mut variables = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let line = line.trim_start();
        if !line.is_empty() && !line.starts_with('#') {
            let read = variable(line, &lookup);
            let read = read.map_err(|why| format!("line {}: {why}", number + 1))?;
            variables.extend(Some(read).filter(|variable| variable.contains('=')));
        }
    }
    Ok(variables)
}

/// The name of a variable.
pub fn name(variable: &str) -> &str {
    variable.split_once('=').map_or(variable, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(name: &str) -> Option<String> {
        (name == "HOME").then(|| "/root".to_owned())
    }

    #[test]
    fn a_bare_name_takes_the_callers_value() {
        assert_eq!(variable("A=b=c", lookup), Ok("A=b=c".into()));
        assert_eq!(variable("HOME", lookup), Ok("HOME=/root".into()));
        assert!(variable("=x", lookup).is_err());
    }

    #[test]
    fn a_name_without_a_value_stays_bare_in_flags_and_is_left_out_of_files() {
        assert_eq!(variable("NOPE", lookup), Ok("NOPE".into()));
        assert_eq!(file("NOPE\nA=\n", lookup).unwrap(), ["A="]);
    }

    #[test]
    fn files_skip_comments_and_name_bad_lines() {
        let read = file("# note\n\nA=1\n  B=2 3\nHOME\n", lookup);
        assert_eq!(read.unwrap(), ["A=1", "B=2 3", "HOME=/root"]);
        let error = file("A=1\nB C\n", lookup).unwrap_err();
        assert_eq!(error, "line 2: expected NAME=VALUE or NAME");
    }
}
