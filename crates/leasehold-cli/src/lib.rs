//! The `leasehold` program, which runs commands under distributed leases.
//!
//! It is a library so that its parts can be documented and tested. The entry point is [`main()`].
//!
//! # Map
//! * [`cli`]: the command line. [`config`]: defaults. [`exit`]: the exit statuses.
//! * [`child`]: the user's command, as a child process in its own group. [`signals`]: signal handling.
//!   [`supervise`]: forwards signals to the child. `terminal`: which process group is in the foreground.
//! * `verbs`: the subcommands. `session`: the open store. `duty`: runs a command during a term, with its
//!   `notes`.
//! * `feeds`: consumers and relays, for the subcommands that show them. `table`: aligned columns.
//!   `command_line`: commands to copy.
//! * `closing`: shutting the node down. `ancestor`: nested leases. `systemd`: readiness and the stop timeout.
//! * [`background_writer`]: non-blocking output, for [`say`] (messages), [`log`] and [`events`].
//! * [`observed`]: traces and metrics. [`title`]: hides passwords from the process list. `escape`:
//!   escapes control characters.
//!
//! The stable interface is the command line. What is public here may change with every version.

#![cfg(unix)]

mod ancestor;
pub mod background_writer;
pub mod child;
pub mod cli;
mod closing;
mod command_line;
pub mod config;
mod duty;
mod escape;
pub mod events;
pub mod exit;
mod feeds;
pub mod log;
mod notes;
pub mod observed;
pub mod say;
mod session;
pub mod signals;
pub mod supervise;
mod systemd;
mod table;
mod terminal;
pub mod title;
mod verbs;

use exit::Exit;
use leasehold_core::internal::name::masked_address;
use std::{io::IsTerminal, process::ExitCode};

/// Runs the program.
///
/// This must be called on the main thread, to which Linux reparents the orphans of commands.
pub fn main() -> ExitCode {
    signals::prepare();
    // The panic hook has already printed the message, and unwinding has killed the child processes.
    let exit = std::panic::catch_unwind(run_program).unwrap_or(Exit::Internal);
    say::finish();
    exit.into()
}

// This impl is here so that `child` does not depend on `exit`, which depends on `child`.
impl child::Guard {
    /// The entry point of the guard process, which kills a child and its descendants if the main process dies or
    /// is paused past the lease's deadline.
    #[must_use]
    pub fn main() -> Exit {
        Self::run();
        Exit::Done
    }
}

/// Checks that a few file descriptors are free. Without them, building the runtime would panic, and files
/// would seem to be missing.
fn check_descriptors() -> std::io::Result<()> {
    const PROBE_PIPES: usize = 4;
    // The pipes are collected so that all of them are open at the same time.
    let _pipes = (0..PROBE_PIPES).map(|_| std::io::pipe()).collect::<Result<Vec<_>, _>>()?;
    Ok(())
}

/// Builds the runtime. Its single thread renews the leases, so nothing may block it.
fn build_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    /// In effect no limit, because each running command occupies a thread of the blocking pool.
    const MAX_BLOCKING_THREADS: usize = 1 << 20;

    check_descriptors()?;
    tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(MAX_BLOCKING_THREADS)
        .enable_all()
        .build()
}

/// Returns which warnings about the store's settings are logged.
///
/// Subcommands that hold no lease log none. One-shot subcommands without a terminal log only dangers, because
/// cron would mail the warnings after every run. The others log all of them.
fn findings_to_log(verb: &cli::Verb) -> log::Findings {
    use cli::Verb::{Run, Schedule, Slot};
    match verb {
        Run(run) if run.waiting.try_once => log::Findings::Dangers,
        _ if !verb.holds_leases() => log::Findings::None,
        Run(_) | Slot(_) | Schedule(_) if !std::io::stderr().is_terminal() => log::Findings::Dangers,
        _ => log::Findings::All,
    }
}

/// If `url` has a password, executes the program again without `--OPTION` in its arguments, where every user
/// could read it. Returns only if there is nothing to hide, or if the exec fails.
fn hide_password(option: &str, url: Option<&str>) {
    if let Some(url) = url
        && masked_address(url) != url
    {
        let error = title::hide_password(option, url);
        say::note(format_args!("the {option}'s password remains visible in the process list: {error}"));
    }
}

/// Starts telemetry and the log. A failure of telemetry is fatal only if the command line asks for telemetry.
fn start_telemetry_and_log(parsed: &cli::Parsed) -> Result<observed::Observed, Exit> {
    let cli::Cli { verb, common } = &parsed.cli;
    let exporters = match observed::Observed::begin(common) {
        Ok(exporters) => exporters,
        Err(exit) if parsed.telemetry_in_arguments => return Err(exit),
        Err(_) => {
            say::note("no telemetry is sent: the variables OTEL_… may be meant for another program");
            observed::Observed::none()
        }
    };
    log::start_with(common.log, findings_to_log(verb), exporters.telemetry(), verb.is_daemon());
    if verb.holds_leases() || matches!(verb, cli::Verb::Run(_)) {
        exporters.warn_of_shared_port(common);
    }
    Ok(exporters)
}

/// Parses the command line, sets up the process, and runs the subcommand, or the guard if this is a guard
/// process.
fn run_program() -> Exit {
    if child::Guard::is_requested(std::env::args_os()) {
        return child::Guard::main();
    }
    let mut parsed = match cli::parse(std::env::args_os()) {
        Ok(parsed) => parsed,
        Err(exit) => return exit,
    };

    if parsed.store_in_arguments {
        hide_password("store", parsed.cli.common.store.as_deref());
    }
    if parsed.database_in_arguments {
        hide_password("database", parsed.cli.verb.database());
    }

    if verbs::writes_in_steps(&parsed.cli.verb) {
        signals::on_termination(|| {
            say::note("interrupted: only a part of the changes may have been made, so repeat the command");
            say::finish();
        });
    }
    if matches!(parsed.cli.verb, cli::Verb::Elect(_) | cli::Verb::Cron(_) | cli::Verb::Crontab(_)) {
        systemd::reserve_socket();
    }

    let exporters = match start_telemetry_and_log(&parsed) {
        Ok(exporters) => exporters,
        Err(exit) => return exit,
    };

    if let Some(store) = &mut parsed.cli.common.store {
        // Normalized once, also for the command's environment. An invalid address is refused when it is
        // opened.
        if let Ok(normalized) = leasehold_core::driver::address::normalize(store) {
            *store = normalized;
        }
    }

    let runtime = match build_runtime() {
        Ok(runtime) => runtime,
        Err(error) => {
            say::note(format_args!("cannot start the runtime: {error}"));
            return Exit::Internal;
        }
    };

    let root = exporters.start_root_span(&parsed.cli.verb);
    let exit = runtime.block_on(verbs::perform(parsed.cli, &exporters));
    // A request that hangs must not delay the exit.
    runtime.shutdown_background();
    root.end(exit);
    exporters.finish();
    exit
}
