//! A preprocessor for mdBook. The book has only the pages in `docs`, so a link to another file of the repository would be dead there.
//! It becomes text that names the file, and the page keeps its link for those who read it in the repository.

use std::io;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

/// Reads mdBook's context and book from standard input, and writes the changed book to standard output.
///
/// # Errors
/// When the input is not what mdBook sends.
pub(crate) fn preprocess() -> Result<()> {
    let (_context, mut book): (Value, Value) =
        serde_json::from_reader(io::stdin().lock()).context("the input is not a book of mdBook")?;
    change_chapters(&mut book);
    Ok(serde_json::to_writer(io::stdout().lock(), &book)?)
}

fn change_chapters(value: &mut Value) {
    if let (Some(path), Some(content)) = (value["path"].as_str(), value["content"].as_str()) {
        value["content"] = name_outside_files(Path::new(path), content).into();
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(change_chapters),
        Value::Object(fields) => fields.values_mut().for_each(change_chapters),
        _ => {}
    }
}

/// `page` is the path of the text from `docs`.
fn name_outside_files(page: &Path, mut text: &str) -> String {
    let leaves_book = format!("]({}", "../".repeat(page.components().count()));
    let mut changed = String::new();
    while let Some((before, after)) = text.split_once(&leaves_book)
        && let Some((before, label)) = before.rsplit_once('[')
        && let Some((target, after)) = after.split_once(')')
    {
        let file = target.split_once('#').map_or(target, |(file, _)| file);
        let named = if label == file { format!("`{file}`") } else { format!("{label} (see `{file}`)") };
        changed.extend([before, &named]);
        text = after;
    }
    changed + text
}

#[test]
fn only_a_link_that_leaves_the_book_becomes_text() {
    let text = "[a](../glossary.md), [its faults](../../CHANGELOG.md#016), [README.md](../../README.md).";
    assert_eq!(
        name_outside_files(Path::new("guide/page.md"), text),
        "[a](../glossary.md), its faults (see `CHANGELOG.md`), `README.md`."
    );
}
