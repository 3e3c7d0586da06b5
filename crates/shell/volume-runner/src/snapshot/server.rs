//! The process that copies a volume into a replication group while its tasks run.
//!
//! It is a process of its own, because a write to a frozen group cannot be interrupted, and would
//! keep the daemon from exiting. `volume_replica::precopy` starts it, and defines what it answers.

use std::fs;
use std::io::{self, BufRead, ErrorKind, Write};
use std::path::Path;

use tokio_util::sync::CancellationToken;
use volume_replica::DATA;
use volume_replica::precopy::{DONE, FULL};

use super::Copier;
use super::precopy::Precopy;

/// Copies `source` into a pool in the new directory `work`, and answers. For each line of
/// `requests`, it then copies the changes, builds the tree in `work`, and answers again.
///
/// # Errors
/// If the requests or the answers end. A failure of the copy is an answer, and ends the work.
pub fn serve_precopy(
    source: &Path,
    work: &Path,
    requests: impl BufRead,
    mut answers: impl Write,
) -> io::Result<()> {
    let copy_all = || {
        let mut precopy = begin(source, work)?;
        writeln!(answers, "{DONE}")?;

        for request in requests.lines() {
            request?;
            precopy.capture()?;
            precopy.copier.assemble(&work.join(DATA))?;
            writeln!(answers, "{DONE}")?;
        }
        io::Result::Ok(())
    };

    match copy_all() {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::StorageFull => writeln!(answers, "{FULL}"),
        Err(error) => writeln!(answers, "{}", error.to_string().replace('\n', " ")),
    }
}

fn begin(source: &Path, work: &Path) -> io::Result<Precopy> {
    let pool = work.join("pool");
    fs::create_dir(&pool)?;

    let cancel = CancellationToken::new();
    let mut precopy = Precopy::measure(Copier {
        source: source.to_owned(),
        pool,
        cancel,
        deadline: None,
        reserve: 0,
    })?;
    precopy.copy()?;
    Ok(precopy)
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;
    use std::os::unix::fs::MetadataExt;

    use rustix::fs::{XattrFlags, getxattr, removexattr, setxattr};

    use super::*;
    use crate::snapshot::tests::{listing, sh};
    use crate::snapshot::{SETTLE_TIME, changed_at};

    #[test]
    fn each_request_builds_the_tree_as_it_is_then() {
        let dir = tempfile::tempdir().unwrap();
        let fill = "mkdir source work; cd source; mkdir a b; echo a > a/f; echo b > b/f
            yes | head -c 4200000 > table; echo 1 > gone";
        sh(dir.path(), fill);
        let (source, work) = (dir.path().join("source"), dir.path().join("work"));
        let (requests, mut request) = io::pipe().unwrap();
        let (answer, answers) = io::pipe().unwrap();
        let mut answer = BufReader::new(answer).lines().map(Result::unwrap);

        std::thread::scope(|scope| {
            scope.spawn(|| serve_precopy(&source, &work, BufReader::new(requests), answers));
            assert_eq!(answer.next().unwrap(), DONE);

            let edit = "printf X | dd of=table bs=1 seek=9 conv=notrunc";
            for change in [format!("{edit}; rm gone; mv a t; mv b a"), "echo 2 >> table".into()] {
                sh(&work, "rm -rf _data");
                sh(&source, &change);
                writeln!(request).unwrap();
                assert_eq!(answer.next().unwrap(), DONE);
                assert_eq!(listing(&work.join(DATA)), listing(&source));
            }
            drop(request);
        });
    }

    /// Gives each kind of change a small file, and one that is compared block by block.
    const FILL: &str = "for size in 9 4200000; do
            mkdir $size; cd $size
            for name in same rewritten renamed replaced unlinked split labelled; do
                yes $name | head -c $size > $name
            done
            ln unlinked stays; ln split twin; touch -d 2020-01-01 *; cd ..
        done
        truncate -s 50M holes";

    const CHANGE: &str = "for size in 9 4200000; do
            cd $size
            printf X | dd of=rewritten bs=1 seek=3 conv=notrunc; touch -d 2020-01-01 rewritten
            mv renamed replaced; rm unlinked; ln same new-link; cp -p twin apart; mv apart twin
            cd ..
        done
        printf X | dd of=holes bs=1 seek=9000000 conv=notrunc";

    fn label(path: &Path, name: &str) -> Option<u8> {
        let mut value = [0];
        getxattr(path, name, &mut value[..]).ok().map(|_| value[0])
    }

    /// Waits until all files are old enough to be copied in advance.
    async fn await_settling(dir: &Path) {
        let newest = dir.join("newest");
        fs::write(&newest, "").unwrap();
        let changed = changed_at(&newest.metadata().unwrap());

        let settling = async {
            while changed.elapsed().unwrap_or_default() <= SETTLE_TIME {
                tokio::time::sleep(SETTLE_TIME / 20).await;
            }
        };
        tokio::time::timeout(SETTLE_TIME * 30, settling).await.unwrap();
    }

    #[tokio::test]
    async fn what_was_copied_beside_the_tasks_hides_no_later_change() {
        let dir = tempfile::tempdir().unwrap();
        sh(dir.path(), &format!("mkdir source work; cd source; {FILL}"));
        let (source, work) = (dir.path().join("source"), dir.path().join("work"));
        let labelled = ["9/labelled", "4200000/labelled", "9"];
        let set = |path: &str, name| setxattr(source.join(path), name, b"x", XattrFlags::empty());
        let has_labels = labelled.iter().all(|path| set(path, "user.old").is_ok());
        await_settling(&source).await;
        let mut precopy = begin(&source, &work).unwrap();
        assert_eq!(sh(&work, "grep -rlx rewritten pool | wc -l").trim(), "2");

        sh(&source, CHANGE);
        for path in labelled.iter().filter(|_| has_labels) {
            removexattr(source.join(path), "user.old").unwrap();
            set(path, "user.new").unwrap();
        }
        let copy = work.join(DATA);
        precopy.capture().unwrap();
        precopy.copier.assemble(&copy).unwrap();
        sh(&work, "rm -r pool");

        assert_eq!(listing(&copy), listing(&source));
        let link_counts = "find . -type f -printf '%p %n\\n' | sort";
        assert_eq!(sh(&copy, link_counts), sh(&source, link_counts));
        assert!(copy.join("holes").metadata().unwrap().blocks() < 10_000);
        for (path, name) in labelled.iter().flat_map(|it| [(it, "user.old"), (it, "user.new")]) {
            assert_eq!(label(&copy.join(path), name), label(&source.join(path), name), "{path}");
        }
    }

    #[test]
    fn a_failure_is_the_last_answer() {
        let dir = tempfile::tempdir().unwrap();
        let mut answers = Vec::new();

        serve_precopy(&dir.path().join("missing"), dir.path(), &b"\n"[..], &mut answers).unwrap();

        assert_eq!(String::from_utf8(answers).unwrap(), "No such file or directory (os error 2)\n");
    }
}
