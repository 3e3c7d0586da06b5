//! Finds the pipelines in a shell command.
//!
//! It follows only what decides where a command begins and ends: quotes, substitutions, comments,
//! here-documents, operators and compound commands. All of that is ASCII, so it reads bytes.

use std::ops::Range;

/// Maximum depth of nested substitutions.
const DEPTH_MAX: usize = 32;

/// Returns where the parts of pipelines are that a `|` follows, or `None` if the command's syntax
/// is not understood.
///
/// It leaves out the pipelines that are expected to fail: those in the condition of a loop, and
/// those before `|| true` or `|| :`. Text in quotes and substitutions is not searched.
pub(super) fn leading_parts(command: &str) -> Option<Vec<Range<usize>>> {
    scan(command).map(|scanner| scanner.parts)
}

/// Returns where the quoted scripts are that a command gives to another shell, as in `sh -c '…'`.
/// The ranges omit the quotes. A script with escapes or further quotes of its kind is left out.
pub(super) fn quoted_scripts(command: &str) -> Vec<Range<usize>> {
    scan(command).map(|scanner| scanner.scripts).unwrap_or_default()
}

fn scan(command: &str) -> Option<Scanner<'_>> {
    let mut scanner = Scanner::new(command.as_bytes(), 0, 0);
    scanner.read_commands()?;
    let is_complete = scanner.position >= command.len() && scanner.outer.is_empty();
    is_complete.then_some(scanner)
}

/// What a list of commands lies in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Construct {
    #[default]
    Block,
    Parentheses,
    /// From `while` or `until` to `do`.
    LoopCondition,
    /// From `case` or `;;` to the `)` that ends the patterns, between which `|` means "or".
    CasePatterns,
    CaseBranch,
}

/// A list of commands that is being read.
#[derive(Debug, Default)]
struct List {
    construct: Construct,
    /// Where the current command begins. Only before that is a word reserved.
    command_start: Option<usize>,
    /// The number of parts that were found before the current pipeline.
    parts_before: usize,
}

struct Scanner<'a> {
    text: &'a [u8],
    position: usize,
    depth: usize,
    list: List,
    /// The lists around the current one, outermost first.
    outer: Vec<List>,
    /// The delimiters of the here-documents that begin on the next line.
    delimiters: Vec<Vec<u8>>,
    parts: Vec<Range<usize>>,
    scripts: Vec<Range<usize>>,
}

impl<'a> Scanner<'a> {
    fn new(text: &'a [u8], position: usize, depth: usize) -> Self {
        let list = List::default();
        Self {
            text,
            position,
            depth,
            list,
            outer: vec![],
            delimiters: vec![],
            parts: vec![],
            scripts: vec![],
        }
    }

    fn rest(&self) -> &'a [u8] {
        self.text.get(self.position..).unwrap_or_default()
    }

    /// Reads to the end of the text, or to a `)` that closes nothing.
    fn read_commands(&mut self) -> Option<()> {
        loop {
            let is_pattern = self.list.construct == Construct::CasePatterns;
            match self.rest() {
                [] => return Some(()),
                [b')', ..] if self.outer.is_empty() => return Some(()),
                [b' ' | b'\t', ..] => self.position += 1,
                [b'\\', b'\n', ..] => self.position += 2,
                [b'#', ..] => self.position += self.line().len(),
                [b'\n', ..] => self.end_line(),
                [b'(' | b'|', ..] if is_pattern => self.position += 1,
                [b')', ..] if is_pattern => self.begin_section(Construct::CaseBranch, 1),
                [b';', b';' | b'&', ..] => self.begin_section(Construct::CasePatterns, 2),
                [b'|', b'|', ..] => self.read_alternative(),
                [b'|', ..] => self.read_pipe()?,
                [b'&', b'&', ..] => self.end_pipeline(2),
                [b'&', b'>', ..] | [b'<' | b'>', ..] => self.read_redirection()?,
                [b';' | b'&', ..] => self.end_pipeline(1),
                [b'(', ..] => self.open_parenthesis()?,
                [b')', ..] => self.close_parenthesis()?,
                _ => self.read_word()?,
            }
        }
    }

    fn line(&self) -> &'a [u8] {
        self.rest().split(|byte| *byte == b'\n').next().unwrap_or_default()
    }

    fn end_line(&mut self) {
        // After a `|`, the pipeline continues on the next line.
        if self.list.command_start.is_some() {
            self.end_pipeline(0);
        }
        self.position += 1;

        for delimiter in std::mem::take(&mut self.delimiters) {
            while !self.rest().is_empty() {
                let line = self.line();
                self.position += line.len() + 1;
                if line.trim_ascii_start() == delimiter {
                    break;
                }
            }
        }
    }

    /// Skips an operator of this length, after which a new pipeline begins.
    fn end_pipeline(&mut self, length: usize) {
        self.position += length;
        self.list.command_start = None;
        self.list.parts_before = self.parts.len();
    }

    fn begin_section(&mut self, construct: Construct, length: usize) {
        self.list.construct = construct;
        self.end_pipeline(length);
    }

    fn read_alternative(&mut self) {
        let after = self.rest()[2..].trim_ascii_start();
        let word = after.split(|byte| ends_word(*byte)).next();
        if matches!(word, Some(b"true" | b":")) {
            self.parts.truncate(self.list.parts_before);
        }
        self.end_pipeline(2);
    }

    fn read_pipe(&mut self) -> Option<()> {
        let start = self.list.command_start.take()?;
        let mut lists = self.outer.iter().chain([&self.list]);
        if !lists.any(|list| list.construct == Construct::LoopCondition) {
            self.parts.push(start..self.position);
        }

        self.position += if self.rest().starts_with(b"|&") { 2 } else { 1 };
        Some(())
    }

    fn read_redirection(&mut self) -> Option<()> {
        self.list.command_start.get_or_insert(self.position);

        match self.rest() {
            [b'<', b'<', b'<', ..] => self.position += 3,
            [b'<', b'<', after @ ..] => {
                let delimiter = after.trim_prefix(b"-").trim_ascii_start();
                self.position = self.text.len() - delimiter.len();
                let word = self.skip_word()?;
                let unquoted = word.iter().copied().filter(|byte| !b"'\"\\".contains(byte));
                self.delimiters.push(unquoted.collect());
            }
            [b'<' | b'>', b'(', ..] => self.skip_substitution()?,
            [b'<' | b'>', b'&', ..] | [b'>', b'|', ..] => self.position += 2,
            _ => self.position += 1,
        }
        Some(())
    }

    fn open_parenthesis(&mut self) -> Option<()> {
        let inside = self.rest()[1..].trim_ascii_start();

        // These are the parentheses of a function definition, whose body follows.
        if inside.starts_with(b")") {
            self.end_pipeline(self.rest().len() - inside.len() + 1);
            return Some(());
        }
        // In Bash, they may enclose arithmetic or a pattern, in which `|` is not a pipe.
        if self.rest().starts_with(b"((") || self.list.command_start.is_some() {
            return None;
        }

        self.open(Construct::Parentheses, self.position);
        self.position += 1;
        Some(())
    }

    fn close_parenthesis(&mut self) -> Option<()> {
        if self.list.construct != Construct::Parentheses {
            return None;
        }
        self.position += 1;
        self.close()
    }

    /// Begins a compound command at `start`.
    fn open(&mut self, construct: Construct, start: usize) {
        self.list.command_start = Some(start);
        let inner = List { construct, command_start: None, parts_before: self.parts.len() };
        self.outer.push(std::mem::replace(&mut self.list, inner));
    }

    fn close(&mut self) -> Option<()> {
        self.list = self.outer.pop()?;
        Some(())
    }

    fn read_word(&mut self) -> Option<()> {
        let start = self.position;
        let word = self.skip_word()?;
        if self.list.construct == Construct::CasePatterns {
            return if word == b"esac" { self.close() } else { Some(()) };
        }

        if let Some(command_start) = self.list.command_start
            && is_quoted_plainly(word)
            && expects_script(&self.text[command_start..start])
        {
            self.scripts.push(start + 1..self.position - 1);
        }

        // These may also follow a compound command directly, as in `if (true) then`.
        let follows_compound = matches!(self.text[..start].trim_ascii_end(), [.., b')' | b'}'])
            && self.list.command_start.is_some_and(|at| matches!(self.text[at], b'(' | b'{'));
        if self.list.command_start.is_some() && !follows_compound {
            return Some(());
        }

        match word {
            b"{" | b"if" => self.open(Construct::Block, start),
            b"for" => {
                self.open(Construct::Block, start);
                self.list.command_start = Some(start);
            }
            b"while" | b"until" => self.open(Construct::LoopCondition, start),
            b"case" => self.open(Construct::CasePatterns, start),
            b"then" | b"elif" | b"else" | b"do" => self.begin_section(Construct::Block, 0),
            b"}" | b"fi" | b"done" | b"esac" => self.close()?,
            b"!" => {}
            b"[[" => {
                self.list.command_start = Some(start);
                self.position += self.rest().windows(3).position(|end| end == b" ]]")? + 3;
            }
            _ => _ = self.list.command_start.get_or_insert(start),
        }
        Some(())
    }

    /// Skips a word with its quotes and substitutions, and returns it.
    fn skip_word(&mut self) -> Option<&'a [u8]> {
        let start = self.position;
        while let Some(&byte) = self.rest().first().filter(|byte| !ends_word(**byte)) {
            match byte {
                b'\'' => self.position += self.rest()[1..].iter().position(|b| *b == b'\'')? + 2,
                _ => self.skip_unit()?,
            }
        }
        self.text.get(start..self.position)
    }

    /// Skips one byte, or all that it escapes, quotes or substitutes.
    fn skip_unit(&mut self) -> Option<()> {
        match self.rest() {
            [] => return None,
            [b'\\', _, ..] => self.position += 2,
            [b'$', b'(', b'(', ..] => self.skip_arithmetic()?,
            [b'$', b'(', ..] => self.skip_substitution()?,
            [b'$', b'{', ..] => self.skip_enclosed(2, b'}')?,
            [quote @ (b'"' | b'`'), ..] => self.skip_enclosed(1, *quote)?,
            _ => self.position += 1,
        }
        Some(())
    }

    /// Skips an opening of this length, and everything up to and including `closing`.
    fn skip_enclosed(&mut self, length: usize, closing: u8) -> Option<()> {
        if self.depth >= DEPTH_MAX {
            return None;
        }

        self.depth += 1;
        self.position += length;
        while *self.rest().first()? != closing {
            self.skip_unit()?;
        }
        self.position += 1;
        self.depth -= 1;
        Some(())
    }

    fn skip_arithmetic(&mut self) -> Option<()> {
        let mut open = 0_usize;
        let end = self.rest().iter().position(|byte| {
            open += usize::from(*byte == b'(');
            open -= usize::from(*byte == b')');
            *byte == b')' && open == 0
        })?;
        self.position += end + 1;
        Some(())
    }

    /// Skips `$(`, `<(` or `>(`, and its commands.
    fn skip_substitution(&mut self) -> Option<()> {
        if self.depth >= DEPTH_MAX {
            return None;
        }

        let mut inner = Self::new(self.text, self.position + 2, self.depth + 1);
        inner.read_commands()?;
        self.position = inner.position + 1;
        inner.rest().starts_with(b")").then_some(())
    }
}

/// Whether a word is one quoted string, whose text reaches the program as it is written or with its
/// variables expanded.
fn is_quoted_plainly(word: &[u8]) -> bool {
    match word {
        [b'\'', text @ .., b'\''] => !text.contains(&b'\''),
        [b'"', text @ .., b'"'] => !text.iter().any(|byte| b"\"\\".contains(byte)),
        _ => false,
    }
}

/// Whether the next word after these is a script for a shell. Other programs have `-c` too.
fn expects_script(words: &[u8]) -> bool {
    let text = String::from_utf8_lossy(words);
    let names: Vec<_> =
        text.split_whitespace().filter_map(|word| word.rsplit('/').next()).collect();
    let Some((option, before)) = names.split_last() else {
        return false;
    };

    // These join their arguments, so the quotes do not reach the shell that they start.
    if before.iter().any(|name| ["eval", "ssh"].contains(name)) {
        return false;
    }

    let program = before.iter().rfind(|name| !name.starts_with('-'));
    let is_shell = program.is_some_and(|name| ["sh", "ash", "bash", "dash"].contains(name));
    let is_su = before.first() == Some(&"su");
    option.starts_with('-')
        && !option.starts_with("--")
        && option.ends_with('c')
        && (is_shell || is_su)
}

fn ends_word(byte: u8) -> bool {
    b" \t\n;&|()<>".contains(&byte)
}
