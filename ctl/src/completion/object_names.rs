//! The names that there are.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Command, CommandFactory as _};
use clap_complete::engine::CompletionCandidate;
use lvsmesh_core::document;
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_proto::v1;

use super::command_line::Line;
use crate::args::Args;
use crate::completion_argument_kinds::Names;
use crate::config::contexts::Contexts;
use crate::render::time;

/// A word, and what it is.
fn word(word: &str, about: &str) -> CompletionCandidate {
    CompletionCandidate::new(word).help((!about.is_empty()).then(|| about.to_owned().into()))
}

/// Each word once, with what was said of it first.
fn once<'a>(words: impl IntoIterator<Item = (&'a String, &'a String)>) -> Vec<CompletionCandidate> {
    let mut seen = BTreeSet::new();
    let words = words.into_iter().filter(|(text, _)| seen.insert(*text));
    words.map(|(text, about)| word(text, about)).collect()
}

/// Those that there are; none if nobody can be asked.
pub(super) fn there(names: Names, line: &Line) -> Vec<CompletionCandidate> {
    match names {
        Names::Nodes | Names::Directors => {
            let director = |it: &v1::NodeStatus| it.roles.iter().any(|role| role == "director");
            let nodes = line.status().nodes.into_iter();
            let nodes = nodes.filter(|node| names == Names::Nodes || director(node));
            nodes.map(|node| word(&node.name, &node.roles.join(", "))).collect()
        }
        Names::Services => {
            let about = |it: &v1::ServiceStatus| word(&it.name, &it.listens.join(", "));
            line.status().services.iter().map(about).collect()
        }
        Names::Pools => {
            let about =
                |it: &v1::PoolStatus| word(&it.name, &format!("{} real servers", it.real_servers));
            line.status().pools.iter().map(about).collect()
        }
        Names::Vips => {
            let about = |it: &v1::VipStatus| word(&it.name, &it.addresses.join(", "));
            line.status().vips.iter().map(about).collect()
        }
        Names::Objects => match line.values("part").first().map(String::as_str) {
            Some("fleet") => vec![],
            Some("pools") => there(Names::Pools, line),
            Some("vips") => there(Names::Vips, line),
            None if line.begins("pool") => there(Names::Pools, line),
            None if line.begins("vip") => there(Names::Vips, line),
            Some(_) | None => there(Names::Services, line),
        },
        Names::Keys => {
            let kind = if line.begins("vip") {
                "Vip"
            } else if line.begins("pool") {
                "Pool"
            } else if line.begins("fleet") {
                "Fleet"
            } else {
                "Service"
            };
            let keys =
                document::objects().filter(|it| it.name == kind).flat_map(document::Object::names);
            let keys = keys.filter(|key| *key != "name");
            keys.map(|key| word(&format!("{key}="), "")).collect()
        }
        Names::RealServers => {
            let all = line.real_servers();
            let nodes = all.iter().filter(|it| !it.node.is_empty());
            let nodes = nodes.map(|it| (&it.node, &it.address));
            once(nodes.chain(all.iter().map(|it| (&it.address, &it.node))))
        }
        Names::Revisions => {
            let about = |it: &v1::Revision| {
                let changes = || it.changes.join("; ");
                let why = if it.message.is_empty() { changes() } else { it.message.clone() };
                word(
                    &it.revision.to_string(),
                    &format!("{} {}: {why}", time(it.unix_ms), it.author),
                )
            };
            line.revisions().iter().map(about).collect()
        }
        Names::Tokens => {
            let tokens = line.tokens();
            tokens.iter().map(|token| word(&token.id, &token.roles.join(", "))).collect()
        }
        Names::Operators => once(line.operators().iter().map(|one| (&one.name, &one.role))),
        Names::Roles => OperatorRole::ALL.into_iter().map(|it| word(it.name(), "")).collect(),
        Names::Contexts => {
            let home = std::env::var_os("HOME").map(PathBuf::from);
            let Some(contexts) = home.as_deref().map(Contexts::of) else { return vec![] };
            let fleet = |name| contexts.read(name).map(|file| file.fleet).unwrap_or_default();
            let names = contexts.all().unwrap_or_default();
            names.iter().map(|name| word(name, &fleet(name))).collect()
        }
        Names::Forms => [
            ("table", "human-readable"),
            ("wide", "a table with more columns"),
            ("json", "machine-readable"),
            ("yaml", "YAML"),
            ("jsonpath=", "selected fields: jsonpath={.services[*].name}"),
        ]
        .into_iter()
        .map(|(form, about)| word(form, about))
        .collect(),
        Names::Commands => {
            let mut command = Args::command();
            for word in line.values("verb") {
                let Some(next) = command.find_subcommand(&word) else { return vec![] };
                command = next.clone();
            }
            let about = |it: &Command| it.get_about().map(ToString::to_string);
            let commands = command.get_subcommands();
            commands.map(|it| word(it.get_name(), &about(it).unwrap_or_default())).collect()
        }
    }
}
