//! Decides when one of lvsmesh's nftables tables is replaced, adopted, deleted or left alone.

use crate::kernel_diff::action::{Action, Op};

/// Operations and ownership changes for an nftables table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NftTableDiff {
    /// The operation, if any, that replaces or deletes the nftables table.
    pub ops: Vec<Op>,
    /// Whether to record the table as owned before the operation.
    pub record: bool,
    /// Whether the table is owned after the operation.
    pub settled: bool,
    /// Desired changes that cannot be made, each with the reason.
    pub withheld: Vec<String>,
}

/// The observed state of a table.
#[derive(Clone, Copy)]
pub(super) enum Found<'a> {
    Unasked,
    Unable(&'a str),
    Absent,
    Present { matches: bool },
}

/// The desired state of a table.
pub(super) struct NftTable<F> {
    pub(super) name: &'static str,
    /// What goes wrong without the table.
    pub(super) consequence: &'static str,
    /// Builds the action that writes the table. `None` if the table is not needed.
    pub(super) set: Option<F>,
    pub(super) clear: Action,
}

impl<F: FnOnce() -> Action> NftTable<F> {
    pub(super) fn diff(self, found: Found<'_>, is_owned: bool, source: &str) -> NftTableDiff {
        let Self { name, consequence, set, clear } = self;
        let keep =
            |owned| NftTableDiff { record: owned, settled: owned, ..NftTableDiff::default() };
        let withhold = |cause: &str| NftTableDiff {
            withheld: vec![format!("{consequence}: {cause}")],
            ..keep(is_owned)
        };
        let replace =
            |action, reason| NftTableDiff { ops: vec![Op { action, reason }], ..keep(true) };
        match (found, set) {
            (Found::Absent, None) => keep(false),
            (Found::Present { .. }, None) if is_owned => {
                let reason = format!("created by lvsmesh, and no service of {source} needs it");
                NftTableDiff { settled: false, ..replace(clear, reason) }
            }
            (Found::Unasked, _) | (Found::Unable(_) | Found::Present { .. }, None) => {
                keep(is_owned)
            }
            (Found::Unable(cause), Some(_)) => withhold(cause),
            (Found::Absent, Some(set)) => {
                replace(set(), format!("missing, but required by {source}"))
            }
            (Found::Present { matches: true }, Some(_)) => keep(true),
            (Found::Present { matches: false }, Some(set)) if is_owned => {
                replace(set(), format!("its rules differ from those of {source}"))
            }
            (Found::Present { matches: false }, Some(_)) => withhold(&format!(
                "the nftables table inet {name} exists but was not created by lvsmesh (if it is unused: \
                 `nft delete table inet {name}`)"
            )),
        }
    }
}
