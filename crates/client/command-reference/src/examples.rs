//! Finds the command lines of a program in a Markdown page.

use clap::error::ErrorKind;

/// A command line in the manual.
pub(crate) struct Example {
    /// Its words, starting with the name of the program.
    pub words: Vec<String>,
    /// Whether it is in running text, where a command may be named without its arguments.
    is_mention: bool,
}

impl Example {
    /// Whether an error of this kind is acceptable for this example.
    pub(crate) fn excuses(&self, kind: ErrorKind) -> bool {
        let is_placeholder = |word: &String| {
            let is_capitals = word.len() > 1 && word.starts_with(char::is_uppercase);
            is_capitals && !word.contains(char::is_lowercase) || word.contains('$')
        };
        let has_placeholder = self.words.iter().any(is_placeholder);
        match kind {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
            ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
                // A flag that is mentioned without its value counts as an invalid value.
                let ends_with_flag = self.words.last().is_some_and(|word| word.starts_with('-'));
                has_placeholder || self.is_mention && ends_with_flag
            }
            ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::TooFewValues
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => self.is_mention,
            _ => false,
        }
    }
}

/// The commands in `sh` blocks, after the prompts of `console` blocks, and in code spans.
pub(crate) fn find(page: &str, program: &str) -> Vec<Example> {
    let mut examples = Vec::new();
    let mut add = |script: &str, is_mention: bool| {
        let commands = commands(script).into_iter();
        // In text, a name followed by a flag or a version is not a command line.
        let has_command = |words: &[String]| {
            let next = words.get(1);
            !is_mention || next.is_some_and(|word| word.starts_with(char::is_alphabetic))
        };
        let commands = commands.filter(|words| words[0] == program && has_command(words));
        examples.extend(commands.map(|words| Example { words, is_mention }));
    };
    let page = page.replace("\\\n", " ");
    for (index, part) in page.split("```").enumerate() {
        match part.split_once('\n') {
            _ if index % 2 == 0 => {
                let spans = part.split('`').skip(1).step_by(2);
                spans.for_each(|span| add(span, true));
            }
            Some(("sh", block)) => block.lines().for_each(|line| add(line, false)),
            Some(("console", block)) => {
                let prompted = block.lines().filter_map(|line| line.split_once("$ "));
                prompted.for_each(|(_, line)| add(line, false));
            }
            _ => {}
        }
    }
    examples
}

/// Splits a line of shell into simple commands, without quotes, comments and redirections.
fn commands(line: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for character in line.chars().chain([';']) {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (None, '\'' | '"') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            // An optional part of a synopsis is checked as if it were given.
            (None, '[' | ']') => {}
            (None, ' ' | '\n') => words.extend(word.take()),
            (None, ';' | '&' | '|' | '<' | '>' | '#') => {
                words.extend(word.take());
                if !words.is_empty() {
                    commands.push(std::mem::take(&mut words));
                }
                if character == '#' {
                    break;
                }
            }
            _ => word.get_or_insert_default().push(character),
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_in_blocks_and_text_but_not_in_output() {
        let page = "Run `tool\n[ls]`, not `tool` or `other x`.\n\
            ```sh\necho a | tool add \\\n  'b; c' \"\" > out # tool comment\n```\n\
            ```console\nm1$ tool stop && tool leave\ntool output\n```\n```yaml\ntool: 1\n```";
        let found: Vec<_> = find(page, "tool").iter().map(|e| e.words.join(",")).collect();
        assert_eq!(found, ["tool,ls", "tool,add,b; c,", "tool,stop", "tool,leave"]);
    }

    #[test]
    fn only_mentions_may_be_incomplete_and_only_placeholders_invalid() {
        let page = "`tool rm`\n```sh\ntool rm\ntool wait --timeout DURATION\n```";
        let [mention, command, template] = &find(page, "tool")[..] else {
            panic!("expected three examples");
        };
        assert!(mention.excuses(ErrorKind::MissingRequiredArgument));
        assert!(!command.excuses(ErrorKind::MissingRequiredArgument));
        assert!(template.excuses(ErrorKind::ValueValidation));
        assert!(!command.excuses(ErrorKind::ValueValidation));
        assert!(!mention.excuses(ErrorKind::UnknownArgument));
        assert!(!template.excuses(ErrorKind::InvalidSubcommand));
    }
}
