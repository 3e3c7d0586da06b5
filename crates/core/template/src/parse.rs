//! The template parser.

use crate::{Block, BlockKind, Literal, Node, Pipeline, Term};

type Result<T> = std::result::Result<T, ParseError>;

/// A syntax error in a template.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// `{{` without `}}`, with the text from there on.
    #[error("an action is not closed: \"}}}}\" is missing after \"{0}\"")]
    Unclosed(String),
    /// An action or command is empty.
    #[error("an action is empty")]
    Empty,
    /// Any other error, with its message.
    #[error("{0}")]
    Other(String),
}

fn syntax_error<T>(why: impl Into<String>) -> Result<T> {
    Err(ParseError::Other(why.into()))
}

/// The maximum nesting depth of parentheses and blocks. Real templates use two or three levels.
const DEPTH_MAX: usize = 32;

enum Piece {
    Text(String),
    Action(String),
}

pub(crate) fn template(text: &str) -> Result<Vec<Node>> {
    let mut pieces = pieces(text)?.into_iter().peekable();
    let (nodes, end) = nodes(&mut pieces, 0)?;
    match end {
        End::Text => Ok(nodes),
        End::Else(_) => syntax_error("{{else}} without a beginning"),
        End::Block => syntax_error("{{end}} without a beginning"),
    }
}

fn pieces(text: &str) -> Result<Vec<Piece>> {
    let mut pieces = Vec::new();
    let mut rest = text;
    let mut trims_next_text = false;
    while let Some(start) = rest.find("{{") {
        let inner = &rest[start + 2..];
        let end =
            action_end(inner).ok_or_else(|| ParseError::Unclosed(rest[start..].to_owned()))?;
        let (action, trims_before, trims_after) = trim_markers(&inner[..end]);

        let mut before = &rest[..start];
        if trims_next_text {
            before = before.trim_start();
        }
        if trims_before {
            before = before.trim_end();
        }
        trims_next_text = trims_after;

        pieces.push(Piece::Text(before.to_owned()));
        pieces.push(Piece::Action(action.to_owned()));
        rest = &inner[end + 2..];
    }

    let last = if trims_next_text { rest.trim_start() } else { rest };
    pieces.push(Piece::Text(last.to_owned()));
    Ok(pieces)
}

/// Finds the `}}` that ends an action, skipping quotes and comments.
fn action_end(action: &str) -> Option<usize> {
    if action.trim_start_matches(['-', ' ']).starts_with("/*") {
        let end = action.find("*/")?;
        return Some(end + action[end..].find("}}")?);
    }

    let bytes = action.as_bytes();
    let mut quote = None;
    let mut offset = 0;
    while offset < bytes.len() {
        match (quote, bytes[offset]) {
            (None, b'}') if bytes.get(offset + 1) == Some(&b'}') => return Some(offset),
            (None, open @ (b'"' | b'`')) => quote = Some(open),
            (Some(b'"'), b'\\') => offset += 1,
            (Some(open), byte) if open == byte => quote = None,
            _ => {}
        }
        offset += 1;
    }
    None
}

/// The action without Go's `{{- ` and ` -}}` markers, and which of them it had.
fn trim_markers(action: &str) -> (&str, bool, bool) {
    let is_space = |c: Option<char>| c.is_some_and(char::is_whitespace);
    let (mut inner, mut left, mut right) = (action, false, false);
    if let Some(stripped) = inner.strip_prefix('-').filter(|s| is_space(s.chars().next())) {
        (inner, left) = (stripped, true);
    }
    if let Some(stripped) = inner.strip_suffix('-').filter(|s| is_space(s.chars().last())) {
        (inner, right) = (stripped, true);
    }
    (inner.trim(), left, right)
}

enum End {
    Text,
    Block,
    /// Holds the text after `else`.
    Else(String),
}

type Pieces = std::iter::Peekable<std::vec::IntoIter<Piece>>;

fn nodes(pieces: &mut Pieces, depth: usize) -> Result<(Vec<Node>, End)> {
    if depth > DEPTH_MAX {
        return syntax_error("blocks are nested too deep");
    }

    let mut nodes = Vec::new();
    while let Some(piece) = pieces.next() {
        let action = match piece {
            Piece::Text(text) if text.is_empty() => continue,
            Piece::Text(text) => {
                nodes.push(Node::Text(text));
                continue;
            }
            Piece::Action(action) => action,
        };

        let (word, rest) = action.split_once(char::is_whitespace).unwrap_or((&action, ""));
        match word {
            "" => return Err(ParseError::Empty),
            _ if action.starts_with("/*") => {}
            "end" => return Ok((nodes, End::Block)),
            "else" => return Ok((nodes, End::Else(rest.trim().to_owned()))),
            "if" => nodes.push(block(BlockKind::If, rest, pieces, depth)?),
            "range" => nodes.push(block(BlockKind::Range, rest, pieces, depth)?),
            "with" => nodes.push(block(BlockKind::With, rest, pieces, depth)?),
            _ => nodes.push(plain(&action)?),
        }
    }
    Ok((nodes, End::Text))
}

/// Parses an action that does not open a block.
fn plain(action: &str) -> Result<Node> {
    if let Some((name, value)) = action.split_once('=')
        && let Some(name) = variable(name.trim())
    {
        return Ok(Node::Assign(name, pipeline(value)?));
    }
    let (names, value) = split_declaration(action, 1)?;
    let value = pipeline(value)?;
    Ok(match names.into_iter().next() {
        Some(name) => Node::Declare(name, value),
        None => Node::Show(value),
    })
}

/// Splits an action such as `$key, $value := .Labels` into its variables and its pipeline.
fn split_declaration(action: &str, names_max: usize) -> Result<(Vec<String>, &str)> {
    let Some((before, value)) = action.split_once(":=") else {
        return Ok((Vec::new(), action));
    };
    let names: Option<Vec<String>> = before.split(',').map(|name| variable(name.trim())).collect();
    match names {
        Some(names) if names.len() > names_max => {
            syntax_error(format!("too many variables in \"{action}\""))
        }
        Some(names) => Ok((names, value)),
        // The `:=` is inside a string.
        None => Ok((Vec::new(), action)),
    }
}

fn variable(word: &str) -> Option<String> {
    /// Loops copy and compare names without charging the budget, so their length is limited.
    const NAME_BYTES_MAX: usize = 256;
    let name = word.strip_prefix('$')?;
    let is_name = (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.chars().all(|c| c.is_alphanumeric() || c == '_');
    is_name.then(|| name.to_owned())
}

fn block(kind: BlockKind, over: &str, pieces: &mut Pieces, depth: usize) -> Result<Node> {
    let names_max = if kind == BlockKind::Range { 2 } else { 1 };
    let (names, over) = split_declaration(over, names_max)?;
    let over = pipeline(over)?;
    let (body, end) = nodes(pieces, depth + 1)?;
    let otherwise = match end {
        End::Block => Vec::new(),
        End::Text => return syntax_error("{{end}} is missing"),
        End::Else(rest) => otherwise(&rest, pieces, depth + 1)?,
    };
    Ok(Node::Block(Block { kind, names, over, body, otherwise }))
}

/// Parses an `else` branch. `words` is the text after the keyword.
fn otherwise(words: &str, pieces: &mut Pieces, depth: usize) -> Result<Vec<Node>> {
    match words.split_once(char::is_whitespace) {
        Some(("if", over)) => Ok(vec![block(BlockKind::If, over, pieces, depth)?]),
        Some(("with", over)) => Ok(vec![block(BlockKind::With, over, pieces, depth)?]),
        None if words.is_empty() => match nodes(pieces, depth)? {
            (otherwise, End::Block) => Ok(otherwise),
            _ => syntax_error("{{end}} is missing"),
        },
        _ => syntax_error(format!("unexpected \"{words}\" after else")),
    }
}

fn pipeline(text: &str) -> Result<Pipeline> {
    let tokens = tokens(text)?;
    let mut rest = tokens.as_slice();
    let parsed = calls(&mut rest, 0)?;
    match rest {
        [] => Ok(parsed),
        _ => syntax_error(format!("unexpected \")\" in \"{text}\"")),
    }
}

fn calls(rest: &mut &[Token], depth: usize) -> Result<Pipeline> {
    if depth > DEPTH_MAX {
        return syntax_error("parentheses are nested too deep");
    }

    let mut calls = vec![Vec::new()];
    while let Some((token, after)) = rest.split_first() {
        let term = match token {
            Token::Close => break,
            Token::Pipe => {
                *rest = after;
                calls.push(Vec::new());
                continue;
            }
            Token::Open => {
                *rest = after;
                let nested = Term::Nested(calls_closed(rest, depth)?);
                push(&mut calls, nested);
                continue;
            }
            Token::Literal(value) => Term::Literal(value.clone()),
            Token::Word(word) => term(word)?,
        };
        *rest = after;
        push(&mut calls, term);
    }

    if calls.iter().any(Vec::is_empty) { Err(ParseError::Empty) } else { Ok(calls) }
}

fn calls_closed(rest: &mut &[Token], depth: usize) -> Result<Pipeline> {
    let nested = calls(rest, depth + 1)?;
    let Some((Token::Close, after)) = rest.split_first() else {
        return syntax_error("\")\" is missing");
    };
    *rest = after;

    // `(index .A 0).B` reads a field of the parenthesized result.
    if let Some((Token::Word(word), after)) = rest.split_first()
        && let Some(fields) = word.strip_prefix("\u{0}.")
    {
        *rest = after;
        return Ok(vec![vec![Term::Nested(nested)], vec![path(None, fields)?]]);
    }
    Ok(nested)
}

fn push(calls: &mut Pipeline, term: Term) {
    if let Some(call) = calls.last_mut() {
        call.push(term);
    }
}

fn term(word: &str) -> Result<Term> {
    if let Some(word) = word.strip_prefix('$') {
        let (name, fields) = word.split_once('.').unwrap_or((word, ""));
        return path(Some(name.to_owned()), fields);
    }
    if let Some(fields) = word.strip_prefix('.') {
        return path(None, fields);
    }

    match word {
        "true" => Ok(Term::Literal(Literal::Bool(true))),
        "false" => Ok(Term::Literal(Literal::Bool(false))),
        "nil" => Ok(Term::Literal(Literal::Nil)),
        _ => match word.parse::<i64>() {
            Ok(number) => Ok(Term::Literal(Literal::Number(number))),
            Err(_) => Ok(Term::Function(word.to_owned())),
        },
    }
}

fn path(variable: Option<String>, fields: &str) -> Result<Term> {
    let fields: Vec<_> =
        fields.split('.').filter(|_| !fields.is_empty()).map(str::to_owned).collect();
    // Everything after `.Service.Labels` is the name of a label, which may have dots anywhere.
    let is_label = fields.len() > 2 && fields[..2] == ["Service", "Labels"];
    if !is_label && fields.iter().any(String::is_empty) {
        syntax_error(format!("a field has no name in \".{}\"", fields.join(".")))
    } else {
        Ok(Term::Path { variable, fields })
    }
}

#[derive(Debug)]
enum Token {
    Open,
    Close,
    Pipe,
    Literal(Literal),
    Word(String),
}

fn tokens(text: &str) -> Result<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let (token, after) = match first {
            '(' => (Token::Open, &rest[1..]),
            ')' => (Token::Close, &rest[1..]),
            '|' => (Token::Pipe, &rest[1..]),
            '"' | '`' => string_literal(rest, first)?,
            _ => {
                let end = rest.find(|c: char| c.is_whitespace() || "()|\"`".contains(c));
                let (word, after) = rest.split_at(end.unwrap_or(rest.len()));

                // A field directly after `)` is marked with a NUL, for `calls_closed`.
                let chained = matches!(tokens.last(), Some(Token::Close))
                    && word.starts_with('.')
                    && text[..text.len() - rest.len()].ends_with(')');
                let mark = if chained { "\u{0}" } else { "" };
                (Token::Word(format!("{mark}{word}")), after)
            }
        };

        tokens.push(token);
        rest = after.trim_start();
    }
    Ok(tokens)
}

fn string_literal(text: &str, quote: char) -> Result<(Token, &str)> {
    let mut value = String::new();
    let mut literal: fn(String) -> Literal = Literal::Text;
    let mut chars = text.char_indices().skip(1);
    while let Some((offset, c)) = chars.next() {
        match c {
            _ if c == quote => {
                return Ok((Token::Literal(literal(value)), &text[offset + 1..]));
            }
            '\\' if quote == '"' => match chars.next() {
                Some((_, 'n')) => value.push('\n'),
                Some((_, 't')) => value.push('\t'),
                Some((_, 'r')) => value.push('\r'),
                Some((_, same @ ('"' | '\\'))) => value.push(same),
                Some((_, other)) => {
                    literal = Literal::TextWithUnknownEscape;
                    value.push(other);
                }
                None => break,
            },
            other => value.push(other),
        }
    }

    syntax_error(format!("a quoted text is not closed in {text}"))
}
