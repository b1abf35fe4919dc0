//! Conversion of `lvsctl doctor` findings.

use lvsmesh_core::doctor::Finding;

use crate::v1;

impl From<&Finding> for v1::Finding {
    fn from(finding: &Finding) -> Self {
        Self {
            name: finding.check.name().to_owned(),
            severity: finding.severity.name().to_owned(),
            what: finding.what.clone(),
            remedy: finding.remedy.clone(),
        }
    }
}
