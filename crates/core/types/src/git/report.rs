//! The lines with which the deploying program reports to the daemon that has started it.

use super::Hold;

/// The first character of such a line. All other output has its control characters escaped.
const MARK: char = '\u{1e}';

/// Stands for a line feed within a line.
const LINE_FEED: &str = "\u{1f}";

/// How a job of a source has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It has succeeded for the rendered project with this digest.
    Done(String),
    /// The rendered project is the one that was last applied.
    Repeated,
    /// A person must accept it, for this reason.
    Held(Hold, String),
    /// It may succeed later.
    Waiting(String),
    /// It has failed.
    Failed(String),
}

/// One line of a report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReportLine {
    /// The content of a decrypted file, whose values must be hidden in the output.
    Decrypted(String),
    /// The last line.
    End(Outcome),
}

impl ReportLine {
    /// Returns the line, without a line feed.
    pub fn encode(&self) -> String {
        let (word, text) = match self {
            Self::Decrypted(text) => ("decrypted", text.as_str()),
            Self::End(Outcome::Done(digest)) => ("done", digest.as_str()),
            Self::End(Outcome::Repeated) => ("repeated", ""),
            Self::End(Outcome::Held(hold, why)) => (hold.name(), why.as_str()),
            Self::End(Outcome::Waiting(why)) => ("waiting", why.as_str()),
            Self::End(Outcome::Failed(why)) => ("failed", why.as_str()),
        };
        format!("{MARK}{word} {}", text.replace('\n', LINE_FEED))
    }

    /// Reads a line of the program's output. Returns `None` for one that is meant for people.
    pub fn decode(line: &str) -> Option<Self> {
        let (word, text) = line.strip_prefix(MARK)?.split_once(' ')?;
        let text = text.replace(LINE_FEED, "\n");
        Some(Self::End(match word {
            "decrypted" => return Some(Self::Decrypted(text)),
            "done" => Outcome::Done(text),
            "repeated" => Outcome::Repeated,
            "waiting" => Outcome::Waiting(text),
            _ => match Hold::ALL.into_iter().find(|hold| hold.name() == word) {
                Some(hold) => Outcome::Held(hold, text),
                None => Outcome::Failed(text),
            },
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_is_read_as_it_was_written() {
        let text = || "two words\nhint: a second line".to_owned();
        let outcomes = [
            Outcome::Done(text()),
            Outcome::Repeated,
            Outcome::Held(Hold::Variables, text()),
            Outcome::Held(Hold::Losses, text()),
            Outcome::Waiting(text()),
            Outcome::Failed(text()),
        ];
        for line in outcomes.map(ReportLine::End).into_iter().chain([ReportLine::Decrypted(text())])
        {
            assert!(!line.encode().contains('\n'));
            assert_eq!(ReportLine::decode(&line.encode()), Some(line));
        }
        assert_eq!(ReportLine::decode("done with it"), None);
    }
}
