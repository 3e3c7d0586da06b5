//! Runs guarded commands in each shell of this machine that images commonly have.

use std::process::{Command, Output};

use super::*;

/// Returns the output of a script in each shell that is installed.
fn run(script: &str) -> Vec<(&'static str, Output)> {
    let mut outputs = Vec::new();
    for shell in ["sh", "dash", "bash --posix", "busybox sh"] {
        let dir = tempfile::tempdir().unwrap();
        let mut words = shell.split(' ');
        let mut command = Command::new(words.next().unwrap());
        command.args(words).args(["-c", script]).current_dir(&dir);
        outputs.extend(command.output().ok().map(|output| (shell, output)));
    }
    assert!(!outputs.is_empty());
    outputs
}

#[test]
fn a_failure_in_any_part_of_a_pipeline_fails_the_command() {
    for command in [
        "cat missing | gzip",
        "cat missing|cat|gzip",
        "echo rows | cat - missing | gzip",
        "cat missing 2>&1 | gzip || exit 3",
        "cat missing | gzip > file; cat file",
        "cat missing | gzip > file && exec cat file",
        "exec 2>/dev/null; cat missing | gzip",
        "USER=é no-such-program --all |\n  gzip",
        "exec cat missing | gzip",
        "set -e; { cat missing; echo rows; } | gzip",
        "(cd . && cat missing) | gzip",
        "for db in a b; do cat $db | gzip; done; true",
        "echo a | while read db; do cat \"$db\" | gzip; done | cat",
        "if cat missing | gzip > file; then cat file; fi",
        "case a in b|c) ;; (a|d) cat missing | gzip ;; esac",
        "dump() { cat missing | gzip; }; dump",
        "cat - missing <<'END' | gzip\nit's a | b\nEND",
        "# it's a dump\ncat \"$(echo ')' | cat)\" | gzip",
        "sh -c 'kill -9 $$' | gzip",
        "sh -c 'cat missing | gzip'",
        "env A=1 /bin/sh -ec \"cat '$PWD/missing' | gzip\" | cat",
    ] {
        assert!(leading_parts(command).is_some(), "{command}");
        for (shell, output) in run(&guard(command)) {
            assert!(!output.status.success(), "{shell}: {command}");
        }
    }
}

#[test]
fn the_error_names_the_exit_code_of_the_part() {
    for (shell, output) in run(&guard("sh -c 'exit 7' | cat")) {
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(errors, "a part of its pipeline exited with code 7\n", "{shell}");
    }
}

#[test]
fn a_command_that_works_prints_the_same() {
    for command in [
        "echo rows | gzip | gzip -d",
        "yes | head -n 2 && echo more",
        "echo 'a|b' \"c|d\" e\\|f | cat # it's | not a pipe",
        "echo 'a\\nb' | cat",
        "echo $(( (1|2) + 1 )) ${unset:-'a|b'} `echo c | cat` $# | cat",
        "name=$(grep x /dev/null | head -n 1); echo \"rows $name\" | cat",
        "ls missing* 2>/dev/null | xargs rm -f || true; echo rows",
        "until cat ready | grep -q 1; do echo 1 > ready; done; echo rows | cat",
        "case b in a|b) echo rows | cat;; *) exit 1;; esac | cat",
        "for word in do done; do echo $word; done | sort",
        "if (true) then echo a | cat; elif false; then :; else echo b; fi | cat",
        "! echo a | grep -q b && echo rows",
        "cat <<-END | tr a b; cat <<\"X\"\n\ta | $HOME (\n\tEND\nit's\nX\necho c | cat",
        "echo rows >| file; < file cat | cat 2>&1",
        "trap 'echo bye' EXIT; { trap 'echo inner' EXIT; echo rows; } | cat",
        "echo rows \\\n  | cat & wait",
        "false || echo rows",
        "sh -c 'echo \"$0\" | cat' rows | cat",
        "word=rows; sh -c \"yes '$word' | head -n 1\"",
        "echo psql -c 'select 1 | 2'",
        "echo ssh db sh -c 'dump | gzip'",
    ] {
        assert!(leading_parts(command).is_some(), "{command}");
        for ((shell, plain), (_, guarded)) in run(command).into_iter().zip(run(&guard(command))) {
            assert!(plain.status.success() && !plain.stdout.is_empty(), "{shell}: {command}");
            assert_eq!(
                (guarded.status, guarded.stdout),
                (plain.status, plain.stdout),
                "{shell}: {command}"
            );
        }
    }
}

#[test]
fn a_command_with_unknown_syntax_gets_the_option_of_its_shell() {
    for command in ["echo 'a | cat", "((1|2)) | cat", "ls @(a|b) | cat", "a | b; }", "| a"] {
        assert_eq!(guard(command), format!("{PIPEFAIL}{command}"));
    }

    let deep = format!("echo {} | cat", "$(\"".repeat(10_000));
    assert_eq!(leading_parts(&deep), None);
}

#[test]
fn no_text_makes_the_scanner_panic_or_hang() {
    let pieces: Vec<_> =
        "|,||,&,;,;;,(,),$(,$((,${,},{,',\",`,\\,<<,<,>,#,\n, ,é,case,esac,do,[[, ]]"
            .split(',')
            .collect();

    let mut dice = types::entropy::SeededEntropy::new(1);
    for _ in 0..20_000 {
        let pick = |_| pieces[types::Entropy::below(&mut dice, pieces.len() as u64) as usize];
        let command: String = (0..8).map(pick).collect();
        assert!(guard(&command).len() >= command.len());
    }
}
