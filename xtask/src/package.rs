//! Uses leasehold as others do: from its packages and from a git URL, outside the checkout, with a fresh lock
//! file.
//!
//! The README's programs are built together, unoptimised, so that each dependency is compiled once.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::step;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const README: &str = "README.md";
const ENTITIES_README: &str = "crates/leasehold-entity/README.md";

/// The stores of the installed program. The clients of the others would double the time of this step.
/// The defaults add no store, but let it share the build of the libraries with the README's programs.
const STORES: &str = "--no-default-features --features sqlite,redis,leasehold/default";

/// Packages all crates, and builds and runs the README's programs and the program `leasehold` from them.
///
/// # Errors
/// When one of them fails, or compiles with a warning.
pub(crate) fn run() -> Result<&'static str> {
    let outside = tempfile::tempdir()?;
    let dir = outside.path();
    let patches = unpack_all(dir)?;
    let published = format!("version = \"{VERSION}\"");
    readme_project(dir, "packaged", README, &published)?;
    readme_project(dir, "cloned", README, &format!("git = {:?}", git_url()?))?;
    readme_project(dir, "accounts", ENTITIES_README, &published)?;
    two_providers_project(dir)?;
    let members = format!(
        r#"members = ["packaged", "cloned", "accounts", "two-providers", "leasehold-cli-{VERSION}"]"#
    );
    fs::write(dir.join("Cargo.toml"), format!("[workspace]\nresolver = \"3\"\n{members}\n{patches}"))?;

    beside_second_provider(dir)?;
    step::run(build(dir).args(["-p", "cloned", "-p", "accounts", "--keep-going"]))?;
    leads(dir, "packaged")?;
    leads(dir, "cloned")?;
    step::run(Command::new(target().join("debug/accounts")).current_dir(dir))?;
    installed_program(dir)?;
    beside_ractor_features(dir)?;
    beside_kube(dir)?;
    Ok("ok")
}

fn target() -> PathBuf {
    crate::target().join("consumer")
}

fn cargo(dir: &Path, line: &str) -> Command {
    let mut cargo = step::cargo();
    cargo.current_dir(dir).args(line.split(' ')).env("CARGO_TARGET_DIR", target());
    // Cargo exempts the crates of a registry from lints, so this concerns ours alone.
    cargo.envs([("RUSTFLAGS", "-Dwarnings"), ("CARGO_PROFILE_DEV_DEBUG", "0"), ("CARGO_INCREMENTAL", "0")]);
    cargo
}

fn build(dir: &Path) -> Command {
    cargo(dir, &format!("build --quiet -p packaged -p leasehold-cli {STORES}"))
}

/// Unpacks the packages into `dir`. Returns the table of a manifest by which they stand in for published
/// ones.
fn unpack_all(dir: &Path) -> Result<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(crate::root().join("crates"))? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    let mut package = cargo(crate::root(), "package --quiet --locked --no-verify --allow-dirty");
    step::run(package.args(names.iter().flat_map(|name| ["-p", name])))?;

    let mut patches = String::from("[patch.crates-io]\n");
    for name in names {
        let folder = format!("{name}-{VERSION}");
        let archive = target().join(format!("package/{folder}.crate"));
        step::run(Command::new("tar").current_dir(dir).arg("-xmzf").arg(archive))?;
        for file in ["README.md", "LICENSE-MIT", "LICENSE-APACHE"] {
            ensure!(dir.join(&folder).join(file).is_file(), "the package {name} has no {file}");
        }
        patches += &format!("{name} = {{ path = \"{folder}\" }}\n");
    }
    Ok(patches)
}

/// A repository of the files as they are now, committed or not.
fn git_url() -> Result<String> {
    let repository = target().join("repository.git");
    for line in ["init --quiet", "add --all", "commit --quiet --allow-empty --message snapshot"] {
        let mut git = step::at_root("git");
        git.env("GIT_DIR", &repository).env("GIT_WORK_TREE", crate::root()).env_remove("GIT_INDEX_FILE");
        git.env("GIT_CONFIG_GLOBAL", "/dev/null").args(["-c", "user.name=xtask", "-c", "user.email="]);
        step::run(git.args(line.split(' ')))?;
    }
    Ok(format!("file://{}", repository.display()))
}

/// Returns the language and the text of each block of code in a page.
pub(crate) fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}

/// A README's manifest, with leasehold from `source`, and the program that follows it.
fn readme_blocks(file: &str, source: &str) -> Result<(String, String)> {
    let readme = fs::read_to_string(crate::root().join(file))?;
    let mut blocks = blocks(&readme);
    let manifest = blocks.find_map(|(language, text)| match language {
        "toml" => with_source(text, "leasehold", source),
        _ => None,
    });
    let manifest = manifest.with_context(|| format!("no manifest of {file} depends on leasehold"))?;
    let program = blocks.next().filter(|(language, _)| language.starts_with("rust"));
    let (_, program) = program.with_context(|| format!("no program follows the manifest of {file}"))?;
    Ok((manifest, program.to_owned()))
}

/// Puts `source` in place of the path or the version of `library`, which must come first in its line.
pub(crate) fn with_source(manifest: &str, library: &str, source: &str) -> Option<String> {
    let line = manifest.lines().find(|line| line.starts_with(&format!("{library} = ")))?;
    let (before, rest) = line.split_once('"')?;
    let (_, after) = rest.split_once('"')?;
    let closing = if before.contains('{') { "" } else { " }" };
    Some(manifest.replace(line, &format!("{library} = {{ {source}{closing}{after}")))
}

/// Makes a project of the program in the README `file`, with leasehold from `source`.
fn readme_project(dir: &Path, name: &str, file: &str, source: &str) -> Result<()> {
    let dir = dir.join(name);
    let (dependencies, program) = readme_blocks(file, source)?;
    fs::create_dir_all(dir.join("src"))?;
    fs::write(
        dir.join("Cargo.toml"),
        format!("[package]\nname = \"{name}\"\nedition = \"2024\"\n{dependencies}"),
    )?;
    fs::write(dir.join("src/main.rs"), program)?;
    Ok(())
}

/// Runs a project of the README until it leads.
fn leads(dir: &Path, name: &str) -> Result<()> {
    let mut service = Command::new(target().join("debug").join(name))
        .current_dir(dir.join(name))
        .stdout(Stdio::piped())
        .spawn()?;
    let output = BufReader::new(service.stdout.take().context("its output is a pipe")?);
    let (send, lines) = mpsc::channel();
    std::thread::spawn(move || output.lines().try_for_each(|line| send.send(line)));
    let first = lines.recv_timeout(Duration::from_secs(60));
    service.kill()?;
    service.wait()?;
    let first = first.context("the README's program printed nothing")??;
    ensure!(first.contains("fencing token"), "the README's program printed {first:?}");
    Ok(())
}

/// Makes a project with every client of TLS, and with the default features of rustls, which add aws-lc-rs.
fn two_providers_project(dir: &Path) -> Result<()> {
    let manifest = format!(
        r#"[package]
name = "two-providers"
edition = "2024"

[dependencies]
leasehold-entity = {{ version = "{VERSION}", default-features = false, features = ["postgres"] }}
leasehold-otel = "{VERSION}"
leasehold-service = "{VERSION}"
rcgen = "0.14"
rustls = "0.23"
serde = {{ version = "1", features = ["derive"] }}
tempfile = "3"
tokio = {{ version = "1", features = ["io-util", "macros", "net", "rt-multi-thread", "time"] }}

[dependencies.leasehold]
version = "{VERSION}"
default-features = false
features = ["bucket", "consul", "etcd", "kubernetes", "postgres", "redis", "zookeeper"]
"#
    );
    let dir = dir.join("two-providers");
    fs::create_dir_all(dir.join("src"))?;
    fs::write(dir.join("Cargo.toml"), manifest)?;
    fs::copy(crate::root().join("tests/windows/src/bin/tls_clients.rs"), dir.join("src/main.rs"))?;
    Ok(())
}

/// With two providers, rustls panics in each client that leaves the choice to it.
fn beside_second_provider(dir: &Path) -> Result<()> {
    let features = output(&mut cargo(dir, "tree -q -p two-providers -i rustls --depth 0 --format {f}"))?;
    let has = |provider| features.trim().split(',').any(|feature| feature == provider);
    ensure!(has("ring") && has("aws_lc_rs"), "rustls lacks one of the two providers: {features}");
    step::run(&mut cargo(dir, "run --quiet -p two-providers"))
}

fn beside_ractor_features(dir: &Path) -> Result<()> {
    add(dir, r#"ractor = "0.16""#)?;
    for feature in ["cluster", "async-trait"] {
        let mut build = build(dir);
        build.args(["--color", "never", "--features", &format!("ractor/{feature}")]);
        step::announce(&build);
        let errors = String::from_utf8(build.output()?.stderr)?;
        let names_it = errors.contains(&format!("enable the feature `{feature}` of leasehold"));
        ensure!(
            names_it && errors.contains("due to 1 previous error"),
            "not one error that names `{feature}`:\n{errors}"
        );
    }
    Ok(())
}

/// k8s-openapi refuses to build with two versions. The resolved features show that without compiling it.
fn beside_kube(dir: &Path) -> Result<()> {
    add(dir, r#"k8s-openapi = { version = "0.29", features = ["latest"] }"#)?;
    let tree =
        "tree -q -p packaged -F leasehold/kubernetes-any-version -i k8s-openapi --depth 0 --format {f}";
    let features = output(&mut cargo(dir, tree))?;
    ensure!(features.matches("v1_").count() == 1, "k8s-openapi has the features {features}");
    Ok(())
}

fn installed_program(dir: &Path) -> Result<()> {
    // The lock file is the fresh one of the build before. Resolving again could compile everything again.
    let install = format!("install -q --locked --debug --root . --path leasehold-cli-{VERSION} {STORES}");
    step::run(&mut cargo(dir, &install))?;
    let mut program = Command::new(dir.join("bin/leasehold"));
    program
        .current_dir(dir)
        .args("--store sqlite:leases.db run job --try -- printenv LEASEHOLD_FENCE".split(' '));
    let token = output(&mut program)?;
    ensure!(token.trim().parse::<u64>().is_ok(), "the command got the fence token {token:?}");
    Ok(())
}

/// Adds a dependency to the project `packaged`.
fn add(dir: &Path, dependency: &str) -> Result<()> {
    let manifest = dir.join("packaged/Cargo.toml");
    Ok(fs::write(&manifest, fs::read_to_string(&manifest)? + dependency + "\n")?)
}

fn output(command: &mut Command) -> Result<String> {
    step::announce(command);
    let output = command.stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "{} ended with {}", command.get_program().display(), output.status);
    Ok(String::from_utf8(output.stdout)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The step runs only before a release, and the README changes more often.
    #[test]
    fn each_program_of_the_readme_follows_its_manifest() {
        for file in [README, ENTITIES_README] {
            let (manifest, program) = readme_blocks(file, "version = \"1\"").unwrap();
            assert!(!manifest.contains("path ="), "{manifest}");
            assert!(program.contains("use leasehold::") && program.contains("fn main"), "{program}");
        }
    }

    #[test]
    fn each_page_that_is_linked_on_docs_rs_is_in_its_crate() {
        let mut git = step::at_root("git");
        git.args(["grep", "-hoE", "docs.rs/crate/leasehold[^)#]+", "crates"]);
        for link in output(&mut git).unwrap().lines() {
            let path = link.replace("docs.rs/crate/", "crates/").replace("/latest/source/", "/");
            assert!(crate::root().join(&path).is_file(), "make {path} a symbolic link to its page");
        }
    }

    #[test]
    fn a_dependency_of_the_readme_may_have_a_path_or_a_version() {
        for (line, wanted) in [
            (r#"a = "0.1""#, Some("a = { SOURCE }")),
            (r#"a = { path = "../a" }"#, Some("a = { SOURCE }")),
            (r#"a = { version = "0.1", features = ["b"] }"#, Some(r#"a = { SOURCE, features = ["b"] }"#)),
            (r#"a-b = "0.1""#, None),
        ] {
            assert_eq!(with_source(line, "a", "SOURCE").as_deref(), wanted);
        }
    }
}
