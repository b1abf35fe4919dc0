//! The sysctl profile below feature level 6, where an unset profile and `kernel` are the same value.
//!
//! Those releases write `kernel` if there are `values`, and nothing otherwise. Both spellings are valid in their files,
//! so a document is converted instead of needing level 6. Without the conversion, old and new agents would disagree on
//! whether a document has changed.

use crate::model::{SysctlProfile, Sysctls};
use crate::version::Feature;

/// Returns the profile that a release of feature `level` stores for `sysctls`.
fn stored_profile(sysctls: &Sysctls, level: u32) -> SysctlProfile {
    if level >= Feature::ConnectionExpiry.level() || sysctls.profile == SysctlProfile::Recommended {
        sysctls.profile
    } else if sysctls.values.is_empty() {
        SysctlProfile::Unset
    } else {
        SysctlProfile::Kernel
    }
}

/// Whether releases below feature level 6 store the profile of `sysctls` as it is.
pub(crate) fn has_level_5_spelling(sysctls: &Sysctls) -> bool {
    stored_profile(sysctls, 5) == sysctls.profile
}

/// Replaces the profile with the one that a release of feature `level` stores.
pub fn fit_sysctl_profile(sysctls: &mut Sysctls, level: u32) {
    sysctls.profile = stored_profile(sysctls, level);
}

/// Restores the current profile if a client of feature `level` was shown another one and sent that back. Returns
/// whether it did.
pub(super) fn restore_sysctl_profile(sent: &mut Sysctls, current: &Sysctls, level: u32) -> bool {
    let shown = stored_profile(current, level);
    let is_sent_back =
        shown != current.profile && sent.profile == shown && stored_profile(sent, level) == shown;
    if is_sent_back {
        sent.profile = current.profile;
    }
    is_sent_back
}

#[cfg(test)]
mod tests {
    use super::SysctlProfile::{Kernel, Recommended, Unset};
    use super::*;
    use crate::document::changes;
    use crate::document::feature_level::{for_client, keep_hidden, needs};
    use crate::model::Document;

    fn document(profile: SysctlProfile, has_values: bool) -> Document {
        let mut document = Document::default();
        let values = has_values.then_some(("drop_entry", 1)).into_iter().collect();
        document.fleet.ipvs.sysctls = Sysctls { profile, values };
        document
    }

    #[test]
    fn older_client_sees_its_own_spelling_and_sends_it_back_without_effect() {
        let cases = [
            (Unset, false, Unset),
            (Unset, true, Kernel),
            (Kernel, false, Unset),
            (Kernel, true, Kernel),
            (Recommended, false, Recommended),
            (Recommended, true, Recommended),
        ];
        for (profile, has_values, shown) in cases {
            let current = document(profile, has_values);
            assert!(needs(&current).is_empty(), "no spelling raises the cluster version");
            assert_eq!(for_client(&current, 6), current);
            let mut sent = for_client(&current, 5);
            assert_eq!(sent, document(shown, has_values));
            let kept = keep_hidden(&mut sent, &current, 5);
            assert_eq!((sent, kept.is_empty()), (current, profile == shown));
        }
    }

    #[test]
    fn changes_omit_a_profile_that_only_follows_the_values() {
        let cases = [
            (document(Unset, false), document(Kernel, true), false),
            (document(Unset, false), document(Kernel, false), true),
            (document(Unset, true), document(Kernel, true), true),
            (document(Unset, false), document(Recommended, false), true),
        ];
        for (first, second, is_listed) in cases {
            for lines in [changes(&first, &second), changes(&second, &first)] {
                let [line] = lines.as_slice() else { panic!("{lines:?}") };
                assert_eq!(line.contains("ipvs.sysctls.profile"), is_listed, "{line}");
            }
        }
    }

    #[test]
    fn older_client_can_choose_another_profile() {
        let cases = [
            (document(Unset, false), document(Kernel, true)),
            (document(Unset, true), document(Kernel, false)),
            (document(Unset, true), document(Unset, false)),
            (document(Kernel, false), document(Recommended, false)),
        ];
        for (current, chosen) in cases {
            let mut sent = chosen.clone();
            assert!(keep_hidden(&mut sent, &current, 5).is_empty(), "{chosen:?}");
            assert_eq!(sent, chosen);
        }
    }
}
