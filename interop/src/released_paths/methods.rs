//! Released names of methods that have been renamed.

use std::sync::Arc;

use crate::import::report::{Outcome, Report};

#[doc(hidden)]
impl Outcome {
    pub const fn words(self) -> &'static str {
        self.label()
    }
}

#[doc(hidden)]
impl Report {
    pub fn lead(&mut self, remarks: impl IntoIterator<Item = String>) {
        self.prepend_remarks(remarks);
    }

    pub fn lead_differences(&mut self, differences: Vec<String>) {
        self.prepend_behaviour_differences(differences);
    }

    pub fn lead_losses(&mut self) {
        self.prepend_loss_summary();
    }

    pub fn arrange(&mut self, files: &[Arc<str>]) {
        self.sort_lines(files);
    }
}
