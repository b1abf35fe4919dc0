//! Checks the imported scripts against this machine's files, as the script runner would.

use std::collections::BTreeSet;

use lvsmesh_common::scripts::{ConfiguredScript, Refusal};
use lvsmesh_interop::agent_config::{Entry, User};
use lvsmesh_interop::import::Import;

/// The packaged runner is root, whoever runs the import.
const RUNNER_UID: u32 = 0;

/// Reports each script that the runner would refuse as a difference. A missing one gets only a remark, because the
/// import need not run on a director.
pub(super) fn report_refusals(imported: &mut Import) {
    let (mut refused, mut missing) = (BTreeSet::new(), BTreeSet::new());
    for (_, file) in &imported.agents {
        for (key, section) in
            [("checks", &file.checks), ("track", &file.track), ("notify", &file.notify)]
        {
            for (name, entry) in &section.script {
                match find_refusal(entry) {
                    Some(Refusal::Permissions(cause)) => {
                        refused
                            .insert(format!("the agent would refuse {key}.script.{name}: {cause}"));
                    }
                    Some(Refusal::Missing(cause)) => {
                        missing.insert(cause);
                    }
                    None => {}
                }
            }
        }
    }
    if !missing.is_empty() {
        imported.report.remark(format!(
            "cannot check some scripts on this machine: {}. keepalived ignores a missing script, but the agent \
             counts it as failed: run `lvs-agent check-config` on every director",
            Vec::from_iter(missing).join("; ")
        ));
    }
    imported.report.prepend_behaviour_differences(Vec::from_iter(refused));
}

fn find_refusal(entry: &Entry) -> Option<Refusal> {
    let users = match entry.user.as_ref()? {
        User::One(name) => std::slice::from_ref(name),
        User::First(names) => names.as_slice(),
    };
    let script = ConfiguredScript {
        command: entry.command.as_deref()?,
        users,
        group: entry.group.as_deref(),
    };
    script.check(&[], RUNNER_UID).err()
}
