//! An SNMP table, and the search in it.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::Value;

/// A column's number, and the function that returns its value. A row without a value is skipped in a walk.
pub(super) type Column<Row> = (u32, fn(&Row) -> Option<Value>);

#[derive(Debug)]
pub(super) struct Table<Row: 'static> {
    /// The OID of the table's entry, below the MIB's.
    entry: [u32; 3],
    /// In ascending order.
    columns: &'static [Column<Row>],
    /// The rows by their index.
    pub(super) rows: BTreeMap<Vec<u32>, Row>,
}

impl<Row> Table<Row> {
    pub(super) const fn new(entry: [u32; 3], columns: &'static [Column<Row>]) -> Self {
        Self { entry, columns, rows: BTreeMap::new() }
    }
}

/// SNMP's two read operations, for OIDs below the MIB's.
pub(super) trait Lookup {
    fn get(&self, oid: &[u32]) -> Option<Value>;
    fn get_next(&self, oid: &[u32]) -> Option<(Vec<u32>, Value)>;
}

impl<Row> Lookup for Table<Row> {
    fn get(&self, oid: &[u32]) -> Option<Value> {
        let (number, index) = oid.strip_prefix(&self.entry)?.split_first()?;
        let (_, value_of) = self.columns.iter().find(|(it, _)| it == number)?;
        value_of(self.rows.get(index)?)
    }

    fn get_next(&self, oid: &[u32]) -> Option<(Vec<u32>, Value)> {
        let oid = position_in(&self.entry, oid)?;
        self.columns.iter().find_map(|(number, value_of)| {
            let after = Bound::Excluded(position_in(&[*number], oid)?);
            let mut rows = self.rows.range::<[u32], _>((after, Bound::Unbounded));
            let (index, value) = rows.find_map(|(index, row)| Some((index, value_of(row)?)))?;
            Some(([self.entry.as_slice(), &[*number], index].concat(), value))
        })
    }
}

/// Returns the part of `oid` below `subtree`. It is empty if `oid` precedes the subtree, and `None` if it follows it.
pub(super) fn position_in<'a>(subtree: &[u32], oid: &'a [u32]) -> Option<&'a [u32]> {
    oid.strip_prefix(subtree).or_else(|| (oid < subtree).then_some([].as_slice()))
}
