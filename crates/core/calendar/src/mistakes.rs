//! Explains why a cron expression is invalid. The parser's own errors do not name the field.

use croner::parser::CronParser;

struct Field {
    name: &'static str,
    values: &'static str,
}

/// The fields of the longest form of an expression.
const FIELDS: [Field; 7] = [
    Field { name: "second", values: "0-59" },
    Field { name: "minute", values: "0-59" },
    Field { name: "hour", values: "0-23" },
    Field { name: "day", values: "1-31" },
    Field { name: "month", values: "1-12 or JAN-DEC" },
    Field { name: "weekday", values: "0-7 or SUN-SAT" },
    Field { name: "year", values: "1-5000" },
];

/// Describes the first mistake in an expression that the parser has rejected.
pub(crate) fn explain(expression: &str) -> String {
    if expression.trim_start().starts_with('@') {
        return "the shorthands are @hourly, @daily, @weekly, @monthly and @yearly".to_owned();
    }

    let words: Vec<_> = expression.split_whitespace().collect();
    let first_position = match words.len() {
        5 => 1,
        6 | 7 => 0,
        count => return format!("it needs 5 to 7 fields, but has {count}"),
    };

    let mut positioned = (first_position..).zip(words);
    let Some((position, word)) = positioned.find(|(position, word)| !is_valid(*position, word))
    else {
        return "its fields cannot be combined".to_owned();
    };

    let Field { name, values } = FIELDS[position];
    let mut explanation = format!("the {name} {word:?} is invalid; its values are {values}");
    if word.contains('/') {
        explanation += ", and a step is written as */2 or FIRST-LAST/2";
    }
    explanation
}

/// Whether the parser accepts a word in this field when all other fields are `*`.
fn is_valid(position: usize, word: &str) -> bool {
    let mut words = ["*"; FIELDS.len()];
    words[position] = word;
    CronParser::builder().build().parse(&crate::spelling::normalize(&words.join(" "))).is_ok()
}
