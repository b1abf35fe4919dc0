//! The import parser and the layer check, on small crates.

use std::collections::BTreeSet;

use super::*;

fn imports_of(files: &[(&str, &str)]) -> Imports {
    find_imports(
        &files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect(),
    )
}

/// Asserts that the imports in `files`, formatted as `FROM > TO: NAMES`, equal `expected`.
#[track_caller]
fn assert_imports(files: &[(&str, &str)], expected: &[&str]) {
    let found: Vec<String> = imports_of(files)
        .iter()
        .map(|((from, to), names)| {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            format!("{from} > {to}: {}", names.join(" "))
        })
        .collect();
    assert_eq!(found, expected);
}

#[test]
fn mod_declarations_and_re_exports_do_not_count_as_imports() {
    let files = [
        ("lib.rs", "pub mod plan;"),
        (
            "plan.rs",
            "mod wanted; mod order; pub use wanted::Plan; pub(crate) use order::{self, sort as by_stage};",
        ),
        ("plan/wanted.rs", "pub struct Plan;"),
        ("plan/order.rs", "use super::Plan; pub fn sort(plan: Plan) {}"),
    ];
    assert_imports(&files, &["plan/order.rs > plan/wanted.rs: Plan"]);
}

#[test]
fn imports_between_parent_and_child_module_are_found_in_both_directions() {
    let files = [
        ("lib.rs", "mod plan;"),
        ("plan.rs", "mod order; pub struct Plan; fn plan() { order::sort(Plan) }"),
        ("plan/order.rs", "pub fn sort(plan: super::Plan) {}"),
    ];
    assert_imports(&files, &["plan.rs > plan/order.rs: sort", "plan/order.rs > plan.rs: Plan"]);
}

#[test]
fn calling_a_method_defined_in_another_file_counts_as_an_import() {
    let files = [
        ("lib.rs", "mod lease;"),
        (
            "lease.rs",
            "mod gate; pub struct Lease<T>(T); impl<T> Lease<T> { fn step(&self) { self.vote(); } }",
        ),
        (
            "lease/gate.rs",
            "use super::Lease; impl<T: Into<u8>> Lease<T> { pub fn vote(&self) {} fn unused(&self) {} }",
        ),
    ];
    assert_imports(
        &files,
        &["lease.rs > lease/gate.rs: vote()", "lease/gate.rs > lease.rs: Lease"],
    );
}

#[test]
fn renamed_imports_and_full_paths_are_found() {
    let files = [
        ("lib.rs", "mod a; mod b; mod c; mod d;"),
        ("a.rs", "use crate::b::B; pub struct A; struct Z(crate::d::D);"),
        ("b.rs", "use crate::{c::{C as Other}}; pub struct B;"),
        ("c.rs", "pub struct C; fn c() -> Option<crate::a::A> { None }"),
        ("d.rs", "pub struct D;"),
    ];
    assert_imports(
        &files,
        &["a.rs > b.rs: B", "a.rs > d.rs: D", "b.rs > c.rs: C", "c.rs > a.rs: A"],
    );
}

#[test]
fn test_code_comments_strings_and_other_crates_are_ignored() {
    assert_imports(
        &[
            ("lib.rs", "mod a; mod b; #[cfg(test)] mod fixtures;"),
            (
                "a.rs",
                r##"
                // use crate::b::B;
                /// [`crate::b::B`]
                const TEXT: &str = r#" " crate::b::B"#;
                const SIGNS: [char; 3] = ['"', '\'', 'b'];
                fn a<'a>(b: &'a str) { time::b::b(); b.b(); }
                #[cfg(test)]
                use crate::b::B;
                #[cfg(test)]
                mod tests { use crate::b::B; }
                "##,
            ),
            ("b.rs", "pub struct B; fn b() { crate::a::a(\"\\\"\") }"),
        ],
        &["b.rs > a.rs: a"],
    );
}

#[test]
fn module_and_glob_imports_count_only_the_names_that_are_used() {
    assert_imports(
        &[
            ("lib.rs", "mod a; mod b; mod c; mod d;"),
            (
                "a.rs",
                "use crate::{b, c::{self, inner}, d::*}; fn a(_: D) { b::first(); inner::second() }",
            ),
            ("b.rs", "pub fn first() {}"),
            ("c/mod.rs", "pub mod inner { pub fn second() { super::third() } } fn third() {}"),
            ("d.rs", "pub struct D; pub struct E;"),
        ],
        &["a.rs > b.rs: first", "a.rs > c/mod.rs: second", "a.rs > d.rs: D"],
    );
}

#[test]
fn import_from_a_higher_or_unlisted_layer_is_reported() {
    let found: Imports =
        [("x/src/top.rs", "x/src/low/deep.rs"), ("x/src/low.rs", "x/src/low/deep.rs")]
            .map(|(from, to)| ((from.to_owned(), to.to_owned()), BTreeSet::from(["it".to_owned()])))
            .into();
    assert_eq!(upward_imports(&found, "x", &["top", "low"]), []);
    let fault = [(
        "x/src/top".to_owned(),
        "x/src/low".to_owned(),
        "  x/src/top.rs takes from x/src/low/deep.rs: it\n".to_owned(),
    )];
    assert_eq!(upward_imports(&found, "x", &["low", "top"]), fault);
    assert_eq!(upward_imports(&found, "x", &["top"]), fault, "a module that the table lacks");
}
