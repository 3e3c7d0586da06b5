//! Property tests on seeded random input.

use serde_json::{Map, Value, json};
use types::entropy::{Entropy, SeededEntropy};

use super::Dir;
use crate::{Dialect, Options};

const CASES: u64 = 300;

const PIECES: [&str; 30] = [
    "$", "${", "}", "{", ":-", ":?", "+", "A", "_", "1", "0x", ".", "'", "\"", "\\", " ", "\t",
    "\n", "#", " #", "=", ":", ": ", "-", "/", "é", "\u{a0}", "null", "*", "&",
];

fn pick<'a, T>(random: &mut SeededEntropy, items: &'a [T]) -> &'a T {
    &items[random.below(items.len() as u64) as usize]
}

fn text(random: &mut SeededEntropy) -> String {
    (0..random.below(8)).map(|_| *pick(random, &PIECES)).collect()
}

fn tree(random: &mut SeededEntropy, keys: &[&str], depth: u64) -> Value {
    match random.below(if depth == 0 { 4 } else { 8 }) {
        0 => pick(random, &[json!(null), json!(true), json!(80), json!(-1)]).clone(),
        1 => json!(pick(random, keys)),
        2 | 3 => text(random).into(),
        4 | 5 => (0..random.below(3)).map(|_| tree(random, keys, depth - 1)).collect(),
        _ => (0..random.below(3))
            .map(|_| (*pick(random, keys), tree(random, keys, depth - 1)))
            .collect(),
    }
}

#[test]
fn any_text_survives_quoting_in_env_and_printing_the_model() {
    let dir = Dir::with(&[]);
    for seed in 0..CASES {
        let value = text(&mut SeededEntropy::new(seed));
        let escaped = value.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$");
        dir.write(".env", format!("A=\"{escaped}\"\n"));
        dir.write("compose.yaml", "services: {a: {image: a, environment: [A], command: [$A]}}");
        let project = dir.load(&Options::default()).unwrap();
        assert_eq!(project.model["services"]["a"]["environment"]["A"], value, "seed {seed}");
        dir.write("compose.yaml", project.to_yaml());
        let again = dir.load(&Options::default()).unwrap();
        assert_eq!(again.rendered(), project.rendered(), "seed {seed}");
    }
}

#[test]
fn no_value_of_any_key_and_no_env_file_causes_a_panic() {
    let table = crate::key_table();
    let mut keys: Vec<_> = table.lines().skip(2).filter_map(|row| row.split('`').nth(1)).collect();
    let count = keys.len();
    keys.extend([
        "a",
        "b",
        "type",
        "bind",
        "source",
        "target",
        "condition",
        "service",
        "path",
        "test",
        "external",
        "ipam",
    ]);
    let dir = Dir::with(&[]);
    for seed in 0..CASES * 10 {
        let random = &mut SeededEntropy::new(seed);
        for name in ["compose.yaml", "compose.override.yaml"] {
            let mut service = Map::from_iter([("image".to_owned(), json!("a"))]);
            service.insert(keys[seed as usize % count].to_owned(), tree(random, &keys, 3));
            let mut file = json!({"services": {"a": service, "b": {"image": "b"}}});
            if random.below(4) == 0 {
                file[*pick(random, &["services", "networks", "volumes", "secrets", "include"])] =
                    tree(random, &keys, 3);
            }
            dir.write(name, file.to_string());
        }
        dir.write(
            ".env",
            if seed % 10 == 0 { format!("A={}", text(random)) } else { String::new() },
        );
        for dialect in [Dialect::Compose, Dialect::Stack] {
            let options = Options { dialect, ..Options::default() };
            if let Ok(project) = dir.load(&options) {
                let _either_will_do = crate::Stack::of(&project, &dir.host());
                match dialect {
                    Dialect::Compose => assert!(project.to_yaml().starts_with("name: shop")),
                    Dialect::Stack => drop(project.differences(&dir.host(), &options)),
                }
            }
        }
    }
}
