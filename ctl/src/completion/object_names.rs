//! Completion candidates for each kind of argument.

use std::collections::BTreeSet;

use clap::{Command, CommandFactory as _};
use clap_complete::engine::CompletionCandidate;
use lvsmesh_core::document;
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_proto::v1;

use super::command_line::CommandLine;
use crate::args::Args;
use crate::completion_argument_kinds::Names;
use crate::config::contexts::Contexts;
use crate::render::time;

fn candidate(word: &str, description: &str) -> CompletionCandidate {
    CompletionCandidate::new(word)
        .help((!description.is_empty()).then(|| description.to_owned().into()))
}

/// Builds candidates from `(value, description)` pairs, keeping the first of each duplicate value.
fn unique_candidates<'a>(
    words: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Vec<CompletionCandidate> {
    let mut seen = BTreeSet::new();
    let words = words.into_iter().filter(|(text, _)| seen.insert(*text));
    words.map(|(text, description)| candidate(text, description)).collect()
}

/// Returns the completion candidates for one kind of name. Names stored in the fleet are omitted if no agent responds.
pub(super) fn candidates(names: Names, line: &CommandLine) -> Vec<CompletionCandidate> {
    match names {
        Names::Nodes | Names::Directors => {
            let nodes = line.fetch_status().nodes.into_iter();
            let nodes = nodes.filter(|node| names == Names::Nodes || node.is_director());
            nodes.map(|node| candidate(&node.name, &node.roles.join(", "))).collect()
        }
        Names::Services => {
            let describe = |it: &v1::ServiceStatus| candidate(&it.name, &it.listens.join(", "));
            line.fetch_status().services.iter().map(describe).collect()
        }
        Names::Pools => {
            let describe = |it: &v1::PoolStatus| {
                candidate(&it.name, &format!("{} real servers", it.real_servers))
            };
            line.fetch_status().pools.iter().map(describe).collect()
        }
        Names::Vips => {
            let describe = |it: &v1::VipStatus| candidate(&it.name, &it.addresses.join(", "));
            line.fetch_status().vips.iter().map(describe).collect()
        }
        Names::ServicesAndVips => {
            let status = line.fetch_status();
            let services =
                status.services.iter().map(|it| (it.name.clone(), it.listens.join(", ")));
            let vips = status.vips.iter().map(|it| (it.name.clone(), it.addresses.join(", ")));
            let all: Vec<(String, String)> = services.chain(vips).collect();
            unique_candidates(all.iter().map(|pair| (&pair.0, &pair.1)))
        }
        Names::Objects => match line.argument_values("part").first().map(String::as_str) {
            Some("fleet") => vec![],
            Some("pools") => candidates(Names::Pools, line),
            Some("vips") => candidates(Names::Vips, line),
            None if line.has_subcommand("pool") => candidates(Names::Pools, line),
            None if line.has_subcommand("vip") => candidates(Names::Vips, line),
            Some(_) | None => candidates(Names::Services, line),
        },
        Names::DocumentKeys => {
            let kind = if line.has_subcommand("vip") {
                "Vip"
            } else if line.has_subcommand("pool") {
                "Pool"
            } else if line.has_subcommand("fleet") {
                "Fleet"
            } else {
                "Service"
            };
            let keys =
                document::objects().filter(|it| it.name == kind).flat_map(document::Object::names);
            let keys = keys.filter(|key| *key != "name");
            keys.map(|key| candidate(&format!("{key}="), "")).collect()
        }
        Names::RealServers | Names::DrainTargets => {
            let status = line.fetch_status();
            let all = line.real_servers(status.services);
            let wants_directors =
                names == Names::DrainTargets && line.argument_values("service").is_empty();
            let role = "director".to_owned();
            let directors = status.nodes.iter().filter(|it| wants_directors && it.is_director());
            let directors =
                directors.filter(|it| !line.has_subcommand("undrain") || it.state == "drained");
            let nodes = all.iter().filter(|it| !it.node.is_empty());
            let nodes = nodes.map(|it| (&it.node, &it.address));
            let nodes = nodes.chain(directors.map(|it| (&it.name, &role)));
            unique_candidates(nodes.chain(all.iter().map(|it| (&it.address, &it.node))))
        }
        Names::Revisions => {
            let describe = |it: &v1::Revision| {
                let changes = || it.changes.join("; ");
                let summary = if it.message.is_empty() { changes() } else { it.message.clone() };
                let description = format!("{} {}: {summary}", time(it.unix_ms), it.author);
                candidate(&it.revision.to_string(), &description)
            };
            line.fetch_revisions().iter().map(describe).collect()
        }
        Names::Tokens => {
            let tokens = line.fetch_tokens();
            tokens.iter().map(|token| candidate(&token.id, &token.roles.join(", "))).collect()
        }
        Names::Operators => unique_candidates(
            line.fetch_operators().iter().map(|operator| (&operator.name, &operator.role)),
        ),
        Names::OperatorRoles => {
            OperatorRole::ALL.into_iter().map(|it| candidate(it.name(), "")).collect()
        }
        Names::Contexts => {
            let home = crate::config::home_directory();
            let Some(contexts) = home.as_deref().map(Contexts::in_home) else { return vec![] };
            let fleet = |name| contexts.read(name).map_or_default(|file| file.fleet);
            let names = contexts.names().unwrap_or_default();
            names.iter().map(|name| candidate(name, &fleet(name))).collect()
        }
        Names::OutputFormats => [
            ("table", "human-readable"),
            ("wide", "a table with more columns"),
            ("json", "machine-readable"),
            ("yaml", "YAML"),
            ("jsonpath=", "selected fields: jsonpath={.services[*].name}"),
        ]
        .into_iter()
        .map(|(value, describe)| candidate(value, describe))
        .collect(),
        Names::Subcommands => {
            let mut command = Args::command();
            for word in line.argument_values("verb") {
                let Some(next) = command.find_subcommand(&word) else { return vec![] };
                command = next.clone();
            }
            let describe = |it: &Command| it.get_about().map(ToString::to_string);
            let commands = command.get_subcommands();
            commands.map(|it| candidate(it.get_name(), &describe(it).unwrap_or_default())).collect()
        }
    }
}
