//! Finds which names each file of a crate imports from the others. Parses only enough Rust to resolve `use`
//! declarations and paths.
//!
//! A name is attributed to the file that defines it, not to a re-export. If module `a` has `pub use b::Item`, then
//! using `a::Item` imports the file of `b`. So a parent that only declares and re-exports its children imports
//! nothing, but one that calls them does. Test-only code is ignored.

use std::collections::{BTreeMap, BTreeSet};

/// File contents by path relative to `src`.
pub(super) type Files = BTreeMap<String, String>;

/// Imported names by (importing file, defining file).
pub(super) type Imports = BTreeMap<(String, String), BTreeSet<String>>;

/// Returns the imports of the crate whose root is `lib.rs`.
pub(super) fn find_imports(files: &Files) -> Imports {
    let mut tree = ModuleTree { files, modules: Vec::new() };
    tree.parse_file("lib.rs".to_owned(), &[], None);
    let mut found = Imports::new();
    for (module, item) in tree.referenced_items() {
        let (from, to) = (&tree.modules[module].file, &tree.modules[item.module].file);
        if from != to {
            found.entry((from.clone(), to.clone())).or_default().insert(item.name);
        }
    }
    found
}

/// Index into [`ModuleTree::modules`].
type ModuleId = usize;

#[derive(Debug)]
struct Module {
    file: String,
    parent: Option<ModuleId>,
    children: BTreeMap<String, ModuleId>,
    defined_names: BTreeSet<String>,
    uses: Vec<Use>,
    /// Every path and identifier in the module's code.
    referenced_paths: BTreeSet<Vec<String>>,
    /// Inherent methods defined in this module, each with the path of its type.
    methods: Vec<(Vec<String>, String)>,
    /// Names of the methods that this module calls.
    called_methods: BTreeSet<String>,
}

#[derive(Debug)]
struct Use {
    path: Vec<String>,
    /// The local name of the import, or `*` for a glob.
    name: String,
    public: bool,
}

#[derive(Clone, Debug)]
struct Item {
    /// The module that defines the item.
    module: ModuleId,
    name: String,
}

enum Resolved {
    Module(ModuleId),
    Item(Item),
}

struct ModuleTree<'a> {
    files: &'a Files,
    modules: Vec<Module>,
}

impl ModuleTree<'_> {
    fn parse_file(&mut self, file: String, path: &[&str], parent: Option<ModuleId>) -> ModuleId {
        let text = self.files.get(&file).unwrap_or_else(|| panic!("there is no {file}"));
        let tokens = tokenize(text);
        let id = self.add_module(file, parent);
        self.parse_module(id, path, &tokens);
        id
    }

    fn add_module(&mut self, file: String, parent: Option<ModuleId>) -> ModuleId {
        self.modules.push(Module {
            file,
            parent,
            children: BTreeMap::new(),
            defined_names: BTreeSet::new(),
            uses: Vec::new(),
            referenced_paths: BTreeSet::new(),
            methods: Vec::new(),
            called_methods: BTreeSet::new(),
        });
        self.modules.len() - 1
    }

    /// Parses the tokens of module `id`, whose path from the crate root is `path`.
    fn parse_module(&mut self, id: ModuleId, path: &[&str], tokens: &[&str]) {
        let mut depth = 0_usize;
        // The type of the enclosing inherent `impl`.
        let mut owner: Option<Vec<String>> = None;
        let mut position = 0;
        while let Some(&token) = tokens.get(position) {
            let next = tokens.get(position + 1).copied().unwrap_or_default();
            let after = tokens.get(position + 2).copied().unwrap_or_default();
            let before = if position == 0 { "" } else { tokens[position - 1] };
            match token {
                "#" => {
                    let open_bracket = if next == "!" { position + 2 } else { position + 1 };
                    let end = skip_brackets(tokens, open_bracket);
                    let attribute = &tokens[open_bracket..end];
                    let is_ignored = attribute.starts_with(&["[", "cfg", "(", "test"])
                        || attribute == ["[", "test", "]"]
                        || attribute == ["[", "doc", "(", "hidden", ")", "]"];
                    position = if is_ignored { skip_item(tokens, end) } else { end };
                }
                "mod" if after == ";" => {
                    let child_path = [path, &[next]].concat();
                    let stem = child_path.join("/");
                    let file = [format!("{stem}.rs"), format!("{stem}/mod.rs")]
                        .into_iter()
                        .find(|file| self.files.contains_key(file))
                        .unwrap_or_else(|| panic!("`mod {next}` has no file {stem}.rs"));
                    let child = self.parse_file(file, &child_path, Some(id));
                    self.modules[id].children.insert(next.to_owned(), child);
                    position += 3;
                }
                "mod" if after == "{" => {
                    let end = skip_brackets(tokens, position + 2);
                    let child = self.add_module(self.modules[id].file.clone(), Some(id));
                    self.parse_module(
                        child,
                        &[path, &[next]].concat(),
                        &tokens[position + 3..end - 1],
                    );
                    self.modules[id].children.insert(next.to_owned(), child);
                    position = end;
                }
                "use" if next != "<" => {
                    let end = find_terminator(tokens, position, &[";"]);
                    let public = matches!(before, "pub" | ")");
                    parse_use_tree(
                        &tokens[position + 1..end],
                        &[],
                        public,
                        &mut self.modules[id].uses,
                    );
                    position = end;
                }
                "impl" if depth == 0 => {
                    let end = find_terminator(tokens, position, &["{"]);
                    owner = inherent_impl_type(&tokens[position + 1..end]);
                    position += 1;
                }
                "{" | "}" => {
                    depth = if token == "{" { depth + 1 } else { depth.saturating_sub(1) };
                    if depth == 0 {
                        owner = None;
                    }
                    position += 1;
                }
                "fn" | "struct" | "enum" | "union" | "trait" | "type" | "const" | "static"
                    if is_identifier(next) =>
                {
                    if depth == 0 {
                        self.modules[id].defined_names.insert(next.to_owned());
                    } else if let (1, "fn", Some(owner)) = (depth, token, &owner) {
                        self.modules[id].methods.push((owner.clone(), next.to_owned()));
                    }
                    // In `const fn name`, the name follows the next keyword.
                    position += if next == "fn" { 1 } else { 2 };
                }
                "." if after == "(" => {
                    self.modules[id].called_methods.insert(next.to_owned());
                    position += 2;
                }
                _ if is_identifier(token) && before != "." => {
                    let (path, end) = parse_path(tokens, position);
                    if let [kind, method] = &path[..]
                        && kind == "Self"
                    {
                        self.modules[id].called_methods.insert(method.clone());
                    }
                    self.modules[id].referenced_paths.insert(path);
                    position = end;
                }
                _ => position += 1,
            }
        }
    }

    /// Returns every item that a module refers to, with the referring module.
    fn referenced_items(&self) -> Vec<(ModuleId, Item)> {
        let mut references = Vec::new();
        for (id, module) in self.modules.iter().enumerate() {
            for used in &module.uses {
                if let Some(Resolved::Item(item)) = self.resolve(id, &used.path, 0)
                    && !(used.public && self.is_descendant(item.module, id))
                {
                    references.push((id, item));
                }
            }
            for path in &module.referenced_paths {
                // A single identifier may be a local variable, unless the module defines or imports it.
                let known = path.len() > 1 || self.is_in_scope(id, &path[0]);
                if known && let Some(Resolved::Item(item)) = self.resolve(id, path, 0) {
                    references.push((id, item));
                }
            }
            for (owner, method) in &module.methods {
                // The module that defines a type depends on this file if it calls a method defined here.
                if let Some(Resolved::Item(Item { module: type_module, .. })) =
                    self.resolve(id, owner, 0)
                    && self.modules[type_module].called_methods.contains(method)
                {
                    references
                        .push((type_module, Item { module: id, name: format!("{method}()") }));
                }
            }
        }
        references
    }

    fn is_in_scope(&self, id: ModuleId, name: &str) -> bool {
        let module = &self.modules[id];
        module.defined_names.contains(name) || module.uses.iter().any(|used| used.name == name) || {
            let globs = module.uses.iter().filter(|used| used.name == "*");
            let mut sources = globs.filter_map(|glob| match self.resolve(id, &glob.path, 0) {
                Some(Resolved::Module(source)) if source != id => Some(source),
                Some(Resolved::Module(_) | Resolved::Item(_)) | None => None,
            });
            sources.any(|source| self.modules[source].defined_names.contains(name))
        }
    }

    fn is_descendant(&self, id: ModuleId, ancestor: ModuleId) -> bool {
        let mut parent = self.modules[id].parent;
        while let Some(found) = parent.filter(|parent| *parent != ancestor) {
            parent = self.modules[found].parent;
        }
        parent.is_some()
    }

    /// Resolves `path` in module `id`. Returns `None` for a local or an item of another crate.
    fn resolve(&self, id: ModuleId, path: &[String], hops: usize) -> Option<Resolved> {
        // Two modules that re-export each other's names would recurse forever.
        if hops > 16 {
            return None;
        }
        let Some((first, rest)) = path.split_first() else { return Some(Resolved::Module(id)) };
        let module = &self.modules[id];
        let resolve_rest = |found: Resolved| match found {
            Resolved::Module(found) => self.resolve(found, rest, hops + 1),
            // Variants and associated items are attributed to their type.
            Resolved::Item(item) => Some(Resolved::Item(item)),
        };
        match first.as_str() {
            "crate" => return self.resolve(0, rest, hops + 1),
            "self" => return self.resolve(id, rest, hops + 1),
            "super" => return self.resolve(module.parent?, rest, hops + 1),
            _ => {}
        }
        if module.defined_names.contains(first) {
            return Some(Resolved::Item(Item { module: id, name: first.clone() }));
        }
        if let Some(&child) = module.children.get(first) {
            return self.resolve(child, rest, hops + 1);
        }
        if let Some(used) = module.uses.iter().find(|used| used.name == *first) {
            // In `use time::time`, the first segment is the crate or module `time`, not this import.
            let is_external = used.path.first() == Some(first);
            return if is_external {
                None
            } else {
                resolve_rest(self.resolve(id, &used.path, hops + 1)?)
            };
        }
        let globs = module.uses.iter().filter(|used| used.name == "*");
        globs.filter_map(|glob| self.resolve(id, &glob.path, hops + 1)).find_map(
            |found| match found {
                Resolved::Module(source) if self.modules[source].defined_names.contains(first) => {
                    Some(Resolved::Item(Item { module: source, name: first.clone() }))
                }
                Resolved::Module(_) | Resolved::Item(_) => None,
            },
        )
    }
}

/// Parses a `use` tree, or a branch of one under `prefix`, and appends its imports to `uses`.
fn parse_use_tree(tokens: &[&str], prefix: &[String], public: bool, uses: &mut Vec<Use>) {
    let mut path = prefix.to_vec();
    let mut name = None;
    let mut position = 0;
    while let Some(&token) = tokens.get(position) {
        match token {
            "{" => {
                let end = skip_brackets(tokens, position);
                let mut inner = position + 1;
                while inner < end - 1 {
                    let comma = find_terminator(&tokens[..end - 1], inner, &[","]);
                    parse_use_tree(&tokens[inner..comma], &path, public, uses);
                    inner = comma + 1;
                }
                return;
            }
            "as" => {
                name = tokens.get(position + 1).map(|name| (*name).to_owned());
                break;
            }
            "*" => name = Some("*".to_owned()),
            // In `{self, Other}`, `self` refers to the path before the brace.
            "self" if !path.is_empty() => {}
            _ if is_identifier(token) => path.push(token.to_owned()),
            _ => {}
        }
        position += 1;
    }
    if let Some(last) = path.last().cloned() {
        uses.push(Use { path, name: name.unwrap_or(last), public });
    }
}

/// Returns the type of an inherent `impl`, or `None` for a trait `impl`. `tokens` are those between `impl` and `{`.
fn inherent_impl_type(tokens: &[&str]) -> Option<Vec<String>> {
    let mut position = 0;
    let mut angle_depth = 0_usize;
    while let Some(&token) = tokens.get(position) {
        match token {
            "<" => angle_depth += 1,
            ">" => angle_depth = angle_depth.saturating_sub(1),
            "for" if angle_depth == 0 => return None,
            _ => {}
        }
        position += 1;
    }
    let mut start = 0;
    if tokens.first() == Some(&"<") {
        let mut angle_depth = 0_usize;
        start = tokens.iter().position(|&token| {
            match token {
                "<" => angle_depth += 1,
                ">" => angle_depth -= 1,
                _ => {}
            }
            angle_depth == 0
        })? + 1;
    }
    Some(parse_path(tokens, start).0)
}

/// Parses the `::`-separated path that starts at `position`. Returns its segments and the index after it.
fn parse_path(tokens: &[&str], mut position: usize) -> (Vec<String>, usize) {
    let mut path = Vec::new();
    while let Some(name) = tokens.get(position).filter(|token| is_identifier(token)) {
        path.push((*name).to_owned());
        position += 1;
        if tokens.get(position) != Some(&"::") {
            break;
        }
        position += 1;
    }
    (path, position)
}

/// Returns the index after the bracket that closes the one at `open_bracket`.
fn skip_brackets(tokens: &[&str], open_bracket: usize) -> usize {
    let mut depth = 0_usize;
    for (position, token) in tokens.iter().enumerate().skip(open_bracket) {
        match *token {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 {
            return position + 1;
        }
    }
    tokens.len()
}

/// Returns the index of the next of `terminators` outside brackets, starting at `position`.
fn find_terminator(tokens: &[&str], mut position: usize, terminators: &[&str]) -> usize {
    while let Some(&token) = tokens.get(position) {
        match token {
            _ if terminators.contains(&token) => return position,
            "(" | "[" | "{" => position = skip_brackets(tokens, position),
            _ => position += 1,
        }
    }
    tokens.len()
}

/// Returns the index after the item that starts at `start`. An item ends with `;` or its closing brace.
fn skip_item(tokens: &[&str], start: usize) -> usize {
    let end = find_terminator(tokens, start, &[";", "{"]);
    if tokens.get(end) == Some(&"{") { skip_brackets(tokens, end) } else { end + 1 }
}

fn is_identifier(token: &str) -> bool {
    token.starts_with(|first: char| first.is_alphabetic() || first == '_')
}

/// Splits `text` into identifiers, numbers, `::` and single punctuation characters. Drops comments, other literals and
/// lifetimes.
fn tokenize(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let length = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            rest.find("*/").map_or(rest.len(), |end| end + 2)
        } else if let Some(length) = string_literal_len(rest) {
            length
        } else if first == '\'' {
            char_or_lifetime_len(rest)
        } else if first.is_alphanumeric() || first == '_' {
            let end = rest.find(|other: char| !other.is_alphanumeric() && other != '_');
            let length = end.unwrap_or(rest.len());
            found.push(&rest[..length]);
            length
        } else {
            let length = if rest.starts_with("::") { 2 } else { first.len_utf8() };
            if !first.is_whitespace() {
                found.push(&rest[..length]);
            }
            length
        };
        rest = &rest[length..];
    }
    found
}

/// Returns the length of the string literal at the start of `text`, if there is one.
fn string_literal_len(text: &str) -> Option<usize> {
    let body = text.trim_start_matches(['b', 'c']);
    let raw = body.strip_prefix('r').filter(|raw| raw.trim_start_matches('#').starts_with('"'));
    if let Some(raw) = raw {
        let hashes = raw.len() - raw.trim_start_matches('#').len();
        let start = text.len() - raw.len() + hashes + 1;
        let end = format!("\"{}", "#".repeat(hashes));
        return Some(text[start..].find(&end).map_or(text.len(), |at| start + at + end.len()));
    }
    let start = text.len() - body.strip_prefix('"')?.len();
    let mut escaped = false;
    let end = text[start..].find(|character: char| {
        let ends = character == '"' && !escaped;
        escaped = character == '\\' && !escaped;
        ends
    });
    Some(end.map_or(text.len(), |end| start + end + 1))
}

/// Returns the length of the character literal or lifetime at the start of `text`.
fn char_or_lifetime_len(text: &str) -> usize {
    let mut characters = text.char_indices().skip(1);
    match (characters.next(), characters.next()) {
        (Some((_, '\\')), Some((escaped, _))) => {
            text[escaped + 1..].find('\'').map_or(text.len(), |end| escaped + end + 2)
        }
        (Some(_), Some((end, '\''))) => end + 1,
        _ => text[1..]
            .find(|other: char| !other.is_alphanumeric() && other != '_')
            .map_or(text.len(), |end| end + 1),
    }
}
