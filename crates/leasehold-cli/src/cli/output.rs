//! The options that prefix a scheduled job's output or store the tail of its standard error.
//!
//! They are shared by all subcommands that run a job for a *slot*, a time at which its schedule is due.

/// Options of all verbs that run slots.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Output {
    /// Begin each line of the command's output with the schedule and the slot.
    ///
    /// The command then writes to pipes. A line of more than 16 KiB is split. If the reader of leasehold's output takes
    /// nothing for 5 s, output is dropped until it reads again, so that the command can go on.
    #[arg(long)]
    pub label_output: bool,

    /// Keep the last N lines of a failed command's standard error, 1 to 20, for `schedule history`.
    ///
    /// At most 1 KiB is kept, in the store, where everyone with access can read it. Only the passwords in URLs and after
    /// `password=` are masked. Standard error is still passed on, through a pipe, as with --label-output.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=20))]
    pub keep_stderr: Option<u8>,
}
