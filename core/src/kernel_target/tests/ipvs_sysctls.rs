//! Tests for the precedence between the rules for IPVS sysctls and the document.

use super::*;
use crate::kernel_target::ipvs_sysctls::{SYSCTL_RULES, Value};
use crate::model::ipvs::setting_named;

/// Returns the value of a sysctl on `lvs-1`, if the document has these `values`.
fn planned(document: &Document, values: &[(&'static str, i64)], name: &str) -> Option<i64> {
    let mut document = document.clone();
    document.fleet.ipvs.sysctls.values = values.iter().copied().collect();
    let sysctls = plan_node(&TestFleet::new(document).state, LVS_1, false).director.sysctls;
    sysctls.get(&Sysctl(format!("net/ipv4/vs/{name}"))).map(|want| want.value())
}

fn keeping_document() -> Document {
    let mut document = reference_document();
    document.fleet.ipvs.connections = Connections::Keep;
    document
}

fn with_routed_group(mut document: Document) -> Document {
    document.vips.push(Vip::new_routed("anycast", vec![ip(120)]));
    document
}

#[test]
fn rules_are_sorted_and_have_known_names_and_values_in_range() {
    assert!(SYSCTL_RULES.is_sorted_by_key(|rule| rule.name));
    for rule in SYSCTL_RULES {
        let setting = setting_named(rule.name).unwrap_or_else(|| panic!("{rule:?}"));
        let is_valid = match rule.value {
            Value::Fixed(value) => (setting.least..=setting.most).contains(&value),
            Value::OneBelow(other) => setting_named(other).is_some(),
            Value::Unchanged => true,
        };
        assert!(is_valid, "{rule:?}");
    }
}

#[test]
fn document_overrides_a_default() {
    let document = keeping_document();
    assert_eq!(planned(&document, &[], "sloppy_tcp"), Some(1));
    assert_eq!(planned(&document, &[("sloppy_tcp", 0)], "sloppy_tcp"), Some(0));
}

#[test]
fn required_value_overrides_the_profile_and_the_document() {
    let mut document = with_sync(reference_document());
    document.fleet.ipvs.sysctls.profile = SysctlProfile::Recommended;
    assert_eq!(planned(&document, &[], "backup_only"), Some(1));

    let document = with_routed_group(document);
    assert_eq!(planned(&document, &[], "backup_only"), Some(0));
    assert_eq!(planned(&document, &[("backup_only", 1)], "backup_only"), Some(0));
}

#[test]
fn first_rule_that_applies_decides() {
    let document = with_sync(keeping_document());
    let short_period = [("sync_period", 2)];
    assert_eq!(planned(&document, &[], "sync_threshold"), Some(2));
    assert_eq!(planned(&document, &short_period, "sync_threshold"), Some(1));
    assert_eq!(planned(&with_routed_group(document), &short_period, "sync_threshold"), Some(0));
}

#[test]
fn condition_reads_the_final_value_of_another_sysctl() {
    let document = keeping_document();
    assert_eq!(planned(&document, &[], "schedule_icmp"), Some(1));
    assert_eq!(planned(&document, &[("sloppy_tcp", 0)], "schedule_icmp"), None);
}
