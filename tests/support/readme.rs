//! The example in the section "Set up a load balancer" of `README.md`.

use std::time::Duration;

use crate::document::LVS_1;
use crate::lab::Lab;
use crate::site::Site;
use crate::timing;

/// The name of the example's fleet.
pub const FLEET: &str = "shop";
/// The file in which the reader saves [`Example::document`].
pub const DOCUMENT_FILE: &str = "shop.yaml";

/// The code blocks of the section, in their order.
#[derive(Clone, Debug)]
pub struct Example {
    /// The commands that install the package and create the fleet.
    pub setup_commands: String,
    pub document: String,
    /// The commands that apply the document and show the status.
    pub apply_commands: String,
    /// Whole paragraphs of the output of `lvsctl status`.
    pub status_excerpt: String,
}

impl Example {
    /// Reads the README at run time, so that editing it does not rebuild the tests.
    #[must_use]
    pub fn read() -> Self {
        let readme = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md"))
            .expect("the tests are in the tree");
        let section = readme.split("\n## ").find(|it| it.starts_with("Set up a load balancer\n"));
        let section = section.expect("the README says how to install");
        let blocks: Vec<(&str, &str)> =
            section.split("```").skip(1).step_by(2).filter_map(|it| it.split_once('\n')).collect();
        let [("sh", setup), ("yaml", document), ("sh", apply), ("text", status)] = blocks[..]
        else {
            panic!("unexpected code blocks: {section}")
        };
        Self {
            setup_commands: setup.to_owned(),
            document: document.to_owned(),
            apply_commands: apply.to_owned(),
            status_excerpt: status.to_owned(),
        }
    }

    /// Runs the commands and applies the document. With IPVS, also fetches a page and compares the status.
    pub fn follow(&self, site: &Site) {
        site.run_commands(&self.setup_commands);
        let file = site.machine(LVS_1.0).host_path("/root").join(DOCUMENT_FILE);
        std::fs::write(file, &self.document).expect("there is room");
        if Lab::has_ipvs() {
            site.follow_instructions(&self.apply_commands);
            self.assert_status_matches(site);
        } else {
            // The service cannot become ready.
            site.follow_instructions(&self.apply_commands.replace(" --wait ready", ""));
        }
    }

    fn assert_status_matches(&self, site: &Site) {
        let mut status = String::new();
        let matched = timing::poll_until(Duration::from_secs(30), || {
            let output = site.machine(LVS_1.0).run("lvsctl status");
            status = String::from_utf8_lossy(&output.stdout).into_owned();
            let mut printed = status.trim_end().split("\n\n");
            let mut expected = self.status_excerpt.trim_end().split("\n\n");
            expected.all(|paragraph| printed.any(|it| it == paragraph)).then_some(())
        });
        assert!(matched.is_some(), "the README's excerpt is not in this status:\n{status}");
    }
}
