//! The `leasehold` binary. The implementation is in the `leasehold_cli` library.

#[cfg(unix)]
fn main() -> std::process::ExitCode {
    leasehold_cli::main()
}

#[cfg(not(unix))]
fn main() {
    compile_error!("the program `leasehold` needs Unix; only the libraries build for Windows");
}
