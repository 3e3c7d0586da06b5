//! Names the cause of a failed backup or restore in words that everybody may read.
//!
//! A node's error quotes restic, the storage provider or a dump command, so it may hold a password
//! or the target's location. Nodes report it only as a message, which makes this a guess: it words
//! alerts and ends futile retries, and never decides about data.

/// Why a backup or a restore has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureCause {
    /// The command that writes a dump has failed.
    DumpCommand,
    /// A bucket or a disk has no room.
    NoSpace,
    /// The provider does not accept the access key, or denies the request.
    Refused,
    /// The provider does not accept the time of the request.
    WrongClock,
    /// The repository has a different password.
    WrongPassword,
    /// The bucket, the repository or the snapshot does not exist.
    Missing,
    /// The repository has wrong data.
    Damaged,
    /// Another restic holds the repository's lock.
    Locked,
    /// The target's certificate is not valid.
    Untrusted,
    /// The target does not answer.
    Unreachable,
    /// The node has no usable restic.
    NoRestic,
    /// The node has failed.
    NodeDown,
    /// An operator has canceled it.
    Canceled,
}

/// The phrases that show each cause, in lower case. The first row that matches counts.
const PHRASES: [(FailureCause, &[&str]); 13] = [
    (FailureCause::DumpCommand, &["the dump command"]),
    (
        FailureCause::NoSpace,
        &[
            "no space left",
            "quota",
            "cap exceeded",
            "insufficient storage",
            "storagefull",
            "storage full",
            "minimum free d",
        ],
    ),
    (FailureCause::WrongClock, &["requesttimetooskewed", "difference between the request time"]),
    (
        FailureCause::Refused,
        &[
            "access denied",
            "accessdenied",
            "access key",
            "signature",
            "token has expired",
            "forbidden",
        ],
    ),
    (FailureCause::WrongPassword, &["different password"]),
    (FailureCause::Locked, &["repository is locked"]),
    (FailureCause::Damaged, &["ciphertext verification", "wrong data returned", "is damaged"]),
    (
        FailureCause::Missing,
        &["bucket does not exist", "holds no backup", "is not the target's directory"],
    ),
    (FailureCause::Untrusted, &["x509:"]),
    (
        FailureCause::Unreachable,
        &[
            "connection refused",
            "connection reset",
            "no such host",
            "i/o timeout",
            "unreachable",
            "no route to host",
            "restic timed out",
        ],
    ),
    (FailureCause::NoRestic, &["restic is not installed", "restic has version"]),
    (FailureCause::NodeDown, &[" is down"]),
    (FailureCause::Canceled, &["it was canceled"]),
];

impl FailureCause {
    /// Recognizes the cause in the error of an operation, or in a line of restic's output.
    pub fn of(error: &str) -> Option<Self> {
        let error = error.to_ascii_lowercase();
        // A path or a URL may contain any word.
        let words: Vec<_> =
            error.split(' ').filter(|word| *word == "i/o" || !word.contains(['/', '"'])).collect();
        let text = words.join(" ");

        let is_shown = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
        PHRASES.iter().find(|(_, phrases)| is_shown(phrases)).map(|(cause, _)| *cause)
    }

    /// Returns whether repeating a request cannot succeed until somebody acts.
    pub fn needs_operator(self) -> bool {
        matches!(self, Self::NoSpace | Self::Refused | Self::WrongClock)
    }

    /// Returns the cause as a clause.
    pub fn describe(self) -> &'static str {
        match self {
            Self::DumpCommand => "its dump command has failed",
            Self::NoSpace => "the target or the node's disk is full",
            Self::Refused => "the target refuses the access key, or denies the request",
            Self::WrongClock => "the target refuses the time of the node's clock",
            Self::WrongPassword => "the repository has a different password",
            Self::Missing => "the bucket, the directory or the repository is missing",
            Self::Damaged => "the repository is damaged",
            Self::Locked => "the repository is locked",
            Self::Untrusted => "the target's certificate is not trusted",
            Self::Unreachable => "the target is unreachable",
            Self::NoRestic => "the node lacks a recent restic",
            Self::NodeDown => "its node is down",
            Self::Canceled => "it was canceled",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FailureCause::{NoSpace, Refused, Unreachable};
    use super::*;

    #[test]
    fn the_errors_of_providers_are_recognized_but_not_their_addresses() {
        for (error, cause) in [
            ("cannot upload: client.PutObject: Bucket quota exceeded", Some(NoSpace)),
            ("Cannot upload files, storage cap exceeded.", Some(NoSpace)),
            ("write /mnt/backups/data/4f-tmp: no space left on device", Some(NoSpace)),
            ("Stat: Access Denied.", Some(Refused)),
            ("The AWS Access Key Id you provided does not exist in our records.", Some(Refused)),
            ("The provided token has expired.", Some(Refused)),
            (
                "Get \"https://s3.example/quota\": dial tcp 192.0.2.1:443: i/o timeout",
                Some(Unreachable),
            ),
            ("open /srv/forbidden/quota: input/output error", None),
            ("", None),
        ] {
            assert_eq!(FailureCause::of(error), cause, "{error}");
        }
    }
}
