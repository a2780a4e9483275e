//! `completions` and `man`: texts made from the definition of the command line.

use crate::{cli, exit::Exit, say};
use clap_complete::Shell;
use clap_mangen::Man;

/// Prints the completion script for `shell`.
pub(super) fn completions(shell: Shell) -> Exit {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut cli::command(), "leasehold", &mut text);
    write(&text)
}

/// Prints the manual page of the subcommand `verb`, or of the whole program.
pub(super) fn man(verb: Option<&str>) -> Exit {
    let mut program = cli::command();
    // Fills in the full names of the verbs, as `leasehold-run`.
    program.build();
    let page = match verb {
        None => program,
        Some(verb) => match program.find_subcommand(verb) {
            Some(subcommand) => subcommand.clone(),
            None => {
                say::note(format_args!("there is no command {verb:?}; see leasehold --help"));
                return Exit::Usage;
            }
        },
    };
    let mut text = Vec::new();
    match Man::new(page).render(&mut text) {
        Ok(()) => write(&text),
        Err(error) => {
            say::note(error);
            Exit::Internal
        }
    }
}

fn write(text: &[u8]) -> Exit {
    // `answer` ignores a closed pipe, so `leasehold man | head` succeeds.
    say::answer(&String::from_utf8_lossy(text), Exit::Done)
}
