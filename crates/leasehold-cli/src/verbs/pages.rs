//! `completions` and `man`: shell completions and manual pages, generated from the clap definitions.

use crate::{cli, exit::Exit, say};
use clap_complete::Shell;
use clap_mangen::Man;

/// Prints the completion script for `shell`.
pub(super) fn completions(shell: Shell) -> Exit {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut cli::command(), "leasehold", &mut text);
    print(&text)
}

/// Prints the manual page of the subcommand `name`, or of the whole program.
pub(super) fn man(name: Option<&str>) -> Exit {
    let mut program = cli::command();
    // Fills in the full names of the subcommands, such as `leasehold-run`.
    program.build();
    let page = match name {
        None => program,
        Some(name) => match program.find_subcommand(name) {
            Some(subcommand) => subcommand.clone(),
            None => {
                say::note(format_args!("there is no command {name:?}; see leasehold --help"));
                return Exit::Usage;
            }
        },
    };
    let mut text = Vec::new();
    match Man::new(page).render(&mut text) {
        Ok(()) => print(&text),
        Err(error) => {
            say::note(error);
            Exit::Internal
        }
    }
}

fn print(text: &[u8]) -> Exit {
    // `answer` ignores a closed pipe, so `leasehold man | head` succeeds.
    say::answer(&String::from_utf8_lossy(text), Exit::Done)
}
