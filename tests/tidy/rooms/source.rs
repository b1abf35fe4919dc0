//! Which file of a crate takes which names from which other one: enough of Rust's grammar to resolve `use` and paths in the code, no more.
//!
//! A name counts where it is defined, not where it is re-exported: who takes `plan::Plan` from `plan.rs`, which has `pub use wanted::Plan`,
//! imports `plan/wanted.rs`. So a parent that only declares and re-exports its children imports nothing; one that also calls them does. What only
//! tests use is left out.

use std::collections::{BTreeMap, BTreeSet};

/// Paths below `src`, and texts.
pub(super) type Files = BTreeMap<String, String>;

/// Who takes from whom, and which names.
pub(super) type Imports = BTreeMap<(String, String), BTreeSet<String>>;

/// Reads a crate from `lib.rs` on.
pub(super) fn imports(files: &Files) -> Imports {
    let mut tree = Tree { files, modules: Vec::new() };
    tree.file("lib.rs".to_owned(), &[], None);
    let mut found = Imports::new();
    for (module, taken) in tree.taken() {
        let (from, to) = (&tree.modules[module].file, &tree.modules[taken.module].file);
        if from != to {
            found.entry((from.clone(), to.clone())).or_default().insert(taken.name);
        }
    }
    found
}

/// A module, by its place in [`Tree::modules`].
type Id = usize;

#[derive(Debug)]
struct Module {
    file: String,
    parent: Option<Id>,
    children: BTreeMap<String, Id>,
    defined: BTreeSet<String>,
    uses: Vec<Use>,
    /// Every path and every name in the code.
    mentions: BTreeSet<Vec<String>>,
    /// Methods that stand here, with the path of the type that has them.
    methods: Vec<(Vec<String>, String)>,
    /// Names of methods that are called.
    called: BTreeSet<String>,
}

#[derive(Debug)]
struct Use {
    path: Vec<String>,
    /// What it is called here; `*`: everything under its own name.
    name: String,
    public: bool,
}

#[derive(Clone, Debug)]
struct Item {
    /// That defines it.
    module: Id,
    name: String,
}

enum Found {
    Module(Id),
    Item(Item),
}

struct Tree<'a> {
    files: &'a Files,
    modules: Vec<Module>,
}

impl Tree<'_> {
    fn file(&mut self, file: String, path: &[&str], parent: Option<Id>) -> Id {
        let text = self.files.get(&file).unwrap_or_else(|| panic!("there is no {file}"));
        let tokens = tokens(text);
        let id = self.module(file, parent);
        self.read(id, path, &tokens);
        id
    }

    fn module(&mut self, file: String, parent: Option<Id>) -> Id {
        self.modules.push(Module {
            file,
            parent,
            children: BTreeMap::new(),
            defined: BTreeSet::new(),
            uses: Vec::new(),
            mentions: BTreeSet::new(),
            methods: Vec::new(),
            called: BTreeSet::new(),
        });
        self.modules.len() - 1
    }

    /// Reads what stands in the module `id`, whose names from the root are `path`.
    fn read(&mut self, id: Id, path: &[&str], tokens: &[&str]) {
        let mut depth = 0_usize;
        // The type whose `impl` is open.
        let mut owner: Option<Vec<String>> = None;
        let mut at = 0;
        while let Some(&token) = tokens.get(at) {
            let next = tokens.get(at + 1).copied().unwrap_or_default();
            let after = tokens.get(at + 2).copied().unwrap_or_default();
            let before = if at == 0 { "" } else { tokens[at - 1] };
            match token {
                "#" => {
                    let opened = if next == "!" { at + 2 } else { at + 1 };
                    let end = closed(tokens, opened);
                    let attribute = &tokens[opened..end];
                    let of_tests = attribute.starts_with(&["[", "cfg", "(", "test"])
                        || attribute == ["[", "test", "]"]
 // The paths of earlier releases are no imports either.
 || attribute == ["[", "doc", "(", "hidden", ")", "]"];
                    at = if of_tests { item_end(tokens, end) } else { end };
                }
                "mod" if after == ";" => {
                    let below = [path, &[next]].concat();
                    let stem = below.join("/");
                    let file = [format!("{stem}.rs"), format!("{stem}/mod.rs")]
                        .into_iter()
                        .find(|file| self.files.contains_key(file))
                        .unwrap_or_else(|| panic!("`mod {next}` has no file {stem}.rs"));
                    let child = self.file(file, &below, Some(id));
                    self.modules[id].children.insert(next.to_owned(), child);
                    at += 3;
                }
                "mod" if after == "{" => {
                    let end = closed(tokens, at + 2);
                    let child = self.module(self.modules[id].file.clone(), Some(id));
                    self.read(child, &[path, &[next]].concat(), &tokens[at + 3..end - 1]);
                    self.modules[id].children.insert(next.to_owned(), child);
                    at = end;
                }
                "use" if next != "<" => {
                    let end = end_of(tokens, at, &[";"]);
                    let public = matches!(before, "pub" | ")");
                    read_use(&tokens[at + 1..end], &[], public, &mut self.modules[id].uses);
                    at = end;
                }
                "impl" if depth == 0 => {
                    let end = end_of(tokens, at, &["{"]);
                    owner = inherent(&tokens[at + 1..end]);
                    at += 1;
                }
                "{" | "}" => {
                    depth = if token == "{" { depth + 1 } else { depth.saturating_sub(1) };
                    if depth == 0 {
                        owner = None;
                    }
                    at += 1;
                }
                "fn" | "struct" | "enum" | "union" | "trait" | "type" | "const" | "static"
                    if is_name(next) =>
                {
                    if depth == 0 {
                        self.modules[id].defined.insert(next.to_owned());
                    } else if let (1, "fn", Some(owner)) = (depth, token, &owner) {
                        self.modules[id].methods.push((owner.clone(), next.to_owned()));
                    }
                    // `const fn name` names nothing yet.
                    at += if next == "fn" { 1 } else { 2 };
                }
                "." if after == "(" => {
                    self.modules[id].called.insert(next.to_owned());
                    at += 2;
                }
                _ if is_name(token) && before != "." => {
                    let (path, end) = path_at(tokens, at);
                    if let [kind, method] = &path[..]
                        && kind == "Self"
                    {
                        self.modules[id].called.insert(method.clone());
                    }
                    self.modules[id].mentions.insert(path);
                    at = end;
                }
                _ => at += 1,
            }
        }
    }

    /// Everything that a module takes from another.
    fn taken(&self) -> Vec<(Id, Item)> {
        let mut taken = Vec::new();
        for (id, module) in self.modules.iter().enumerate() {
            for used in &module.uses {
                if let Some(Found::Item(item)) = self.find(id, &used.path, 0)
                    && !(used.public && self.is_below(item.module, id))
                {
                    taken.push((id, item));
                }
            }
            for path in &module.mentions {
                // A single name may be a local variable, unless the module has it from somewhere.
                let known = path.len() > 1 || self.has(id, &path[0]);
                if known && let Some(Found::Item(item)) = self.find(id, path, 0) {
                    taken.push((id, item));
                }
            }
            for (owner, method) in &module.methods {
                // Whoever defines a type and calls a method that stands here needs this file.
                if let Some(Found::Item(Item { module: home, .. })) = self.find(id, owner, 0)
                    && self.modules[home].called.contains(method)
                {
                    taken.push((home, Item { module: id, name: format!("{method}()") }));
                }
            }
        }
        taken
    }

    fn has(&self, id: Id, name: &str) -> bool {
        let module = &self.modules[id];
        module.defined.contains(name) || module.uses.iter().any(|used| used.name == name) || {
            let globs = module.uses.iter().filter(|used| used.name == "*");
            let mut sources = globs.filter_map(|glob| match self.find(id, &glob.path, 0) {
                Some(Found::Module(source)) if source != id => Some(source),
                Some(Found::Module(_) | Found::Item(_)) | None => None,
            });
            sources.any(|source| self.modules[source].defined.contains(name))
        }
    }

    fn is_below(&self, id: Id, above: Id) -> bool {
        let mut parent = self.modules[id].parent;
        while let Some(found) = parent.filter(|parent| *parent != above) {
            parent = self.modules[found].parent;
        }
        parent.is_some()
    }

    /// What `path` means in the module `id`; `None`: something of another crate, or local.
    fn find(&self, id: Id, path: &[String], hops: usize) -> Option<Found> {
        // Two modules that re-export each other's names would go on for ever.
        if hops > 16 {
            return None;
        }
        let Some((first, rest)) = path.split_first() else { return Some(Found::Module(id)) };
        let module = &self.modules[id];
        let whole = |found: Found| match found {
            Found::Module(found) => self.find(found, rest, hops + 1),
            // A variant, a constant or a function of a type goes with the type.
            Found::Item(item) => Some(Found::Item(item)),
        };
        match first.as_str() {
            "crate" => return self.find(0, rest, hops + 1),
            "self" => return self.find(id, rest, hops + 1),
            "super" => return self.find(module.parent?, rest, hops + 1),
            _ => {}
        }
        if module.defined.contains(first) {
            return Some(Found::Item(Item { module: id, name: first.clone() }));
        }
        if let Some(&child) = module.children.get(first) {
            return self.find(child, rest, hops + 1);
        }
        if let Some(used) = module.uses.iter().find(|used| used.name == *first) {
            // `use time::time` speaks of the crate or module `time`, not of itself.
            let outside = used.path.first() == Some(first);
            return if outside { None } else { whole(self.find(id, &used.path, hops + 1)?) };
        }
        let globs = module.uses.iter().filter(|used| used.name == "*");
        globs.filter_map(|glob| self.find(id, &glob.path, hops + 1)).find_map(|found| match found {
            Found::Module(source) if self.modules[source].defined.contains(first) => {
                Some(Found::Item(Item { module: source, name: first.clone() }))
            }
            Found::Module(_) | Found::Item(_) => None,
        })
    }
}

/// Reads what stands between `use` and `;`, or in a brace of it, behind `prefix`.
fn read_use(tokens: &[&str], prefix: &[String], public: bool, uses: &mut Vec<Use>) {
    let mut path = prefix.to_vec();
    let mut name = None;
    let mut at = 0;
    while let Some(&token) = tokens.get(at) {
        match token {
            "{" => {
                let end = closed(tokens, at);
                let mut inner = at + 1;
                while inner < end - 1 {
                    let comma = end_of(&tokens[..end - 1], inner, &[","]);
                    read_use(&tokens[inner..comma], &path, public, uses);
                    inner = comma + 1;
                }
                return;
            }
            "as" => {
                name = tokens.get(at + 1).map(|name| (*name).to_owned());
                break;
            }
            "*" => name = Some("*".to_owned()),
            // `{self, Other}` names what stands before the brace.
            "self" if !path.is_empty() => {}
            _ if is_name(token) => path.push(token.to_owned()),
            _ => {}
        }
        at += 1;
    }
    if let Some(last) = path.last().cloned() {
        uses.push(Use { path, name: name.unwrap_or(last), public });
    }
}

/// The type of an `impl` without a trait; `tokens` stand between `impl` and `{`.
fn inherent(tokens: &[&str]) -> Option<Vec<String>> {
    let mut at = 0;
    let mut angles = 0_usize;
    while let Some(&token) = tokens.get(at) {
        match token {
            "<" => angles += 1,
            ">" => angles = angles.saturating_sub(1),
            "for" if angles == 0 => return None,
            _ => {}
        }
        at += 1;
    }
    let mut start = 0;
    if tokens.first() == Some(&"<") {
        let mut angles = 0_usize;
        start = tokens.iter().position(|&token| {
            match token {
                "<" => angles += 1,
                ">" => angles -= 1,
                _ => {}
            }
            angles == 0
        })? + 1;
    }
    Some(path_at(tokens, start).0)
}

/// The names joined by `::` from `at` on, and where they end.
fn path_at(tokens: &[&str], mut at: usize) -> (Vec<String>, usize) {
    let mut path = Vec::new();
    while let Some(name) = tokens.get(at).filter(|token| is_name(token)) {
        path.push((*name).to_owned());
        at += 1;
        if tokens.get(at) != Some(&"::") {
            break;
        }
        at += 1;
    }
    (path, at)
}

/// Behind the bracket that closes the one at `opened`.
fn closed(tokens: &[&str], opened: usize) -> usize {
    let mut depth = 0_usize;
    for (at, token) in tokens.iter().enumerate().skip(opened) {
        match *token {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 {
            return at + 1;
        }
    }
    tokens.len()
}

/// The next of `ends` from `at` on that stands in no bracket.
fn end_of(tokens: &[&str], mut at: usize, ends: &[&str]) -> usize {
    while let Some(&token) = tokens.get(at) {
        match token {
            _ if ends.contains(&token) => return at,
            "(" | "[" | "{" => at = closed(tokens, at),
            _ => at += 1,
        }
    }
    tokens.len()
}

/// Behind the item that begins at `at`: it ends with `;` or with its braces.
fn item_end(tokens: &[&str], at: usize) -> usize {
    let end = end_of(tokens, at, &[";", "{"]);
    if tokens.get(end) == Some(&"{") { closed(tokens, end) } else { end + 1 }
}

fn is_name(token: &str) -> bool {
    token.starts_with(|first: char| first.is_alphabetic() || first == '_')
}

/// Names, `::` and single signs; no comments, no literals but numbers, no lifetimes.
fn tokens(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let length = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            rest.find("*/").map_or(rest.len(), |end| end + 2)
        } else if let Some(length) = string(rest) {
            length
        } else if first == '\'' {
            quoted(rest)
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

/// How long the string is that `text` begins with, if it does.
fn string(text: &str) -> Option<usize> {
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
    let end = text[start..].find(|sign: char| {
        let ends = sign == '"' && !escaped;
        escaped = sign == '\\' && !escaped;
        ends
    });
    Some(end.map_or(text.len(), |end| start + end + 1))
}

/// How long the character or lifetime is that `text` begins with.
fn quoted(text: &str) -> usize {
    let mut signs = text.char_indices().skip(1);
    match (signs.next(), signs.next()) {
        (Some((_, '\\')), Some((escaped, _))) => {
            text[escaped + 1..].find('\'').map_or(text.len(), |end| escaped + end + 2)
        }
        (Some(_), Some((end, '\''))) => end + 1,
        _ => text[1..]
            .find(|other: char| !other.is_alphanumeric() && other != '_')
            .map_or(text.len(), |end| end + 1),
    }
}
