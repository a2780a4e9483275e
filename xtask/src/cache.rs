//! What was built or measured with an earlier release, kept outside of `target`, so that it outlives
//! `cargo clean` and serves every clone.
//!
//! An entry is a folder whose name has a hash of its inputs and of the toolchain. It appears whole, and never
//! changes afterwards.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::step;

/// Returns the folder of the entry for these inputs. If there is none, `fill` first writes its files.
///
/// # Errors
/// When `fill` fails, which leaves no entry, and when the cache cannot be written.
pub(crate) fn entry(
    name: &str,
    inputs: impl Hash,
    fill: impl FnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    entry_in(&folder(), name, (inputs, toolchain()?), fill)
}

/// Reads the files below a folder, with their paths from there, as an input of an entry.
pub(crate) fn read_tree(folder: &Path) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut files = Vec::new();
    for child in fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))? {
        let child = child?;
        let name = PathBuf::from(child.file_name());
        if child.path().is_dir() {
            files.extend(read_tree(&child.path())?.into_iter().map(|(path, text)| (name.join(path), text)));
        } else {
            files.push((name, fs::read(child.path())?));
        }
    }
    files.sort();
    Ok(files)
}

fn folder() -> PathBuf {
    let absolute = |variable| std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    let caches = absolute("XDG_CACHE_HOME").or_else(|| Some(absolute("HOME")?.join(".cache")));
    caches.map_or_else(|| crate::target().join("cache"), |caches| caches.join("leasehold-xtask"))
}

/// The version of the compiler, with its host.
fn toolchain() -> Result<Vec<u8>> {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = step::at_root(rustc).arg("-vV").output().context("cannot start rustc")?;
    ensure!(output.status.success(), "rustc -vV ended with {}", output.status);
    Ok(output.stdout)
}

fn entry_in(
    cache: &Path,
    name: &str,
    inputs: impl Hash,
    fill: impl FnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    inputs.hash(&mut hasher);
    let entry = cache.join(format!("{name}-{:016x}", hasher.finish()));
    if entry.is_dir() {
        eprintln!("\nKept from an earlier run: {}", entry.display());
        return Ok(entry);
    }
    let advice = || format!("cannot write to {}; name another folder in XDG_CACHE_HOME", cache.display());
    fs::create_dir_all(cache).with_context(advice)?;
    let partial = tempfile::tempdir_in(cache).with_context(advice)?;
    fill(partial.path())?;
    match fs::rename(partial.path(), &entry) {
        // A run in another clone has made the same entry meanwhile.
        Err(_) if entry.is_dir() => {}
        outcome => outcome.with_context(advice)?,
    }
    Ok(entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(text: &str) -> impl FnOnce(&Path) -> Result<()> {
        move |entry| Ok(fs::write(entry.join("file"), text)?)
    }

    fn read(entry: Result<PathBuf>) -> String {
        fs::read_to_string(entry.unwrap().join("file")).unwrap()
    }

    #[test]
    fn an_entry_is_made_again_only_when_a_source_has_changed() {
        let cache = tempfile::tempdir().unwrap();
        let sources = tempfile::tempdir().unwrap();
        let get = |text| read(entry_in(cache.path(), "a", read_tree(sources.path()).unwrap(), write(text)));
        let source = sources.path().join("deep/a.rs");
        fs::create_dir(sources.path().join("deep")).unwrap();

        fs::write(&source, "1").unwrap();
        assert_eq!(get("first"), "first");
        assert_eq!(get("unchanged"), "first");
        fs::write(&source, "2").unwrap();
        assert_eq!(get("edited"), "edited");
        fs::rename(&source, source.with_file_name("b.rs")).unwrap();
        assert_eq!(get("renamed"), "renamed");
    }

    #[test]
    fn a_failure_leaves_no_entry() {
        let cache = tempfile::tempdir().unwrap();
        let fail = |entry: &Path| write("half")(entry).and(Err(anyhow::anyhow!("cut off")));
        assert!(entry_in(cache.path(), "a", 1, fail).is_err());
        assert_eq!(fs::read_dir(cache.path()).unwrap().count(), 0);
    }

    #[test]
    fn of_two_overlapping_runs_both_get_the_entry_that_was_finished_first() {
        let cache = tempfile::tempdir().unwrap();
        let slow = |entry: &Path| {
            entry_in(cache.path(), "a", 1, write("quick"))?;
            write("slow")(entry)
        };
        assert_eq!(read(entry_in(cache.path(), "a", 1, slow)), "quick");
    }
}
