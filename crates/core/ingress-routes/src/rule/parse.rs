//! Parses a rule. The syntax of Traefik 2 is converted to that of Traefik 3.

use std::str::FromStr;

use super::{Node, Rule, Test, Text};
use crate::network;
use crate::pattern::Pattern;

const RULE_BYTES_MAX: usize = 4_096;
const DEPTH_MAX: usize = 16;
const PATTERNS_MAX: usize = 16;

type Result<T> = std::result::Result<T, String>;

struct Parser<'a> {
    rest: &'a str,
    patterns: usize,
}

impl FromStr for Rule {
    type Err = String;

    fn from_str(rest: &str) -> Result<Self> {
        if rest.len() > RULE_BYTES_MAX {
            return Err(format!("a rule can have {RULE_BYTES_MAX} bytes"));
        }
        let mut parser = Parser { rest, patterns: 0 };
        let node = parser.any(0)?;
        if parser.rest.trim().is_empty() { Ok(Self(node)) } else { parser.expected("&& or ||") }
    }
}

impl Parser<'_> {
    fn expected<T>(&self, what: &str) -> Result<T> {
        Err(match self.rest.trim() {
            "" => format!("expected {what} at the end of the rule"),
            rest => format!("expected {what} before \"{rest:.30}\""),
        })
    }

    fn eat(&mut self, token: &str) -> bool {
        let rest = self.rest.trim_start().strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn any(&mut self, depth: usize) -> Result<Node> {
        let mut alternatives = Vec::new();
        while alternatives.is_empty() || self.eat("||") {
            let mut parts = Vec::new();
            while parts.is_empty() || self.eat("&&") {
                parts.push(self.operand(depth)?);
            }
            alternatives.push(Node::join(true, parts));
        }
        Ok(Node::join(false, alternatives))
    }

    fn operand(&mut self, depth: usize) -> Result<Node> {
        if depth > DEPTH_MAX {
            return Err(format!("a rule can be nested {DEPTH_MAX} deep"));
        }
        if self.eat("!") {
            return Ok(Node::Not(Box::new(self.operand(depth + 1)?)));
        }
        let node = if self.eat("(") { self.any(depth + 1)? } else { self.call()? };
        if self.eat(")") { Ok(node) } else { self.expected("a closing parenthesis") }
    }

    /// Reads a matcher up to its closing parenthesis.
    fn call(&mut self) -> Result<Node> {
        let text = self.rest.trim_start();
        self.rest = text.trim_start_matches(|c: char| c.is_ascii_alphabetic());
        let name = &text[..text.len() - self.rest.len()];
        if name.is_empty() || !self.eat("(") {
            self.rest = text;
            return self.expected("a matcher such as Host(`example.com`)");
        }

        let mut arguments = Vec::new();
        while arguments.is_empty() || self.eat(",") {
            arguments.push(self.string()?);
        }

        let function = name.to_ascii_lowercase();
        let tests = match (function.as_str(), &arguments[..]) {
            ("header" | "headers", [name, value]) => {
                vec![Test::Header(name.to_ascii_lowercase(), exactly(value))]
            }
            ("headerregexp" | "headersregexp", [name, value]) => {
                vec![Test::Header(name.to_ascii_lowercase(), self.like(value)?)]
            }
            ("queryregexp", [name, value]) => vec![Test::Query(name.clone(), self.like(value)?)],
            ("query", [name, value]) if !name.contains('=') => {
                vec![Test::Query(name.clone(), exactly(value))]
            }
            ("header" | "headers" | "headerregexp" | "headersregexp" | "queryregexp", _) => {
                return Err(format!("{name} takes a name and a value"));
            }
            _ => {
                let tests = arguments.iter().map(|one| self.test(name, one));
                tests.collect::<Result<_>>()?
            }
        };

        let nodes = tests.into_iter().map(Node::Test).collect();
        Ok(Node::join(function == "query", nodes))
    }

    fn string(&mut self) -> Result<String> {
        let mut quotes = ["`", "\""].into_iter();
        let Some(quote) = quotes.find(|quote| self.eat(quote)) else {
            return self.expected("a value in backquotes");
        };
        match self.rest.split_once(quote) {
            Some((value, rest)) if !value.contains(|c: char| c == '`' || c.is_control()) => {
                self.rest = rest;
                Ok(match quote {
                    "`" => value.to_owned(),
                    _ => value.replace("\\\\", "\\"),
                })
            }
            _ => self.expected("a closing quote"),
        }
    }

    fn like(&mut self, text: &str) -> Result<Text> {
        self.patterns += 1;
        if self.patterns > PATTERNS_MAX {
            return Err(format!("a rule can have {PATTERNS_MAX} regular expressions"));
        }
        Pattern::new(text).map(Text::Like)
    }

    fn test(&mut self, name: &str, value: &str) -> Result<Test> {
        let function = name.to_ascii_lowercase();
        Ok(match function.as_str() {
            "host" | "hostheader" => {
                Test::Host(exactly(&value.trim_end_matches('.').to_ascii_lowercase()))
            }
            "hostregexp" => Test::Host(match from_template(value, "[^.]+") {
                Some(pattern) => self.like(&format!("(?i)^{pattern}$"))?,
                None => self.like(value)?,
            }),
            "path" | "pathprefix" if !value.starts_with('/') => {
                return Err(format!("the path {value:?} does not begin with a slash"));
            }
            "path" => Test::Path(match from_template(value, "[^/]+") {
                Some(pattern) => self.like(&format!("^{pattern}$"))?,
                None => exactly(value),
            }),
            "pathprefix" => match from_template(value, "[^/]+") {
                Some(pattern) => Test::Path(self.like(&format!("^{pattern}"))?),
                None => Test::PathPrefix(value.to_owned()),
            },
            "pathregexp" => Test::Path(self.like(value)?),
            "method" => Test::Method(value.to_ascii_uppercase()),
            "query" => {
                let (key, value) = value.split_once('=').unwrap_or((value, ""));
                Test::Query(key.to_owned(), exactly(value))
            }
            "clientip" => {
                let invalid = || format!("{value:?} is not an address or a CIDR network");
                Test::ClientIp(network::parse(value).ok_or_else(invalid)?)
            }
            _ => {
                return Err(format!(
                    "unknown matcher {name}; use Host, HostRegexp, Path, PathPrefix, PathRegexp, \
                     Method, Header, HeaderRegexp, Query, QueryRegexp or ClientIP"
                ));
            }
        })
    }
}

fn exactly(text: &str) -> Text {
    Text::Exactly(text.to_owned())
}

/// Converts a template of Traefik 2, such as `{name:[a-z]+}.example.com`, to a regular expression.
/// Returns `None` if the text has no variable.
fn from_template(mut text: &str, default: &str) -> Option<String> {
    let mut pattern = String::new();
    while let Some((literal, rest)) = text.split_once('{') {
        if !rest.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
            return None;
        }

        let mut depth = 1;
        let end = rest.find(|c: char| {
            depth += i32::from(c == '{') - i32::from(c == '}');
            depth == 0
        })?;

        let variable = rest[..end].split_once(':').map_or(default, |(_, own)| own);
        pattern += &format!("{}(?:{variable})", regex_lite::escape(literal));
        text = &rest[end + 1..];
    }
    (!pattern.is_empty()).then(|| pattern + &regex_lite::escape(text))
}
