//! The folders of the crate show the way of a message, and none imports an earlier one.

use std::path::{Path, PathBuf};

const LAYERS: [&str; 5] = ["api", "key", "shard", "commit", "database"];

fn files_of(module: &Path) -> Vec<PathBuf> {
    let below = module.read_dir().into_iter().flatten().map(|entry| entry.unwrap().path());
    let below = below.filter(|path| path.extension().is_some_and(|extension| extension == "rs"));
    below.flat_map(|file| files_of(&file.with_extension(""))).chain([module.with_extension("rs")]).collect()
}

/// The first name of each path that begins at the root of the crate.
fn roots(code: &str) -> Vec<&str> {
    let name = |text: &str| text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    let mut roots = Vec::new();
    for path in code.split("crate::").skip(1) {
        let mut depth = 0;
        roots.push(&path[..name(path)]);
        for (at, c) in path.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (0, _) => break,
                (1, '{' | ',') => {
                    roots.extend(Some(path[at + 1..].trim_start()).map(|next| &next[..name(next)]));
                }
                _ => {}
            }
        }
    }
    roots
}

#[test]
fn no_layer_imports_one_above_it() {
    assert_eq!(roots("use crate::{A, b::{c, d}, e}; crate::f::g({h, i})"), ["", "A", "b", "e", "f"]);
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for (depth, layer) in LAYERS.into_iter().enumerate().skip(1) {
        // The root also exports the types of `api`.
        let is_allowed = |root: &str| {
            LAYERS[depth..].contains(&root) || ["", "error", "lock", "StorageError", "TARGET"].contains(&root)
        };
        for file in files_of(&source.join(layer)) {
            let text = std::fs::read_to_string(&file).unwrap();
            let code: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
            let above: Vec<_> = roots(&code).into_iter().filter(|root| !is_allowed(root)).collect();
            assert!(above.is_empty(), "{} imports {above:?}", file.display());
        }
    }
}
