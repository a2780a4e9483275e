//! A command that asks for what one of its ancestors holds is refused, and does not wait for ever.

use crate::launch::{Store, exits, with_tokens};

#[test]
fn only_what_an_ancestor_holds_is_not_waited_for() {
    let other = Store::new();
    // `L` is a further call of the program.
    for (line, status) in [
        ("run a -- L run a -- true", 75),
        ("run a -- L run b -- L run a -- true", 75),
        ("run a -- L run b -- L run c -- L elect a -- true", 75),
        ("run a -- L slot a --at=2026-03-01T02:00Z -- true", 75),
        ("slot a --at=2026-03-01T02:00Z --attempts=1 -- L run b -- L run a -- true", 75),
        ("run a --limit=2 -- L run a --limit=2 -- L run a --limit=2 -- true", 75),
        ("run a --limit=2 -- L run a -- true", 75),
        ("run a -- L run a --limit=2 -- true", 75),
        ("run a -- L fence check door #1 -- L fence check door #1 -- true", 75),
        ("run a --shared -- L run a -- true", 75),
        ("run a --shared -- L run a --shared --try -- true", 75),
        ("run a -- L run a --shared -- true", 75),
        ("run a -- L run b --and=a -- true", 75),
        ("run a --and-shared=b -- L run c -- L run b -- true", 75),
        ("run a --shared -- L fence check door #1 -- L fence check door #1 -- true", 0),
        ("run a -- L run b -- true", 0),
        ("run a --limit=2 -- L run b -- L run a --limit=2 -- true", 0),
        ("run a -- L fence check door #1 -- L fence check window #1 -- true", 0),
        (&format!("run a -- L run b --store={} -- L run a -- true", other.url()), 0),
    ] {
        let line = with_tokens(line);
        let words = line.split(' ').flat_map(|word| match word {
            "L" => vec![env!("CARGO_BIN_EXE_leasehold")],
            "run" | "elect" | "slot" => vec![word, "--ttl=180s"],
            _ => vec![word],
        });
        let cause = if status == 0 { "" } else { "by the command that started this one" };
        let said = exits(&mut Store::counting().leasehold(words), status, cause);
        assert_eq!(said.is_empty(), status == 0, "{line}: {said}");
    }
}
