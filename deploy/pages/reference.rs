//! The generated pages of `docs/reference`: commands from their `clap` definitions, and the document from the declarations of its keys.

use std::collections::BTreeMap;

use clap::{Arg, Command};
use lvsmesh_core::document::{DOCUMENT, Key, Kind, Object};
use lvsmesh_core::model::text;

const GENERATED: &str = "<!-- Generated: cargo run --bin pages -- --reference . -->";

/// A page: the notice, the hand-written preface, and the generated part.
pub(crate) fn page(preface: &str, body: &str) -> String {
    format!("{GENERATED}\n{preface}{body}")
}

/// Text for a cell of a Markdown table.
fn cell(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}

/// Options that at least this many commands share are described once.
const SHARED: usize = 4;

/// The global options, the shared options, and a section for each command.
pub(crate) fn commands(program: &Command) -> String {
    let mut program = program.clone().disable_help_subcommand(true);
    program.build();
    let mut leaves = Vec::new();
    collect(&program, program.get_name(), &mut leaves);

    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for option in leaves.iter().flat_map(|(_, command)| own_arguments(command)) {
        *counts.entry(row(option)).or_default() += usize::from(!option.is_positional());
    }
    counts.retain(|_, count| *count >= SHARED);

    let mut page = String::new();
    let global: Vec<String> = arguments(&program).map(row).collect();
    for (title, rows) in [("Options", global), ("Shared options", counts.keys().cloned().collect())]
    {
        page += &format!("\n## {title}\n{}", table(&rows));
    }
    page += "\n## Commands\n";
    for (name, command) in &leaves {
        let positional = own_arguments(command).filter(|argument| argument.is_positional());
        let synopsis: Vec<String> =
            [name.clone()].into_iter().chain(positional.map(usage)).collect();
        let about = command.get_long_about().or_else(|| command.get_about());
        let about = about.map(ToString::to_string).unwrap_or_default();
        page += &format!("\n### {name}\n\n");
        if synopsis.len() > 1 {
            page += &format!("`{}`\n\n", synopsis.join(" "));
        }
        page += &format!("{}.\n", about.trim_end().trim_end_matches('.'));
        let (shared, own): (Vec<&Arg>, Vec<&Arg>) =
            own_arguments(command).partition(|argument| counts.contains_key(&row(argument)));
        page += &table(&own.into_iter().map(row).collect::<Vec<_>>());
        let help = command
            .get_after_long_help()
            .or_else(|| command.get_after_help())
            .map(ToString::to_string);
        page.extend(help.map(|text| format!("\n```text\n{}\n```\n", text.trim_end())));
        if !shared.is_empty() {
            let names = shared.iter().filter_map(|option| option.get_long());
            let names: Vec<String> = names.map(|name| format!("`--{name}`")).collect();
            page += &format!(
                "\nAlso accepts the [shared options](#shared-options) {}.\n",
                names.join(", ")
            );
        }
    }
    page
}

fn collect<'a>(command: &'a Command, name: &str, leaves: &mut Vec<(String, &'a Command)>) {
    if !command.has_subcommands() {
        leaves.push((name.to_owned(), command));
    }
    for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
        collect(inner, &format!("{name} {}", inner.get_name()), leaves);
    }
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let built_in = |argument: &Arg| matches!(argument.get_long(), Some("help" | "version"));
    command.get_arguments().filter(move |argument| !argument.is_hide_set() && !built_in(argument))
}

fn own_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    arguments(command).filter(|argument| !argument.is_global_set())
}

/// `-f, --file FILE` or `[NAME]...`.
fn usage(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    format!("{short}{argument}").replace(['<', '>'], "")
}

fn row(argument: &Arg) -> String {
    let help = argument.get_long_help().or_else(|| argument.get_help());
    let help = help.map(ToString::to_string).unwrap_or_default();
    let mut sentences = vec![help.trim_end().trim_end_matches('.').to_owned()];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set());
        let values: Vec<String> = values.map(|value| format!("`{}`", value.get_name())).collect();
        if !values.iter().all(|value| help.contains(value)) {
            sentences.push(format!("One of {}", values.join(", ")));
        }
        // An empty string or 0 only marks the absence of a value.
        if let [default] = argument.get_default_values()
            && !default.is_empty()
            && default != "0"
        {
            sentences.push(format!("Default: `{}`", default.to_string_lossy()));
        }
    }
    if argument.is_required_set() && !argument.is_positional() {
        sentences.push("Required".to_owned());
    }
    format!("| `{}` | {} |\n", usage(argument), cell(&sentences.join(". ")))
}

fn table(rows: &[String]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    format!("\n| argument | meaning |\n|---|---|\n{}", rows.concat())
}

/// A section for each top-level key, with a row for each key below it.
pub(crate) fn document() -> String {
    let (mut page, mut tables) = (String::new(), Tables::default());
    for key in DOCUMENT.keys {
        let Some(object) = key.kind.object() else { continue };
        page += &format!(
            "\n## {}\n\n| key | values | default | meaning |\n|---|---|---|---|\n{}",
            key.name,
            tables.rows(&nested_path("", key), object)
        );
    }
    page + &format!("\nNot implemented, and refused by name: {}.\n", tables.planned.join(", "))
}

#[derive(Default)]
struct Tables {
    /// Where each kind of map is described. It is described once.
    described: BTreeMap<&'static str, String>,
    planned: Vec<String>,
}

impl Tables {
    fn rows(&mut self, path: &str, object: &'static Object) -> String {
        self.planned.extend(object.planned.iter().map(|key| format!("`{path}.{key}`")));
        let mut rows = String::new();
        for key in object.keys {
            let nested = key.kind.object();
            let earlier = nested.and_then(|nested| self.described.get(nested.name)).cloned();
            let values =
                earlier.as_ref().map_or_else(|| values(key.kind), |at| format!("as `{at}`"));
            let default = if key.required { "required" } else { key.default };
            rows += &format!(
                "| `{path}.{}` | {values} | {default} | {} |\n",
                key.name,
                cell(key.description)
            );
            if let (Some(nested), None) = (nested, earlier) {
                let path = nested_path(&format!("{path}."), key);
                rows += &self.rows(&path, nested);
                self.described.insert(nested.name, path);
            }
        }
        rows
    }
}

fn nested_path(prefix: &str, key: &Key) -> String {
    format!("{prefix}{}{}", key.name, if matches!(key.kind, Kind::List(_)) { "[]" } else { "" })
}

fn values(kind: Kind) -> String {
    match kind {
        Kind::Boolean => "boolean".to_owned(),
        Kind::Integer => "integer".to_owned(),
        Kind::Number(range) => format!("{} to {}", range.start(), range.end()),
        Kind::Range => "`N` or `N-M`".to_owned(),
        Kind::Duration(range) => {
            format!("{} to {}", text::duration(*range.start()), text::duration(*range.end()))
        }
        Kind::Text(format) => format.to_owned(),
        Kind::Name => "name".to_owned(),
        Kind::SecretFile => "secret file".to_owned(),
        Kind::Word(words) => format!("`{}`", words.values().join("`, `")),
        Kind::Map(_) => "map".to_owned(),
        Kind::List(Kind::Map(_)) => "list".to_owned(),
        Kind::List(item) => format!("list: {}", values(*item)),
        Kind::OneOrList(item) => format!("{} or list", values(*item)),
    }
}
