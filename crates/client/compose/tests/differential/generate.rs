//! Generates random projects. They avoid only the differences that the manual lists.

use serde_json::{Value, json};
use types::entropy::{Entropy, SeededEntropy};

/// Files by name.
pub(crate) type Case = Vec<(&'static str, String)>;

const NAMES: [&str; 4] = ["SET", "EMPTY", "TRICKY", "UNSET"];

const WORDS: [&str; 12] = ["a", "b c", "/", ":", ".", "=", "é", "#", "%", "@", ",", "1"];

/// Values of service keys, in their short and long forms.
const KEYS: [(&str, &[&str]); 17] = [
    ("environment", &["[A=1, B=2]", "{A: 3, C: }", "[SET, B]", "{B: '', D: x}"]),
    ("labels", &["[a=1, b]", "{a: 2, c: x}"]),
    ("command", &["a b", "[c]", "null", "[]"]),
    ("user", &["me", "you"]),
    (
        "ports",
        &[
            "['80:80', 81]",
            "['80:8080', '53:53/udp']",
            "['127.0.0.1:80:80', '90-91:70-71']",
            "[{target: 80, published: '80', mode: host}]",
            "['8000-8002:80', '[::1]::82']",
        ],
    ),
    (
        "volumes",
        &[
            "['./a:/a', 'data:/b:ro']",
            "['../c:/a:ro,z', /d]",
            "[{type: volume, source: data, target: /d}]",
            "['~/e:/e/', 'data:/a:nocopy']",
        ],
    ),
    ("dns", &["1.1.1.1", "[1.1.1.1, 9.9.9.9]"]),
    ("cap_add", &["[KILL]", "[CHOWN, KILL]"]),
    ("tmpfs", &["/run", "[/run, /tmp]"]),
    ("extra_hosts", &["['a:10.0.0.1']", "{a: 10.0.0.2, b: '::1'}", "['b=10.0.0.3']"]),
    ("networks", &["[front]", "{front: {aliases: [x]}, back: }", "{front: {aliases: [y, x]}}"]),
    (
        "depends_on",
        &[
            "[other]",
            "{other: {condition: service_healthy}}",
            "{other: {condition: service_started, required: false}}",
        ],
    ),
    (
        "logging",
        &["{driver: syslog, options: {tag: a}}", "{driver: local}", "{options: {mode: x}}"],
    ),
    ("healthcheck", &["{test: 'true', retries: 2}", "{test: [CMD, a], interval: 5s}"]),
    ("ulimits", &["{nofile: 10}", "{nofile: {soft: 1, hard: 2}, nproc: 3}"]),
    ("sysctls", &["[a.b=1]", "{a.b: 2, c: 3}"]),
    ("env_file", &["one.env", "[two.env, one.env]", "[{path: none.env, required: false}]"]),
];

pub(crate) struct Generator(SeededEntropy);

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SeededEntropy::new(seed))
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.0.below(items.len() as u64) as usize]
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.0.below(count) == 0
    }

    /// Up to `most` pieces.
    fn some(&mut self, most: u64, mut piece: impl FnMut(&mut Self) -> String) -> String {
        (0..self.0.below(most + 1)).map(|_| piece(self)).collect()
    }

    fn of(&mut self, most: u64, pieces: &[&str]) -> String {
        self.some(most, |g| g.pick(pieces).to_owned())
    }

    /// Randomly adds CRLF line endings or a byte order mark, as some editors do.
    fn saved(&mut self, text: String) -> String {
        match self.0.below(6) {
            0 => text.replace('\n', "\r\n"),
            1 => format!("\u{feff}{text}"),
            _ => text,
        }
    }

    fn template(&mut self, depth: u32) -> String {
        self.some(3, |g| {
            let name = g.pick(&NAMES);
            match g.0.below(40) {
                0 => g
                    .pick(&["${1}", "${}", "${SET!}", "${SET:}", "${ SET}", "${UNSET?no}"])
                    .to_owned(),
                1..8 => format!("${name}"),
                8..14 => format!("${{{name}}}"),
                14..18 => g.pick(&["$$", "$$SET", "$1", "$ ", "$-", "$${SET}"]).to_owned(),
                18..30 if depth > 0 => {
                    let operator = g.pick(&[":-", "-", ":+", "+"]);
                    format!("${{{name}{operator}{}}}", g.template(depth - 1))
                }
                _ => g.pick(&WORDS).to_owned(),
            }
        })
    }

    fn with_environment(values: [String; 4]) -> Case {
        let environment: Value = ["A", "B", "C", "D"].into_iter().zip(values).collect();
        let file = json!({"services": {"a": {"image": "a", "environment": environment}}});
        vec![("compose.yaml", file.to_string())]
    }

    pub(crate) fn compose_interpolation(&mut self) -> Case {
        Self::with_environment([(); 4].map(|()| self.template(2)))
    }

    pub(crate) fn stack_interpolation(&mut self) -> Case {
        let piece = |g: &mut Self| {
            let name = g.pick(&NAMES);
            let default = g.of(3, &["a", "b c", "/", ":", "$2y$05", "pa$word", "."]);
            match g.0.below(12) {
                0..2 => format!("${name}/"),
                2..4 => format!("${{{name}}}"),
                4 => "$$".to_owned(),
                5..9 => format!("${{{name}{}{default}}}", g.pick(&[":-", "-"])),
                _ => g.pick(&WORDS).to_owned(),
            }
        };
        let mut values = [(); 4].map(|()| self.some(4, piece));
        // Put the invalid variable last, because Docker drops the error if a valid one follows.
        if self.one_in(5) {
            values[0] += self.pick(&[
                "${1}",
                "${}",
                "$1",
                "${SET",
                "${UNSET?no}",
                "${EMPTY:?no}",
                "${SET:?no}",
            ]);
        }
        Self::with_environment(values)
    }

    fn env_line(&mut self) -> String {
        let name = self.pick(&["A", "B", "C", "SET", "a.b-c"]);
        let pieces = [
            "x", " ", "#", " #", "$A", "${B:-d}", "$SET", "$$", "=", "é", "\\n", "\\\\", "\\$A",
            "\\\"", "\\'", "\\q", "\\0101", "\t",
        ];
        let value = self.of(4, &pieces);
        let value = match self.0.below(5) {
            0 => format!("'{value}'"),
            1 => format!("\"{value}\""),
            2 => format!("\"{value}\n{value}\" # two lines"),
            _ => value,
        };
        match self.0.below(40) {
            0 => self.pick(&["A B=1\n", "A!=1\n", "A=\"open\n"]).to_owned(),
            1..4 => "\n  # a comment's text\n".to_owned(),
            4..7 => format!("{name}\n"),
            _ => {
                let (before, sign) =
                    (self.pick(&["", "", "export ", "  "]), self.pick(&["=", "=", " = ", ": "]));
                format!("{before}{name}{sign}{value}\n")
            }
        }
    }

    pub(crate) fn compose_env_files(&mut self) -> Case {
        let file = "services: {a: {image: a, env_file: [one.env, two.env], environment: [C, \
            'D=${A-none} $B']}}";
        let mut case = vec![("compose.yaml", file.to_owned())];
        for name in [".env", "one.env", "two.env"] {
            let text = self.some(4, Self::env_line);
            // Docker keeps the carriage return in a value of two lines.
            case.push((name, if text.contains("two lines") { text } else { self.saved(text) }));
        }
        case
    }

    /// A scalar in one of YAML's styles, for a key that is indented by six spaces.
    fn scalar(&mut self) -> String {
        let text = format!("x{}y", self.of(3, &["a", " ", "#", ":", "é", ",", "[", "-", "\t"]));
        let text = text.replace(": ", ":").replace(":\t", ":");
        match self.0.below(7) {
            0 => format!("'{text}''s:\tq'"),
            1 => format!("\"{text}\\n\\t\\u00e9\\\"\""),
            2 => format!("{}\n        {text}\n\n        b:\tc", self.pick(&["|", "|-", ">", ">-"])),
            3 => self.pick(&["*shared", "!!str 5", "yes", "off", "22:22", "''", "42"]).to_owned(),
            _ => text,
        }
    }

    fn yaml(&mut self, scalar: fn(&mut Self) -> String) -> String {
        let mut text = "x-a: &shared text\nx-b: &base {A: inherited, Z: z}\nservices:\n  \
            a:\n    image: a\n    environment:\n"
            .to_owned();
        text += self.pick(&["", "      <<: *base\n", "      <<: [*base, {Z: late, W: w}]\n"]);
        for name in ["A", "B", "C"] {
            let blank = self.pick(&[" ", "\t", "  ", " \t"]);
            text += &format!("      {name}:{blank}{}\n", scalar(self));
        }
        text
    }

    pub(crate) fn compose_yaml(&mut self) -> Case {
        let text = self.yaml(|g| {
            if g.one_in(2) {
                g.scalar()
            } else {
                g.pick(&["0", "1", "7", "-1", "+2", ".5"]).to_owned()
                    + &g.of(3, &["0", "1", "8", ".", "_", "x", "e3", "000"])
            }
        });
        let words = [
            "a", " ", "  ", "'b c'", "\"d e\"", "\\ ", "#", "''", "\"\\\"\"", "'\\'", "=", " && ",
            ";", " 2>", "\n",
        ];
        let text = format!("{text}    command: {}\n", json!(format!("run{}", self.of(6, &words))));
        vec![("compose.yaml", self.saved(text))]
    }

    pub(crate) fn stack_files(&mut self) -> Case {
        let first = self.yaml(Self::scalar) + "    env_file: one.env\n";
        let line = |g: &mut Self| {
            let value = g.of(3, &["x", " ", "\"", "'", " #", "$SET", "=", "\\n"]);
            g.pick(&["A=@\n", "E=@\n", "  F=@\n", "# @\n", "SET\n", "UNSET\n", "\n"])
                .replace('@', &value)
        };
        let env = self.some(5, line);
        let over = self.pick(&["[A=1, G=2]", "{B: b, H: h}", "[SET]", "[]"]);
        let second = format!("services: {{a: {{image: a, environment: {over}}}}}");
        vec![
            ("compose.yaml", self.saved(first)),
            ("one.env", self.saved(env)),
            ("second.yaml", second),
        ]
    }

    /// Some keys of a service, with tags if it is merged into another.
    fn service(&mut self, may_replace: bool) -> String {
        let mut text = "    image: a\n".to_owned();
        for (key, values) in KEYS {
            if self.one_in(2) {
                let tag = self.pick(&["", "", "", "", "!reset ", "!override "]);
                let value = self.pick(values);
                // Docker takes a tagged null for the text "null".
                let tag = if may_replace && value != "null" { tag } else { "" };
                text += &format!("    {key}: {tag}{value}\n");
            }
        }
        text
    }

    pub(crate) fn compose_merging(&mut self) -> Case {
        let rest = "  other: {image: a}\nnetworks: {front: , back: }\nvolumes: {data: }\n";
        let (under, over) = (self.service(false), self.service(true));
        let mut case = match self.0.below(4) {
            0 => vec![
                ("compose.yaml", format!("services:\n  a:\n{under}{rest}")),
                ("compose.override.yaml", format!("services:\n  a:\n{over}")),
            ],
            1 => vec![(
                "compose.yaml",
                format!("services:\n  base:\n{under}  a:\n    extends: base\n{over}{rest}"),
            )],
            2 => vec![
                (
                    "compose.yaml",
                    format!(
                        "services:\n  a:\n    extends: {{file: lib/a.yml, service: \
                         base}}\n{over}{rest}"
                    ),
                ),
                ("lib/a.yml", format!("services:\n  base:\n{under}")),
            ],
            _ => vec![
                ("compose.yaml", "include: [{path: [lib/a.yml, lib/b.yml]}]\n".to_owned()),
                ("lib/a.yml", format!("services:\n  a:\n{under}{rest}")),
                ("lib/b.yml", format!("services:\n  a:\n{over}")),
            ],
        };
        for name in ["one.env", "two.env", "lib/one.env", "lib/two.env"] {
            case.push((name, format!("A=a\nFROM={name}\n")));
        }
        case
    }
}
