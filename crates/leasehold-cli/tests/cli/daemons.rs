//! Commands that start slowly, are checked, and stop slowly.

mod draining;
mod health;
mod killing;

/// Prints its pid, and `term` for each TERM. It ends when the file `flushed` exists, and then leaves a note.
const DAEMON: &str = "trap 'echo term' TERM; trap '' INT; echo $$
    until [ -e flushed ]; do sleep 0.05; done; echo state >$LEASEHOLD_NOTE_OUT";
