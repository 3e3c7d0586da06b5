//! Rewrites unusual cron expressions, so that stored schedules keep their meaning.
//!
//! Stored by 0.7.0 and earlier, a schedule may have a spelling that the parser now rejects or reads
//! differently. Services, releases and backups of the cluster state all hold schedules, so they are
//! rewritten when they are read.

/// Each name with its number, in any field. A range that ends on Sunday ends with day 7.
const NAMES: [(&str, &str); 20] = [
    ("-SUN", "-7"),
    ("SUN", "0"),
    ("MON", "1"),
    ("TUE", "2"),
    ("WED", "3"),
    ("THU", "4"),
    ("FRI", "5"),
    ("SAT", "6"),
    ("JAN", "1"),
    ("FEB", "2"),
    ("MAR", "3"),
    ("APR", "4"),
    ("MAY", "5"),
    ("JUN", "6"),
    ("JUL", "7"),
    ("AUG", "8"),
    ("SEP", "9"),
    ("OCT", "10"),
    ("NOV", "11"),
    ("DEC", "12"),
];

/// The positions of fields in an expression that begins with seconds.
const DAY: usize = 3;
const WEEKDAY: usize = 5;
const YEAR: usize = 6;

/// Returns the usual spelling of an expression. An invalid one stays invalid.
pub(crate) fn normalize(expression: &str) -> String {
    if expression.contains('@') {
        return expression.to_owned();
    }

    let numeric = NAMES
        .iter()
        .fold(expression.to_uppercase(), |text, (name, number)| text.replace(name, number));
    let fields: Vec<_> = numeric.split_whitespace().collect();
    let first_position = usize::from(fields.len() == 5);
    let mut fields: Vec<_> =
        (first_position..).zip(fields).map(|(at, field)| normalize_field(at, field)).collect();

    // Where either day field may match and one has no entries, only the other one counts.
    if !crate::needs_both_days(expression)
        && !expression.contains(['?', '+'])
        && let Ok([day, weekday]) =
            fields.get_disjoint_mut([DAY - first_position, WEEKDAY - first_position])
        && day.is_empty() != weekday.is_empty()
    {
        let empty = if day.is_empty() { day } else { weekday };
        empty.push('*');
    }

    // Any other field without entries has never matched.
    if fields.iter().any(String::is_empty) { expression.to_owned() } else { fields.join(" ") }
}

fn normalize_field(position: usize, field: &str) -> String {
    // A plus sign before the weekdays asks for both day fields to match.
    let (sign, list) = field.split_at(usize::from(field.starts_with('+')));
    let entries: Vec<_> =
        list.split(',').filter_map(|entry| normalize_entry(position, list, entry)).collect();
    format!("{sign}{}", entries.join(","))
}

/// Returns `None` for an entry of a list that has no effect.
fn normalize_entry(position: usize, field: &str, entry: &str) -> Option<String> {
    match (position, entry) {
        (_, "") | (WEEKDAY, "L") => None,
        (DAY, "L") if field.contains("LW") => None,
        (DAY, _) if let Some((day, _)) = entry.split_once('W') => Some(format!("{day}W")),
        (WEEKDAY, _) if entry.ends_with('L') => {
            Some(format!("{}#L", entry.split(['#', 'L']).next().unwrap_or_default()))
        }
        (YEAR, _) if let Some(step) = entry.strip_prefix("*/") => Some(format!("1-5000/{step}")),
        _ => Some(entry.to_owned()),
    }
}
