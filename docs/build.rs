//! Makes a doctest of each Rust block in the README and in the book, and a file of each recipe.
//! `contributing/README.md` explains scaffolds and recipes.

use std::{
    collections::HashSet,
    env,
    error::Error,
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

/// The line of a scaffold that the example replaces.
const PLACE: &str = "// The example goes here.\n";

/// The folder whose API documentation has recipes.
const SOURCES: &str = "../crates/leasehold-fence/src";

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result {
    println!("cargo::rerun-if-changed=.");
    println!("cargo::rerun-if-changed={SOURCES}");
    // A file from an earlier build would let a test compile whose recipe is gone.
    let output = env::var("OUT_DIR")?;
    fs::remove_dir_all(&output)?;
    fs::create_dir(&output)?;
    let mut pages = Vec::new();
    for readme in ["../README.md", "../crates/leasehold-entity/README.md"] {
        println!("cargo::rerun-if-changed={readme}");
        pages.push(PathBuf::from(readme));
    }
    collect_files(Path::new("."), "md", &mut pages)?;
    pages.sort();
    let mut tests = String::new();
    let mut recipes = HashSet::new();
    for page in pages {
        let text = fs::read_to_string(&page)?;
        add_examples(&page, &text, &mut tests)
            .and_then(|()| write_recipes(&text, &mut recipes))
            .map_err(|error| format!("{}: {error}", page.display()))?;
    }
    let mut sources = Vec::new();
    collect_files(Path::new(SOURCES), "rs", &mut sources)?;
    for source in sources {
        let text = printed_documentation(&fs::read_to_string(&source)?);
        write_recipes(&text, &mut recipes).map_err(|error| format!("{}: {error}", source.display()))?;
    }
    write_output("examples.rs", &tests)
}

fn write_output(name: &str, text: &str) -> Result {
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join(name), text)?)
}

fn collect_files(folder: &Path, extension: &str, files: &mut Vec<PathBuf>) -> Result {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_files(&path, extension, files)?;
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    Ok(())
}

/// Each example becomes the documentation of a module, whose name has the page and the line.
fn add_examples(page: &Path, text: &str, tests: &mut String) -> Result {
    let name = page.with_extension("").to_string_lossy().to_lowercase();
    let name = name.trim_start_matches(['.', '/']).replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    let lines: Vec<_> = text.lines().collect();
    for (at, line) in lines.iter().enumerate() {
        let fence = line.trim();
        if !fence.starts_with("```rust") || fence == "```rust,ignore" {
            continue;
        }
        let mut code = block_at(&lines, at);
        if let Some(scaffold) = annotation(&lines[..at], "scaffold") {
            let scaffold = format!("scaffolds/{scaffold}.rs");
            let around = fs::read_to_string(&scaffold).map_err(|error| format!("{scaffold}: {error}"))?;
            let (before, after) =
                around.split_once(PLACE).ok_or_else(|| format!("{scaffold} lacks the line {PLACE:?}"))?;
            code = format!("{before}{code}{after}");
        }
        let test = format!("{fence}\n{code}```");
        writeln!(tests, "#[doc = {test:?}]\nmod {name}_line_{} {{}}", at + 1)?;
    }
    Ok(())
}

/// Writes each recipe as it is printed, and as one expression, since `include!` takes no statements.
fn write_recipes(text: &str, names: &mut HashSet<String>) -> Result {
    let lines: Vec<_> = text.lines().collect();
    for at in (0..lines.len()).filter(|&at| lines[at].trim().starts_with("```")) {
        let Some(recipe) = annotation(&lines[..at], "recipe") else { continue };
        let (name, value) = recipe.split_once(" -> ").unwrap_or((recipe, ""));
        if !names.insert(name.to_owned()) {
            return Err(format!("another recipe has the name {name}").into());
        }
        let code = block_at(&lines, at);
        write_output(&format!("recipe-{name}.rs"), &code)?;
        write_output(&format!("recipe-{name}.block.rs"), &format!("{{\n{code}{value}\n}}"))?;
    }
    Ok(())
}

/// Returns the documentation comments of a source file, without the lines that rustdoc hides in examples.
fn printed_documentation(source: &str) -> String {
    let comments = source.lines().map(str::trim_start);
    let comments = comments.filter_map(|line| line.strip_prefix("///").or_else(|| line.strip_prefix("//!")));
    let printed = comments.filter(|line| line.trim() != "#" && !line.trim_start().starts_with("# "));
    printed.flat_map(|line| [line, "\n"]).collect()
}

/// Returns the code of the block that the line `at` opens.
fn block_at(lines: &[&str], at: usize) -> String {
    let block = lines[at + 1..].iter().take_while(|line| line.trim() != "```");
    block.flat_map(|line| [line, "\n"]).collect()
}

/// Returns the name in a line `<!-- KIND: NAME -->`, among the comments with which `lines` end.
fn annotation<'a>(lines: &[&'a str], kind: &str) -> Option<&'a str> {
    let mut comments =
        lines.iter().rev().map_while(|line| line.trim().strip_prefix("<!-- ")?.strip_suffix(" -->"));
    comments.find_map(|comment| comment.strip_prefix(kind)?.strip_prefix(": "))
}
