//! VIP groups that fail over independently, as their clients and notify scripts see it.

mod commands;
mod failures;
mod guide;
mod join;
mod pair;
mod scene;
mod upgrade;

use lvsmesh_tests::document::{LVS_1, LVS_2, LVS_3};

const A: &str = LVS_1.0;
const B: &str = LVS_2.0;
const C: &str = LVS_3.0;
