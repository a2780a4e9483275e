//! The step `windows` of `release`: the libraries are built for Windows, and tested under Wine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::features::UNIFY;
use crate::gate::{OK, Verdict, words};
use crate::{servers, step, tools};

const TARGET: &str = "x86_64-pc-windows-gnu";
const C_COMPILER: &str = "x86_64-w64-mingw32-gcc";
/// `cargo clippy` puts this text between the arguments for its driver.
const CLIPPY_SEPARATOR: &str = "__CLIPPY_HACKERY__";
/// The tests that are Windows programs. They are selected together, so that each library is built once.
const NATIVE_TESTS: &str =
    "-p leasehold-windows-tests -p leasehold-sqlite -F leasehold-windows-tests/all-libraries --tests";

pub(crate) fn check() -> Result<Verdict> {
    // These programs have their paths compiled in, so they cannot be unpacked into `target/tools`.
    for program in ["wine", "wineserver", C_COMPILER] {
        ensure!(
            step::answers(program),
            "there is no {program} on PATH; on Debian, run `apt-get install wine wine64 gcc-mingw-w64-x86-64-win32`"
        );
    }
    let cargo = tools::RUST_WINDOWS.require()?;
    for name in ["redis", "postgres"] {
        servers::named(name).context("the server is not in the list")?.require()?;
    }
    step::run(native_tests(&cargo).arg("--no-run"))?;
    step::run(linux_tests().arg("--no-run"))?;

    let _wine = Wine::start()?;
    compile_shim(
        "bcryptprimitives.c",
        &prefix().join("drive_c/windows/system32/bcryptprimitives.dll"),
        "-shared",
    )?;
    compile_shim("console_event.c", &programs().join("console_event.exe"), "-mconsole")?;
    let native = step::run(native_tests(&cargo).arg("--no-fail-fast"));
    step::run(&mut linux_tests()).and(native)?;
    Ok(OK)
}

/// The build has its own folder, because two compilers would replace each other's build scripts.
fn folder() -> PathBuf {
    crate::target().join("windows")
}

fn programs() -> PathBuf {
    folder().join(TARGET).join("debug")
}

/// The folder in which Wine keeps its registry and its drives.
fn prefix() -> PathBuf {
    folder().join("wine")
}

fn native_tests(cargo: &Path) -> Command {
    let mut tests = with_wine(step::as_cargo(cargo));
    tests.args(words("test --locked -Zbuild-std=std,panic_unwind")).args(words(NATIVE_TESTS));
    // This compiler is older than the manifests ask for.
    tests.arg("--ignore-rust-version");
    tests.args(["--target", TARGET, "--target-dir"]).arg(folder());
    tests.env("RUSTC", cargo.with_file_name("rustc")).env("RUSTC_BOOTSTRAP", "1");
    // Clippy compiles our crates, so that one build also lints the code for Windows.
    tests.env("RUSTC_WORKSPACE_WRAPPER", cargo.with_file_name("clippy-driver"));
    // On this target, the allowed lint reports initialisers that are `const` already.
    let lints = ["--deny=warnings", "--allow=clippy::missing_const_for_thread_local"];
    tests.env("CLIPPY_ARGS", lints.join(CLIPPY_SEPARATOR));
    tests.env("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER", "cc");
    tests.env("CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER", "wine");
    // The user has set these variables for the build for Linux.
    for variable in words("RUSTFLAGS CARGO_ENCODED_RUSTFLAGS RUSTC_WRAPPER CARGO_INCREMENTAL CC CFLAGS") {
        tests.env_remove(variable);
    }
    tests
}

fn linux_tests() -> Command {
    let mut tests = with_wine(step::cargo());
    tests.args(words("test --locked -p leasehold-windows-tests --test wine")).arg(UNIFY);
    tests.env("LEASEHOLD_WINDOWS_PROGRAMS", programs());
    tests
}

fn compile_shim(source: &str, output: &Path, kind: &str) -> Result<()> {
    let source = Path::new("tests/windows/shim").join(source);
    step::run(step::at_root(C_COMPILER).arg(source).args([kind, "-o"]).arg(output))
}

fn with_wine(mut command: Command) -> Command {
    // Without these overrides, Wine would download Mono and Gecko, and add entries to the user's menus.
    command.env("WINEDLLOVERRIDES", "mscoree,mshtml,winemenubuilder.exe=");
    // Wine encodes the names of files as the locale says.
    command.env("WINEPREFIX", prefix()).env("WINEDEBUG", "-all").env("LC_ALL", "C.UTF-8");
    command
}

fn run_wine(program: &str, arguments: &str) -> Result<()> {
    step::run(with_wine(step::at_root(program)).args(words(arguments)).stdout(Stdio::null()))
}

/// The server of our Wine prefix. If a test started the server, the end of that test would kill it.
struct Wine;

impl Wine {
    fn start() -> Result<Self> {
        fs::create_dir_all(prefix().join("share"))?;
        // An interrupted run leaves its server behind.
        Self::stop();
        let wine = Self;
        // The drive N: is a local folder that Wine reports as a network drive from its next boot on.
        run_wine("wine", r"reg add HKLM\Software\Wine\Drives /v n: /d network /f")?;
        let drive = prefix().join("dosdevices/n:");
        if !drive.is_symlink() {
            std::os::unix::fs::symlink("../share", drive)?;
        }
        Self::stop();
        run_wine("wineserver", "--persistent")?;
        run_wine("wine", "cmd /c exit")?;
        Ok(wine)
    }

    /// Ends the processes of our prefix, if there are any.
    fn stop() {
        run_wine("wineserver", "--kill").ok();
        run_wine("wineserver", "--wait").ok();
    }
}

impl Drop for Wine {
    fn drop(&mut self) {
        Self::stop();
    }
}
