//! Lists the keys of an object for the help of its `add` and `set` commands, from the keys' declarations.

use lvsmesh_core::document::{self, Key, Kind};

const WIDTH: usize = 100;

/// Returns the help on the keys of the map named `map`. `example` is a complete command.
pub(crate) fn key_help(map: &str, example: &str) -> String {
    let keys = document::objects().filter(|it| it.name == map).flat_map(|it| it.keys);
    let keys: Vec<&Key> = keys.filter(|key| key.name != "name").collect();
    let mut text =
        format!("Example:\n  {example}\n\nKeys (docs/reference/document.md explains them):\n");
    text +=
        &wrap(keys.iter().filter(|key| nested_keys(key).is_empty()).map(|key| key.name.to_owned()));
    for key in keys {
        text +=
            &wrap(nested_keys(key).iter().map(|nested| format!("{}.{}", key.name, nested.name)));
    }
    text.trim_end().to_owned()
}

/// Returns the keys that can be set one by one below `key`. A list can be set only as a whole.
fn nested_keys(key: &Key) -> &'static [Key] {
    key.kind.object().filter(|_| !matches!(key.kind, Kind::List(_))).map_or(&[], |it| it.keys)
}

/// Joins `words` into indented lines.
fn wrap(words: impl Iterator<Item = String>) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut().filter(|line| line.len() + word.len() < WIDTH) {
            Some(line) => *line += &format!(" {word}"),
            None => lines.push(format!("  {word}")),
        }
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use crate::args::Args;

    #[test]
    fn help_of_each_add_and_set_command_lists_the_keys_of_its_object() {
        let cases = [
            ("vip", &["add", "set"][..], "vrrp.vrid"),
            ("pool", &["add", "set"], "check.kind"),
            ("service", &["add", "set"], "scheduler"),
            ("fleet", &["set"], "ipvs.notrack"),
        ];
        for (object, verbs, _) in cases {
            for verb in verbs {
                let mut program = Args::command();
                let command =
                    program.find_subcommand_mut(object).unwrap().find_subcommand_mut(verb).unwrap();
                let help = command.render_long_help().to_string();
                let (_, keys) = help.split_once("\nKeys").unwrap();
                for (other, _, key) in cases {
                    assert_eq!(keys.contains(key), other == object, "{object} {verb}: {help}");
                }
                assert_eq!(help.contains("scheduler=rr"), object == "service", "{help}");
            }
        }
    }
}
