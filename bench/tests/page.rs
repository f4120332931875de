//! Generates `docs/reference/report.md` from the doc comments of the report, and checks that the file is
//! current.
//!
//! Running this test with `QUORATE_REWRITE=1` rewrites the file.

use std::collections::VecDeque;
use std::fmt::Write as _;

const SOURCES: [&str; 6] = [
    include_str!("../src/measurement/across.rs"),
    include_str!("../src/throughput/details.rs"),
    include_str!("../src/measurement/report.rs"),
    include_str!("../src/measurement/trend.rs"),
    include_str!("../src/measurement/verdict.rs"),
    include_str!("../src/measurement/warning.rs"),
];

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/report.md");

const OPENING: &str = "\
# The report as JSON

`quorate bench --output json` prints the fields of `report`, and the field `details`. A type `T?` may be null, `[T]` is a list, and
`{T}` is an object whose keys are names. Any other type is a section below. A value that was not measured is null, and never 0.
Counts and rates cover the measured window, which follows the warm-up. `schema_version` increases when a field is removed or changes
its meaning, but not when a field is added. A test generates this page from the report's types.
";

/// A struct or an enum: its fields or variants with their types and comments.
struct Item {
    is_enum: bool,
    members: Vec<Member>,
}

struct Member {
    name: String,
    kind: String,
    comment: String,
}

/// Finds the struct or enum with this name. It relies on rustfmt's indentation to find its members.
fn item(name: &str) -> Option<Item> {
    // If serde converts a type to another one, the page describes the target type.
    let name = match name {
        "Summary" => "SummaryJson",
        name => name,
    };
    let heads = [
        format!("pub struct {name} {{"),
        format!("pub enum {name} {{"),
        format!("struct {name} {{"),
    ];
    let source = SOURCES.iter().find(|source| {
        let mut lines = source.lines();
        lines.any(|line| heads.iter().any(|head| head == line))
    })?;
    let lines: Vec<&str> = source.lines().collect();
    let start = lines
        .iter()
        .position(|line| heads.iter().any(|head| head == line))?;
    let body = lines[start + 1..].iter().take_while(|line| **line != "}");
    Some(Item {
        is_enum: lines[start] == heads[1],
        members: members(body.copied()),
    })
}

fn members<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<Member> {
    let mut members: Vec<Member> = Vec::new();
    let mut comment = Vec::new();
    for line in lines {
        let Some(line) = line.strip_prefix("    ") else {
            continue;
        };
        if let Some(text) = line.strip_prefix("/// ") {
            comment.push(text);
        } else if line.starts_with(char::is_alphabetic) {
            let line = line.trim_start_matches("pub ").trim_end_matches(',');
            let (name, kind) = line.split_once(": ").unwrap_or((line, ""));
            let name = name.split(" {").next().unwrap_or_default();
            members.push(Member {
                name: name.to_owned(),
                kind: kind.to_owned(),
                comment: comment.join(" "),
            });
            comment.clear();
        }
    }
    members
}

/// Converts a name to snake case, as serde does.
fn snake(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

/// Returns the page's notation for a Rust type. A struct or enum is also appended to `next`, the
/// queue of types that still need a section.
fn kind(rust: &str, next: &mut VecDeque<String>) -> String {
    let inner = |start: &str| rust.strip_prefix(start)?.strip_suffix('>');
    if let Some(inner) = inner("Option<") {
        return format!("{}?", kind(inner, next));
    }
    if let Some(inner) = inner("Vec<") {
        return format!("[{}]", kind(inner, next));
    }
    if let Some(inner) = inner("BTreeMap<String, ") {
        return format!("{{{}}}", kind(inner, next));
    }
    match rust {
        "String" | "&'static str" | "Warning" => "string".to_owned(),
        "bool" => "boolean".to_owned(),
        "f64" => "number".to_owned(),
        "[f64; 2]" => "[number]".to_owned(),
        "u16" | "u32" | "u64" | "usize" => "integer".to_owned(),
        name => {
            next.push_back(name.to_owned());
            snake(name)
        }
    }
}

fn fields(item: &Item, page: &mut String, next: &mut VecDeque<String>) {
    for member in &item.members {
        // `summary` is the only member that serde flattens.
        if member.name == "summary" {
            fields(&self::item("Summary").expect("it is there"), page, next);
            continue;
        }
        let kind = kind(&member.kind, next);
        write!(page, "- `{}` {kind}", member.name).expect("memory");
        if !member.comment.is_empty() {
            write!(page, ": {}", member.comment).expect("memory");
        }
        page.push('\n');
        if member.name == "warnings" {
            values(&self::item("Warning").expect("it is there"), page);
        }
    }
}

fn values(item: &Item, page: &mut String) {
    for member in &item.members {
        let name = snake(&member.name);
        writeln!(page, "  - `{name}`: {}", member.comment).expect("memory");
    }
}

fn written() -> String {
    let mut page = OPENING.to_owned();
    let mut next = VecDeque::from(["Report", "Details"].map(str::to_owned));
    let mut described = Vec::new();
    while let Some(name) = next.pop_front() {
        if described.contains(&name) {
            continue;
        }
        let item = item(&name).unwrap_or_else(|| panic!("{name} is in none of the sources"));
        write!(page, "\n## `{}`\n\n", snake(&name)).expect("memory");
        if item.is_enum {
            page.push_str("- `kind` string\n");
            values(&item, &mut page);
            page.push_str("- `...`: the location of the error, such as `node` and `group`\n");
        } else {
            fields(&item, &mut page, &mut next);
        }
        described.push(name);
    }
    page
}

#[test]
fn the_page_of_the_report_is_what_the_code_says() {
    let written = written();
    if std::env::var_os("QUORATE_REWRITE").is_some() {
        std::fs::write(PATH, &written).expect("writable");
    }
    let page = std::fs::read_to_string(PATH).unwrap_or_default();
    assert!(
        page == written,
        "docs/reference/report.md is out of date; run this test with QUORATE_REWRITE=1"
    );
}
