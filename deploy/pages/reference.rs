//! The generated pages of `docs/reference`: commands from their `clap` definitions, and the document from the
//! declarations of its keys.

use std::collections::BTreeMap;

use clap::{Arg, Command};
use lvsmesh_core::change::preview::{Impact, key_impact};
use lvsmesh_core::document::{DOCUMENT, Key, Kind, Object, objects};
use lvsmesh_core::model::text;

const GENERATED_NOTICE: &str = "<!-- Generated: cargo run --bin pages -- --reference . -->";

/// Renders a page from the notice, the preface and the generated body.
pub(crate) fn render_page(preface: &str, body: &str) -> String {
    format!("{GENERATED_NOTICE}\n{preface}{body}")
}

/// Options that at least this many commands share are described once.
const SHARED_OPTION_THRESHOLD: usize = 4;

/// Sets of options that commands accept only as a whole: a name for the set, and one of its options.
const OPTION_SETS: [(&str, &str); 3] =
    [("Change", "confirm-within"), ("Import", "vip-interface"), ("Setup", "track-process")];

/// Renders the global options, the options that commands share, and a section for each command.
pub(crate) fn render_command_reference(program: &Command) -> String {
    let mut program = program.clone().disable_help_subcommand(true);
    program.build();
    let mut leaves = Vec::new();
    collect_leaf_commands(&program, program.get_name(), &mut leaves);

    let mut shared_sections: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut first_command_by_help = BTreeMap::new();
    let mut commands = String::new();
    for (name, command) in &leaves {
        commands += &format!("\n### {name}\n\n");
        let positional: Vec<String> = command.get_positionals().map(format_usage).collect();
        if !positional.is_empty() {
            commands += &format!("`{name} {}`\n\n", positional.join(" "));
        }
        let about = command.get_long_about().or_else(|| command.get_about());
        let about = about.map_or_default(ToString::to_string);
        commands += &format!("{}.\n", about.trim_end().trim_end_matches('.'));

        let (mut own, mut links) = (Vec::new(), Vec::new());
        for argument in non_global_arguments(command) {
            let Some((section, label)) = shared_section(argument, &leaves) else {
                own.push(argument_item(argument));
                continue;
            };
            push_new(shared_sections.entry(section).or_default(), argument_item(argument));
            push_new(&mut links, format!("[{label}](#{}-options)", section.to_lowercase()));
        }
        if !own.is_empty() {
            commands += &format!("\n{}", own.concat());
        }
        if !links.is_empty() {
            commands += &format!("\nAlso accepts {}.\n", links.join(", "));
        }

        if let Some(help) = command.get_after_long_help().or_else(|| command.get_after_help()) {
            let help = help.to_string();
            // The document's reference has the keys.
            let help = help.split_once("\nKeys (").map_or(help.as_str(), |(examples, _)| examples);
            let first = *first_command_by_help.entry(help.to_owned()).or_insert(name);
            commands += &if first == name {
                format!("\n```text\n{}\n```\n", help.trim_end())
            } else {
                format!("\nSee also [`{first}`](#{}).\n", first.replace(' ', "-"))
            };
        }
    }

    let global: String = visible_arguments(&program).map(argument_item).collect();
    let mut page = format!("\n## Options\n\n{global}");
    for (section, items) in shared_sections {
        page += &format!("\n## {section} options\n\n{}", items.concat());
    }
    format!("{page}\n## Commands\n{commands}")
}

/// If `option` is described once for several commands, returns that section's name and the text of a link to it.
fn shared_section(option: &Arg, leaves: &[(String, &Command)]) -> Option<(&'static str, String)> {
    let long = option.get_long()?;
    let commands_with = |matches: &dyn Fn(&Arg) -> bool| -> Vec<&String> {
        let found = leaves.iter().filter(|(_, it)| non_global_arguments(it).any(matches));
        found.map(|(name, _)| name).collect()
    };
    let item = argument_item(option);
    let users = commands_with(&|it| it.get_long() == Some(long) && argument_item(it) == item);
    for (set, member) in OPTION_SETS {
        if users == commands_with(&|it| it.get_long() == Some(member)) {
            return Some((set, format!("the {} options", set.to_lowercase())));
        }
    }
    (users.len() >= SHARED_OPTION_THRESHOLD).then(|| ("Shared", format!("`--{long}`")))
}

fn push_new(items: &mut Vec<String>, item: String) {
    if !items.contains(&item) {
        items.push(item);
    }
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
    let short = argument.get_short().map_or_default(|short| format!("-{short}, "));
    format!("{short}{argument}").replace(['<', '>'], "")
}

fn argument_item(argument: &Arg) -> String {
    let help = argument.get_long_help().or_else(|| argument.get_help());
    let help = help.map_or_default(ToString::to_string);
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
    let mut item = format!("- `{}`:", format_usage(argument));
    for word in format!("{}.", sentences.join(". ")).split_whitespace() {
        let line_len = item.lines().last().map_or(0, str::len);
        item += if line_len + word.len() < MAX_LINE_LEN { " " } else { "\n  " };
        item += word;
    }
    item + "\n"
}

/// The width of the manual's lines.
const MAX_LINE_LEN: usize = 120;

/// Keys that at least this many maps have in common, such as those for TLS, are described once.
const SHARED_KEY_THRESHOLD: usize = 3;

const KEY_TABLE_HEADER: &str = "| key | values | default | meaning |\n|---|---|---|---|\n";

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
            "\n## {}\n\n{limit}{KEY_TABLE_HEADER}{}",
            key.name,
            tables.render_rows(&nested_path("", key), object)
        );
    }
    page += &format!(
        "\nNot implemented, and refused by name: {}.\n",
        tables.unimplemented_keys.join(", ")
    );
    page += &format!(
        "\n## Shared keys\n\nThese keys mean the same in every map whose row names them.\n\n{KEY_TABLE_HEADER}{}",
        tables.shared_rows.concat()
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
    shared_rows: Vec<String>,
    unimplemented_keys: Vec<String>,
}

impl KeyTableRenderer {
    fn render_rows(&mut self, path: &str, object: &'static Object) -> String {
        self.unimplemented_keys.extend(object.planned.iter().map(|key| format!("`{path}.{key}`")));
        let (mut rows, prefix) = (String::new(), format!("{path}."));
        for key in object.keys {
            let values = describe_values(key.kind);
            if is_shared(key) {
                push_new(&mut self.shared_rows, key_row("", key, &values, ""));
                continue;
            }
            let Some(nested) = key.kind.object() else {
                rows += &key_row(&prefix, key, &values, "");
                continue;
            };
            if let Some(first_path) = self.first_path_by_object_type.get(nested.name) {
                rows += &key_row(&prefix, key, &format!("as `{first_path}`"), "");
                continue;
            }
            let path = nested_path(&prefix, key);
            rows += &key_row(&prefix, key, &values, &shared_keys_remark(nested));
            rows += &self.render_rows(&path, nested);
            self.first_path_by_object_type.insert(nested.name, path);
        }
        rows
    }
}

fn is_shared(key: &Key) -> bool {
    let row = |key: &Key| key_row("", key, &describe_values(key.kind), "");
    let namesakes = objects().flat_map(|object| object.keys).filter(|it| it.name == key.name);
    namesakes.filter(|it| row(it) == row(key)).count() >= SHARED_KEY_THRESHOLD
}

/// Returns a sentence that names the shared keys of `object`, if it has any.
fn shared_keys_remark(object: &Object) -> String {
    let names: Vec<&str> =
        object.keys.iter().filter(|it| is_shared(it)).map(|it| it.name).collect();
    if names.is_empty() {
        return String::new();
    }
    format!(". [Shared keys](#shared-keys): `{}`", names.join("`, `"))
}

fn key_row(prefix: &str, key: &Key, values: &str, remark: &str) -> String {
    let limit =
        if key.max_items > 0 { format!(", up to {}", key.max_items) } else { String::new() };
    let default = if key.required { "required" } else { key.default };
    let meaning = key.description.replace('|', "\\|");
    format!("| `{prefix}{}` | {values}{limit} | {default} | {meaning}{remark} |\n", key.name)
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
