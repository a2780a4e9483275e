//! Makes a doctest of each Rust block in the README and in the book. `contributing/README.md` explains the scaffolds.

use std::{
    env,
    error::Error,
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

/// The line of a scaffold that the example replaces.
const PLACE: &str = "// The example goes here.\n";

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result {
    println!("cargo::rerun-if-changed=.");
    let mut pages = Vec::new();
    for readme in ["../README.md", "../crates/leasehold-entity/README.md"] {
        println!("cargo::rerun-if-changed={readme}");
        pages.push(PathBuf::from(readme));
    }
    collect_pages(Path::new("."), &mut pages)?;
    pages.sort();
    let mut tests = String::new();
    for page in pages {
        add_examples(&page, &mut tests).map_err(|error| format!("{}: {error}", page.display()))?;
    }
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("examples.rs"), tests)?)
}

fn collect_pages(folder: &Path, pages: &mut Vec<PathBuf>) -> Result {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_pages(&path, pages)?;
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
    Ok(())
}

/// Each example becomes the documentation of a module, whose name has the page and the line.
fn add_examples(page: &Path, tests: &mut String) -> Result {
    let name = page.with_extension("").to_string_lossy().to_lowercase();
    let name = name.trim_start_matches(['.', '/']).replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    let text = fs::read_to_string(page)?;
    let lines: Vec<_> = text.lines().collect();
    for (at, line) in lines.iter().enumerate() {
        let fence = line.trim();
        if !fence.starts_with("```rust") || fence == "```rust,ignore" {
            continue;
        }
        let block = lines[at + 1..].iter().take_while(|line| line.trim() != "```");
        let mut code: String = block.flat_map(|line| [line, "\n"]).collect();
        if let Some(recipe) = lines[..at].last().and_then(|line| annotation(line, "recipe")) {
            fs::write(Path::new(&env::var("OUT_DIR")?).join(format!("recipe-{recipe}.rs")), &code)?;
        }
        if let Some(scaffold) = lines[..at].last().and_then(|line| scaffold_named_by(line)) {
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

fn scaffold_named_by(line: &str) -> Option<String> {
    Some(format!("scaffolds/{}.rs", annotation(line, "scaffold")?))
}

/// Returns the name in a line `<!-- KIND: NAME -->`.
fn annotation<'a>(line: &'a str, kind: &str) -> Option<&'a str> {
    line.trim().strip_prefix(&format!("<!-- {kind}: "))?.strip_suffix(" -->")
}
