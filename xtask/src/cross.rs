//! The compiler checks the code for other systems. Nothing is linked or run, so it needs none of their tools.

use std::env::consts::ARCH;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Result;

use crate::gate::{Verdict, words};
use crate::step;
use crate::tools;

/// Stands in for the C compiler, and for Microsoft's archiver. The C code of the dependencies needs the
/// system's headers, and a check never reads its objects.
const EMPTY_COMPILER: &str = r#"#!/bin/sh
# A compiler that accepts this is taken for Microsoft's.
if [ "$1" = '-?' ]; then exit 1; fi
while [ $# -gt 1 ]; do
    case $1 in
        -o) : > "$2" ;;
        -out:*) : > "${1#-out:}" ;;
    esac
    shift
done
"#;

/// The step `macos` of `release`.
pub(crate) fn macos() -> Result<Verdict> {
    judge(&tools::RUST_MACOS.require()?, "aarch64-apple-darwin", "--workspace --all-targets")
}

/// The step `msvc` of `release`, for each library that is promised for Windows.
pub(crate) fn msvc() -> Result<Verdict> {
    let selection = "--package leasehold-windows-tests --features all-libraries";
    judge(&tools::RUST_MSVC.require()?, "x86_64-pc-windows-msvc", selection)
}

/// `rustc` is older than the manifests ask for. A failure says nothing about `target` if that compiler cannot check
/// the source for this machine either.
fn judge(rustc: &Path, target: &str, selection: &str) -> Result<Verdict> {
    let Err(failure) = check(rustc, target, selection) else { return Ok("ok; nothing was linked or run") };
    if check(rustc, &format!("{ARCH}-unknown-linux-gnu"), selection).is_ok() {
        return Err(failure);
    }
    Ok("NOT CHECKED: the source needs a later Rust than there is for this target")
}

fn check(rustc: &Path, target: &str, selection: &str) -> Result<()> {
    // The build has its own folder, because two compilers would replace each other's build scripts.
    let folder = crate::target().join("cross");
    let compiler = folder.join("empty-cc");
    fs::create_dir_all(&folder)?;
    fs::write(&compiler, EMPTY_COMPILER)?;
    fs::set_permissions(&compiler, fs::Permissions::from_mode(0o755))?;

    let mut cargo = step::cargo();
    cargo.args(words("check --locked --keep-going --target")).arg(target).args(words(selection));
    cargo.arg("--ignore-rust-version");
    cargo.arg("--target-dir").arg(folder).env("RUSTC", rustc);
    let target = target.replace('-', "_");
    cargo.env(format!("CC_{target}"), &compiler).env("AR_x86_64_pc_windows_msvc", &compiler);
    // The general variables would replace the flags of the target.
    cargo.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    step::run(cargo.env(format!("CARGO_TARGET_{}_RUSTFLAGS", target.to_uppercase()), "--deny=warnings"))
}
