"""Tests the comparison of public items on a small crate."""

import json
import os
import subprocess
import tempfile
import unittest
from functools import cache
from pathlib import Path

from rust_api import Api

RELEASED = """
pub struct Vip { pub name: String, pub probe: bool }
impl Vip { pub fn kind(&self, _strict: bool) -> Option<Kind> { None } }
pub enum Kind { Plain, Routed { weight: u8 }, Marked(u32) }
pub trait Kernel { fn read(&mut self) -> Vip; }
pub fn parse(_text: &str) -> Vec<Vip> { vec![] }
"""


@cache
def api(source: str) -> Api:
    with tempfile.TemporaryDirectory() as directory:
        command = ["rustdoc", "-", "--crate-name=lvsmesh_x", "--edition=2024", "-Zunstable-options", "-o", directory]
        command += ["--output-format=json", "--document-hidden-items"]
        subprocess.run(command, input=source.encode(), env=os.environ | {"RUSTC_BOOTSTRAP": "1"}, check=True)
        return Api({"lvsmesh_x": json.loads(Path(directory, "lvsmesh_x.json").read_text())})


def faults(source: str) -> str:
    released = api(RELEASED)
    return "\n".join(api(source).faults(released.stable_paths(), released.members(set())))


class Comparison(unittest.TestCase):
    def test_removed_and_changed_members_are_reported(self) -> None:
        for old, new, expected in [
            ("pub probe", "probe", "field .probe: bool"),
            ("pub probe", "set: u8, pub probe", "Vip: removed or changed: no private field"),
            ("pub probe", "pub set: u8, pub probe", "must be pub(crate) or #[doc(hidden)]: field .set: u8"),
            ("Plain,", "Plain, Other,", "must be pub(crate) or #[doc(hidden)]: variant ::Other"),
            ("name: String", "name: Box<str>", "field .name: String"),
            ("Plain, ", "", "variant ::Plain"),
            ("weight: u8", "weight: u16", "field ::Routed.weight: u8"),
            ("Marked(u32)", "Marked(u64)", "field ::Marked.0: u32"),
            ("pub fn kind", "fn kind", "fn ::kind(&Self, bool) -> Option<lvsmesh_x::Kind>"),
            ("read(&mut self)", "read(&self)", "fn ::read(&mut Self)"),
            ("_text: &str", "_text: &[u8]", "fn (&str) -> Vec<lvsmesh_x::Vip>"),
            ("pub fn parse", "pub struct New; pub fn parse", "lvsmesh_x::New: a new item must be pub(crate)"),
        ]:
            with self.subTest(old):
                self.assertIn(expected, faults(RELEASED.replace(old, new)))

    def test_hidden_items_and_members_are_accepted_and_not_recorded(self) -> None:
        for source in [
            RELEASED.replace("pub probe", "#[doc(hidden)] pub set: u8, pub probe"),
            RELEASED.replace("Plain,", "Plain, #[doc(hidden)] Other { weight: u8 },"),
            RELEASED + "#[doc(hidden)] pub struct New { pub set: u8 }",
            RELEASED + "#[doc(hidden)] pub mod new { pub fn added() {} }",
            RELEASED + "mod new { #[doc(hidden)] pub fn added() {} } pub use new::added;",
            RELEASED + "mod new { pub fn added() {} } #[doc(hidden)] pub use new::added;",
        ]:
            with self.subTest(source):
                self.assertEqual(faults(source), "")
                self.assertEqual(api(source).members(set()), api(RELEASED).members(set()))
                self.assertEqual(api(source).stable_paths(), api(RELEASED).stable_paths())

    def test_internal_modules_and_renames_with_an_alias_are_accepted(self) -> None:
        for source in [
            RELEASED + "pub mod internal { pub struct New; }",
            RELEASED.replace("Kind", "Way") + "#[doc(hidden)] pub use Way as Kind;",
            RELEASED.replace("Kind", "Way") + "pub type Kind = Way;",
        ]:
            self.assertEqual(faults(source), "")


class NewMethods(unittest.TestCase):
    INTERNAL = [
        "impl Vip { #[doc(hidden)] pub fn added(&self) {} }",
        "#[doc(hidden)] impl Kind { pub fn added(&self) {} }",
        "impl Vip { pub(crate) fn added(&self) {} }",
        "pub mod internal { pub struct New; impl New { pub fn added(&self) {} } }",
        "impl Default for Kind { fn default() -> Self { Self::Plain } }",
    ]

    def test_unmarked_method_or_constant_is_reported(self) -> None:
        for added, expected in [
            ("impl Vip { pub fn added(&self) {} }", "fn ::added(&Self)"),
            ("impl Kind { pub const ADDED: u8 = 1; }", "assoc_const ::ADDED: u8"),
            ("pub mod internal { impl super::Vip { pub fn added() {} } }", "fn ::added()"),
        ]:
            with self.subTest(added):
                self.assertIn(f"must be pub(crate) or #[doc(hidden)]: {expected}", faults(RELEASED + added))

    def test_internal_method_is_accepted_and_not_recorded(self) -> None:
        for added in self.INTERNAL:
            with self.subTest(added):
                self.assertEqual(faults(RELEASED + added), "")
                self.assertEqual(api(RELEASED + added).members(set()), api(RELEASED).members(set()))

    def test_released_method_may_be_hidden_but_not_changed(self) -> None:
        hidden = RELEASED.replace("impl Vip", "#[doc(hidden)] impl Vip")
        self.assertEqual(faults(hidden), "")
        self.assertIn("removed or changed: fn ::kind", faults(hidden.replace("_strict: bool", "_strict: u8")))
