//! The generated pages of `docs/reference`: commands from their `clap` definitions, and the document from the
//! declarations of its keys.

use std::collections::BTreeMap;

use clap::{Arg, Command};
use lvsmesh_core::change::preview::{Impact, key_impact};
use lvsmesh_core::document::{DOCUMENT, Key, Kind, Object};
use lvsmesh_core::model::text;

const GENERATED_NOTICE: &str = "<!-- Generated: cargo run --bin pages -- --reference . -->";

/// Renders a page from the notice, the preface and the generated body.
pub(crate) fn render_page(preface: &str, body: &str) -> String {
    format!("{GENERATED_NOTICE}\n{preface}{body}")
}

/// Collapses white space and escapes `|` for a Markdown table cell.
fn escape_cell(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}

/// Options that at least this many commands share are described once.
const SHARED_OPTION_THRESHOLD: usize = 4;

/// Renders the global options, the shared options, and a section for each command.
pub(crate) fn render_command_reference(program: &Command) -> String {
    let mut program = program.clone().disable_help_subcommand(true);
    program.build();
    let mut leaves = Vec::new();
    collect_leaf_commands(&program, program.get_name(), &mut leaves);

    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for option in leaves.iter().flat_map(|(_, command)| non_global_arguments(command)) {
        *counts.entry(argument_row(option)).or_default() += usize::from(!option.is_positional());
    }
    counts.retain(|_, count| *count >= SHARED_OPTION_THRESHOLD);

    let mut page = String::new();
    let global: Vec<String> = visible_arguments(&program).map(argument_row).collect();
    for (title, rows) in [("Options", global), ("Shared options", counts.keys().cloned().collect())]
    {
        page += &format!("\n## {title}\n{}", argument_table(&rows));
    }
    page += "\n## Commands\n";
    for (name, command) in &leaves {
        let positional = non_global_arguments(command).filter(|argument| argument.is_positional());
        let synopsis: Vec<String> =
            [name.clone()].into_iter().chain(positional.map(format_usage)).collect();
        let about = command.get_long_about().or_else(|| command.get_about());
        let about = about.map(ToString::to_string).unwrap_or_default();
        page += &format!("\n### {name}\n\n");
        if synopsis.len() > 1 {
            page += &format!("`{}`\n\n", synopsis.join(" "));
        }
        page += &format!("{}.\n", about.trim_end().trim_end_matches('.'));
        let (shared, own): (Vec<&Arg>, Vec<&Arg>) = non_global_arguments(command)
            .partition(|argument| counts.contains_key(&argument_row(argument)));
        page += &argument_table(&own.into_iter().map(argument_row).collect::<Vec<_>>());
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

fn collect_leaf_commands<'a>(
    command: &'a Command,
    name: &str,
    leaves: &mut Vec<(String, &'a Command)>,
) {
    if !command.has_subcommands() {
        leaves.push((name.to_owned(), command));
    }
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        collect_leaf_commands(subcommand, &format!("{name} {}", subcommand.get_name()), leaves);
    }
}

fn visible_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let built_in = |argument: &Arg| matches!(argument.get_long(), Some("help" | "version"));
    command.get_arguments().filter(move |argument| !argument.is_hide_set() && !built_in(argument))
}

fn non_global_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    visible_arguments(command).filter(|argument| !argument.is_global_set())
}

/// Formats an argument's usage, such as `-f, --file FILE` or `[NAME]...`.
fn format_usage(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    format!("{short}{argument}").replace(['<', '>'], "")
}

fn argument_row(argument: &Arg) -> String {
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
    format!("| `{}` | {} |\n", format_usage(argument), escape_cell(&sentences.join(". ")))
}

fn argument_table(rows: &[String]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    format!("\n| argument | meaning |\n|---|---|\n{}", rows.concat())
}

/// Renders the reference for the configuration document: a section for each top-level key, with a row per nested key.
pub(crate) fn render_document_reference() -> String {
    let (mut page, mut tables) = (String::new(), KeyTableRenderer::default());
    for key in DOCUMENT.keys {
        let Some(object) = key.kind.object() else { continue };
        let limit = if key.max_items > 0 {
            format!("A list of up to {}.\n\n", key.max_items)
        } else {
            String::new()
        };
        page += &format!(
            "\n## {}\n\n{limit}| key | values | default | meaning |\n|---|---|---|---|\n{}",
            key.name,
            tables.render_rows(&nested_path("", key), object)
        );
    }
    page += &format!(
        "\nNot implemented, and refused by name: {}.\n",
        tables.unimplemented_keys.join(", ")
    );
    page + &render_key_impacts()
}

/// Renders the worst effect on clients of a change to each key.
fn render_key_impacts() -> String {
    let mut text = "\n## What clients notice of a change\n\n\
        [`lvsctl plan`](../guides/changes.md#preview) works out the effect of a given change. This table has the worst\n\
        effect of each key. A change to any other key is harmless.\n\n\
        | effect | keys |\n|---|---|\n"
        .to_owned();
    let rows = [
        (Impact::Outage, "outage"),
        (Impact::Gap, "gap"),
        (Impact::Unpredictable, "cannot be predicted"),
    ];
    for (impact, name) in rows {
        let mut paths = Vec::new();
        for key in DOCUMENT.keys {
            paths.extend(
                key.kind
                    .object()
                    .into_iter()
                    .flat_map(|it| paths_with_impact(&nested_path("", key), it, impact)),
            );
        }
        text += &format!("| {name} | {} |\n", paths.join(", "));
    }
    text
}

/// Returns the keys below `path` with `impact`. A map that has the impact stands for its keys.
fn paths_with_impact(path: &str, object: &Object, impact: Impact) -> Vec<String> {
    let mut paths = Vec::new();
    for key in object.keys {
        if key_impact(object.name, key.name) == Some(impact) {
            paths.push(format!("`{path}.{}`", key.name));
        } else if let Some(nested) = key.kind.object() {
            paths.extend(paths_with_impact(&nested_path(&format!("{path}."), key), nested, impact));
        }
    }
    paths
}

#[derive(Default)]
struct KeyTableRenderer {
    /// The path at which each object type was first described. Later uses refer to that path.
    first_path_by_object_type: BTreeMap<&'static str, String>,
    unimplemented_keys: Vec<String>,
}

impl KeyTableRenderer {
    fn render_rows(&mut self, path: &str, object: &'static Object) -> String {
        self.unimplemented_keys.extend(object.planned.iter().map(|key| format!("`{path}.{key}`")));
        let mut rows = String::new();
        for key in object.keys {
            let nested = key.kind.object();
            let described_at =
                nested.and_then(|nested| self.first_path_by_object_type.get(nested.name)).cloned();
            let values = described_at
                .as_ref()
                .map_or_else(|| describe_values(key.kind), |at| format!("as `{at}`"));
            let values = if key.max_items > 0 {
                format!("{values}, up to {}", key.max_items)
            } else {
                values
            };
            let default = if key.required { "required" } else { key.default };
            rows += &format!(
                "| `{path}.{}` | {values} | {default} | {} |\n",
                key.name,
                escape_cell(key.description)
            );
            if let (Some(nested), None) = (nested, described_at) {
                let path = nested_path(&format!("{path}."), key);
                rows += &self.render_rows(&path, nested);
                self.first_path_by_object_type.insert(nested.name, path);
            }
        }
        rows
    }
}

fn nested_path(prefix: &str, key: &Key) -> String {
    format!("{prefix}{}{}", key.name, if matches!(key.kind, Kind::List(_)) { "[]" } else { "" })
}

fn describe_values(kind: Kind) -> String {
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
        Kind::List(item) => format!("list: {}", describe_values(*item)),
        Kind::OneOrList(item) => format!("{}, list or `none`", describe_values(*item)),
    }
}
