//! The table of the sysctls that lvsmesh sets. The rest of its page is written by hand.

use lvsmesh_core::kernel_target::ipvs_sysctls::{Precedence, SYSCTL_RULES};

const TABLE_START: &str = "<!-- Generated table: cargo run --bin pages -- --reference . -->";
const TABLE_END: &str = "<!-- End of the generated table -->";

/// Returns `page` with the current table between its two markers, or `None` if it lacks one of them.
pub(crate) fn replace_table(page: &str) -> Option<String> {
    let (before, rest) = page.split_once(TABLE_START)?;
    let (_, after) = rest.split_once(TABLE_END)?;
    Some(format!("{before}{TABLE_START}\n\n{}\n{TABLE_END}{after}", render_table()))
}

fn render_table() -> String {
    let mut table = "| sysctl | value | precedence | when |\n|---|---|---|---|\n".to_owned();
    for rule in SYSCTL_RULES {
        let precedence = match rule.precedence {
            Precedence::Default => "Default",
            Precedence::Required => "Required",
        };
        let condition = rule.condition.text;
        table += &format!("| `{}` | {} | {precedence} | {condition} |\n", rule.name, rule.value);
    }
    table
}
