//! Compares SNMP walks of the reference pair under keepalived, and imported under lvsmesh.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use crate::document::{CLIENT, LVS_1, LVS_2, RS_1};
use crate::fleet::{Fleet, Options};
use crate::lab::Lab;
use crate::peers::{Keepalived, Snmpd, Walk};
use crate::process::binary_path;
use crate::timing;

pub const VERSION: &str = "1.1.0";
/// `vrrpInstanceState` of the first instance, and its values.
pub const STATE: &str = "2.3.1.4.1";
pub const BACKUP: &str = "INTEGER: 1";
pub const MASTER: &str = "INTEGER: 2";
pub const FAULT: &str = "INTEGER: 3";

const TIMEOUT: Duration = Duration::from_secs(40);

/// The columns whose values differ, as `docs/reference/snmp.md` says: the version, the name, and the priorities.
const DIFFERING_COLUMNS: [&str; 4] = ["1.1.0", "2.3.1.2", "2.3.1.7", "2.3.1.8"];

/// `vrrpAddressAdvertising` of the second instance. keepalived 2.2.7 is right only for the first.
const WRONG_IN_KEEPALIVED: &str = "2.6.1.11.2.1";

/// `virtualServerName`, which keepalived has only with `snmp_name`.
const ADDED_COLUMN: &str = "3.3.1.71";

/// A fleet of two directors without a document, each with snmpd and a keepalived configuration.
#[derive(Debug)]
pub struct Pair {
    pub snmpd: [Snmpd; 2],
    pub fleet: Fleet,
    configs: [String; 2],
}

impl Pair {
    /// `edit` changes the reference configurations. Their `global_defs`, which name a mail server, are left out.
    #[must_use]
    pub fn start(edit: impl Fn(&str) -> String) -> Self {
        let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]);
        let fleet = Fleet::start_on(lab, &Options { without_witness: true, ..Options::default() });
        let files = [
            include_str!("../data/keepalived-master.conf"),
            include_str!("../data/keepalived-backup.conf"),
        ];
        let configs = files.map(|it| edit(&it[it.find("vrrp_instance").expect("an instance")..]));
        Self { snmpd: [LVS_1.0, LVS_2.0].map(|name| Snmpd::start(&fleet, name)), fleet, configs }
    }

    /// Starts keepalived on the first or the second director.
    #[must_use]
    pub fn start_keepalived(&self, director: usize) -> Keepalived {
        let (name, address) = [LVS_1, LVS_2][director];
        let settings = Snmpd::keepalived_settings(address);
        let config = format!("global_defs {{\n{settings}}}\n{}", self.configs[director]);
        Keepalived::start_with_config(&self.fleet.lab, self.fleet.lab.node(name), &config)
    }

    /// Imports both configurations, and applies the document.
    pub fn import(&self) {
        let mut command = Command::new(binary_path("lvsctl"));
        command.args([
            "import",
            "keepalived",
            "--no-strict",
            "--fleet",
            Options::default().fleet_name,
        ]);
        for (name, config) in [LVS_1.0, LVS_2.0].into_iter().zip(&self.configs) {
            let file = self.fleet.lab.directory(name).join("imported.conf");
            std::fs::write(&file, config).expect("the lab's directory is writable");
            command.arg("--node").arg(format!("{name}={}", file.display()));
        }
        let output = command.output().expect("lvsctl starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let _applied =
            self.fleet.ctl.apply(&String::from_utf8_lossy(&output.stdout), &[]).expect_success();
    }

    /// Waits until a director's objects have these values, and returns a walk that begins after that.
    #[track_caller]
    pub fn wait_for(&self, director: usize, expected: &[(&str, &str)]) -> Walk {
        let mut walk = Walk::new();
        let mut has_values = || {
            walk = self.snmpd[director].walk();
            expected.iter().all(|(oid, value)| walk.get(*oid).is_some_and(|it| it.contains(value)))
        };
        let found = timing::poll_until(TIMEOUT, || (has_values() && has_values()).then_some(()));
        assert!(found.is_some(), "expected {expected:?} on director {director}: {walk:#?}");
        walk
    }

    /// Waits until a director's walk agrees with `keepalived`'s.
    #[track_caller]
    pub fn wait_for_agreement(&self, director: usize, keepalived: &Walk) {
        let mut differences = Vec::new();
        let agrees = timing::poll_until(TIMEOUT, || {
            differences = compare(keepalived, &self.snmpd[director].walk());
            differences.is_empty().then_some(())
        });
        assert!(agrees.is_some(), "director {director} differs from keepalived: {differences:#?}");
    }
}

fn column_of(oid: &str) -> &str {
    oid.match_indices('.').nth(3).map_or(oid, |(end, _)| &oid[..end])
}

/// Whether the column counts traffic, which includes the fleet's own probes.
fn is_counter(column: &str) -> bool {
    let number = |table| column.strip_prefix(table).and_then(|it: &str| it.parse::<u32>().ok());
    matches!(number("3.3.1."), Some(27..=36 | 38..=50)) || matches!(number("3.4.1."), Some(14..=39))
}

/// Lists the differences in the columns that lvsmesh serves, and the tables that it lacks.
fn compare(keepalived: &Walk, lvsmesh: &Walk) -> Vec<String> {
    assert!(keepalived[VERSION].contains("Keepalived"), "{keepalived:#?}");
    let mut columns: BTreeSet<&str> = lvsmesh.keys().map(|oid| column_of(oid)).collect();
    columns.extend(["2.3.1.4", "2.6.1.3", "3.3.1.11", "3.3.1.27", "3.4.1.6", "3.4.1.15"]);
    columns.remove(ADDED_COLUMN);
    let oids: BTreeSet<&String> = keepalived.keys().chain(lvsmesh.keys()).collect();
    let mut differences = Vec::new();
    for oid in oids.into_iter().filter(|oid| columns.contains(column_of(oid))) {
        let is_exact = !is_counter(column_of(oid)) && !DIFFERING_COLUMNS.contains(&column_of(oid));
        let [expected, found] = [keepalived, lvsmesh].map(|walk| {
            let value = walk.get(oid)?;
            if is_exact { Some(value.as_str()) } else { value.split(':').next() }
        });
        if expected != found && oid != WRONG_IN_KEEPALIVED {
            differences.push(format!("{oid}: expected {expected:?}, found {found:?}"));
        }
    }
    if !lvsmesh.get(VERSION).is_some_and(|it| it.contains("lvsmesh")) {
        differences.push("lvsctl has not answered".to_owned());
    }
    differences
}
