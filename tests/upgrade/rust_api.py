"""Renders the public items in rustdoc's JSON as lines of text, and compares them with a record."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

Json = dict[str, Any]
# A crate's name and an item's ID in it.
Key = tuple[str, str]
# The rendered lines of each item, keyed by one of its public paths.
Members = dict[str, set[str]]

# Generated from the .proto files, which may gain messages and have a record of their own.
GENERATED = ("lvsmesh_proto::v1::", "lvsmesh_proto::internal::")
# Recorded for a struct whose literal other crates can write.
ALL_PUBLIC = "no private field"


def is_hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


class Api:
    def __init__(self, crates: dict[str, Json]) -> None:
        self.crates = crates
        self.definitions = {
            (tuple(it["path"]), it["kind"]): (name, key)
            for name, crate in crates.items()
            for key, it in crate["paths"].items()
            if it["crate_id"] == 0
        }
        # A module and a function may have the same path.
        self.items: dict[str, list[Key]] = defaultdict(list)
        self.paths: dict[Key, list[str]] = defaultdict(list)
        self.visible_paths: set[str] = set()
        for name, crate in crates.items():
            for path, key, is_visible in self._walk((name, str(crate["root"])), name, True):
                if is_visible:
                    self.visible_paths.add(path)
                self.items[path] += [key] if key else []
                if key:
                    self.paths[key].append(path)
        for paths in self.paths.values():
            paths.sort(key=lambda path: (len(path), path))

    def stable_paths(self) -> set[str]:
        """Omits what is `#[doc(hidden)]`, and the modules named `internal`, which predate that marker."""
        return {path for path in self.visible_paths if "internal" not in path.split("::")}

    def members(self, preferred: set[str]) -> Members:
        """Returns every stable item's members, except hidden ones, under a path of `preferred` if it has one."""
        stable, members = self.stable_paths() | preferred, defaultdict(set)
        for key, paths in self.paths.items():
            paths = sorted((path for path in paths if path in stable), key=lambda path: path not in preferred)
            if paths and not any(path.startswith(GENERATED) for path in paths):
                members[paths[0]].update(self._lines(key, with_hidden=False))
        return {path: lines for path, lines in members.items() if lines}

    def normalize(self, line: str) -> str:
        """Replaces each path with the item's shortest current path, so that a rename with an alias compares equal."""
        return re.sub(r"lvsmesh_[\w:]*\w", lambda it: self._shortest(it[0]), line)

    def faults(self, released_paths: set[str], released: Members) -> list[str]:
        faults = []
        for path, lines in sorted(released.items()):
            current = {line for key in self.items.get(path, []) for line in self._lines(key)}
            faults += [f"{path}: removed or changed: {it}" for it in sorted(lines) if self.normalize(it) not in current]
        stable = self.stable_paths() | set(released)
        for key, paths in self.paths.items():
            is_generated = any(path.startswith(GENERATED) for path in paths)
            if is_generated or stable.isdisjoint(paths) or "module" in self._item(key)["inner"]:
                continue
            if released_paths.isdisjoint(paths):
                faults.append(f"{paths[0]}: a new item must be pub(crate) or #[doc(hidden)]")
                continue
            recorded = {self.normalize(line) for path in paths for line in released.get(path, ())}
            for line in sorted(set(self._lines(key, with_hidden=False)) - recorded - {ALL_PUBLIC}):
                faults.append(f"{paths[0]}: a new member must be pub(crate) or #[doc(hidden)]: {line}")
        return faults

    def _known(self, crate: str, ids: Iterable[int | None]) -> list[Key]:
        """Returns the keys of those items that rustdoc has documented."""
        return [(crate, str(it)) for it in ids if str(it) in self.crates[crate]["index"]]

    def _item(self, key: Key) -> Json:
        return self.crates[key[0]]["index"][key[1]]

    def _shortest(self, path: str) -> str:
        keys = [key for key in self.items.get(path, []) if "module" not in self._item(key)["inner"]]
        return self.paths[keys[0]][0] if keys else path

    def _resolve(self, crate: str, item_id: int | None) -> Key | None:
        """Finds an item's definition, also in another of these crates or behind `type Old = New`."""
        key: Key | None = (crate, str(item_id))
        if str(item_id) not in self.crates[crate]["index"]:
            summary = self.crates[crate]["paths"].get(str(item_id), {"path": [], "kind": ""})
            key = self.definitions.get((tuple(summary["path"]), summary["kind"]))
        if key is None or key[1] not in self.crates[key[0]]["index"]:
            return None
        target = self._item(key)["inner"].get("type_alias", {"type": {}})["type"].get("resolved_path")
        return (target and not self._render(key[0], target["args"]) and self._resolve(key[0], target["id"])) or key

    def _walk(self, module: Key, prefix: str, is_module_visible: bool) -> Iterator[tuple[str, Key | None, bool]]:
        """Yields every path below a module, with its item unless a dependency has it, and whether it is visible."""
        for child_id in self._item(module)["inner"].get("module", {"items": []})["items"]:
            child = self._item((module[0], str(child_id)))
            target = child["inner"].get("use", child)
            key = self._resolve(module[0], target["id"])
            path = prefix if target.get("is_glob") else f"{prefix}::{target['name']}"
            if path != prefix and target["name"] in (None, "_"):
                continue
            is_visible = is_module_visible and not is_hidden(child) and not (key and is_hidden(self._item(key)))
            if path != prefix:
                yield path, key, is_visible
            if key:
                yield from self._walk(key, path, is_visible)

    def _lines(self, key: Key, owner: str = "", with_hidden: bool = True) -> Iterator[str]:
        """Yields a line for an item's signature, and for each of its members."""
        crate, item = key[0], self._item(key)
        ((kind, inner),) = item["inner"].items()
        name = owner + (item["name"] or "")

        def children(ids: Iterable[int | None], prefix: str) -> Iterator[str]:
            for child in self._known(crate, ids):
                if with_hidden or not is_hidden(self._item(child)):
                    yield from self._lines(child, prefix, with_hidden)

        # Only members are named: the item itself may be renamed behind an alias.
        label = name if owner else ""
        if kind == "function":
            qualifiers = "".join(f"{it} " for it in ("async", "unsafe") if inner["header"][f"is_{it}"])
            generics = self._render(crate, inner["generics"])
            yield f"{qualifiers}fn {label}{generics}{self._render(crate, inner['sig'])}"
        elif kind in ("constant", "static", "assoc_const", "type_alias"):
            yield f"{kind} {label}: {self._render(crate, inner['type'])}"
        elif kind == "struct_field":
            yield f"field {name}: {self._render(crate, inner)}"
        elif kind in ("struct", "variant"):
            shape = inner["kind"] if isinstance(inner["kind"], dict) else {}
            if kind == "variant":
                yield f"variant {name}"
            fields = shape.get("tuple") or (shape.get("plain") or shape.get("struct") or {}).get("fields", [])
            yield from children(fields, f"{label}.")
            if kind == "struct" and None not in fields and not shape.get("plain", {}).get("has_stripped_fields"):
                yield ALL_PUBLIC
        elif kind == "enum":
            yield from children(inner["variants"], "::")
        elif kind == "trait" or (kind == "impl" and inner["trait"] is None):
            yield from children(inner["items"], "::")
        if kind in ("struct", "enum"):
            yield from children(inner["impls"], "")

    def _render(self, crate: str, node: Any) -> str:
        """Renders a type, signature or list of generics in Rust-like syntax, without lifetimes and argument names."""

        def text(child: Any) -> str:
            return self._render(crate, child)

        match node:
            case None | {"lifetime": str()} | {"outlives": _} | {"use": _} if not (node and "type" in node):
                return ""
            case str() | int():
                return str(node)
            case list():
                return ", ".join(filter(None, map(text, node)))
            case {"path": str(path), "id": item_id, "args": arguments}:
                paths = self.paths.get(self._resolve(crate, item_id) or ("", ""))
                defined = self.crates[crate]["paths"].get(str(item_id), {"path": path.split("::")})["path"]
                return (paths[0] if paths else defined[-1]) + text(arguments)
            case {"borrowed_ref": reference}:
                return ("&mut " if reference["is_mutable"] else "&") + text(reference["type"])
            case {"tuple": members}:
                return f"({text(members)})"
            case {"slice": element}:
                return f"[{text(element)}]"
            case {"array": array}:
                return f"[{text(array['type'])}; {array['len']}]"
            case {"impl_trait": bounds} | {"dyn_trait": {"traits": bounds}}:
                return ("impl " if "impl_trait" in node else "dyn ") + " + ".join(filter(None, map(text, bounds)))
            case {"angle_bracketed": {"args": first, "constraints": second}} | {
                "params": first,
                "where_predicates": second,
            }:
                return f"<{inside}>" if (inside := text(first + second)) else ""
            case {"inputs": inputs, "output": output}:
                types = [it[1] if isinstance(it, list) else it for it in inputs]
                return f"({text(types)})" + (f" -> {text(output)}" if output else "")
            case {"name": name, "kind": {"type": parameter}}:
                bounds = text(parameter["bounds"])
                return "" if parameter["is_synthetic"] else f"{name}: {bounds}" if bounds else name
            case {"name": _, "kind": {"lifetime": _}}:
                return ""
            case _:
                parts = (text(value) for key, value in node.items() if key not in ("modifier", "header"))
                return " ".join(part for part in parts if part not in ("", "False"))
