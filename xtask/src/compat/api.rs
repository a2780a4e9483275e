//! The released names of the libraries, against the pages that the step `rustdoc` has built.
//!
//! This costs no further build, so every change can be held to it. It sees only names: `semver` checks the
//! rest.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

/// One path in each line.
pub(super) const SNAPSHOT: &str = "tests/released/api.txt";

/// The anchors of a page that are members of its item.
const MEMBERS: [&str; 7] =
    ["variant", "structfield", "method", "tymethod", "associatedconstant", "associatedtype", "reexport"];
/// The sections from which on a page shows the members of other items.
const FOREIGN: [&str; 6] = [
    "deref-methods",
    "trait-implementations",
    "synthetic-implementations",
    "blanket-implementations",
    "foreign-impls",
    "implementors",
];

/// Crates that a library exports as a module. Their names are either not ours, or listed under the crate itself.
const EXPORTED_CRATES: [&str; 4] = ["leasehold", "opentelemetry", "opentelemetry_sdk", "ractor"];

pub(super) fn check() -> Result<()> {
    let mut offered = BTreeSet::new();
    for library in super::semver::libraries(crate::root())?.keys() {
        let name = library.replace('-', "_");
        collect(&crate::target().join("doc").join(&name), &name, &mut offered)?;
    }
    let path = crate::root().join(SNAPSHOT);
    if std::env::var_os("LEASEHOLD_RECORD_INTERFACE").is_some() {
        return Ok(fs::write(path, offered.into_iter().map(|line| line + "\n").collect::<String>())?);
    }
    let released = fs::read_to_string(&path).context(SNAPSHOT)?;
    let gone: Vec<_> = released.lines().filter(|path| !offered.contains(*path)).collect();
    ensure!(
        gone.is_empty(),
        "these names are gone; if you mean that, delete them from {SNAPSHOT}: {gone:#?}"
    );
    Ok(())
}

/// Adds the paths of a module and of all that is in it.
fn collect(folder: &Path, module: &str, paths: &mut BTreeSet<String>) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if EXPORTED_CRATES.contains(&name.as_str()) {
            paths.insert(format!("{module}::{name}"));
            continue;
        }
        if entry.file_type()?.is_dir() {
            collect(&entry.path(), &format!("{module}::{name}"), paths)?;
            continue;
        }
        let item = match name.split('.').collect::<Vec<_>>()[..] {
            ["index", "html"] => module.to_owned(),
            [_kind, item, "html"] => format!("{module}::{item}"),
            _ => continue,
        };
        let page = fs::read_to_string(entry.path())?;
        // An item of a private module has a page there, which only leads to its public one.
        if !page.contains("http-equiv=\"refresh\"") {
            let page = match aliased_page(&page).filter(|_| name.starts_with("type.")) {
                Some(link) => {
                    fs::read_to_string(folder.join(link)).with_context(|| format!("{item}: {link}"))?
                }
                None => page,
            };
            paths.extend(members(&page).map(|member| format!("{item}::{member}")));
            paths.insert(item);
        }
    }
    Ok(())
}

/// Returns the link from an alias to the page of its type, if that type is ours. Only a script adds the type's members
/// to the page of the alias.
fn aliased_page(page: &str) -> Option<&str> {
    let declaration = page.split_once("item-decl")?.1.split_once("</pre>")?.0;
    let link = declaration.split_once(" = <a ")?.1.split_once("href=\"")?.1.split_once('"')?.0;
    (!link.contains("://")).then_some(link)
}

fn members(page: &str) -> impl Iterator<Item = String> {
    let anchors = page.split(" id=\"").skip(1).filter_map(|rest| rest.split('"').next());
    anchors.take_while(|anchor| !FOREIGN.iter().any(|section| anchor.starts_with(section))).filter_map(
        |anchor| {
            // An anchor that occurs again is numbered: `method.new-1`.
            match anchor.split('-').next()?.split('.').collect::<Vec<_>>()[..] {
                [kind, name] if MEMBERS.contains(&kind) => Some(name.to_owned()),
                ["variant", variant, "field", name] => Some(format!("{variant}::{name}")),
                _ => None,
            }
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_leads_only_to_a_type_of_ours() {
        let page = |link| {
            format!(r#"<pre class="rust item-decl">pub type A = <a class="struct" href="{link}">B</a></pre>"#)
        };
        assert_eq!(aliased_page(&page("../m/struct.B.html")), Some("../m/struct.B.html"));
        assert_eq!(aliased_page(&page("https://doc.rust-lang.org/struct.Box.html")), None);
    }

    #[test]
    fn a_page_has_its_own_members_and_not_those_of_its_traits() {
        let page = r#"<h2 id="variants"><a id="variant.Lost"><a id="variant.Lost.fields">
            <a id="variant.Lost.field.cause"><a id="method.new-1">
            <h2 id="trait-implementations"><a id="method.clone">"#;
        assert_eq!(members(page).collect::<Vec<_>>(), ["Lost", "Lost::cause", "new"]);
    }
}
