//! Detects kernel modules from `/sys/module` and the running release's lists (modules.builtin, modules.dep; depmod(8)).

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use lvsmesh_core::doctor::modules::Presence;

/// Returns whether each named kernel module is loaded, loadable or missing. Omits a module if that is unknown, because
/// containers hide the module lists.
#[must_use]
pub fn presence(names: impl IntoIterator<Item = String>) -> BTreeMap<String, Presence> {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let directory = Path::new("/lib/modules").join(release.trim());
    let read_list = |name: &str| fs::read_to_string(directory.join(name)).ok();
    let lists = read_list("modules.builtin").zip(read_list("modules.dep"));
    let presence_of = |name: String| {
        let loaded = Path::new("/sys/module").join(&name).exists();
        let presence = match (&lists, loaded) {
            (_, true) => Presence::There,
            (Some((built_in, loadable)), false) => presence_in_lists(&name, built_in, loadable),
            (None, false) => return None,
        };
        Some((name, presence))
    };
    names.into_iter().filter_map(presence_of).collect()
}

fn presence_in_lists(name: &str, built_in: &str, loadable: &str) -> Presence {
    // `kernel/net/netfilter/ipvs/ip_vs.ko.xz: kernel/lib/libcrc32c.ko.xz ...`
    let file = format!("/{name}.ko");
    let contains_module = |list: &str| {
        let files = list.lines().map(|line| line.split(':').next().unwrap_or_default());
        files.into_iter().any(|path| {
            path.split_once(&file).is_some_and(|(_, end)| end.is_empty() || end.starts_with('.'))
        })
    };
    match (contains_module(built_in), contains_module(loadable)) {
        (true, _) => Presence::There,
        (false, true) => Presence::Loadable,
        (false, false) => Presence::Missing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_lookup_matches_the_full_name() {
        let built_in = "kernel/net/ipv4/ipip.ko\n";
        let loadable = "kernel/net/netfilter/ipvs/ip_vs_wlc.ko.xz: kernel/net/netfilter/ipvs/ip_vs.ko.xz\nkernel/net/ipv4/fou.ko:\n";
        #[rustfmt::skip]
        let cases = [
            ("ipip",      Presence::There),
            ("ip_vs_wlc", Presence::Loadable),
            ("fou",       Presence::Loadable),
            ("ip_vs",     Presence::Missing),
            ("ip_vs_w",   Presence::Missing),
        ];
        for (name, expected) in cases {
            assert_eq!(presence_in_lists(name, built_in, loadable), expected, "{name}");
        }
    }
}
