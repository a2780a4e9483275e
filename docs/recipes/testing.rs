//! The tests that `guide/testing.md` prints.

mod seeds {
    recipe!("test-resource");
}

mod interruption {
    recipe!("test-interruption");
}
